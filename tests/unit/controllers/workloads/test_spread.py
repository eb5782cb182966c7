"""A workload ends spread as it was when hosts return, and a broken hard rule is mended or named."""

import pytest
import yaml

from edgek.api.core import Node
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget
from edgek.controllers.workloads.moves import STABLE_S
from edgek.controllers.workloads.placement_rules import broken_rule
from edgek.controllers.workloads.surplus import RETURN_S
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import Bench
from tests.support.benches.historykit import HistoryBench
from tests.support.benches.spreading import (
    FENCE,
    QUOTA,
    RULE,
    SCRATCH,
    WEB,
    budget,
    crowded,
    label,
    newcomers,
    places,
    reboot,
    running,
    web,
)
from tests.support.objects.memberkit import member, node
from tests.support.objects.storagekit import claim_yaml, manifest, workload_yaml

SPREAD = {"topologySpreadConstraints": [{**RULE, "labelSelector": WEB}]}


def breach(cluster, workload=None):
    return broken_rule(workload or cluster.deployment(), cluster.snapshot, cluster.now)


def test_a_replacement_goes_when_the_returned_pod_is_ready_and_no_sooner():
    cluster = running(web())
    before = {pod.key for pod in cluster.live()}
    for count, pod in zip((5, 4), reboot(cluster, "n2", "n3"), strict=True):
        assert len(cluster.live()) == count
        cluster.run_pod(pod)
        cluster.settle()
        assert cluster.deployment().status.ready_replicas == 3
    assert {pod.key for pod in cluster.live()} == before


def test_a_pod_that_a_clean_shutdown_stopped_is_waited_for():
    cluster = running(web())
    before = {pod.key for pod in cluster.live()}
    (returned,) = reboot(cluster, "n2")
    HistoryBench.start_again(cluster, returned, 0, waiting="CutOff")
    cluster.advance(60)
    assert len(cluster.live()) == 4
    cluster.run_pod(returned)
    cluster.settle()
    assert {pod.key for pod in cluster.live()} == before


@pytest.mark.parametrize("fault", ["slow", "crashing"])
def test_a_returned_pod_that_does_not_start_gives_way_to_its_replacement(fault):
    cluster = running(web())
    (lost,) = reboot(cluster, "n2")
    assert len(cluster.live()) == 4
    if fault == "crashing":
        HistoryBench.start_again(cluster, lost, 2, waiting="CrashLoopBackOff")
    cluster.advance(RETURN_S if fault == "slow" else 0)
    assert len(cluster.on("n1", "n3")) == len(cluster.live()) == 3


def test_a_single_pod_with_recreate_is_not_waited_for_beside_its_replacement():
    doc = yaml.safe_load(web(1))
    doc["spec"]["strategy"] = {"type": "Recreate"}
    cluster = running(yaml.safe_dump(doc))
    (lost,) = reboot(cluster, *places(cluster))
    assert [pod.key == lost.key for pod in cluster.live()] == [False]


def test_a_scale_down_leaves_the_pods_spread():
    cluster = running(web(9))
    cluster.scale("web", 3)
    cluster.settle()
    assert places(cluster) == ["n1", "n2", "n3"]


def test_pods_move_one_at_a_time_and_the_new_one_comes_first():
    cluster = crowded(web(**SPREAD), budget(3))
    assert "n1 has 3 pods and n2 has 0; a pod will move to n" in breach(cluster).reason
    assert not breach(cluster).remedy
    cluster.advance(STABLE_S - 1)
    assert not newcomers(cluster)
    for _ in range(2):
        cluster.advance(3600)
        (new,) = newcomers(cluster)
        assert len(cluster.live()) == 4
        cluster.run_pod(new)
        cluster.settle()
        assert cluster.deployment().status.ready_replicas == 3
    assert places(cluster) == ["n1", "n2", "n3"]
    assert breach(cluster) is None


def test_nothing_moves_while_a_member_is_unreachable():
    cluster = crowded(web(**SPREAD))
    cluster.away("n3")
    cluster.advance(3600)
    assert places(cluster) == ["n1"] * 3
    assert breach(cluster).reason.endswith("will move to n2 once every host is reachable")


def test_a_node_that_joins_gets_its_share_once_it_takes_pods():
    cluster = running(web(6, **SPREAD))
    cluster.commit(member("n4"), node("n4", unschedulable=True))
    cluster.run_all()
    assert breach(cluster) is None
    cluster.edit(Node, "n4", lambda d: d["spec"].pop("unschedulable"), "")
    cluster.run_all()
    assert places(cluster).count("n4") == 1
    assert len(cluster.live()) == 6


@pytest.mark.parametrize(
    ("manifests", "words"),
    [
        ((web(volumes=SCRATCH, **SPREAD),), "it has data on its node"),
        ((FENCE, web(**SPREAD)), "may not run beside it"),
        ((web(**SPREAD), budget(4)), "the disruption budget b allows no move"),
        ((QUOTA, web(**SPREAD)), "needs one more pod"),
    ],
)
def test_a_pod_that_must_not_move_stays_and_the_reason_is_named(manifests, words):
    cluster = crowded(*manifests)
    cluster.advance(60)
    assert places(cluster) == ["n1"] * 3
    found = breach(cluster)
    assert found.move is None
    assert words in f"{found.reason} {found.remedy}"


def test_pods_stay_with_their_volume():
    bench = Bench()
    bench.apply(claim_yaml(), web(claims=("data",), **SPREAD))
    bench.run_all()
    bench.commit(member("n2"), node("n2"))
    bench.advance(60)
    assert places(bench) == ["n1"] * 3
    assert breach(bench).remedy.endswith("edgek volume move data NODE")


def test_a_move_waits_for_room():
    cluster = running(web(6, **SPREAD))
    cluster.commit(member("n4"), node("n4", pods="0"))
    cluster.advance(60)
    assert breach(cluster).reason.endswith("no better node can take a pod (n4: Too many pods)")
    assert len(cluster.live()) == 6


def test_the_old_pod_stays_while_its_budget_is_short():
    cluster = crowded(web(**SPREAD))
    cluster.advance(STABLE_S)
    cluster.apply(budget(4))
    cluster.serve()
    assert places(cluster).count("n1") == 3
    cluster.delete(PodDisruptionBudget, "b")
    cluster.advance(60)
    cluster.serve()
    assert places(cluster) == ["n1", "n2", "n3"]


def test_a_move_that_fails_is_not_repeated_until_its_pod_is_deleted():
    cluster = crowded(web(**SPREAD))
    cluster.advance(STABLE_S)
    (new,) = newcomers(cluster)
    cluster.fail_pod(new)
    cluster.advance(3600)
    assert [pod.key for pod in newcomers(cluster)] == [new.key]
    cluster.delete(Pod, new.metadata.name)
    cluster.serve()
    assert places(cluster) == ["n1", "n2", "n3"]


def test_a_pod_moves_once_even_if_its_rule_keeps_breaking():
    rule = {**RULE, "topologyKey": "rack", "labelSelector": WEB}
    cluster = Cluster()
    for name in ("n1", "n2", "n3"):
        label(cluster, name, rack="a")
    cluster.apply(web(2, topologySpreadConstraints=[rule]))
    cluster.run_all()
    cluster.log.clear()
    for _ in range(5):
        for name in ("n1", "n2", "n3"):
            label(cluster, name, rack="a" if name in places(cluster) else "b")
        cluster.run_all()
    assert sum("create Pod" in line for line in cluster.log) == 2
    assert "it was moved before" in breach(cluster).reason


def test_a_stateful_set_is_judged_but_not_moved():
    doc = yaml.safe_load(web(6, **SPREAD))
    cluster = running(manifest("StatefulSet", "web", "apps/v1", spec=doc["spec"]))
    cluster.commit(member("n4"), node("n4"))
    found = breach(cluster, cluster.snapshot.get(StatefulSet, "default", "web"))
    assert "edgek delete pod web-" in found.remedy


def pod_rule(kind, app):
    term = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": app}}}
    return {"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


@pytest.mark.parametrize(
    ("spec", "before", "after", "rule"),
    [
        ({"nodeSelector": {"rack": "a"}}, "aaa", "bbb", "nodeSelector or node affinity"),
        (pod_rule("podAntiAffinity", "web"), "abc", "aaa", "pod anti-affinity"),
        (pod_rule("podAffinity", "web"), "aaa", "abc", "pod affinity"),
    ],
)
def test_other_hard_rules_are_reported_and_move_nothing(spec, before, after, rule):
    cluster = Cluster()
    for number, rack in enumerate(before, 1):
        label(cluster, f"n{number}", rack=rack)
    cluster.apply(web(**spec))
    cluster.run_all()
    assert breach(cluster) is None
    pods = cluster.live()
    for number, rack in enumerate(after, 1):
        label(cluster, f"n{number}", rack=rack)
    cluster.advance(3600)
    assert breach(cluster).reason.endswith(f"against its {rule}")
    assert cluster.live() == pods


def test_deleting_the_pod_is_the_remedy_only_if_another_node_meets_the_rule():
    cluster = Cluster()
    label(cluster, "n1", rack="a")
    cluster.apply(web(1, nodeSelector={"rack": "a"}))
    cluster.run_all()
    label(cluster, "n1", rack="b")
    assert breach(cluster).remedy.startswith("no other node meets the rule: correct")
    label(cluster, "n2", rack="a")
    assert "edgek delete pod" in breach(cluster).remedy


def test_a_pod_affinity_is_not_broken_while_its_partner_is_stopped():
    cluster = running()
    for name in ("n1", "n2", "n3"):
        label(cluster, name, rack=name)
    cluster.apply(workload_yaml("db", claims=()), web(1, **pod_rule("podAffinity", "db")))
    cluster.run_all()
    cluster.scale("db", 0)
    cluster.run_all()
    assert len(places(cluster)) == 1
    assert breach(cluster) is None
