"""The protocol between two and three stores, message by message: limits, refusals, repairs."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import Any

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import session as session_module
from edgek.cluster.replication import statuses as statuses_module
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.replication.feeds import PATIENCE_S, STALLED_S
from edgek.cluster.replication.foreign import START, ForeignStatus
from edgek.cluster.replication.session import (
    ACKNOWLEDGE_S_MAX,
    BATCH_BYTES,
    CONTROL_MAX,
    IN_FLIGHT_BYTES,
    PING_S,
    SILENT_S_MAX,
    SNAPSHOT_WINDOW,
)
from edgek.cluster.replication.snapshots import SNAPSHOT_STALLED_S
from edgek.cluster.replication.wire import (
    HASH_BYTES,
    At,
    Bye,
    Entries,
    Have,
    Hello,
    Message,
    Ping,
    Pong,
    Snapshot,
    Status,
    Trace,
    Unwant,
    Want,
    WantSnapshot,
    encode,
)
from edgek.cluster.store import replica as replica_module
from edgek.cluster.store.api import Create, Delete, PutStatus, Replace, Scale
from edgek.cluster.store.edits.authors import WRITER
from edgek.cluster.store.layout import node_id
from edgek.errors import Diverged, PeerError
from tests.fakes.store import MemoryStore
from tests.unit.cluster.replication.nodes import PEER, THIRD, Node, deployment, entries_of, of

BIG = {"spec": {"x": "y" * 4000}}


@pytest.fixture
def node() -> Node:
    return Node()


@pytest.fixture
def other() -> MemoryStore:
    """What a peer holds."""
    return MemoryStore(cluster_id="c", node_key="peer", clock=lambda: 1_790_000_000.0)


# --- meeting ----------------------------------------------------------------------------------


def test_both_say_who_they_are_and_where_they_stand(node):
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    (hello,) = of(Hello, node.connect())
    assert hello.cluster == "c"
    assert hello.version == "7"
    at = hello.positions[node.store.replica.origin]
    assert (at.seq, at.base, len(at.hash)) == (1, 0, 8)


@pytest.mark.parametrize(
    ("hello", "message"),
    [
        ({"cluster": "d"}, "another cluster"),
        ({"node": THIRD, "origin": f"{THIRD}.1"}, "claims to be"),
        ({"origin": f"{THIRD}.1"}, "claims to be"),
    ],
)
def test_an_unknown_peer_is_refused_and_sent_the_reason(node, hello, message):
    with pytest.raises(PeerError, match=message):
        node.connect(**hello)
    (bye,) = node.said()
    assert isinstance(bye, Bye)
    assert message in bye.reason


def test_nothing_is_heard_before_hello(node):
    node.exchange.connect(PEER, 0.0)
    with pytest.raises(PeerError, match="before its hello"):
        node.exchange.receive(PEER, encode(Want("x.1", 0)), 0.0)


def test_a_peer_that_says_bye_is_done_with(node):
    node.connect()
    with pytest.raises(PeerError, match="enough"):
        node.hear(Bye("enough"))


# --- pushing ----------------------------------------------------------------------------------


def test_a_commit_is_pushed_at_once_from_the_peers_position(node):
    node.store.commit_now([Create(deployment("a"), {"spec": {}})])
    node.store.commit_now([Create(deployment("b"), {"spec": {}})])
    origin = node.store.replica.origin
    hash_ = node.store.replica.hash_at(origin, 1)
    assert hash_ is not None
    node.connect(positions={origin: At(1, hash_[:8])})
    (entries,) = of(Entries, node.said())
    assert [seq for seq, _ in entries.rows] == [2]
    node.store.commit_now([Create(deployment("c"), {"spec": {}})])
    assert PEER in node.exchange.woken
    (entries,) = of(Entries, node.said())
    assert [seq for seq, _ in entries.rows] == [3]
    assert node.said() == []


def test_unacknowledged_entries_stay_within_the_limit(node):
    node.connect()
    node.said()
    node.store.commit_now([Create(deployment(f"d{n}"), BIG) for n in range(600)])
    sent = of(Entries, node.said())
    size = sum(len(data) for e in sent for _, data in e.rows)
    assert IN_FLIGHT_BYTES - BATCH_BYTES < size <= IN_FLIGHT_BYTES + BATCH_BYTES
    assert max(sum(len(d) for _, d in e.rows) for e in sent) <= BATCH_BYTES
    last = sent[-1].rows[-1][0]
    assert last < 600
    node.hear(Have({node.store.replica.origin: At(last)}))
    assert of(Entries, node.said())[0].rows[0][0] == last + 1


def test_who_takes_and_never_acknowledges_is_dropped(node):
    node.connect()
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    assert of(Entries, node.said())
    for _ in range(int(ACKNOWLEDGE_S_MAX // 10) + 1):
        node.later(10)
        if node.exchange.failed:
            break
        node.hear(Pong(1))  # the peer is alive
    assert "not acknowledged any" in node.exchange.failed[PEER].message
    assert node.exchange.next_timer() is None, "nothing is left to wait for"
    assert "not acknowledged any" in of(Bye, node.said())[0].reason


def test_who_is_silent_is_pinged_and_dropped(node):
    node.connect()
    node.said()
    node.later(PING_S + 0.1)
    assert of(Ping, node.kept)
    node.later(SILENT_S_MAX)
    assert "nothing received" in node.exchange.failed[PEER].message


def test_who_asks_without_reading_is_dropped(node):
    node.connect()
    with pytest.raises(PeerError, match=r"has not read \d+ replies"):
        node.hear(*(Ping(n) for n in range(CONTROL_MAX + 1)))


def test_a_ping_is_answered(node):
    node.connect()
    node.said()
    node.hear(Ping(9))
    assert node.said() == [Pong(9)]


# --- taking -----------------------------------------------------------------------------------


def test_what_comes_is_acknowledged_once_it_is_committed(node, other):
    other.commit_now([Create(deployment(), {"spec": {}})])
    node.connect()
    node.said()
    node.hear(entries_of(other))
    assert node.store.get(deployment()) is not None
    (have,) = of(Have, node.said())
    assert have.positions[other.replica.origin].seq == 1
    node.hear(entries_of(other))  # twice: acknowledged again, adopted once
    assert of(Have, node.said())
    counters = node.exchange.sessions[PEER].counters
    assert (counters.entries_in, counters.entries_new) == (2, 1)


def test_who_writes_is_waited_for_before_another_is_asked(node, other):
    other.commit_now([Create(deployment(), {"spec": {}})])
    origin = other.replica.origin
    node.connect(PEER)
    node.connect(THIRD)
    node.said(PEER)
    node.said(THIRD)
    node.hear(Have({origin: At(1)}, (PEER,)), peer=THIRD)
    assert not of(Want, node.said(THIRD))
    node.hear(Have({origin: At(1)}), peer=PEER)
    node.later(PATIENCE_S + 0.1)
    assert len(of(Want, node.kept)) == 1, "another peer is asked when the writer sends nothing"


def test_a_log_of_a_third_is_asked_of_one_and_when_it_stalls_of_the_other(node, other):
    other.commit_now([Create(deployment("a"), {"spec": {}})])
    first, second = node_id("x"), node_id("y")
    origin = other.replica.origin
    for peer in (first, second):
        node.connect(peer)
        node.hear(Have({origin: At(1)}), peer=peer)
    asked = [peer for peer in (first, second) if of(Want, node.said(peer))]
    assert len(asked) == 1
    node.later(STALLED_S + 0.1)
    wants = [m for m in node.kept if isinstance(m, Want | Unwant)]
    assert {type(m) for m in wants} == {Want, Unwant}
    idle = second if asked == [first] else first
    node.hear(entries_of(other), peer=idle)
    assert node.store.get(deployment("a")) is not None
    other.commit_now([Create(deployment("b"), {"spec": {}})])
    node.hear(entries_of(other, 1), peer=idle)
    assert node.store.get(deployment("b")) is not None, "the peer feeds the log as it grows"


def test_what_lies_beyond_a_gap_is_not_taken_from_who_does_not_feed_us(node, other):
    for n in range(3):
        other.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
    node.connect(THIRD)
    node.hear(entries_of(other, 1), peer=THIRD)
    assert node.store.replica.positions() == {}
    said = node.said(THIRD)
    assert of(Unwant, said), "no acknowledgement will come"
    assert of(Want, said), "it says what it lacks"


def test_what_comes_late_from_an_ended_feed_is_acknowledged_too(node, other):
    """Else its sender waits for that in vain, and drops the stream after a minute."""
    other.commit_now([Create(deployment("a"), {"spec": {}})])
    first, second = node_id("x"), node_id("y")
    origin = other.replica.origin
    for peer in (first, second):
        node.connect(peer)
        node.hear(Have({origin: At(1)}), peer=peer)
    asked = first if of(Want, node.said(first)) else second
    node.said(first), node.said(second)
    node.later(STALLED_S + 0.1)
    assert of(Unwant, node.kept), "the other one feeds it now"
    node.hear(entries_of(other), peer=asked)
    assert node.store.get(deployment("a")) is not None
    assert origin in {o for have in of(Have, node.said(asked)) for o in have.positions}


def test_who_wants_no_more_of_a_log_owes_no_acknowledgement_of_it(node, other):
    other.commit_now([Create(deployment("a"), {"spec": {}})])
    node.connect(PEER)
    node.hear(entries_of(other))
    node.connect(THIRD)
    origin = other.replica.origin
    node.hear(Want(origin, 0), peer=THIRD)
    assert of(Entries, node.said(THIRD))
    node.hear(Unwant(origin), peer=THIRD)
    for _ in range(10):
        node.later(ACKNOWLEDGE_S_MAX / 9)
        node.hear(Pong(1), peer=PEER)
        node.hear(Pong(1), peer=THIRD)
    assert not node.exchange.failed


def test_a_peers_lag_counts_only_the_logs_that_we_send_it(node, other):
    """The peer gets a third node's log directly, and need not report its position to us."""

    def lags():
        return {s.node: s.lag for s in node.exchange.statistics(node.now)}

    origin = other.replica.origin
    node.connect(PEER, origin=origin)
    node.connect(THIRD)
    for n in range(3):
        other.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
    node.hear(entries_of(other))
    assert lags() == {PEER: 0, THIRD: 0}
    node.hear(Want(origin, 1), peer=THIRD)
    node.store.commit_now([Create(deployment("mine"), {"spec": {}})])
    assert lags() == {PEER: 1, THIRD: 4}
    node.hear(Have({origin: At(3), node.store.replica.origin: At(1)}), peer=THIRD)
    assert lags() == {PEER: 1, THIRD: 0}


def test_it_is_current_once_it_has_what_a_peer_had_when_they_met(node, other):
    for n in range(2):
        other.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
    origin, gone = other.replica.origin, f"{THIRD}.1"
    node.connect(positions={origin: At(2, b"12345678"), gone: At(1, b"12345678")})
    assert not node.exchange.current
    node.hear(entries_of(other))
    assert not node.exchange.current, "it lacks what one that is not here once wrote"
    node.exchange.disconnect(PEER, node.now)
    node.connect(positions={origin: At(2)})
    node.hear(entries_of(other))  # They were staged, and ended with the stream.
    assert node.exchange.current
    node.hear(Have({origin: At(9)}))
    assert node.exchange.current, "once and for all"


def test_a_peer_that_dies_before_it_sends_anything_holds_nothing_up(node):
    node.connect(positions={f"{PEER}.1": At(2)})
    assert node.exchange.backlog.behind is Behind.REPLAYING
    node.exchange.disconnect(PEER, node.now)
    assert node.exchange.backlog.behind is None


def test_a_store_that_takes_no_writes_replays_nothing(node):
    node.exchange.hold(True)
    node.connect(positions={f"{PEER}.1": At(2)})
    assert node.exchange.backlog.behind is None


@pytest.mark.parametrize(
    ("writer", "others", "is_stored"),
    [
        ("controller/node", {}, True),
        ("client/edgek", {}, False),
        ("controller/node", {f"{THIRD}.1": At(1)}, False),
    ],
)
def test_only_one_peers_routine_writes_may_end_anywhere(node, other, writer, others, is_stored):
    key = ObjectKey("Node", "", "n")
    (made,) = other.commit_now([Create(key, {"spec": {}})])
    token = WRITER.set(writer)
    other.commit_now([Replace(key, {**made.doc, "spec": {"unschedulable": True}})])
    WRITER.reset(token)
    node.connect(positions={other.replica.origin: At(3), **others})
    node.hear(entries_of(other))
    node.exchange.disconnect(PEER, node.now)
    assert node.exchange.backlog.behind is None
    assert (node.store.get(key) is not None) == is_stored


@pytest.mark.parametrize("is_whole", [False, True])
def test_a_snapshot_is_stored_whole_or_not_at_all(node, other, is_whole):
    other.commit_now([Create(deployment(), {"spec": {}})])
    items, _ = other.replica.snapshot((0, b""), count_max=10, bytes_max=1 << 20)
    node.connect(positions={f"{PEER}.1": At(900, b"12345678", base=500)})
    node.hear(Snapshot(tuple(items), None))
    if is_whole:
        node.hear(Snapshot((), {f"{PEER}.1": (900, b"12345678" * 4)}))
    node.exchange.disconnect(PEER, node.now)
    assert node.exchange.backlog.behind is None
    assert (node.store.get(deployment()) is not None) == is_whole


def test_a_half_taken_snapshot_makes_nobody_current(node):
    origin = f"{PEER}.1"
    node.connect(positions={origin: At(900, b"12345678", base=500)})
    node.said()
    node.hear(Snapshot((), None))
    assert not node.exchange.current
    node.hear(Snapshot((), {origin: (900, b"12345678" * 4)}))
    assert node.exchange.current


def test_a_subscriber_is_fed_from_the_position_it_requests(node, other):
    other.commit_now([Create(deployment("a"), {"spec": {}})])
    other.commit_now([Create(deployment("b"), {"spec": {}})])
    node.connect(PEER)
    node.hear(entries_of(other))
    node.connect(THIRD)
    node.said(THIRD)
    node.hear(Want(other.replica.origin, 1), peer=THIRD)
    (entries,) = of(Entries, node.said(THIRD))
    assert [seq for seq, _ in entries.rows] == [2]
    node.hear(Unwant(other.replica.origin), peer=THIRD)
    other.commit_now([Create(deployment("c"), {"spec": {}})])
    node.hear(entries_of(other, 2))
    assert not of(Entries, node.said(THIRD))


# --- statuses ---------------------------------------------------------------------------------


def status(uid: str, value: Any, counter: int = 0, writer: str = PEER) -> ForeignStatus:
    return ForeignStatus(uid, value, (1_790_000_001_000, counter, writer, 1), {})


def test_a_status_is_pushed_and_passed_on_only_to_whom_its_writer_does_not_reach(node):
    reached, unreached = THIRD, node_id("far")
    for peer in (PEER, reached, unreached):
        node.connect(peer)
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    for peer in (PEER, reached, unreached):
        node.said(peer)
    node.hear(Have({}, (reached,)))
    uid = node.store.replica.uid(deployment())
    node.hear(Status(((deployment(), status(uid, {"a": 1})),)))
    assert not of(Status, node.said(PEER))
    assert not of(Status, node.said(reached))
    (told,) = of(Status, node.said(unreached))
    assert told.items[0][1].value == {"a": 1}
    node.now = 5.0
    node.store.commit_now([PutStatus(deployment(), {"a": 2})])
    for peer in (PEER, reached, unreached):
        assert of(Status, node.said(peer))


def test_a_status_before_its_object_waits_for_it(node, other, monkeypatch):
    monkeypatch.setattr(statuses_module, "EARLY_MAX", 1)
    other.commit_now([Create(deployment(), {"spec": {}})])
    node.connect()
    uid = other.replica.uid(deployment())
    node.hear(Status(((deployment("gone"), status("u", {"a": 1})),)))  # whose object never comes
    node.hear(Status(((deployment(), status(uid, {"a": 1})),)))  # beyond the limit: it gives way
    node.hear(entries_of(other))
    doc = node.store.get(deployment())
    assert doc is not None
    assert doc["status"] == {"a": 1}
    assert node.exchange._statuses._early == {}


@pytest.mark.parametrize("is_of_a_namesake", [False, True])
def test_a_waiting_status_is_not_displaced_by_an_older_one(node, other, is_of_a_namesake):
    other.commit_now([Create(deployment(), {"spec": {}})])
    node.connect()
    uid = other.replica.uid(deployment())
    node.hear(Status(((deployment(), status(uid, {"a": 2}, counter=2)),)))
    older = status("former" if is_of_a_namesake else uid, {"a": 1}, counter=1)
    node.hear(Status(((deployment(), older),)))
    node.hear(entries_of(other))
    doc = node.store.get(deployment())
    assert doc is not None
    assert doc["status"] == {"a": 2}


def test_while_the_store_refuses_logs_are_let_go_and_statuses_are_not(node, other):
    other.commit_now([Create(deployment(), {"spec": {"replicas": 1}})])
    node.connect(positions={other.replica.origin: At(1, b"h" * 8)})
    node.hear(entries_of(other))
    node.said()
    node.store.refuse("full")
    node.exchange.hold(True)
    other.commit_now([Scale(deployment(), 2)])
    other.commit_now([PutStatus(deployment(), {"replicas": 1})])
    node.hear(entries_of(other, 1), Have({other.replica.origin: At(9, b"h" * 8)}))
    (status,) = other.replica.statuses().values()
    node.hear(Status(((deployment(), status),)))
    doc = node.store.get(deployment())
    assert doc["spec"]["replicas"] == 1
    assert doc["status"] == {"replicas": 1}
    node.store.commit_now([PutStatus(deployment(), {"replicas": 3})])
    assert of(Status, node.said()), "ours go out, too"
    node.kept = []
    node.later(SILENT_S_MAX - 1)
    assert not of(Want, node.kept), "and nobody is asked for what could not be kept"
    node.exchange.disconnect(PEER, node.now)
    node.store.refuse("")
    node.exchange.hold(False)
    node.connect(positions={other.replica.origin: At(2, b"h" * 8)})
    node.hear(entries_of(other, 1))
    assert node.store.get(deployment())["spec"]["replicas"] == 2


def test_a_peer_is_sent_its_own_statuses_after_a_restart(node, other):
    other.commit_now([Create(deployment(), {"spec": {}})])
    node.connect(positions={other.replica.origin: At(1, b"h" * 8)})
    node.hear(entries_of(other))
    other.commit_now([PutStatus(deployment(), {"replicas": 9})])
    node.hear(Status(tuple(other.replica.statuses().items())))
    node.exchange.disconnect(PEER, node.now)
    node.connect(positions={other.replica.origin: At(1, b"h" * 8)})
    (status,) = of(Status, node.said())
    assert [s.value for _, s in status.items] == [{"replicas": 9}]


def test_a_republished_status_goes_to_the_sender_of_the_old_one(node):
    pod = ObjectKey("Pod", "default", "web")
    node.store.commit_now([Create(pod, {"spec": {}}), PutStatus(pod, {"n": 1})])
    node.store.flush()
    node.connect()
    node.said()
    stamp = node.store.replica.record(pod).registers["status"].stamp
    former = (stamp.wall_ms + 60_000, 0, stamp.node, stamp.epoch)
    uid = node.store.replica.uid(pod)
    node.hear(Status(((pod, ForeignStatus(uid, {"n": 2}, former, {})),)))
    (status,) = of(Status, node.said())
    ((_, said),) = status.items
    assert said.value == {"n": 1}
    assert said.stamp > former


def test_a_new_stream_begins_with_all_statuses_in_memory(node):
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    node.store.commit_now([PutStatus(deployment(), {"a": 1})])
    node.connect()
    said = node.said()
    assert [type(m) for m in said if isinstance(m, Entries | Status)] == [Entries, Status]


def test_statuses_in_memory_are_bounded(node, monkeypatch):
    monkeypatch.setattr(replica_module, "PENDING_STATUSES_MAX", 2)
    for n in range(4):
        node.store.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
    for n in range(4):
        node.store.commit_now([PutStatus(deployment(f"d{n}"), {"a": 1})])
    assert len(node.store.replica.statuses()) == 2


# --- snapshots --------------------------------------------------------------------------------


def test_a_snapshot_comes_in_a_window_of_batches_and_ends_with_positions(node, monkeypatch):
    monkeypatch.setattr(session_module, "SNAPSHOT_ITEMS", 2)
    node.store.commit_now([Create(deployment(f"d{n}"), {"spec": {}}) for n in range(20)])
    origin = node.store.replica.origin
    node.connect(positions={origin: At(20)})
    node.said()
    node.hear(WantSnapshot())
    batches = of(Snapshot, node.said())
    assert len(batches) == SNAPSHOT_WINDOW
    from edgek.cluster.replication.wire import SnapshotAck

    while batches[-1].positions is None:
        node.hear(SnapshotAck(1))
        fresh = of(Snapshot, node.said())
        assert len(fresh) == 1
        batches += fresh
    assert sum(len(b.items) for b in batches) == 20
    assert batches[-1].positions[origin][0] == 20


def test_who_is_behind_the_log_asks_for_a_snapshot_once(node):
    origin = f"{PEER}.1"
    node.connect(positions={origin: At(900, b"12345678", base=500)})
    assert len(of(WantSnapshot, node.said())) == 1
    node.hear(Have({origin: At(901, b"12345678", base=501)}))
    assert not of(WantSnapshot, node.said())
    node.exchange.disconnect(PEER, node.now)
    node.connect(positions={origin: At(900, b"12345678", base=500)})
    assert len(of(WantSnapshot, node.said())) == 1, "it starts over"


def test_a_snapshot_that_stalls_is_given_up(node):
    origin = f"{PEER}.1"
    node.connect(positions={origin: At(900, b"12345678", base=500)})
    node.said()
    for _ in range(4):
        node.later(9)
        node.hear(Pong(1))
    assert of(WantSnapshot, node.kept)


# --- our own log, elsewhere -------------------------------------------------------------------


@pytest.mark.parametrize(
    "at", [At(9, b"12345678"), At(1, b"different")[:2] if False else At(1, b"differen")]
)
def test_another_continuation_of_our_log_is_traced(node, at):
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    origin = node.store.replica.origin
    node.connect(positions={origin: at})
    assert of(Trace, node.said()) == [Trace(origin)]


def test_an_acknowledgement_of_what_we_have_is_no_such_thing(node):
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    origin = node.store.replica.origin
    node.connect(positions={origin: At(1, node.store.replica.hash_at(origin, 1)[:8])})
    assert not of(Trace, node.said())


# --- tombstones -------------------------------------------------------------------------------


def forked() -> tuple[Node, MemoryStore]:
    """A node that has one continuation of PEER's log, and a store that has the other: an older
    copy of that disk had written before it met anybody."""
    here, there = (
        MemoryStore(cluster_id="c", node_key="peer", clock=lambda: 1_790_000_000.0) for _ in "ab"
    )
    for store, name in ((here, "only-here"), (there, "only-there")):
        store.commit_now([Create(deployment("both"), {"spec": {}})])
        store.commit_now([Create(deployment(name), {"spec": {}})])
    assert here.replica.origin == there.replica.origin
    node = Node()
    node.connect(PEER)
    node.hear(entries_of(here))
    node.exchange.disconnect(PEER, node.now)
    return node, there


def hand_over(node: Node, store: MemoryStore, peer: str) -> None:
    """The snapshot that the peer was asked for."""
    items, cursor = store.replica.snapshot(START, count_max=100, bytes_max=1 << 20)
    assert cursor is None
    positions = {o: (at.seq, at.head) for o, at in store.replica.positions().items()}
    node.hear(Snapshot(tuple(items), positions), peer=peer)


def test_entries_that_do_not_continue_what_is_here_are_replaced_by_a_snapshot():
    node, there = forked()
    origin = there.replica.origin
    there.commit_now([Create(deployment("later"), {"spec": {}})])
    node.connect(THIRD, positions={origin: At(3)})
    assert of(Want, node.said(THIRD))
    node.hear(entries_of(there, 2), peer=THIRD)
    assert of(WantSnapshot, node.said(THIRD))
    node.hear(entries_of(there, 2), peer=THIRD)  # under way: neither taken nor an offence
    hand_over(node, there, THIRD)
    names = {f"{n}" for n in ("both", "only-here", "only-there", "later")}
    assert {n for n in names if node.store.get(deployment(n))} == names
    assert node.store.replica.positions()[origin].head == there.replica.positions()[origin].head
    there.commit_now([Create(deployment("new"), {"spec": {}})])
    node.hear(entries_of(there, 3), peer=THIRD)
    assert node.store.get(deployment("new")) is not None


@pytest.mark.parametrize("mine_higher", [False, True])
def test_of_two_ends_of_equal_length_both_keep_the_same(mine_higher):
    node, there = forked()
    origin = there.replica.origin
    mine, theirs = (s.replica.positions()[origin].head for s in (node.store, there))
    if (mine > theirs) is not mine_higher:
        flipped = Node()
        flipped.connect(PEER)
        flipped.hear(entries_of(there))
        flipped.exchange.disconnect(PEER, flipped.now)
        other_end = MemoryStore(cluster_id="c", node_key="peer", clock=lambda: 1_790_000_000.0)
        other_end.commit_now([Create(deployment("both"), {"spec": {}})])
        other_end.commit_now([Create(deployment("only-here"), {"spec": {}})])
        node, there, mine, theirs = flipped, other_end, theirs, mine
    node.connect(THIRD, positions={origin: At(2, theirs[:HASH_BYTES])})
    assert of(WantSnapshot, node.said(THIRD))
    hand_over(node, there, THIRD)
    assert node.store.replica.positions()[origin].head == max(mine, theirs)
    assert all(node.store.get(deployment(n)) for n in ("only-here", "only-there"))
    node.hear(Have({origin: At(2, theirs[:HASH_BYTES])}), peer=THIRD)
    assert not of(WantSnapshot, node.said(THIRD)), "once a stream"


def test_two_peers_with_a_forked_log_are_each_asked_once_in_turn():
    node, there = forked()
    origin = there.replica.origin
    end = {origin: At(2, there.replica.positions()[origin].head[:HASH_BYTES])}
    silent = node_id("silent")
    node.connect(silent, positions=end)
    node.connect(THIRD, positions=end)
    assert of(WantSnapshot, node.said(silent))
    assert not of(WantSnapshot, node.said(THIRD))
    node.now += SNAPSHOT_STALLED_S
    for peer in (silent, THIRD):
        node.hear(Ping(1), peer=peer)
    node.exchange.handle_timer(node.now)
    assert of(WantSnapshot, node.said(THIRD))
    hand_over(node, there, THIRD)
    assert not of(WantSnapshot, node.said(silent))


def test_a_snapshot_that_is_owed_is_asked_for_again_on_the_next_stream():
    node, there = forked()
    origin = there.replica.origin
    head = there.replica.positions()[origin].head
    node.connect(THIRD, positions={origin: At(2, head[:HASH_BYTES])})
    assert of(WantSnapshot, node.said(THIRD))
    node.exchange.disconnect(THIRD, node.now)
    node.connect(THIRD)
    assert of(WantSnapshot, node.said(THIRD))


def test_who_goes_on_with_entries_that_do_not_fit_is_dropped():
    node, there = forked()
    node.connect(THIRD)
    there.commit_now([Create(deployment("later"), {"spec": {}})])
    node.hear(entries_of(there, 2), peer=THIRD)
    assert of(WantSnapshot, node.said(THIRD))
    node.hear(Snapshot((), {f"{THIRD}.1": (1, bytes(32))}), peer=THIRD)
    with pytest.raises(Diverged):
        node.hear(entries_of(there, 2), peer=THIRD)


def test_what_everybody_has_is_the_least_of_what_each_has(node):
    node.store.commit_now([Create(deployment(f"d{n}"), {"spec": {}}) for n in range(3)])
    origin = node.store.replica.origin
    assert node.exchange.acknowledged([]) is None
    assert node.exchange.acknowledged([PEER]) == {origin: 0}
    node.connect()
    node.hear(Have({origin: At(2)}))
    node.connect(THIRD)
    node.hear(Have({origin: At(3)}), peer=THIRD)
    assert node.exchange.acknowledged([PEER, THIRD]) == {origin: 2}
    node.exchange.disconnect(PEER, 0.0)
    assert node.exchange.acknowledged([PEER, THIRD]) == {origin: 2}, "as last heard"


def test_who_has_written_what_is_not_here_yet_acknowledges_nothing(node, other):
    """The write may be to an object whose tombstone only that peer and we have."""
    node.store.commit_now([Create(deployment(), {"spec": {}})])
    other.commit_now([Create(deployment("other"), {"spec": {}})])
    mine, theirs = node.store.replica.origin, f"{PEER}.1"
    node.connect(positions={mine: At(1), theirs: At(1)})
    assert node.exchange.acknowledged([PEER]) == {mine: 0}
    rows = entries_of(other).rows
    node.hear(Entries(theirs, rows))
    assert node.exchange.acknowledged([PEER]) == {mine: 1, theirs: 1}


def test_a_tombstone_is_kept_until_everybody_has_it_up_to_a_limit(node, monkeypatch):
    from edgek.cluster.store import history

    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 10)
    monkeypatch.setattr(history, "TOMBSTONES_KEPT_MAX", 100)
    node.store.replica.note_acknowledged({node.store.replica.origin: 0})
    uids = []
    for n in range(90):
        node.store.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
        uids.append(node.store.replica.uid(deployment(f"d{n}")))
        node.store.commit_now([Delete(deployment(f"d{n}"))])
    assert all(node.store.tombstoned(uid) for uid in uids)
    assert node.store.replica.collected() == {}
    for n in range(90, 200):
        node.store.commit_now([Create(deployment(f"d{n}"), {"spec": {}})])
        node.store.commit_now([Delete(deployment(f"d{n}"))])
    assert not node.store.tombstoned(uids[0])
    assert node.store.replica.collected()[node.store.replica.origin] > 0


# --- garbage ----------------------------------------------------------------------------------


def test_any_order_of_any_messages_leaves_it_standing(node, other):
    """A peer that lies: nothing but PeerError, Diverged and BadRequest comes of it."""
    from edgek.errors import EdgekError

    rng = random.Random(5)
    other.commit_now([Create(deployment(), {"spec": {}})])
    origins = [node.store.replica.origin, f"{PEER}.1", "x", f"{THIRD}.9"]

    def any_message() -> Message:
        origin = rng.choice(origins)
        return rng.choice(
            [
                Have({origin: At(rng.randrange(9), b"", rng.randrange(3))}),
                Want(origin, rng.randrange(9)),
                Unwant(origin),
                Entries(origin, ((rng.randrange(1, 4), b"\x01" + rng.randbytes(50)),)),
                entries_of(other),
                Status(((deployment(), status("u", 3)),)),
                WantSnapshot(),
                Snapshot((), {origin: (rng.randrange(9), bytes(32))}),
                Trace(origin),
                Ping(1),
            ]
        )

    for _ in range(300):
        node.exchange.disconnect(PEER, node.now)
        with suppress(EdgekError):
            node.connect()
            for _ in range(8):
                node.hear(any_message())
                node.said()
        node.later(0.5)
    assert node.store.statistics().objects <= 1
