"""Merge laws, over states that real executions reach: replicas that write, merge, delete."""

from __future__ import annotations

import pytest
from attrs import evolve
from hypothesis import assume, given
from hypothesis import strategies as st

from edgek.api.workload import GOOD_IMAGES
from edgek.cluster.replication.merge import covers, join, merge, prune, suspect
from edgek.cluster.replication.registers import (
    ObjectRecord,
    Register,
    State,
    Tombstone,
    WriteStamp,
    conflicts,
    decode,
    encode,
    encode_whole,
    is_whole,
    seen,
    uid_of,
    write,
)

NODES = ("a", "b", "c")
NAMES = ("spec", "scale", "labels/x", "status", "deletion")


class Replica:
    """One node: its state of one key, its clock and its log position."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.seq = 0
        self.state: State | None = None

    def next_stamp(self, wall_ms: int) -> WriteStamp:
        self.seq += 1
        return WriteStamp(wall_ms, 0, self.node, 1, self.seq)

    def create(self, n: int, wall_ms: int) -> None:
        stamp = self.next_stamp(wall_ms)
        registers = {"spec": Register({"by": self.node}, stamp)}
        born = f"2026-01-{wall_ms % 28 + 1:02}"
        self.state = ObjectRecord(f"uid-{n}", n, born, {stamp.origin: 1}, registers)

    def write(self, names: tuple[str, ...], value: int, wall_ms: int) -> None:
        assert isinstance(self.state, ObjectRecord)
        values = {}
        for name in names:
            old = self.state.value("deletion")
            if name == "deletion":  # only ever shortens
                at = min(value, old["at"]) if old else value
                values[name] = {"at": at, "grace": at}
            else:
                values[name] = value
        stamp = self.next_stamp(wall_ms)
        self.state, _ = write(self.state, values, stamp, raise_generation="spec" in names)

    def delete(self, wall_ms: int) -> None:
        assert isinstance(self.state, ObjectRecord)
        self.state = Tombstone(self.state.uid, self.state.n, self.next_stamp(wall_ms), wall_ms)


step = st.tuples(
    st.sampled_from(range(3)),
    st.sampled_from(["write", "write", "write", "merge", "delete", "flag"]),
    st.lists(st.sampled_from(NAMES), min_size=1, max_size=3, unique=True),
    st.integers(0, 3),
    st.integers(0, 5),
)


@st.composite
def executions(draw) -> list[State]:
    """Every state that three replicas pass through."""
    replicas = [Replica(n) for n in NODES]
    states: list[State] = []
    for who, what, names, value, wall_ms in draw(st.lists(step, min_size=3, max_size=25)):
        r = replicas[who]
        state = r.state
        if what == "merge":
            other = replicas[(who + 1 + value) % 3].state
            if other is not None:
                r.state = other if state is None else merge(state, other)
        elif state is None or isinstance(state, Tombstone):
            r.create(0 if state is None else state.n + 1, wall_ms)
        elif what == "delete":
            r.delete(wall_ms)
        elif what == "flag":
            r.state = suspect(state, [v.stamp for v in state.registers["spec"].versions()])
        else:
            r.write(tuple(names), value, wall_ms)
        if r.state is not None:
            states.append(r.state)
    assume(states)
    return states


@given(executions(), st.data())
def test_merge_is_commutative_associative_and_idempotent(states, data):
    pick = st.sampled_from(states)
    a, b, c = data.draw(pick), data.draw(pick), data.draw(pick)
    assert merge(a, b) == merge(b, a)
    assert merge(merge(a, b), c) == merge(a, merge(b, c))
    assert merge(merge(a, b), b) == merge(a, b)
    assert merge(a, a) == a


@given(executions())
def test_bytes_carry_everything(states):
    for state in states:
        assert decode(encode(state)) == state
        assert uid_of(encode(state)) == state.uid.encode()
        assert not is_whole(encode(state))
        if isinstance(state, ObjectRecord):
            assert decode(encode_whole(state)) == state
            assert is_whole(encode_whole(state))


def test_two_writes_under_one_dot_both_stay_until_a_later_one():
    """An older copy of a disk gives the numbers of its log once more."""
    one, other = Replica("a"), Replica("a")
    for replica, value in ((one, 1), (other, 2)):
        replica.create(0, 5)
        replica.write(("scale",), value, 10 + value)
    merged = merge(one.state, other.state)
    assert merged == merge(other.state, one.state)
    assert [(c.kept.value, c.lost.value) for c in conflicts(merged)] == [(2, 1)]
    one.write(("scale",), 3, 20)
    assert merge(merged, one.state).registers == one.state.registers


@given(executions(), st.randoms(use_true_random=False))
def test_any_order_of_any_duplicates_gives_one_state(states, rng):
    def fold(order: list[State]) -> State:
        out = order[0]
        for s in order[1:]:
            out = merge(out, s)
        return out

    other = states + rng.choices(states, k=3)
    rng.shuffle(other)
    assert fold(states) == fold(other)


@given(executions())
def test_the_highest_incarnation_wins_whole_and_death_is_final(states):
    out = states[0]
    for s in states[1:]:
        out = merge(out, s)
    n = max(s.n for s in states)
    assert out.n == n
    assert isinstance(out, Tombstone) == any(isinstance(s, Tombstone) and s.n == n for s in states)


def fresh() -> ObjectRecord:
    stamp = WriteStamp(1, 0, "a", 1, 1)
    return ObjectRecord("u", 0, "2026-01-01", {"a.1": 1}, {"spec": Register(1, stamp)})


def put(record: ObjectRecord, name: str, value: object, stamp: WriteStamp) -> ObjectRecord:
    return write(record, {name: value}, stamp, raise_generation=name == "spec")[0]


def test_causally_later_wins_whatever_the_clocks_say():
    base = fresh()
    future = put(base, "spec", "future", WriteStamp(10**15, 0, "b", 1, 1))
    later = put(future, "spec", "later", WriteStamp(5, 0, "c", 1, 1))
    assert merge(future, later).value("spec") == "later"
    assert merge(later, future).registers["spec"].losers == ()


def test_concurrent_siblings_go_by_clock_then_node_and_the_loser_is_kept():
    base = fresh()
    a = put(base, "labels/x", "a", WriteStamp(5, 0, "a", 1, 2))
    b = put(base, "labels/x", "b", WriteStamp(5, 0, "b", 1, 1))
    both = merge(a, b)
    assert both.value("labels/x") == "b"
    (conflict,) = conflicts(both)
    assert (conflict.register, conflict.lost.value, conflict.kept.value) == ("labels/x", "a", "b")
    solved = put(both, "labels/x", "c", WriteStamp(6, 0, "a", 1, 3))
    assert conflicts(solved) == ()
    assert merge(solved, b).value("labels/x") == "c"
    assert merge(solved, b) == merge(b, solved)


@pytest.mark.parametrize("name", ["status", f"annotations/{GOOD_IMAGES}arm64"])
def test_a_machines_losing_sibling_is_not_shown_as_a_conflict(name):
    base = fresh()
    a = put(base, name, "a", WriteStamp(5, 0, "a", 1, 2))
    b = put(base, name, "b", WriteStamp(4, 0, "b", 1, 1))
    assert merge(a, b).value(name) == "a"
    assert conflicts(merge(a, b)) == ()


def test_a_suspected_clock_ranks_below_a_trusted_one():
    base = fresh()
    future = WriteStamp(10**15, 0, "a", 1, 2)
    a = put(base, "spec", "future", future)
    b = put(base, "spec", "now", WriteStamp(5, 0, "b", 1, 1))
    assert merge(a, b).value("spec") == "future"
    flagged = suspect(a, [future])
    assert merge(flagged, b).value("spec") == "now"
    assert merge(merge(a, b), flagged).value("spec") == "now"
    assert suspect(flagged, [future]) is flagged


def test_of_two_deletions_the_earlier_stands():
    base = fresh()
    a = put(base, "deletion", {"at": 100, "grace": 30}, WriteStamp(9, 0, "a", 1, 2))
    b = put(base, "deletion", {"at": 50, "grace": 30}, WriteStamp(1, 0, "b", 1, 1))
    assert merge(a, b).value("deletion")["at"] == 50


def test_generations_of_two_sides_add_up():
    base = fresh()
    a = put(base, "spec", "a", WriteStamp(5, 0, "a", 1, 2))
    b = put(base, "spec", "b", WriteStamp(5, 0, "b", 1, 1))
    assert merge(a, b).generation == 3
    assert merge(merge(a, b), b).generation == 3


def test_two_creations_of_one_name_are_one_object():
    a = fresh()
    stamp = WriteStamp(2, 0, "b", 1, 1)
    b = ObjectRecord("u", 0, "2025-12-31", {"b.1": 1}, {"spec": Register(2, stamp)})
    both = merge(a, b)
    assert (both.born, both.value("spec")) == ("2025-12-31", 2)


def test_a_delta_brings_its_registers_and_touches_no_other():
    base = fresh()
    other = put(base, "labels/x", "kept", WriteStamp(3, 0, "b", 1, 1))
    whole, delta = write(base, {"scale": 5}, WriteStamp(4, 0, "a", 1, 2), raise_generation=True)
    assert set(delta.registers) == {"scale"}
    assert merge(base, delta) == merge(base, whole)
    assert merge(other, delta).value("labels/x") == "kept"


def test_context_names_only_other_origins_and_sees_all():
    base = fresh()
    two = put(base, "spec", 2, WriteStamp(2, 0, "a", 1, 2))
    assert two.registers["spec"].replaced == {}
    three = put(two, "spec", 3, WriteStamp(3, 0, "b", 1, 1))
    register = three.registers["spec"]
    assert register.replaced == {"a.1": 2}
    assert seen(register) == {"a.1": 2, "b.1": 1}
    assert covers(seen(register), WriteStamp(0, 0, "a", 1, 1))
    assert not covers(seen(register), WriteStamp(0, 0, "a", 2, 1))


def test_join_takes_the_greater_of_each():
    assert join({"a": 1, "b": 5}, {"a": 3, "c": 1}) == {"a": 3, "b": 5, "c": 1}


def test_a_reissued_register_of_a_new_epoch_is_a_sibling_of_what_the_old_one_lost():
    base = fresh()
    lost = put(base, "spec", "lost", WriteStamp(5, 0, "a", 1, 2))
    restored = put(base, "spec", "again", WriteStamp(6, 0, "a", 2, 1))
    both = merge(lost, restored)
    assert both.value("spec") == "again"
    assert [c.lost.value for c in conflicts(both)] == ["lost"]


def test_flags_of_dead_versions_are_forgotten():
    base = fresh()
    flagged = suspect(base, [base.registers["spec"].stamp])
    assert flagged.suspects
    later = put(flagged, "spec", 2, WriteStamp(2, 0, "a", 1, 2))
    assert later.suspects == frozenset()
    merged = merge(later, flagged)
    assert prune(merged, lambda _: True).suspects == frozenset()
    assert prune(merged, lambda _: False) is merged  # what it flags may still come
    assert evolve(flagged, suspects=frozenset()) == base


def test_values_that_replaced_each_other_through_a_forked_log_leave_the_later_one():
    def side(node, other, wall_ms):
        register = Register(node, WriteStamp(wall_ms, 0, node, 1, 1), {f"{other}.1": 2})
        return ObjectRecord("u", 0, "", {}, {"spec": register})

    a, b = side("a", "b", 2), side("b", "a", 1)
    assert merge(a, b) == merge(b, a) == merge(merge(a, b), b)
    assert merge(a, b).value("spec") == "a"
