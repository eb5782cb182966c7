"""Disruption budgets: what they count, what they allow, and what an eviction spends."""

import attrs
import pytest

from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Delete
from edgek.controllers.disruption import DISRUPTED_S, may_evict
from edgek.controllers.runtime.writes import put_status
from tests.support.benches.controllerkit import Bench, deployment_yaml

PDB = """\
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: %s}
spec: {%s, selector: {matchLabels: {app: web}}}
"""


@pytest.fixture
def bench():
    made = Bench()
    made.apply(deployment_yaml(replicas=4))
    made.run_all()
    return made


def budget(bench, rule="minAvailable: 3", name="web"):
    bench.apply(PDB % (name, rule))
    bench.settle()
    return bench.snapshot.get(PodDisruptionBudget, "default", name).status


def numbers(status):
    return (
        status.expected_pods,
        status.current_healthy,
        status.desired_healthy,
        status.disruptions_allowed,
    )


@pytest.mark.parametrize(
    ("rule", "desired", "allowed"),
    [
        ("minAvailable: 3", 3, 1),
        ("minAvailable: 0", 0, 4),
        ("minAvailable: 9", 9, 0),
        ("minAvailable: 50%", 2, 2),
        ("minAvailable: 51%", 3, 1),
        ("maxUnavailable: 1", 3, 1),
        ("maxUnavailable: 9", 0, 4),
        ("maxUnavailable: 0", 4, 0),
        ("maxUnavailable: 30%", 2, 2),
    ],
)
def test_what_may_go(bench, rule, desired, allowed):
    assert numbers(budget(bench, rule)) == (4, 4, desired, allowed)


def test_a_share_is_of_what_is_asked_for_not_of_what_is_there(bench):
    budget(bench, "maxUnavailable: 50%")
    for pod in bench.live()[:2]:
        bench.run_pod(pod, ready=False)
    bench.settle()
    status = bench.snapshot.get(PodDisruptionBudget, "default", "web").status
    assert numbers(status) == (4, 2, 2, 0)
    assert status.conditions[0].reason == "InsufficientPods"


def test_pods_of_a_node_that_is_away_are_not_healthy(bench):
    budget(bench)
    bench.cache.present(NodeLiveness(away={"n1": Away(bench.now)}))
    bench.settle()
    status = bench.snapshot.get(PodDisruptionBudget, "default", "web").status
    assert numbers(status) == (4, 0, 3, 0)


def test_replicas_that_change_move_the_budget(bench):
    budget(bench, "maxUnavailable: 1")
    bench.scale("web", 2)
    bench.run_all()
    status = bench.snapshot.get(PodDisruptionBudget, "default", "web").status
    assert numbers(status) == (2, 2, 1, 1)


def test_an_eviction_is_noted_until_the_deletion_shows(bench):
    budget(bench)
    first, second = bench.live()[:2]
    verdict = may_evict(first, bench.snapshot, bench.now)
    assert not verdict.refusal
    assert verdict.pdb.status.disruptions_allowed == 0
    bench.commit(*put_status(attrs.evolve(verdict.pdb, status=None), verdict.pdb.status))
    refused = may_evict(second, bench.snapshot, bench.now)
    assert refused.refusal == ("The disruption budget web needs 3 healthy pods and has 3 currently")
    bench.advance(DISRUPTED_S - 1)
    assert may_evict(second, bench.snapshot, bench.now).refusal
    bench.advance(2)
    status = bench.snapshot.get(PodDisruptionBudget, "default", "web").status
    assert (dict(status.disrupted_pods), status.disruptions_allowed) == ({}, 1)


def test_an_evicted_pod_that_is_being_deleted_is_counted_once(bench):
    budget(bench)
    first, second = bench.live()[:2]
    verdict = may_evict(first, bench.snapshot, bench.now)
    bench.commit(
        *put_status(attrs.evolve(verdict.pdb, status=None), verdict.pdb.status),
        Delete(first.key, grace_s=30),
    )
    bench.settle()
    assert may_evict(second, bench.snapshot, bench.now).refusal
    bench.run_all()
    assert not may_evict(second, bench.snapshot, bench.now).refusal


def test_pods_that_no_budget_minds(bench):
    pod = bench.live()[0]
    assert may_evict(pod, bench.snapshot, bench.now).pdb is None
    budget(bench, "maxUnavailable: 0")
    assert may_evict(pod, bench.snapshot, bench.now).refusal
    ended = attrs.evolve(pod, status=attrs.evolve(pod.status, phase="Failed"))
    unbound = attrs.evolve(pod, spec=attrs.evolve(pod.spec, node_name=None))
    for free in (ended, unbound):
        assert not may_evict(free, bench.snapshot, bench.now).refusal


def test_pods_that_are_not_ready(bench):
    budget(bench, "minAvailable: 3")
    sick = bench.live()[0]
    bench.run_pod(sick, ready=False)
    sick = bench.snapshot.get(Pod, "default", sick.metadata.name)
    assert not may_evict(sick, bench.snapshot, bench.now).refusal, "three others are ready"
    bench.run_pod(bench.live()[1], ready=False)
    assert may_evict(sick, bench.snapshot, bench.now).refusal
    bench.edit(PodDisruptionBudget, "web", lambda d: d["spec"].update(
        unhealthyPodEvictionPolicy="AlwaysAllow"))  # fmt: skip
    assert not may_evict(sick, bench.snapshot, bench.now).refusal


def test_two_budgets_for_one_pod_are_nobodys(bench):
    budget(bench)
    budget(bench, "minAvailable: 1", "other")
    verdict = may_evict(bench.live()[0], bench.snapshot, bench.now)
    assert verdict.several
    assert "more than one disruption budget (other, web)" in verdict.refusal


def test_a_budget_at_rest_writes_nothing(bench):
    budget(bench)
    revision = bench.store.revision()
    bench.advance(3600)
    assert bench.store.revision() == revision
