"""Two and three stores that hand each other their logs: what each then holds, shows and refuses."""

from __future__ import annotations

import copy
from functools import reduce
from itertools import permutations
from typing import Any

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.creations import CREATED, created, is_seen
from edgek.cluster.replication.foreign import (
    Absorb,
    Adopt,
    Forget,
    Purge,
    Reopen,
    Repeat,
    ShowStatus,
)
from edgek.cluster.replication.merge import merge
from edgek.cluster.replication.registers import ObjectRecord, Register, WriteStamp
from edgek.cluster.store import history
from edgek.cluster.store.api import (
    Adopted,
    Apply,
    Create,
    Delete,
    Event,
    EventType,
    PutStatus,
    Replace,
    Revision,
    Scale,
)
from edgek.cluster.store.core import COMPACT_EVERY
from edgek.cluster.store.layout import encode_key
from edgek.errors import Diverged
from tests.fakes.store import MemoryStore
from tests.support.cluster.replicas import dump

NOW = 1_790_000_000.0
WEB = ObjectKey("Deployment", "default", "web")
POD = ObjectKey("Pod", "default", "web")
SPEC = {"spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "a"}]}}}}


class Node:
    """A store, a clock, and a watch that began before anything happened."""

    def __init__(self, name: str, disk: Any = None, epoch: int = 1) -> None:
        self.now = NOW
        self.store = MemoryStore(
            cluster_id="c", node_key=name, clock=lambda: self.now, epoch=epoch, disk=disk
        )
        self.watch = self.store.watch()

    def write(self, *writes: Any) -> Any:
        self.now += 0.01
        return self.store.commit_now(writes)

    def events(self) -> list[tuple[EventType, str]]:
        return [(e.type, e.key.name) for e in self.watch.batch_nowait()]

    @property
    def origin(self) -> str:
        return self.store.replica.origin

    def entries(self, origin: str = "", after: int = 0) -> Adopt:
        origin = origin or self.origin
        rows = self.store.replica.entries(origin, after, count_max=1000, bytes_max=1 << 30)
        return Adopt(origin, tuple(rows))

    def pull(self, *others: Node) -> None:
        """Everything that the others have."""
        for other in others:
            for origin in other.store.replica.positions():
                after = self.store.replica.position(origin).seq
                if origin != self.origin and other.store.replica.position(origin).seq > after:
                    self.write(other.entries(origin, after))

    def doc(self, key: ObjectKey = WEB) -> Any:
        return self.store.get(key)


def equal(*nodes: Node) -> None:
    first = dump(nodes[0].store)
    for other in nodes[1:]:
        assert dump(other.store) == first


@pytest.fixture
def a() -> Node:
    return Node("a")


@pytest.fixture
def b() -> Node:
    return Node("b")


@pytest.fixture
def c() -> Node:
    return Node("c")


def test_what_one_node_wrote_another_shows_under_its_own_revisions(a, b):
    a.write(Create(WEB, SPEC))
    a.write(Scale(WEB, 3))
    (w,) = b.write(a.entries())
    assert isinstance(w, Adopted)
    assert w.changed
    assert b.events() == [(EventType.ADDED, "web"), (EventType.MODIFIED, "web")]
    assert b.doc()["spec"]["replicas"] == 3
    assert b.doc()["metadata"]["uid"] == a.doc()["metadata"]["uid"]
    assert b.doc()["metadata"]["resourceVersion"] == str(b.store.revision())
    assert b.store.replica.position(a.origin).seq == 2
    assert b.store.replica.position(b.origin).seq == 0, "nothing was written here"
    equal(a, b)


def test_any_node_passes_on_any_log(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    c.pull(b)
    assert c.doc()["spec"] == a.doc()["spec"]
    assert c.entries(a.origin) == a.entries()
    equal(a, b, c)


def test_a_message_that_comes_twice_is_no_change(a, b):
    a.write(Create(WEB, SPEC), Scale(WEB, 2))
    b.write(a.entries())
    revision = b.store.revision()
    b.events()
    (w,) = b.write(a.entries())
    assert not w.changed
    assert b.store.revision() == revision
    assert b.events() == []


def test_a_missing_entry_is_named_and_nothing_is_adopted(a, b):
    for n in range(4):
        a.write(Apply(WEB, {**SPEC, "data": n}))
    with pytest.raises(Diverged, match="entry 1 is missing"):
        b.write(a.entries(after=1))
    b.write(Adopt(a.origin, a.entries().entries[:2]))
    with pytest.raises(Diverged, match="entry 3 is missing"):
        b.write(a.entries(after=3))
    assert b.store.replica.position(a.origin).seq == 2


@pytest.mark.parametrize("at", [0, 1])
def test_a_changed_entry_is_refused(a, b, at):
    a.write(Create(WEB, SPEC), Scale(WEB, 2))
    entries = list(a.entries().entries)
    seq, data = entries[at]
    entries[at] = (seq, data[:-3] + b"9" + data[-2:])
    with pytest.raises(Diverged):
        b.write(Adopt(a.origin, tuple(entries)))
    assert b.doc() is None
    assert b.store.replica.positions() == {}


def test_another_entry_under_a_seq_that_is_here_is_refused(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    other = Node("a")
    other.write(Create(ObjectKey("Deployment", "default", "x"), SPEC))
    other.write(Scale(ObjectKey("Deployment", "default", "x"), 9))
    with pytest.raises(Diverged, match="differs from the local copy"):
        b.write(other.entries())


@pytest.mark.parametrize("origin", ["", "x", "zz.1", "a" * 16, "a" * 16 + ".-1", "a" * 15 + ".1"])
def test_what_is_no_origin_is_refused(a, origin):
    with pytest.raises(Diverged):
        a.write(Adopt(origin, ((1, b""),)))


def test_concurrent_writes_keep_the_loser_alike_on_both_sides(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(Scale(WEB, 5))
    b.now += 1
    b.write(Scale(WEB, 7))
    a.pull(b)
    (w,) = b.write(a.entries(after=1))
    assert w.conflicts == (WEB,)
    assert a.doc()["spec"]["replicas"] == b.doc()["spec"]["replicas"] == 7
    (lost,) = b.store.replica.conflicts(WEB)
    assert (lost.register, lost.lost.value) == ("scale", 5)
    assert dict(a.store.replica.all_conflicts()) == {WEB: (lost,)}
    equal(a, b)
    b.write(Scale(WEB, 5))
    a.pull(b)
    assert not a.store.replica.conflicts(WEB)
    equal(a, b)


def test_what_controllers_write_is_no_conflict_of_a_person(a, b):
    owner = {"kind": "Deployment", "name": "web", "uid": "u", "controller": True}
    owned = {"metadata": {"ownerReferences": [owner]}, "spec": {"replicas": 1}}
    keys = ObjectKey("ReplicaSet", "default", "web-1"), ObjectKey("EndpointSlice", "default", "e")
    a.write(*(Create(k, owned) for k in keys))
    b.write(*(Create(k, {**owned, "spec": {"replicas": 2}}) for k in keys))
    b.write(Create(WEB, SPEC))
    a.write(Create(WEB, SPEC))
    a.pull(b)
    assert not list(a.store.replica.all_conflicts()), "and two who wrote the same agree"


def test_both_made_it_under_one_name_and_it_is_one_object(a, b):
    a.write(Create(WEB, {**SPEC, "metadata": {"labels": {"by": "a"}}}))
    b.write(Create(WEB, {**SPEC, "metadata": {"labels": {"by": "b", "x": "y"}}}))
    a.pull(b)
    b.pull(a)
    assert a.doc()["metadata"]["labels"].keys() == {"by", "x"}
    equal(a, b)


def test_a_tombstone_kills_and_nothing_comes_back(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    c.pull(a)
    uid = a.doc()["metadata"]["uid"]
    a.write(Delete(WEB))
    b.write(Scale(WEB, 4))  # does not know
    c.pull(b)
    c.events()
    c.pull(a)
    b.pull(a)
    a.pull(b)
    assert c.events() == [(EventType.DELETED, "web")]
    for node in (a, b, c):
        assert node.doc() is None
        assert node.store.tombstoned(uid)
    equal(a, b, c)


def test_a_tombstone_of_an_older_incarnation_leaves_the_new_one_alone(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(Delete(WEB))
    a.write(Create(WEB, SPEC))
    uid = a.doc()["metadata"]["uid"]
    b.events()
    b.pull(a)
    assert b.events() == [(EventType.DELETED, "web"), (EventType.ADDED, "web")]
    b.write(Scale(WEB, 2))
    c = Node("c")
    c.write(Create(WEB, SPEC))
    c.write(Delete(WEB))  # of the first incarnation too
    b.pull(c)
    assert b.doc()["metadata"]["uid"] == uid
    a.pull(b, c)
    c.pull(a, b)
    equal(a, b, c)


def test_a_newer_incarnation_wins_whole_and_the_older_counts_as_dead(a, b):
    a.write(Create(WEB, SPEC))
    old = a.doc()["metadata"]["uid"]
    b.write(Create(WEB, SPEC))
    b.write(Delete(WEB))
    b.write(Create(WEB, {**SPEC, "metadata": {"labels": {"new": "1"}}}))
    # Only b's last write: its tombstone is on the way.
    rows = b.entries().entries
    a.write(Adopt(b.origin, rows))
    b.pull(a)
    for node in (a, b):
        assert node.doc()["metadata"]["labels"] == {"new": "1"}
        assert node.store.tombstoned(old)
    equal(a, b)


def test_a_change_is_parked_until_its_creation_arrives(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 9))
    b.write(Apply(WEB, {"spec": {"template": {"x": 1}}}))
    c.write(b.entries())
    assert c.doc() is None
    assert c.events() == []
    assert c.store.replica.parked() == [WEB]
    c.pull(a)
    assert c.events() == [(EventType.ADDED, "web")]
    assert c.store.replica.parked() == []
    a.pull(b)
    equal(a, b, c)


def test_a_local_creation_merges_parked_changes(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 9))
    c.write(b.entries())
    c.write(Create(WEB, {**SPEC, "metadata": {"labels": {"by": "c"}}}))
    assert c.store.replica.parked() == []
    assert c.doc()["metadata"]["uid"] == a.doc()["metadata"]["uid"]
    c.pull(a)
    a.pull(b, c)
    b.pull(a, c)
    equal(a, b, c)


def test_a_deletion_here_and_the_last_finalizer_there_complete_it(a, b):
    a.write(Create(WEB, {**SPEC, "metadata": {"finalizers": ["x/y"]}}))
    b.pull(a)
    a.write(Delete(WEB))
    assert a.doc() is not None
    b.write(Replace(WEB, {**b.doc(), "metadata": {**b.doc()["metadata"], "finalizers": []}}))
    a.pull(b)
    assert a.doc() is None
    b.pull(a)
    assert b.doc() is None
    a.pull(b)
    equal(a, b)


def test_a_crash_keeps_positions_parked_changes_and_the_foreign_log(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 9))
    c = Node("c")
    c.write(b.entries())
    c = Node("c", disk=c.store.disk)
    assert c.store.replica.parked() == [WEB]
    assert c.store.replica.position(b.origin) == b.store.replica.position(b.origin)
    assert c.entries(b.origin) == b.entries()
    c.pull(a)
    assert c.doc()["spec"]["replicas"] == 9


# --- statuses that live in memory -------------------------------------------------------------


def test_a_pod_status_of_an_earlier_run_is_overruled_by_what_is_true_now():
    """A crash loses what no commit had carried; what peers still show of it must not stand."""
    a, b = Node("a"), Node("b")
    a.write(Create(POD, SPEC))
    a.write(PutStatus(POD, {"replicas": 1}))
    a.store.flush()
    b.pull(a)
    a.now += 3600  # nor may a clock that was ahead
    a.write(PutStatus(POD, {"replicas": 9}))
    b.write(*statuses(a))
    assert status_of(b, POD) == {"replicas": 9}
    again = Node("a", disk=a.store.disk)
    assert status_of(again, POD) == {"replicas": 1}
    again.write(*statuses(b))
    assert status_of(again, POD) == {"replicas": 1}
    b.write(*statuses(again))
    assert status_of(b, POD) == {"replicas": 1}
    before = again.store.revision()
    again.write(*statuses(b))
    assert again.store.revision() == before, "said once"


def status_of(node: Node, key: ObjectKey = WEB) -> Any:
    return node.store.get(key)["status"]


def statuses(node: Node) -> list[ShowStatus]:
    return [ShowStatus(k, s) for k, s in node.store.replica.statuses().items()]


def test_a_status_is_shown_elsewhere_and_never_stored_there(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.events()
    a.write(PutStatus(WEB, {"replicas": 1}))
    (shown,) = statuses(a)
    b.write(shown)
    assert b.events() == [(EventType.MODIFIED, "web")]
    assert b.doc()["status"] == {"replicas": 1}
    assert [s.status.value for s in statuses(b)] == [{"replicas": 1}], "to pass it on"
    b.write(Scale(WEB, 2))  # a durable commit of this very object
    assert b.doc()["status"] == {"replicas": 1}
    record = b.store.replica.record(WEB)
    assert record is not None
    assert record.value("status") is None
    crashed = Node("b", disk=b.store.disk)
    assert "status" not in crashed.doc()
    crashed.write(shown)
    assert crashed.doc()["status"] == {"replicas": 1}


def test_its_dotted_entry_takes_its_place_and_nobody_notices(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(PutStatus(WEB, {"replicas": 1}))
    b.write(*statuses(a))
    b.events()
    revision = b.store.revision()
    a.store.flush()
    b.pull(a)
    assert b.events() == []
    assert b.store.revision() == revision
    assert statuses(b) == []
    record = b.store.replica.record(WEB)
    assert record is not None
    assert record.value("status") == {"replicas": 1}
    equal(a, b)


def test_only_a_newer_status_is_shown(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(PutStatus(WEB, {"replicas": 1}))
    old = statuses(a)
    a.write(PutStatus(WEB, {"replicas": 2}))
    new = statuses(a)
    b.write(*new)
    b.events()
    (w,) = b.write(*old)
    assert not w.changed
    assert b.doc()["status"] == {"replicas": 2}
    (w,) = b.write(*new)
    assert not w.changed
    assert b.events() == []
    (w,) = a.write(*new)
    assert not w.changed, "its own"


def test_writing_over_a_status_of_another_node_replaces_it_everywhere(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(PutStatus(WEB, {"replicas": 1}, durable=True))
    b.pull(a)
    a.write(PutStatus(WEB, {"replicas": 2}))
    b.write(*statuses(a))
    b.now += 1
    b.write(PutStatus(WEB, {"replicas": 3}))
    a.write(*statuses(b))
    assert a.doc()["status"] == b.doc()["status"] == {"replicas": 3}
    a.store.flush()  # a's older one goes to its log or not: b's is the newer
    b.store.flush()
    a.pull(b)
    b.pull(a)
    a.pull(b)
    assert a.doc()["status"] == b.doc()["status"] == {"replicas": 3}
    equal(a, b)


def crashed_after_three_statuses(a, b, key):
    """Only the first is on its disk. Returns the restarted node, and the two that it lost."""
    a.write(Create(key, SPEC), PutStatus(key, {"n": 1}, durable=True))
    b.pull(a)
    lost = []
    for n in (2, 3):
        a.write(PutStatus(key, {"n": n}))
        lost += statuses(a)
    b.write(*lost)
    returned = Node("a", disk=a.store.disk)
    returned.now += 60
    assert returned.doc(key)["status"] == {"n": 1}
    return returned, lost


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
@pytest.mark.parametrize("kind", ["HorizontalPodAutoscaler", "Autoscaler", "Deployment", "Job"])
def test_a_returning_node_takes_back_the_last_status_that_it_lost(a, b, kind, order):
    key = ObjectKey(kind, "default", "web")
    a, lost = crashed_after_three_statuses(a, b, key)
    b.events()
    for n in order:
        a.write(lost[n])
        b.write(*statuses(a))
    a.store.flush()
    b.pull(a)
    assert b.events() == []
    for node in (a, b, Node("a", disk=a.store.disk), Node("b", disk=b.store.disk)):
        assert node.doc(key)["status"] == {"n": 3}
    equal(a, b)


def test_a_status_that_was_taken_back_loses_to_one_written_meanwhile(a, b):
    a, lost = crashed_after_three_statuses(a, b, WEB)
    b.now += 30
    b.write(PutStatus(WEB, {"n": 4}))
    a.write(*lost)  # from a third node, which has not heard of b's
    a.store.flush()
    b.pull(a)
    a.write(*statuses(b))
    assert a.doc()["status"] == b.doc()["status"] == {"n": 4}


@pytest.mark.parametrize("key", [POD, ObjectKey("Node", "", "a")])
def test_what_a_returning_node_observes_replaces_what_it_saw_before(a, b, key):
    a, lost = crashed_after_three_statuses(a, b, key)
    a.write(PutStatus(key, {"n": 1}))  # It equals the disk's, so nothing is written.
    a.write(*lost)
    b.write(*statuses(a))
    assert a.doc(key)["status"] == b.doc(key)["status"] == {"n": 1}


def test_a_watch_from_before_shows_the_status_after_a_commit(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    since = b.store.revision()
    a.write(PutStatus(WEB, {"replicas": 1}))
    b.write(*statuses(a))
    b.write(Create(ObjectKey("ConfigMap", "default", "x"), {}))
    seen: list[Event] = b.store.watch(since=since).batch_nowait()
    assert [(e.key.name, e.doc.get("status")) for e in seen] == [
        ("web", {"replicas": 1}),
        ("x", None),
    ]
    assert [d["status"] for d in b.store.list("Deployment").docs] == [{"replicas": 1}]


def test_taking_in_what_others_wrote_carries_no_status_of_ours(a, b):
    """Or every write anywhere would write every status everywhere."""
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(PutStatus(WEB, {"replicas": 1}))
    a.write(Create(ObjectKey("ConfigMap", "default", "x"), {}))
    b.pull(a)
    assert b.store.replica.position(b.origin).seq == 0
    assert b.doc()["status"] == {"replicas": 1}
    assert [s.status.value for s in statuses(b)] == [{"replicas": 1}]
    a.write(Scale(WEB, 3))
    b.pull(a)
    assert (b.doc()["status"], b.doc()["spec"]["replicas"]) == ({"replicas": 1}, 3)
    assert b.store.replica.position(b.origin).seq == 0
    b.write(PutStatus(WEB, {"replicas": 2}))
    b.write(Create(ObjectKey("ConfigMap", "default", "y"), {}))  # ours: it is carried now
    assert b.store.replica.position(b.origin).seq == 2
    assert statuses(b) == []
    a.pull(b)
    assert a.doc()["status"] == {"replicas": 2}
    equal(a, b)
    b.write(PutStatus(WEB, {"replicas": 3}))
    a.write(Scale(WEB, 4))
    b.pull(a)
    b.store.flush()
    a.pull(b)
    assert a.doc()["status"] == {"replicas": 3}
    equal(a, b)


def test_a_foreign_delta_under_a_shown_status_keeps_it(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    c.pull(a)
    a.write(PutStatus(WEB, {"replicas": 1}))
    b.write(*statuses(a))
    c.write(Scale(WEB, 8))
    b.pull(c)
    assert b.doc()["status"] == {"replicas": 1}
    assert b.doc()["spec"]["replicas"] == 8
    a.pull(c)
    c.write(*statuses(a))
    a.store.flush()
    b.pull(a)
    c.pull(a)
    equal(a, b, c)


# --- clocks -----------------------------------------------------------------------------------


def test_a_far_future_write_ranks_below_a_trusted_sibling_everywhere(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    c.pull(a)
    a.now += 4 * 3600
    a.write(Scale(WEB, 100))
    b.write(Scale(WEB, 2))
    (w,) = c.write(a.entries(after=1))
    (flag,) = w.skewed
    assert flag.key == WEB
    c.write(flag)
    c.pull(b)
    assert c.doc()["spec"]["replicas"] == 2
    b.pull(c)  # the flag comes before what it flags
    b.pull(a)
    a.pull(b, c)
    assert a.doc()["spec"]["replicas"] == b.doc()["spec"]["replicas"] == 2
    equal(a, b, c)
    (w,) = c.write(flag)
    assert not w.changed
    b.write(Scale(WEB, 3))
    a.pull(b)
    c.pull(b)
    equal(a, b, c)


# --- snapshots --------------------------------------------------------------------------------


def snapshot(node: Node, to: Node) -> None:
    positions = {o: (p.seq, p.head) for o, p in node.store.replica.positions().items()}
    cursor: Any = (0, b"")
    while cursor is not None:
        items, cursor = node.store.replica.snapshot(cursor, count_max=2, bytes_max=1 << 20)
        to.write(Absorb(tuple(items)))
    to.write(Absorb((), positions))


def test_a_snapshot_brings_everything_and_the_log_goes_on_from_there(a, b, c):
    for n in range(5):
        a.write(Create(ObjectKey("ConfigMap", "default", f"m{n}"), {"data": {"n": str(n)}}))
    a.write(Delete(ObjectKey("ConfigMap", "default", "m3")))
    b.write(Create(WEB, SPEC))
    a.pull(b)
    b.write(Scale(WEB, 4))
    snapshot(a, c)
    assert len(c.store.list("ConfigMap").docs) == 4
    a.write(Create(ObjectKey("ConfigMap", "default", "late"), {}))
    c.pull(a, b)
    a.pull(b)
    b.pull(a)
    equal(a, b, c)
    assert c.entries(a.origin).entries == (), "what came as states is not in the log"
    assert [seq for seq, _ in c.entries(a.origin, 6).entries] == [7]


def test_a_snapshot_over_what_is_half_there_and_twice(a, b):
    for n in range(4):
        a.write(Create(ObjectKey("ConfigMap", "default", f"m{n}"), {}))
    b.write(Adopt(a.origin, a.entries().entries[:2]))
    b.write(Create(ObjectKey("ConfigMap", "default", "own"), {}))
    snapshot(a, b)
    snapshot(a, b)
    a.pull(b)
    equal(a, b)
    assert b.store.replica.entries(a.origin, 0, count_max=9, bytes_max=99) == []


def test_reseeding_drops_what_others_deleted_and_parks_own_writes(a, b):
    for name in ("gone", "edited", "stays"):
        a.write(Create(ObjectKey("ConfigMap", "default", name), {}))
    b.pull(a)
    edited = ObjectKey("ConfigMap", "default", "edited")
    b.write(Apply(edited, {"data": {"mine": "1"}}))
    covered = {o: p.seq for o, p in a.store.replica.positions().items()}
    keys = tuple(k for k in b.store.replica.replicated() if b"stays" not in k)
    b.events()
    b.write(Purge(keys, covered))
    assert set(b.events()) == {(EventType.DELETED, "edited"), (EventType.DELETED, "gone")}
    assert b.store.replica.parked() == [edited]
    assert [d["metadata"]["name"] for d in b.store.list("ConfigMap").docs] == ["stays"]


@pytest.fixture
def forgetful(monkeypatch):
    """Tombstones are collected at once."""
    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 0)
    monkeypatch.setattr(history, "TOMBSTONES_KEPT_MAX", 0)


def delete_and_forget(node: Node, key: ObjectKey) -> None:
    node.write(Delete(key))
    for n in range(COMPACT_EVERY):
        node.write(Apply(ObjectKey("ConfigMap", "default", "busy"), {"data": {"n": str(n)}}))
    assert node.store.replica.collected()


def test_what_was_deleted_long_ago_does_not_return_with_a_snapshot(a, b, forgetful):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    delete_and_forget(a, WEB)
    b.write(Create(ObjectKey("ConfigMap", "default", "new"), {}))
    snapshot(b, a)
    assert a.doc() is None
    assert a.store.replica.parked() == []
    assert a.store.get(ObjectKey("ConfigMap", "default", "new")) is not None


def test_a_deletion_of_long_ago_is_said_again_once_however_much_comes(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(Delete(WEB), Forget(5))
    for replicas in range(2, 22):  # while the peer is offline
        b.write(Scale(WEB, replicas))
    a.now += 3600
    before = a.store.replica.position(a.origin).seq
    a.pull(b)
    assert a.store.replica.position(a.origin).seq == before + 1
    b.pull(a)
    assert b.doc() is None


def test_what_was_written_to_it_meanwhile_is_parked(a, b, forgetful):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    delete_and_forget(a, WEB)
    b.write(Scale(WEB, 7))
    snapshot(b, a)
    assert a.doc() is None
    assert a.store.replica.parked() == [WEB]


def test_seqs_of_a_forked_log_delete_nothing(a, b, forgetful):
    a.write(*(Create(ObjectKey("ConfigMap", "default", f"m{n}"), {}) for n in range(3)))
    delete_and_forget(a, ObjectKey("ConfigMap", "default", "m0"))
    copy_of_a = Node("a")
    copy_of_a.write(Create(WEB, SPEC))
    b.pull(copy_of_a)
    items, _ = b.store.replica.snapshot((0, b""), count_max=9, bytes_max=1 << 20)
    a.write(Absorb(tuple(items), doubtful=frozenset((a.origin,))))
    assert a.doc() is not None


def test_flags_that_a_snapshot_overtakes_are_forgotten(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    c.pull(a)
    a.now += 4 * 3600
    for n in (2, 3):
        a.write(Scale(WEB, n))
        (w,) = b.write(a.entries(after=n - 1))
        b.write(*w.skewed)
    c.write(b.entries())  # the flags alone
    snapshot(b, c)
    a.pull(b)
    equal(a, b, c)


# --- orphaned writes --------------------------------------------------------------------------


def repeat(node: Node, doc: Any, covered: dict[str, int]) -> None:
    node.write(Repeat(((encode_key(WEB), doc["metadata"]["uid"]),), covered))


def test_what_is_repeated_is_shown_by_who_never_saw_it_made(a, b, c):
    a.write(Create(WEB, SPEC))
    a.write(Delete(WEB), Forget(5))
    a.write(Create(WEB, SPEC))  # no register tells of its creation
    a.write(Replace(WEB, {"spec": {"paused": True}}))
    b.pull(a)
    repeat(b, a.doc(), {a.origin: 9})
    c.write(b.entries())
    assert c.doc()["spec"] == a.doc()["spec"]


def test_what_was_deleted_long_ago_does_not_return_by_being_repeated(a, b, forgetful):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    delete_and_forget(a, WEB)
    repeat(b, b.doc(), {a.origin: 9})  # it does not know that tombstones were dropped
    assert b.store.replica.position(b.origin).seq == 1
    a.pull(b)
    assert a.doc() is None
    b.write(Forget(a.store.replica.floor()))
    repeat(b, b.doc(), {a.origin: 9})
    assert b.store.replica.position(b.origin).seq == 1


@pytest.mark.parametrize("wrote", [False, True])
def test_an_older_copy_that_meets_its_own_future_keeps_the_later_write(a, b, wrote):
    a.write(Create(WEB, SPEC))
    a.write(Scale(WEB, 2))
    old = Node("a", disk=copy.deepcopy(a.store.disk))
    for replicas in (3, 4, 5):
        a.write(Scale(WEB, replicas))
    b.pull(a)
    old.now += 60
    if wrote:
        old.write(Scale(WEB, 9))
    snapshot(b, old)
    assert old.doc()["spec"]["replicas"] == (9 if wrote else 5)


def test_parked_state_is_not_repeated(a, b):
    (made,) = a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 7))
    b.write(Purge((encode_key(WEB),), {a.origin: 9}))
    assert b.store.replica.parked() == [WEB]
    repeat(b, made.doc, {a.origin: 9})
    assert b.store.replica.position(b.origin).seq == 1


# --- a new epoch ------------------------------------------------------------------------------


def test_a_restored_disk_opens_an_epoch_and_gets_back_what_others_have(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    disk = copy.deepcopy(a.store.disk)
    a.write(Scale(WEB, 5))
    a.write(Create(ObjectKey("ConfigMap", "default", "later"), {}))
    b.pull(a)
    old = a.origin
    a = Node("a", disk=disk)
    a.write(Apply(ObjectKey("ConfigMap", "default", "mine"), {"data": {"x": "1"}}))
    a.write(Apply(WEB, {"metadata": {"labels": {"after": "1"}}, "spec": {}}))
    with pytest.raises(Diverged, match="own"):
        a.write(Adopt(old, (*b.entries(old, 1).entries, (9, b""))))
    watch = a.store.watch()
    prefix = a.store.revision()
    a.write(Reopen(77, common=1))
    assert a.origin == old.replace(".1", ".77")
    with pytest.raises(Exception, match="reset its revisions"):
        watch.batch_nowait()
    assert a.store.revision() != prefix
    assert a.doc()["metadata"]["resourceVersion"][:4] == str(a.store.revision())[:4]
    assert a.store.replica.position(old).seq == 1
    a.pull(b)
    b.pull(a)
    assert a.doc()["spec"]["replicas"] == 5
    assert b.doc()["metadata"]["labels"] == {"after": "1"}
    assert {d["metadata"]["name"] for d in b.store.list("ConfigMap").docs} == {"later", "mine"}
    equal(a, b)
    again = Node("a", disk=a.store.disk)
    assert again.origin == a.origin
    again.write(Scale(WEB, 6))
    b.pull(again)
    again.pull(b)
    equal(again, b)


def test_what_others_wrote_to_what_is_written_again_still_counts(a, b):
    other = ObjectKey("ConfigMap", "default", "other")
    a.write(Create(other, {}))
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 2))
    b.write(Scale(WEB, 3))
    a.pull(b)
    a.write(Reopen(7, common=1))
    b.pull(a)
    a.pull(b)
    equal(a, b)


def test_a_deletion_after_the_cut_is_written_again(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    disk = copy.deepcopy(a.store.disk)
    a.write(Scale(WEB, 5))
    b.pull(a)
    a = Node("a", disk=disk)
    a.write(Delete(WEB))
    a.write(Reopen(2, common=1))
    a.pull(b)
    b.pull(a)
    assert a.doc() is None
    assert b.doc() is None
    equal(a, b)


def test_a_status_from_before_a_new_epoch_replaces_the_one_beneath_it(a, b):
    a.write(Create(WEB, SPEC))
    a.write(PutStatus(WEB, {"replicas": 1}, durable=True))
    b.pull(a)
    a.write(PutStatus(WEB, {"replicas": 2}))
    a.write(Reopen(7, common=2))
    b.pull(a)
    assert status_of(b) == {"replicas": 2}
    equal(a, b)


def test_what_is_written_again_is_no_newer_than_it_was(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(Scale(WEB, 5))
    b.now += 10
    b.write(Scale(WEB, 7))
    a.now += 20
    a.write(Reopen(7, common=1))
    b.pull(a)
    a.pull(b)
    assert a.doc()["spec"]["replicas"] == 7
    assert [c.lost.value for c in b.store.replica.conflicts(WEB)] == [5]
    equal(a, b)


def test_a_lost_sibling_of_ours_outlives_a_new_epoch(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    a.write(Scale(WEB, 5))
    b.now += 10
    b.write(Scale(WEB, 7))
    a.pull(b)
    a.write(Reopen(7, common=1))
    b.pull(a)
    assert [c.lost.value for c in a.store.replica.conflicts(WEB)] == [5]
    equal(a, b)


def test_a_flag_of_a_clock_outlives_a_new_epoch(a, b):
    a.write(Create(ObjectKey("ConfigMap", "default", "first"), {}))
    b.now += 5 * 3600
    b.write(Create(WEB, SPEC))
    (w,) = a.write(b.entries())
    assert w.skewed
    a.write(*w.skewed)
    a.write(Reopen(7, common=1))
    b.pull(a)
    equal(a, b)


def test_revisions_of_the_old_epoch_are_refused(a):
    a.write(Create(WEB, SPEC))
    since = a.store.revision()
    a.write(Reopen(5, common=1))
    with pytest.raises(Exception, match="not available"):
        a.store.watch(since=Revision(since))


def test_the_limits_of_foreign_logs_hold(a, b, monkeypatch):
    monkeypatch.setattr(history, "FOREIGN_LOGS_KEPT", 10)
    monkeypatch.setattr(history, "FOREIGN_LOG_KEPT_MIN", 5)
    a.write(Create(WEB, SPEC))
    for n in range(200):
        a.write(Scale(WEB, n + 2))
        b.pull(a)
    position = b.store.replica.position(a.origin)
    assert position.seq - position.base_seq <= 10 + 64
    assert b.store.replica.entries(a.origin, 0, count_max=9, bytes_max=99) == []
    assert b.entries(a.origin, position.base_seq).entries
    c = Node("c")
    snapshot(b, c)
    c.pull(b)
    b.pull(c)
    equal(b, c)


# --- creations that a deletion has not seen ----------------------------------------------------


MINE = {"spec": {"replicas": 5, "template": {"spec": {"containers": [{"name": "mine"}]}}}}


def made(node: Node) -> Any:
    """Whose it is, of a Deployment that somebody shows."""
    doc = node.doc()
    return doc and doc["spec"]["template"]["spec"]["containers"][0]["name"]


def meet(*nodes: Node) -> None:
    """Until nobody has news."""
    for _ in range(4):
        for node in nodes:
            node.pull(*(n for n in nodes if n is not node))


@pytest.fixture(params=["logs", "snapshot"])
def met(request):
    """How two nodes meet that know nothing of each other."""

    def pull(*nodes: Node) -> None:
        if request.param == "snapshot":
            for node in nodes:
                for other in nodes:
                    if other is not node:
                        snapshot(other, node)
        meet(*nodes)

    return pull


def test_what_a_wiped_host_made_outlives_the_deletion_of_an_older_one(a, b, c, met):
    """It knows no names that were; its object gets the number, and so the uid, of the dead one."""
    a.write(Create(WEB, {**SPEC, "metadata": {"labels": {"old": "1"}}}))
    b.pull(a)
    b.write(Scale(WEB, 2))
    a.pull(b)
    a.write(Delete(WEB))
    b.pull(a)
    wiped = Node("w", epoch=2)
    wiped.write(Create(WEB, MINE))
    wiped.write(Scale(WEB, 6))
    dead = wiped.doc()["metadata"]["uid"]
    met(a, b, c, wiped)
    equal(a, b, c, wiped)
    assert made(a) == "mine"
    assert a.doc()["spec"]["replicas"] == 6
    assert "labels" not in a.doc()["metadata"], "nothing of the deleted one came back"
    assert a.doc()["metadata"]["uid"] != dead
    assert a.store.tombstoned(dead)
    assert not list(a.store.replica.all_conflicts())


def test_it_becomes_one_with_what_the_others_made_of_that_name_since(a, b, met):
    a.write(Create(WEB, SPEC))
    a.write(Delete(WEB))
    b.pull(a)
    wiped = Node("w", epoch=2)
    wiped.write(Create(WEB, MINE))
    a.now += 60
    a.write(Create(WEB, SPEC))
    met(a, b, wiped)
    equal(a, b, wiped)
    assert made(a) == "a", "written later"
    ((_, found),) = a.store.replica.all_conflicts()
    lost = {c.register: c.lost.value for c in found}
    assert lost["scale"] == 5
    assert lost["spec"] == {"spec": {"template": MINE["spec"]["template"]}}


@pytest.mark.parametrize("again", [False, True], ids=["deleted", "made again"])
def test_a_flag_of_what_has_gone_on_is_kept_in_whatever_order_logs_come(a, b, c, again):
    ahead = Node("w")
    ahead.now += 4 * 3600
    ahead.write(Create(WEB, MINE))
    a.write(Create(WEB, SPEC))
    a.write(Delete(WEB))
    if again:
        a.write(Create(WEB, SPEC))
    b.pull(ahead, a)  # it goes on here
    c.write(a.entries())
    c.write(ahead.entries())
    (w,) = c.write(b.entries())
    (flag,) = w.skewed
    c.write(flag)
    editor = Node("editor")
    editor.pull(a, c)
    editor.write(Replace(WEB, SPEC))
    b.pull(c, editor)
    for order in permutations((a, b, c, ahead, editor)):
        late = Node("late")
        late.write(*(writer.entries() for writer in order))
        assert late.store.replica.record(WEB) == b.store.replica.record(WEB)


def test_deleting_that_is_final_for_whoever_comes_late(a, b, c):
    """c has it, too, and hears of nothing until it has gone on and was deleted."""
    a.write(Create(WEB, SPEC))
    a.write(Delete(WEB))
    wiped = Node("w", epoch=2)
    wiped.write(Create(WEB, MINE))
    c.pull(wiped)
    older_copy = copy.deepcopy(wiped.store.disk)
    meet(a, b, wiped)
    assert made(b) == "mine"
    b.write(Delete(WEB))
    c.pull(a)  # of the first deletion alone
    meet(a, b, c, wiped)
    equal(a, b, c, wiped)
    assert made(a) is None
    again = Node("w", disk=older_copy, epoch=2)
    again.write(Reopen(9, common=1))
    meet(again, a, b, c)
    equal(again, a, b, c)
    assert made(a) is None


def test_a_deletion_of_it_that_comes_after_it_has_gone_on_ends_it(a, b, c):
    a.write(Create(WEB, SPEC))
    a.write(Delete(WEB))
    wiped = Node("w", epoch=2)
    wiped.write(Create(WEB, MINE))
    b.pull(wiped)
    wiped.write(Delete(WEB))  # nobody hears of that yet
    b.pull(a)
    c.pull(b)
    assert made(b) == made(c) == "mine"
    meet(a, b, c, wiped)
    equal(a, b, c, wiped)
    assert made(a) is None


def test_an_edit_that_a_deletion_has_not_seen_dies_with_its_object(a, b):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Apply(WEB, MINE))
    a.write(Delete(WEB))
    meet(a, b)
    equal(a, b)
    assert made(a) is None


def test_a_name_that_is_made_and_deleted_again_and_again_keeps_nothing_of_before(a, b, c):
    """Logs come in any order: the newer incarnation before the tombstone of the older one."""
    a.write(Create(WEB, {**SPEC, "metadata": {"labels": {"old": "1"}}}))
    b.pull(a)
    c.pull(a)
    a.write(Delete(WEB))
    b.pull(a)
    b.write(Create(WEB, SPEC))
    c.write(b.entries())
    assert "labels" not in c.doc()["metadata"]
    meet(a, b, c)
    equal(a, b, c)
    assert "labels" not in c.doc()["metadata"]


def test_what_controllers_make_is_not_kept(a):
    owner = {"kind": "Deployment", "name": "x", "uid": "u", "controller": True}
    pods = ObjectKey("ReplicaSet", "default", "x-1")
    a.write(Create(pods, {"metadata": {"ownerReferences": [owner]}, "spec": {}}))
    wiped = Node("w", epoch=2)
    wiped.write(Create(pods, {"metadata": {"ownerReferences": [owner]}, "spec": {}}))
    a.write(Delete(pods))
    meet(a, wiped)
    equal(a, wiped)
    assert a.store.get(pods) is None


def test_a_node_that_was_offline_too_long_keeps_what_it_created(a, b):
    new = ObjectKey("ConfigMap", "default", "new")
    b.write(Create(new, {"data": {"k": "v"}}))
    b.write(Purge(tuple(b.store.replica.replicated()), {a.origin: 9}))
    assert b.store.get(new) is not None


def test_two_creations_that_each_know_of_the_others_deletion_merge_in_any_order():
    """Neither creation is left in the register, and that must not stop the log."""

    def creation(node, other):
        stamp = WriteStamp(1, 0, node, 1, 1)
        registers = {"spec": Register({}, stamp), CREATED: created(stamp, {f"{other}.1": 2})}
        return ObjectRecord("u", 1, "", {}, registers)

    states = creation("a", "b"), creation("b", "a"), creation("c", "a")
    assert not is_seen(merge(*states[:2]), {"a.1": 9}), "no older deletion may remove it"
    first, *rest = (reduce(merge, order) for order in permutations(states))
    assert all(other == first for other in rest)


def test_what_a_snapshot_merges_under_a_status_in_memory_is_stored(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(PutStatus(WEB, {"replicas": 1}))
    a.write(Scale(WEB, 7))
    snapshot(a, b)
    snapshot(b, c)
    assert c.doc()["spec"]["replicas"] == 7


def test_a_snapshot_has_a_parked_change_whose_object_appears_meanwhile(a, b, c):
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Scale(WEB, 7))
    c.write(*(Create(ObjectKey("Secret", "default", name), {}) for name in "xy"), b.entries())
    late, replica = Node("late"), c.store.replica
    positions = {o: (p.seq, p.head) for o, p in replica.positions().items()}
    first, cursor = replica.snapshot((0, b""), count_max=1, bytes_max=1 << 20)
    c.pull(a)
    rest, _ = replica.snapshot(cursor, count_max=9, bytes_max=1 << 20)
    late.write(Absorb((*first, *rest), positions))
    late.pull(c)
    equal(c, late)


def test_a_parked_change_of_a_newer_incarnation_hides_no_object(a, b, c):
    """The newer one's creation may never arrive."""
    a.write(Create(WEB, SPEC))
    b.pull(a)
    b.write(Delete(WEB), Create(WEB, SPEC))
    c.pull(b)
    c.write(Scale(WEB, 7))
    one, other = Node("one"), Node("other")
    one.write(a.entries(), c.entries())
    other.write(c.entries(), a.entries())
    equal(one, other)
