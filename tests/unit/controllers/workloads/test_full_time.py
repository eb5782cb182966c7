"""A service keeps a pod on n1, the only full-time host."""

import pytest

from edgek.api.kinds.node import PART_TIME
from edgek.controllers.workloads import rebalancing
from tests.support.benches.spreading import (
    app,
    finish,
    label,
    places,
    policy,
    prefers,
    reboot,
)
from tests.support.objects.storagekit import three_nodes

BENCHES = ("n2", "n3")


def lab(*manifests, off=()):
    """The hosts that are `off` return once the pods run."""
    cluster = three_nodes()
    for name in ("n1", *BENCHES):
        label(cluster, name, **{PART_TIME: str(name in BENCHES).lower()})
    cluster.away(*off)
    cluster.apply(*manifests)
    cluster.serve()
    cluster.back(*off)
    cluster.everybody()
    return cluster


def test_the_first_pod_of_each_service_is_placed_there():
    assert places(lab(*(app(f"a{n}") for n in range(6)))) == ["n1"] * 6
    assert places(lab(app("web", 3))) == ["n1", "n2", "n3"]


def test_only_further_pods_move_away_in_the_morning():
    cluster = lab(app("a"), app("b"), app("c"), app("web", 2), off=BENCHES)
    assert len(finish(cluster)) == 1
    assert places(cluster)[:4] == ["n1"] * 4


def test_a_service_without_a_pod_there_moves_one_back():
    cluster = lab(app("web", 2), off=["n1"])
    cluster.advance(20)
    ((_, _, cancel),) = rebalancing.under_way(cluster.snapshot)
    assert "set rebalance: false" in cancel
    assert finish(cluster) == ["n1"]


def test_a_policy_keeps_it_from_moving_back():
    assert finish(lab(app("web"), policy(rebalance=False), off=["n1"])) == []


@pytest.mark.parametrize("off", [(), BENCHES])
def test_its_own_affinity_counts_for_more(off):
    cluster = lab(app("web", **prefers("n2")), off=off)
    finish(cluster)
    assert places(cluster) == ["n2"]


@pytest.mark.parametrize(("spec", "host"), [({}, "n1"), (prefers("n2"), "n2")])
def test_a_returning_pod_does_not_take_over_from_the_last_one_there(spec, host):
    cluster = lab(app("web", **spec), policy(rebalance=False), off=["n1", "n3"])
    (returned,) = reboot(cluster, *BENCHES)
    cluster.run_pod(returned)
    cluster.advance(10)
    assert places(cluster) == [host]


@pytest.mark.parametrize("name", ["a", "b", "c", "d"])
def test_a_scale_down_spares_it(name):
    cluster = lab(app(name, 3))
    cluster.scale(name, 1)
    cluster.advance(60)
    assert places(cluster) == ["n1"]
