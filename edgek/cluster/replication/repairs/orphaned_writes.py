"""Finds writes that one store holds but that no log will deliver to others. This module is pure.

Equal logs imply equal stores only if everything in the stores came from those logs. After a log
forks (an old copy of a disk), all hosts keep one branch, and writes already applied from the other
branch are orphaned. A snapshot reveals them: one side has the write, and the other lacks it
although its log is past that seq. The node that notices writes the whole object to its own log
(`store/adopt.py`), which delivers it to every node.

Seqs on the two branches are unrelated. If both branches wrote one register, the higher seq replaces
the lower. If the replaced write was the later one, its writer repeats it.

A false positive costs one log entry and changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from edgek.cluster.replication.creations import CREATED
from edgek.cluster.replication.merge import merge
from edgek.cluster.replication.registers import (
    ObjectRecord,
    Register,
    State,
    Tombstone,
    WriteStamp,
    live_stamps,
    seen,
)

SeqOf = Callable[[str], int]  # origin -> a node's position in that log


def has_orphans(state: State, other: State | None, reach: SeqOf) -> bool:
    """Whether `state` has a write that `other` lacks and that no entry beyond `reach` explains.
    Both have the same uid. `reach` belongs to the holder of `other`, and `other` is None if that
    node does not know the uid."""

    def is_passed(stamp: WriteStamp) -> bool:
        return 0 < stamp.seq <= reach(stamp.origin)

    merged = state if other is None else merge(other, state)
    if merged == other:
        return False
    if isinstance(merged, Tombstone):
        return isinstance(state, Tombstone) and is_passed(state.stamp)
    if not isinstance(other, ObjectRecord):
        return any(map(is_passed, live_stamps(merged.registers)))
    news = [_news(r, other.registers.get(name)) for name, r in merged.registers.items()]
    changes = [stamps for stamps in news if stamps is not None]
    if not changes:
        return merged.generations != other.generations
    return any(not stamps or any(map(is_passed, stamps)) for stamps in changes)


def overtaken(ours: ObjectRecord, merged: ObjectRecord, origin: str) -> dict[str, Any]:
    """This node's (`origin`) values, by register, that a merge replaced with its own earlier
    writes. Those writes come from an abandoned branch of its log, where they had higher seqs."""

    def is_overtaken(name: str, mine: WriteStamp) -> bool:
        left = (stamp for _, stamp in merged.registers[name].versions())
        return all(stamp.origin == origin and stamp.hlc < mine.hlc for stamp in left)

    return {
        name: r.value
        for name, r in ours.registers.items()
        if merged.registers[name].stamp != r.stamp and r.stamp.origin == origin
        if name not in (CREATED, "status") and is_overtaken(name, r.stamp)
    }


def _news(register: Register, before: Register | None) -> set[WriteStamp] | None:
    """The versions that a register has gained, or None if at most their order changed. An empty set
    means that only its causal context grew, through a write that was later replaced."""
    stamps = {stamp for _, stamp in register.versions()}
    if before is None:
        return stamps
    had = {stamp for _, stamp in before.versions()}
    return None if stamps == had and seen(register) == seen(before) else stamps - had
