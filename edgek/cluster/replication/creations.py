"""Lets a creation survive a deletion that did not observe it. This module is pure.

Objects are identified by name, so two hosts that create the same name create one object. A past or
concurrent deletion on one host must not remove a creation that it never saw. For example, a
partitioned host that lost its disk does not know which names were deleted.

The write that creates a user's object also sets the register CREATED, which is never written again.
Its versions are therefore the concurrent creations that were merged into the object, and its causal
context is the deletions of that name that were known. A tombstone records which creations its
author had `witnessed`. Other creations (`unseen`) continue as the next incarnation of the name.
Only the writes that the deletion did not see are kept, each with its original stamp, so every node
computes the same result.

    a tombstone meets a creation it has seen     the object is deleted
    a tombstone meets an unseen creation         the object survives under the next uid
    a newer incarnation meets such a creation    they merge, and conflicts are shown
    a deletion of that creation arrives later    deleted: it has seen every remaining creation

An edit that a deletion has not seen is deleted with its object. Objects that controllers create
have no CREATED register, because the controller recreates them.

Source: add-wins sets (Shapiro et al. 2011), where a removal removes the additions it has observed.
"""

from __future__ import annotations

from collections.abc import Collection

from attrs import evolve

from edgek.cluster.replication.merge import covers, join
from edgek.cluster.replication.registers import (
    ObjectRecord,
    Register,
    Vector,
    WriteStamp,
    live_stamps,
    seen,
)

CREATED = "created"  # it has no value; its versions are the creations
_OF_THE_UID = frozenset({"status"})  # describes what ran under the former uid


def created(stamp: WriteStamp, dead: Vector) -> Register:
    """The CREATED register for that write. `dead` is what the previous tombstone had seen."""
    return Register(None, stamp, {o: seq for o, seq in dead.items() if o != stamp.origin})


def known_dead(record: ObjectRecord) -> dict[str, int]:
    """What this incarnation's creators knew of earlier ones, or {} if they did not record it."""
    register = record.registers.get(CREATED)
    return {} if register is None else seen(register)


def witnessed(record: ObjectRecord) -> dict[str, int]:
    """Every write to the object that a holder of this record has seen, sorted by origin."""
    out: dict[str, int] = {}
    for register in record.registers.values():
        out = join(out, seen(register))
    return dict(sorted(out.items()))


def is_seen(record: ObjectRecord, by: Vector) -> bool:
    """Whether `by` has seen all of its creations; False if none is known."""
    births = _births(record)
    return bool(births) and all(covers(by, stamp) for stamp in births)


def is_new(record: ObjectRecord, by: Vector) -> bool:
    """Whether `by` has seen none of its creations; False if none is known."""
    births = _births(record)
    return bool(births) and not any(covers(by, stamp) for stamp in births)


def unseen(record: ObjectRecord, by: Vector) -> ObjectRecord | None:
    """The part of an object that survives when its incarnation is ended by a write that has seen
    only `by`. The caller assigns uid and n. None if nothing survives. An empty `by` carries no
    information."""
    births = {stamp.origin for stamp in _births(record) if not covers(by, stamp)}
    if not by or not births:
        return None
    registers = {
        name: left
        for name, register in record.registers.items()
        if name not in _OF_THE_UID and (left := _unseen(register, by)) is not None
    }
    generations = {o: n for o, n in record.generations.items() if o in births or o not in by}
    left = registers[CREATED]
    dead = {o: seq for o, seq in join(left.replaced, by).items() if o not in births}
    registers[CREATED] = left._replace(replaced=dead)
    suspects = record.suspects & live_stamps(registers)
    return evolve(record, generations=generations, registers=registers, suspects=suspects)


def _births(record: ObjectRecord) -> Collection[WriteStamp]:
    register = record.registers.get(CREATED)
    return () if register is None else [m for _, m in register.versions() if m.seq]


def _unseen(register: Register, by: Vector) -> Register | None:
    versions = [v for v in register.versions() if not covers(by, v.stamp)]
    if not versions:
        return None
    first, *rest = versions
    replaced = {o: seq for o, seq in register.replaced.items() if seq > by.get(o, 0)}
    return Register(first.value, first.stamp, replaced, tuple(rest))
