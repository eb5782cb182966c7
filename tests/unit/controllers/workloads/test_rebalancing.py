"""With `rebalance`, pods move one at a time to where they are better placed, and then stay."""

from collections import Counter
from random import Random
from unittest.mock import Mock

import pytest
import yaml

from edgek.api.core import Node
from edgek.api.pod import Pod
from edgek.controllers.scheduling.scores import ZONE
from edgek.controllers.workloads import rebalancing
from edgek.controllers.workloads.moves import STABLE_S
from edgek.controllers.workloads.rebalancing import STUCK_S
from edgek.status.behaviours.registry import explain
from edgek.status.explain.loops import of_workload
from tests.support.benches.spreading import (
    FENCE,
    HOST,
    QUOTA,
    RULE,
    SCRATCH,
    WEB,
    app,
    budget,
    crowded,
    finish,
    label,
    newcomers,
    places,
    policy,
    prefers,
    running,
    web,
)
from tests.support.objects.memberkit import member, node
from tests.support.objects.storagekit import manifest


def set_spec(cluster, name, **spec):
    cluster.edit(Node, name, lambda d: d.update(spec=spec), "")


def why(cluster):
    return "\n".join(explain(cluster.deployment(), cluster.snapshot, cluster.now))


def planned(cluster):
    plan = rebalancing.RebalancePlan(
        rebalancing.workloads(cluster.snapshot), cluster.snapshot, cluster.now
    )
    return [move.node for _, move, _ in plan.moves()]


def test_two_of_six_replicas_move_to_each_empty_node_and_the_new_pod_comes_first():
    cluster = crowded(web(6), budget(6), policy())
    assert "from n1 to n2, a node with fewer replicas, but a member has just" in why(cluster)
    assert "rebalanced" in of_workload(cluster.deployment(), cluster.snapshot, 0).desired
    cluster.advance(STABLE_S - 1)
    assert not newcomers(cluster)
    cluster.advance(3600)
    assert places(cluster) == ["n1"] * 6 + ["n2"]
    assert finish(cluster) == ["n2", "n3", "n2", "n3"]
    assert Counter(places(cluster)) == {"n1": 2, "n2": 2, "n3": 2}
    assert "rebalancing: no move would improve" in why(cluster)
    assert "Moving" in dict(cluster.events())


@pytest.mark.parametrize("policies", [(), (policy("a", WEB, rebalance=False), policy("b"))])
def test_nothing_moves_unless_the_deciding_policy_asks(policies):
    cluster = crowded(web(), *policies)
    assert finish(cluster) == []
    assert "rebalancing" not in why(cluster)


def test_single_pods_share_the_nodes_and_do_not_all_move_at_once():
    cluster = crowded(*(app(f"a{n}") for n in range(6)), policy())
    assert len(finish(cluster)) == 4
    assert Counter(places(cluster)) == {"n1": 2, "n2": 2, "n3": 2}


def test_a_smaller_node_gets_no_pod_for_the_count_alone():
    requests = {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": 1}}}]}
    cluster = crowded(app("a", **requests), app("b", **requests), policy())
    for name in ("n2", "n3"):
        set_spec(cluster, name, unschedulable=True)
    cluster.commit(member("n4"), node("n4", cpu="1"))
    assert finish(cluster) == []
    set_spec(cluster, "n2")
    assert finish(cluster) == ["n2"]


def test_pods_go_to_the_node_that_they_prefer():
    cluster = crowded(web(2, **prefers("n3")), policy())
    assert finish(cluster) == ["n3", "n3"]


def test_one_preference_is_not_traded_for_another():
    soft = {**RULE, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": WEB}
    cluster = crowded(web(3, topologySpreadConstraints=[soft], **prefers("n3")), policy())
    finish(cluster)
    assert places(cluster) == ["n1", "n3", "n3"]


def test_a_pod_moves_to_another_zone():
    cluster = crowded(web(2), policy())
    for name, zone in (("n1", "a"), ("n2", "a"), ("n3", "b")):
        label(cluster, name, **{ZONE: zone})
    assert finish(cluster) == ["n3"]


def test_no_pod_moves_to_a_node_that_it_should_avoid():
    cluster = crowded(web(), policy())
    taints = [{"key": "slow", "effect": "PreferNoSchedule"}]
    set_spec(cluster, "n2", taints=taints)
    assert finish(cluster) == ["n3"]


NEAR = {
    "requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOST, "labelSelector": WEB}]
}


@pytest.mark.parametrize(
    ("manifests", "words"),
    [
        ((web(volumes=SCRATCH),), "it has data on its node"),
        ((FENCE, web()), "may not run beside it"),
        ((web(), budget(4)), "the disruption budget b allows no move"),
        ((QUOTA, web()), "needs one more pod"),
        ((web(), app("near", affinity={"podAffinity": NEAR})), "another pod must run near it"),
    ],
)
def test_a_pod_that_must_not_move_stays_and_why_says_so(manifests, words):
    cluster = crowded(*manifests, policy())
    assert finish(cluster) == []
    assert words in why(cluster)


def test_the_scheduler_is_asked_once_for_all_nodes_that_refuse_a_workload(monkeypatch):
    requests = {"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": 1}}}]}
    cluster = crowded(web(**requests), policy())
    for name in ("n2", "n3"):
        set_spec(cluster, name, unschedulable=True)
    for name in ("n4", "n5"):
        cluster.commit(member(name), node(name, cpu="500m"))
    assert finish(cluster) == []
    assert "node n4 cannot take it" in why(cluster)
    monkeypatch.setattr(rebalancing, "place", place := Mock(wraps=rebalancing.place))
    assert (planned(cluster), place.call_count) == ([], 1)


def test_no_move_breaks_a_spread_constraint():
    rule = {**RULE, "labelSelector": WEB}
    cluster = crowded(web(3, topologySpreadConstraints=[rule], **prefers("n3")), policy())
    finish(cluster)
    assert places(cluster) == ["n1", "n2", "n3"]


def test_a_stateful_set_stays():
    spec = {**yaml.safe_load(web())["spec"], "podManagementPolicy": "Parallel"}
    doc = manifest("StatefulSet", "web", "apps/v1", spec=spec)
    cluster = crowded(policy())
    cluster.advance(60)
    for name in ("n2", "n3"):
        set_spec(cluster, name, unschedulable=True)
    cluster.apply(doc)
    cluster.serve()
    set_spec(cluster, "n2")
    assert finish(cluster) == []
    assert places(cluster) == ["n1"] * 3


def test_nothing_moves_while_a_member_is_unreachable():
    cluster = crowded(web(), policy())
    cluster.away("n3")
    assert finish(cluster) == []
    assert "members are unreachable: n3" in why(cluster)
    cluster.back("n3")
    cluster.everybody()
    assert finish(cluster) == ["n2", "n3"]


def test_a_node_that_comes_and_goes_gets_pods_only_when_that_is_over():
    cluster = crowded(web(), policy())
    key = cluster.node("n2").key
    for ago_s in (400, 200, 0):
        cluster.snapshot.history.series(key, "away", "NodeFlapping", 900).add(cluster.now - ago_s)
    assert finish(cluster) == ["n3"]
    assert "node n2 comes and goes" in why(cluster)
    cluster.advance(400)
    assert finish(cluster) == ["n2"]


def test_nothing_moves_during_a_probation():
    cluster = crowded(web(), policy(rollback={"probation": "5m"}))
    assert finish(cluster) == []
    assert "rebalancing: its template is on probation" in why(cluster)
    cluster.advance(300)
    assert finish(cluster) == ["n2", "n3"]


def test_a_move_that_hangs_holds_up_other_workloads_only_for_a_while():
    cluster = crowded(app("a", 2), app("b", 2), policy())
    cluster.advance(STUCK_S)
    assert len(newcomers(cluster)) == 1
    cluster.advance(3600)
    assert sorted(pod.metadata.labels["app"] for pod in newcomers(cluster)) == ["a", "b"]
    assert places(cluster).count("n1") == 4


def test_why_says_how_to_cancel_a_move_that_hangs():
    cluster = crowded(web(), policy())
    cluster.advance(STABLE_S)
    cluster.advance(3600)
    (new,) = newcomers(cluster)
    remedy = f"to cancel the move, set rebalance: false and run: edgek delete pod {new.key.name}"
    assert remedy in why(cluster)
    assert remedy in explain(new, cluster.snapshot, cluster.now)[-1]


def test_a_move_that_fails_is_repeated_only_when_the_members_change():
    cluster = crowded(web(), policy())
    cluster.advance(STABLE_S)
    (new,) = newcomers(cluster)
    cluster.fail_pod(new)
    cluster.advance(3600)
    assert [pod.key for pod in newcomers(cluster)] == [new.key]
    cluster.back("n2")
    cluster.everybody()
    assert finish(cluster) == ["n2", "n3"]
    assert cluster.snapshot.get(Pod, "default", new.key.name) is None


def test_a_node_that_evicts_a_pod_does_not_get_it_back():
    cluster = crowded(web(1, **prefers("n3")), policy())
    assert finish(cluster) == ["n3"]
    set_spec(cluster, "n3", unschedulable=True)
    cluster.fail_pod(cluster.live()[0], "Evicted")
    cluster.serve()
    set_spec(cluster, "n3")
    assert finish(cluster) == []
    assert "it replaces a pod that failed" in why(cluster)


def test_a_balanced_cluster_is_not_written_to():
    cluster = running(web(4), app("b", 2))
    cluster.apply(policy())
    finish(cluster)
    cluster.log.clear()
    cluster.advance(86400)
    assert cluster.log == []


@pytest.mark.parametrize("seed", range(6))
def test_the_moves_are_those_that_were_planned_and_no_pod_moves_twice(seed):
    rng = Random(seed)
    wishes = [{}, {}, prefers("n2"), prefers("n1")]
    apps = [app(f"a{n}", rng.randint(1, 4), **rng.choice(wishes)) for n in range(4)]
    cluster = crowded(*apps, policy())
    expected = planned(cluster)
    assert finish(cluster) == expected
    assert len(expected) == len(cluster.on("n2", "n3")) > 0
    assert planned(cluster) == []
