"""By whose lease a pod lives while its identity changes."""

from __future__ import annotations

import pytest

from edgek.cluster.fencing.coverage import Fenced, LeaseCoverage

OLD, NEW = "Pod/default/web", "ReplicaSet/default/web/0"


def pod(identity: str, uid: str = "a", *, runs: bool = True, there: bool = True) -> Fenced:
    return Fenced(uid, identity, 0.0, ("libpod-x",) if there else (), (7,) if runs else ())


def look(coverage: LeaseCoverage, *pods: Fenced, now: float = 0.0, **held: float) -> None:
    """`held`: old, new: when the leases end that this node holds."""
    until = {OLD: held.get("old"), NEW: held.get("new")}
    coverage.look({p.uid: p for p in pods}, until.get, now)


@pytest.fixture
def coverage() -> LeaseCoverage:
    made = LeaseCoverage()
    look(made, pod(OLD), old=9.0)
    return made


def test_what_runs_lives_by_the_old_lease_until_the_new_one_is_held(coverage):
    look(coverage, pod(NEW), old=9.0)
    assert coverage.by(pod(NEW)) == OLD
    assert coverage.identities() == {OLD}, "not to be given back"
    look(coverage, pod(NEW), now=30.0)  # lost; the fencer has not ended it yet, or just now
    assert coverage.by(pod(NEW)) == OLD
    look(coverage, pod(NEW), old=9.0, new=9.0)
    assert coverage.by(pod(NEW)) == NEW
    assert coverage.identities() == {NEW}


def test_what_does_not_run_changes_at_once(coverage):
    look(coverage, pod(NEW, runs=False, there=False), old=9.0)
    assert coverage.by(pod(NEW)) == NEW


def test_a_start_under_way_is_waited_for_until_its_lease_would_have_ended(coverage):
    created = pod(NEW, runs=False)
    look(coverage, created, old=9.0)
    assert coverage.by(created) == OLD
    look(coverage, created, old=19.0, now=8.0)
    assert coverage.by(created) == OLD
    look(coverage, created, old=19.0, now=9.0)
    assert coverage.by(created) == NEW, "it holds up nobody by a lease that it does not use"


def test_two_pods_of_a_node_do_not_live_by_one_lease(coverage):
    other = pod(NEW, "b")
    look(coverage, pod(OLD), other, old=9.0, new=9.0)
    look(coverage, pod(NEW), other, old=9.0, new=9.0)
    assert coverage.by(pod(NEW)) == OLD
    assert coverage.is_free(other)
    heir = pod(OLD, "c", runs=False)
    assert not coverage.is_free(heir)
    look(coverage, pod(NEW), old=9.0, new=9.0)  # the other one is gone
    assert coverage.by(pod(NEW)) == NEW
    assert coverage.is_free(heir)
