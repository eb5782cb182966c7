"""Merges two states of one key. The merge is commutative, associative and idempotent.

It decides which value wins after concurrent writes. It creates no timestamps and does not interpret
values, except `deletion`, where the earlier deletion wins.

The rules apply in this order:
1. The incarnation with the higher `n` wins entirely. Registers of two incarnations never mix.
2. A tombstone wins over every live state of its incarnation.
3. In each register, a causally later value replaces the values it has seen.
4. Concurrent values rank by trusted before suspected clocks, then HLC, then node. The others stay
   in the register as `losers` until a later write, so the result does not depend on merge order.

Source: the join of dotted version vector sets (see `registers.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, cast

from attrs import evolve

from edgek.cluster.replication.registers import (
    NO_STAMP,
    ObjectRecord,
    Register,
    State,
    Tombstone,
    Vector,
    Version,
    WriteStamp,
    live_stamps,
    seen,
)


def merge(a: State, b: State) -> State:
    """Merge two states of one key."""
    if a.n != b.n:
        return a if a.n > b.n else b
    if isinstance(a, Tombstone):
        return _merge_tombstones(a, b) if isinstance(b, Tombstone) else a
    if isinstance(b, Tombstone):
        return b
    return _merge_records(a, b)


def join(a: Vector, b: Vector) -> dict[str, int]:
    """Join two version vectors, taking the higher seq for each origin."""
    out = dict(a)
    for origin, seq in b.items():
        if seq > out.get(origin, 0):
            out[origin] = seq
    return out


def covers(vector: Vector, stamp: WriteStamp) -> bool:
    """Whether a vector has seen that dot."""
    return stamp.seq <= vector.get(stamp.origin, 0)


def suspect(record: ObjectRecord, stamps: Collection[WriteStamp]) -> ObjectRecord:
    """The record with those of its live dots flagged as far in the future, and re-ranked."""
    flags = record.suspects | (live_stamps(record.registers) & set(stamps))
    if flags == record.suspects:
        return record
    registers = {
        n: _rank(n, list(r.versions()), seen(r), flags) for n, r in record.registers.items()
    }
    return evolve(record, registers=registers, suspects=frozenset(flags))


def prune(record: ObjectRecord, adopted: Callable[[WriteStamp], bool]) -> ObjectRecord:
    """The record without the flags of dots that have arrived (`adopted`) and been replaced. A flag
    stays if its dot has not arrived, or if this record has not seen the dot, because it may still
    come from an ended incarnation (`creations.py`)."""
    if not record.suspects:
        return record
    gone = record.suspects - live_stamps(record.registers)
    contexts = [seen(register) for register in record.registers.values()] if gone else []
    kept = record.suspects - {m for m in gone if adopted(m) and any(covers(c, m) for c in contexts)}
    return record if kept == record.suspects else evolve(record, suspects=kept)


def _merge_tombstones(a: Tombstone, b: Tombstone) -> Tombstone:
    """The newer tombstone, with everything that either has seen."""
    return evolve(
        max(a, b, key=_age),
        seen=dict(sorted(join(a.seen, b.seen).items())),
        dismissed=dict(sorted(join(a.dismissed, b.dismissed).items())),
    )


def _age(tombstone: Tombstone) -> tuple[WriteStamp, int]:
    return (tombstone.stamp, tombstone.at_ms)


def _merge_records(a: ObjectRecord, b: ObjectRecord) -> ObjectRecord:
    flags = a.suspects | b.suspects
    registers: dict[str, Register] = {}
    for name in sorted(a.registers.keys() | b.registers.keys()):
        ours, theirs = a.registers.get(name), b.registers.get(name)
        if not flags and (ours is None or theirs is None):  # the common case
            registers[name] = cast("Register", ours or theirs)
        else:
            registers[name] = _merge_register(name, ours, theirs, flags)
    generations = join(a.generations, b.generations)
    return ObjectRecord(a.uid, a.n, min(a.born, b.born), generations, registers, flags)


def _merge_register(
    name: str, a: Register | None, b: Register | None, flags: Collection[WriteStamp]
) -> Register:
    if a is None or b is None:
        one = a or b
        assert one is not None
        return _rank(name, list(one.versions()), seen(one), flags)
    seen_a, seen_b = seen(a), seen(b)
    versions_a, versions_b = a.versions(), b.versions()
    # Compare dots, not stamps: after a log fork, two writes can share a dot, and both stay.
    dots_a = {m.dot for _, m in versions_a}
    dots_b = {m.dot for _, m in versions_b}
    kept = {v.stamp: v for v in versions_b if v.stamp.dot in dots_a or not covers(seen_a, v.stamp)}
    kept |= {v.stamp: v for v in versions_a if v.stamp.dot in dots_b or not covers(seen_b, v.stamp)}
    versions = list(kept.values()) or _last_resort(name, (*versions_a, *versions_b))
    return _rank(name, versions, join(seen_a, seen_b), flags)


def _last_resort(name: str, versions: Collection[Version]) -> list[Version]:
    """What a register holds if each side has seen all of the other's versions. Creations get there
    through deletions (`creations.py`), and then none is left. Values get there only through a
    forked log, and the latest stays."""
    if name == "created":
        return [Version(None, NO_STAMP)]
    return [max(versions, key=lambda v: v.stamp)]


def _rank(
    name: str, versions: list[Version], context: dict[str, int], flags: Collection[WriteStamp]
) -> Register:
    versions.sort(key=lambda v: _order(name, v, flags), reverse=True)
    for _, stamp in versions:
        if context.get(stamp.origin, 0) <= stamp.seq:
            context.pop(stamp.origin, None)
    first, *rest = versions
    return Register(first.value, first.stamp, context, tuple(rest))


def _order(name: str, version: Version, flags: Collection[WriteStamp]) -> tuple[Any, ...]:
    if name == "deletion" and version.value:  # the earlier deletion wins
        return (-version.value["at"], -version.value["grace"], *version.stamp)
    return (version.stamp not in flags, *version.stamp)
