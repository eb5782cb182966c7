"""A broken update spares the pods that serve, even if they are younger than minReadySeconds."""

import pytest

from edgek.api.kinds import pod_state as podstate
from tests.support.benches import statefulsets as sets
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.unit.controllers.workloads import rolling as daemons
from tests.unit.controllers.workloads.rolling import rolling

PATIENT = "minReadySeconds: 300"


def serving(bench):
    bench.settle()
    return sorted(p.spec.containers[0].image for p in bench.live() if podstate.is_ready(p))


@pytest.mark.parametrize("before_s", [0, 300])
def test_a_deployment_keeps_its_pods_through_broken_updates(before_s):
    bench = Bench()
    bench.apply(
        deployment_yaml(replicas=2, extra=rolling(1, 0, f"  minReadySeconds: {before_s}\n"))
    )
    bench.run_all()
    extra = rolling(1, 0, f"  {PATIENT}\n")
    for image in ("img:bad", "img:worse", "img:good"):
        bench.advance(5)
        bench.apply(deployment_yaml(replicas=2, image=image, extra=extra))
        assert serving(bench) == ["img:1", "img:1"]
    for _ in range(2):
        bench.run_all()
        bench.advance(300)
    assert serving(bench) == ["img:good", "img:good"]


def test_a_deployment_judges_old_pods_by_their_own_min_ready_seconds():
    bench = Bench()
    bench.apply(deployment_yaml(replicas=2, extra=rolling(1, 0)))
    bench.run_all()
    extra = rolling(1, 0, f"  {PATIENT}\n")
    bench.advance(5)  # The oldest ReplicaSet is the first to lose pods that are not available.
    bench.apply(deployment_yaml(replicas=2, image="img:unproven", extra=extra))
    bench.run_all()
    bench.apply(deployment_yaml(replicas=2, image="img:bad", extra=extra))
    assert serving(bench) == ["img:1", "img:1"]


@pytest.mark.parametrize(("strategy", "left"), [("", 2), (f"\n  {daemons.SURGE}", 3)])
def test_a_daemon_set_tries_a_template_on_one_node(strategy, left):
    cluster = daemons.Cluster()
    for version in ("bad", "worse", "good"):
        cluster.apply(daemons.manifest(version, PATIENT + strategy))
        for _ in range(3):
            cluster.settle()
            cluster.finish_deletions()
        assert serving(cluster) == ["img:1"] * left
        assert sum(version in tags for tags in cluster.versions().values()) == 1
    for _ in range(3):
        cluster.run_all()
        cluster.advance(300)
    assert serving(cluster) == ["img:good"] * 3


def test_a_daemon_set_replaces_an_unproven_pod_before_an_available_one():
    cluster = daemons.Cluster(spec=PATIENT)
    cluster.advance(300)
    for version in (2, 3):
        cluster.apply(daemons.manifest(version, PATIENT))
        cluster.run_all()
        cluster.advance(300 if version == 2 else 0)
        cluster.run_all()
    assert cluster.versions() == {"n1": ["2"], "n2": ["3"], "n3": ["1"]}


@pytest.mark.parametrize("policy", [{}, sets.PARALLEL])
def test_a_stateful_set_waits_until_its_pods_are_available(policy):
    bench = sets.running(**policy)
    for image in ("img:bad", "img:worse"):
        bench.apply(sets.manifest(image, minReadySeconds=300, **policy))
        assert serving(bench) == ["img:1"] * 3
    bench.advance(300)
    assert serving(bench) == ["img:1"] * 2
