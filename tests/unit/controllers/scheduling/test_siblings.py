"""Where a pod goes that is made anew: back to its place, if nothing speaks against it."""

from __future__ import annotations

import pytest

from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.pod import Pod
from edgek.controllers.scheduling.scores import Score
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.memberkit import node


@pytest.fixture
def bench():
    """Three nodes, one pod of the set on each."""
    made = Bench()
    made.commit(node("n2"), node("n3"))
    made.apply(deployment_yaml(replicas=3))
    made.run_all()
    assert places(made) == ["n1", "n2", "n3"]
    return made


def places(bench):
    return sorted(p.spec.node_name for p in bench.live())


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_an_even_set_stays_even_whichever_pod_is_deleted(bench, name):
    victim = next(p for p in bench.live() if p.spec.node_name == name)
    bench.delete(Pod, victim.metadata.name, grace_s=30)
    bench.settle()  # the old one is still ending
    assert places(bench) == ["n1", "n2", "n3"]
    made = next(p for p in bench.live() if p.spec.node_name == name)
    assert "previous node 100" in "\n".join(behaviours.explain(made, bench.snapshot, bench.now))


def test_a_lone_pod_is_updated_in_its_place():
    """Though the others have more room: the old one still takes some of its own."""
    bench = Bench()
    bench.commit(*(node(f"n{n}") for n in range(2, 6)))
    bench.apply(deployment_yaml(replicas=1))
    bench.run_all()
    previous_node = places(bench)
    for image in ("img:2", "img:3", "img:4"):
        bench.edit(Deployment, "web", lambda d, image=image: d["spec"]["template"]["spec"][
            "containers"][0].update(image=image))  # fmt: skip
        bench.run_all()
        assert places(bench) == previous_node


def test_another_workload_is_no_kin(bench):
    bench.apply(deployment_yaml("other", replicas=1))
    bench.settle()
    made = next(p for p in bench.live() if p.metadata.labels["app"] == "other")
    assert "before" not in "\n".join(behaviours.explain(made, bench.snapshot, bench.now))


def test_a_cordoned_node_gets_nothing_back_and_says_so(bench):
    bench.edit(Node, "n2", lambda d: d.update(spec={"unschedulable": True}), namespace="")
    victim = next(p for p in bench.live() if p.spec.node_name == "n2")
    bench.delete(Pod, victim.metadata.name)
    bench.run_all()
    assert "n2" not in places(bench)
    explanation = "\n".join(behaviours.explain(bench.live()[0], bench.snapshot, bench.now))
    assert "node n2 would reject it: node(s) were unschedulable" in explanation


def test_the_points_that_are_shown_add_up():
    score = Score(
        "a", room=80, spread=50, zone=100, images=7, previous_node=0, preference=30, taints=-50
    )
    assert str(score) == (
        "a 327 (resources 80, spread 100, zone 100, images 7, previous node 0, preference 90, "
        "taints -50)"
    )
    assert score.total == sum(score.points().values())
    assert str(Score("b", room=1, spread=2)) == "b 5 (resources 1, spread 4)"
