"""The one view of the hosts: each host's state, and the named majorities."""

from types import SimpleNamespace

import pytest

from edgek.api.cluster import Member
from edgek.api.meta import Condition, ObjectMeta
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.cluster.cache import hosts
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.node_liveness import BACK_S, START_GRACE_S, LivenessTracker
from edgek.cluster.membership import Peer, State, View

HEARD, HEARSAY, DEAD = {}, {"hearsay": True}, {"state": State.DEAD}
LATER = 60.0


def seen(*peers, at, tracker=None, off=(), removed=()):
    """Return n0's snapshot, `at` seconds after its start. None is a member that gossip lacks."""
    names = [f"n{n}" for n in range(len(peers) + 1)]
    told = zip(names, (HEARD, *peers), strict=True)
    known = {name: Peer(name=name, node_id=name, **how) for name, how in told if how is not None}
    tracker = tracker or LivenessTracker("n0", 0.0)
    view = View(me="n0", peers=known)
    members = {n: Member(metadata=ObjectMeta(name=n)) for n in names if n not in removed}
    return SimpleNamespace(
        presence=tracker.look(view, members, wall=at, mono=at, said_off=frozenset(off)),
        list=lambda _: tuple(members.values()),
        get=lambda _, __, name: members.get(name),
        is_deleted=lambda key: key.name in removed,
    )


def ready_pod(host):
    status = PodStatus(phase="Running", conditions=(Condition(type="Ready", status="True"),))
    return Pod(spec=PodSpec(node_name=host), status=status)


@pytest.mark.parametrize(
    ("peer", "at", "state"),
    [
        (HEARD, 1.0, HostState.ALIVE),
        (None, 1.0, HostState.UNKNOWN),
        (HEARSAY, 1.0, HostState.UNKNOWN),
        (DEAD, 1.0, HostState.UNKNOWN),
        (None, START_GRACE_S, HostState.AWAY),
        (DEAD, START_GRACE_S, HostState.AWAY),
        (HEARSAY, START_GRACE_S, HostState.ALIVE),
        ({"state": State.SUSPECT}, LATER, HostState.SUSPECT),
        ({"restarting": True}, LATER, HostState.RESTARTING),
    ],
)
def test_each_host_has_one_state(peer, at, state):
    snapshot = seen(peer, at=at)
    assert hosts.state("n1", snapshot) is state
    is_certain = state in (HostState.ALIVE, HostState.AWAY)
    assert hosts.are_dependable([ready_pod("n1")], snapshot) == is_certain
    is_gone = state in (HostState.UNKNOWN, HostState.AWAY)
    assert hosts.is_serving(ready_pod("n1"), snapshot) != is_gone


def test_what_a_person_has_said_needs_no_time_at_the_start():
    snapshot = seen(None, None, HEARD, at=1.0, off={"n1", "n3"}, removed={"n2"})
    states = [hosts.state(name, snapshot) for name in ("n1", "n2", "n3")]
    assert states == [HostState.OFF, HostState.REMOVED, HostState.ALIVE]
    assert not hosts.is_removed("missing", snapshot)


def test_a_death_just_after_the_start_is_not_delayed():
    tracker = LivenessTracker("n0", 0.0)
    seen(HEARD, HEARSAY, at=1.0, tracker=tracker)
    assert hosts.state("n2", seen(HEARD, DEAD, at=3.0, tracker=tracker)) is HostState.AWAY


def test_the_pods_of_a_host_that_is_back_become_dependable_after_a_while():
    tracker, pod = LivenessTracker("n0", 0.0), ready_pod("n1")
    seen(DEAD, at=LATER, tracker=tracker)
    assert not hosts.are_dependable([pod], seen(HEARD, at=2 * LATER, tracker=tracker))
    assert hosts.are_dependable([pod], seen(HEARD, at=2 * LATER + BACK_S, tracker=tracker))


def test_a_host_that_first_answers_late_may_have_just_booted():
    tracker, pod = LivenessTracker("n0", 0.0), ready_pod("n1")
    seen(None, at=0.0, tracker=tracker)
    assert not hosts.are_dependable([pod], seen(HEARD, at=7.0, tracker=tracker))
    assert tracker.due() == 7.0 + BACK_S
    assert hosts.are_dependable([pod], seen(HEARD, at=7.0 + BACK_S, tracker=tracker))


@pytest.mark.parametrize("other", [None, HEARSAY])
@pytest.mark.parametrize("size", [2, 4])
def test_unknown_members_make_neither_a_majority_nor_a_tie(size, other):
    half = size // 2
    snapshot = seen(*[HEARD] * (half - 1), *[other] * half, at=1.0)
    assert not hosts.has_majority(snapshot)
    assert not hosts.reaches_majority(snapshot)
    assert not hosts.is_split_in_half(snapshot)
    assert snapshot.presence.cut_off is None


def test_gossip_about_others_does_not_end_the_isolation_of_a_new_agent():
    assert hosts.is_isolated(seen(HEARD, HEARSAY, HEARSAY, HEARSAY, at=1.0).presence)
    assert not hosts.is_isolated(seen(HEARD, HEARD, HEARSAY, HEARSAY, at=1.0).presence)


def test_a_host_that_is_off_counts_for_data_but_not_for_decisions():
    snapshot = seen(DEAD, at=LATER, off={"n1"})
    assert hosts.has_majority(snapshot)
    assert not hosts.reaches_majority(snapshot)
    assert hosts.is_split_in_half(seen(DEAD, at=LATER))
