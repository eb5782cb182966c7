"""The scheduler: binds once, waits with the reason, looks again when there is room."""

import pytest
import yaml

from edgek.api.core import Node
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.controllers.runtime.creator_grace import MADE_BY
from edgek.controllers.scheduler.controller import BINDS_MAX
from edgek.host.facts.health import RUNTIME
from tests.support.benches.controllerkit import Bench, deployment_yaml, facts


def hungry(cpu="3", replicas=1):
    text = deployment_yaml(replicas=replicas)
    return text.replace("name: c,", f"name: c, resources: {{requests: {{cpu: '{cpu}'}}}},")


def scheduled(pod):
    condition = get_condition(pod.status.conditions, "PodScheduled")
    return (condition.status, condition.reason, condition.message) if condition else None


@pytest.fixture
def bench():
    return Bench(host=facts(cpu="4"))


def test_a_pod_is_bound_and_told(bench):
    bench.apply(deployment_yaml(replicas=1))
    bench.settle()
    (pod,) = bench.pods()
    assert pod.spec.node_name == "n1"
    assert scheduled(pod)[0] == "True"
    message = f"Successfully assigned default/{pod.metadata.name} to n1"
    assert ("Scheduled", message) in bench.events()


def test_a_pod_that_fits_nowhere_waits_with_the_reason_and_one_event(bench):
    bench.apply(hungry("5"))
    bench.settle()
    (pod,) = bench.pods()
    message = "0/1 nodes are available: 1 Insufficient cpu."
    assert scheduled(pod) == ("False", "Unschedulable", message)
    assert pod.status.phase == "Pending"
    bench.advance(3600)
    assert bench.events().count(("FailedScheduling", message)) == 1


def test_pods_see_those_placed_before_them(bench):
    bench.apply(hungry("1500m", replicas=4))
    bench.settle()
    assert sum(p.spec.node_name == "n1" for p in bench.pods()) == 2


def test_room_given_back_is_used_without_polling(bench):
    bench.apply(hungry("3", replicas=2))
    bench.settle()
    bound = next(p for p in bench.pods() if p.spec.node_name)
    waiting = next(p for p in bench.pods() if not p.spec.node_name)
    bench.run_pod(bound)
    bench.delete(Pod, bound.metadata.name, grace_s=30)
    bench.settle()
    assert not bench.snapshot.get(Pod, "default", waiting.metadata.name).spec.node_name
    bench.finish_deletions()
    bench.settle()
    bound_now = [p.metadata.name for p in bench.pods() if p.spec.node_name]
    assert len(bound_now) == 1
    assert bound_now != [bound.metadata.name]


def test_a_pod_that_ends_makes_room(bench):
    bench.apply(hungry("3"))
    bench.settle()
    other = hungry("3").replace("name: web", "name: web2").replace("app: web", "app: web2")
    bench.apply(other)
    bench.settle()
    waiting = next(p for p in bench.pods() if not p.spec.node_name)
    bench.fail_pod(next(p for p in bench.pods() if p.spec.node_name))
    bench.settle()
    assert bench.snapshot.get(Pod, "default", waiting.metadata.name).spec.node_name == "n1"


def test_room_that_was_kept_for_one_that_went_is_used(bench):
    """Another member has just made the more important pod, and is left to bind it."""
    kind = "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\n"
    bench.apply(kind + "value: 1000\n")
    for name, cpu, marks, more in (
        ("more", "3", {MADE_BY: "n2"}, {"priorityClassName": "high"}),
        ("less", "2", {}, {}),
    ):
        container = {"name": "c", "image": "a", "resources": {"requests": {"cpu": cpu}}}
        meta = {"name": name, "annotations": marks}
        spec = {"containers": [container], **more}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
        bench.apply(yaml.safe_dump(pod))
    bench.settle()
    less = ("default", "less")
    assert not bench.snapshot.get(Pod, *less).spec.node_name
    bench.delete(Pod, "more")
    bench.settle()
    assert bench.snapshot.get(Pod, *less).spec.node_name == "n1"


def test_a_cordoned_node_takes_nothing_until_it_is_uncordoned(bench):
    bench.edit(Node, "n1", lambda d: d["spec"].update(unschedulable=True), namespace="")
    bench.apply(deployment_yaml(replicas=1))
    bench.settle()
    assert "1 node(s) were unschedulable" in scheduled(bench.pods()[0])[2]
    bench.edit(Node, "n1", lambda d: d["spec"].pop("unschedulable"), namespace="")
    bench.settle()
    assert bench.pods()[0].spec.node_name == "n1"


def test_pods_wait_while_podman_is_away(bench):
    bench.board.report(RUNTIME, ok=False, reason="PodmanGone", message="gone")
    bench.settle()
    bench.apply(deployment_yaml(replicas=1))
    bench.settle()
    assert "node.kubernetes.io/not-ready" in scheduled(bench.pods()[0])[2]
    bench.board.report(RUNTIME, ok=True)
    bench.settle()
    assert bench.pods()[0].spec.node_name == "n1"


def test_a_pod_that_is_being_deleted_is_not_bound(bench):
    bench.apply(hungry("5"))
    bench.settle()
    bench.edit(Pod, bench.pods()[0].metadata.name,
               lambda d: d["metadata"].update(finalizers=["x.example/hold"]))  # fmt: skip
    bench.delete(Pod, bench.pods()[0].metadata.name, grace_s=0)
    bench.edit(Node, "n1", lambda d: d["metadata"].update(labels={"x": "y"}), namespace="")
    bench.settle()
    assert not bench.pods()[0].spec.node_name


def test_pods_that_arrive_together_are_bound_in_one_transaction(bench):
    bench.apply(deployment_yaml(replicas=BINDS_MAX + 5))
    bench.settle(["deployment", "replicaset"])
    bench.step(["scheduler"])
    assert sum(p.spec.node_name == "n1" for p in bench.pods()) == BINDS_MAX
    bench.settle(["scheduler"])
    assert all(p.spec.node_name == "n1" for p in bench.pods())


def test_pods_of_one_transaction_see_each_other(bench):
    bench.apply(hungry("1500m", replicas=4))
    bench.settle(["deployment", "replicaset"])
    bench.step(["scheduler"])
    assert sum(p.spec.node_name == "n1" for p in bench.pods()) == 2
    assert sum(scheduled(p) is not None for p in bench.pods()) == 4
