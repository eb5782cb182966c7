"""The arithmetic of rollouts. Tables as Kubernetes' own tests have them, then its invariants."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from edgek.api.apps import DeploymentStrategy, RollingUpdateDeployment
from edgek.controllers.workloads.rollout import (
    Bounds,
    Sized,
    bounds,
    deadline_in_s,
    is_saturated,
    new_size,
    old_sizes,
    proportional,
    resolve,
)


def rolling(surge, away):
    return DeploymentStrategy(
        type="RollingUpdate",
        rolling_update=RollingUpdateDeployment(max_surge=surge, max_unavailable=away),
    )


@pytest.mark.parametrize(
    ("value", "replicas", "up", "expected"),
    [
        ("25%", 10, True, 3),
        ("25%", 10, False, 2),
        ("25%", 3, True, 1),
        ("25%", 3, False, 0),
        ("100%", 7, True, 7),
        ("0%", 7, True, 0),
        (None, 4, True, 1),
        (2, 1, True, 2),
        (0, 5, False, 0),
    ],
)
def test_percentages_round_up_for_surge_and_down_for_unavailable(value, replicas, up, expected):
    assert resolve(value, replicas, up=up) == expected


@pytest.mark.parametrize(
    ("strategy", "replicas", "expected"),
    [
        (None, 3, Bounds(1, 0)),
        (None, 10, Bounds(3, 2)),
        (rolling(0, 0), 5, Bounds(0, 1)),  # both nothing would stand still
        (rolling("0%", "10%"), 5, Bounds(0, 1)),
        (rolling(0, 0), 0, Bounds(0, 0)),
        (rolling(0, 10), 3, Bounds(0, 3)),  # never more than there are
        (DeploymentStrategy(type="Recreate"), 3, Bounds(0, 0)),
    ],
)
def test_fences(strategy, replicas, expected):
    assert bounds(strategy, replicas) == expected


@pytest.mark.parametrize(
    ("replicas", "surge", "old", "new", "expected"),
    [
        # Kubernetes' TestDeploymentController_reconcileNewReplicaSet
        (10, 0, 10, 0, 0),
        (10, 2, 10, 0, 2),
        (10, 2, 5, 0, 7),
        (10, 2, 10, 2, 2),
        (10, 2, 2, 11, 10),
        (10, 0, 0, 0, 10),
        (10, 30, 5, 0, 10),
    ],
)
def test_the_new_set_grows_as_far_as_the_surge_lets_it(replicas, surge, old, new, expected):
    sizes = [Sized("old", old, old), Sized("new", new, 0)]
    assert new_size(replicas, Bounds(surge, 0), sizes, new) == expected


@pytest.mark.parametrize(
    ("replicas", "away", "old", "old_available", "new", "new_available", "expected"),
    [
        # Kubernetes' TestDeploymentController_reconcileOldReplicaSets
        (10, 0, 10, 10, 0, 0, 10),
        (10, 2, 10, 10, 0, 0, 8),
        (10, 2, 10, 8, 0, 0, 8),  # the two that are not available go
        (10, 2, 10, 9, 0, 0, 8),
        (10, 2, 8, 8, 2, 0, 8),  # the new ones are not available yet
        (10, 2, 8, 8, 2, 2, 6),
        (10, 0, 8, 8, 2, 2, 8),
        (10, 10, 10, 10, 0, 0, 0),
    ],
)
def test_old_sets_shrink_as_new_pods_become_available(
    replicas, away, old, old_available, new, new_available, expected
):
    sized = Sized("old", old, old_available)
    out = old_sizes(replicas, Bounds(0, away), [sized], Sized("new", new, new_available))
    assert out.get("old", old) == expected


def test_pods_that_are_not_available_go_before_those_that_are_oldest_sets_first():
    old = [
        Sized("young", 4, 4, order=("2", "b")),
        Sized("old", 4, 1, order=("1", "a")),
    ]
    assert old_sizes(8, Bounds(0, 3), old, Sized("new", 0, 0)) == {"old": 1}
    assert old_sizes(8, Bounds(0, 4), old, Sized("new", 0, 0)) == {"old": 0}
    assert old_sizes(8, Bounds(0, 5), old, Sized("new", 0, 0)) == {"old": 0, "young": 3}


def test_a_ready_pod_on_an_away_host_goes_after_unready_pods_and_before_those_that_serve():
    sound = Sized("sound", 3, 2, order=("1", "a"), ready=2, away=1)
    hung = Sized("hung", 1, 0, order=("2", "b"))
    assert old_sizes(3, Bounds(1, 0), [sound, hung], Sized("new", 0, 0)) == {"hung": 0}
    warming = Sized("warming", 1, 0, order=("0", "c"), ready=1)
    assert old_sizes(3, Bounds(1, 0), [sound, warming], Sized("new", 0, 0)) == {"sound": 2}


@pytest.mark.parametrize(
    ("replicas", "surge", "before", "sizes", "expected"),
    [
        # Kubernetes' TestScale; sets from new to old, `before` is replicas + surge then
        (12, 0, 10, [10], [12]),
        (5, 0, 10, [10], [5]),
        (12, 0, 10, [5, 5], [6, 6]),
        (5, 0, 10, [5, 5], [3, 2]),  # the older of two equals gives more
        (10, 0, 7, [2, 2, 3], [3, 3, 4]),
        (0, 0, 10, [8, 1, 1], [0, 0, 0]),
        (12, 2, 14, [12, 2], [12, 2]),  # nothing to do
        (20, 2, 7, [5, 2], [16, 6]),
    ],
)
def test_replicas_changed_in_the_middle_are_shared_in_proportion(
    replicas, surge, before, sizes, expected
):
    sets = [
        Sized(str(i), size, size, order=(str(9 - i), ""), max_before=before)
        for i, size in enumerate(sizes)
    ]
    out = proportional(replicas, Bounds(surge, 0), sets)
    got = [out[str(i)] for i in range(len(sizes))]
    assert sum(got) == sum(expected) == (replicas + surge if replicas else 0)
    assert got == expected


def test_scaling_down_in_the_middle_keeps_the_available_pods_where_it_can():
    sets = [Sized("old", 3, 3, order=("1", "")), Sized("new", 3, 0, order=("2", ""))]
    out = proportional(3, Bounds(1, 0), sets)
    assert out == {"old": 3, "new": 1}


def test_saturated_only_when_sized_for_this_count_and_available():
    assert is_saturated(3, Sized("n", 3, 3), 3)
    assert not is_saturated(3, Sized("n", 3, 2), 3)
    assert not is_saturated(3, Sized("n", 3, 3), 5)


def test_the_largest_deadline_means_none():
    assert deadline_in_s(0, 600, 100) == 500
    assert deadline_in_s(0, 2**31 - 1, 1e12) > 1e12


def sized(pairs):
    return [Sized(str(i), max(p), min(p), order=(str(i), "")) for i, p in enumerate(pairs)]


COUNTS = st.tuples(st.integers(0, 12), st.integers(0, 12))
SETS = st.lists(COUNTS, min_size=1, max_size=4).map(sized)
BOUNDS = st.builds(Bounds, st.integers(0, 5), st.integers(0, 5)).filter(
    lambda f: f.surge or f.unavailable
)


@given(st.integers(0, 15), BOUNDS, SETS)
def test_no_step_passes_the_surge_or_the_floor(replicas, limits, sets):
    limits = Bounds(limits.surge, min(limits.unavailable, replicas))
    *old, new = sets
    grown = new_size(replicas, limits, sets, new.size)
    total = sum(s.size for s in sets)
    assert total - new.size + grown <= max(replicas + limits.surge, total)
    bigger = Sized("new", grown, min(new.available, grown), order=new.order)
    cuts = old_sizes(replicas, limits, old, bigger)
    before = sum(s.available for s in old) + bigger.available
    after = bigger.available + sum(min(cuts.get(s.uid, s.size), s.available) for s in old)
    assert after >= min(before, replicas - limits.unavailable)
    assert all(0 <= cuts[s.uid] < s.size for s in old if s.uid in cuts)


@example(1, Bounds(1, 0), sized([(0, 1)] * 4))  # every share rounds up, the largest has too little
@given(st.integers(0, 15), BOUNDS, SETS)
def test_sharing_never_passes_the_surge_and_never_goes_below_zero(replicas, limits, sets):
    out = proportional(replicas, limits, sets)
    assert all(size >= 0 for size in out.values())
    total = sum(s.size for s in sets)
    allowed = replicas + limits.surge if replicas else 0
    assert sum(out.values()) == allowed or total == sum(out.values())


@given(st.integers(1, 12), BOUNDS, st.randoms(use_true_random=False))
def test_every_rollout_ends(replicas, limits, rng):
    """Pods become available at random moments; the sets must reach (0, replicas)."""
    limits = Bounds(limits.surge, min(limits.unavailable, replicas))
    if not limits.surge and not limits.unavailable:
        return
    old, new = Sized("old", replicas, replicas, order=("1", "")), Sized("new", 0, 0)
    for step in range(10 * replicas + 20):
        grown = new_size(replicas, limits, [old, new], new.size)
        late = step < 20 and rng.random() < 0.5
        available = new.available if late else grown
        new = Sized("new", grown, min(available, grown))
        cuts = old_sizes(replicas, limits, [old], new)
        size = cuts.get("old", old.size)
        old = Sized("old", size, min(size, old.available), order=("1", ""))
    assert (old.size, new.size) == (0, replicas)
