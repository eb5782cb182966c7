"""Copies of persistent volumes, on which moves, replicas, snapshots and backups are built.

A copy is a directory with a record, in `.edgek/copies` of a class directory. It is always complete:
a new pass is built beside it, synced, and then takes its place by a rename. No pod ever mounts a
copy. `CopyStore.activate` makes it the directory of a new PersistentVolume.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any

from edgek.util.classes import frozen

SNAPSHOT_PREFIX = "snapshot-"  # of a copy's name
TEMPORARY = "tmp."  # starts the name of the snapshot behind an export or a clone

# Keeps the volume from changing during the last pass, by freezing or stopping its containers.
Pause = Callable[[], AbstractAsyncContextManager[object]]


class NotPaused(Exception):
    """A `Pause` raises this at its end if the pass inside it must not count as the last one. The
    transfer then enters the pause again for another, with the same workers."""


@frozen(kw_only=True)
class Copy:
    """The record of a complete copy."""

    name: str  # unique on its node, such as "replica-CLAIM_UID"
    node: str
    claim_uid: str
    epoch: int  # of the volume that it was taken from
    taken_at: float  # when the last pass began, by the source's clock
    atomic: bool  # nothing could write to the volume during the last pass
    size_bytes: int
    written_bytes: int | None = None  # by its latest renewal; 2026.12.1 does not count them
    left_out: tuple[str, ...] = ()  # the volume's sub-folders that it lacks
    skipped: str = ""  # for people: the metadata that it lacks, as in "metadata of './a' (owner)"
    has_digests: bool = False  # of its files; only snapshots since 2027.1.0 have them
    point: str = ""  # the id of the pass that made it together with its project's other replicas
    same_as: str = ""  # If a transfer found no change and staged nothing: the stored copy's point.
    unwatched: str = ""  # Why its transfer could not watch the files. It is not stored.


@frozen
class Stage:
    """Marks a transfer as one part of a project's point, which is completed as a whole."""

    point: str  # its id
    spec: Mapping[str, Any]  # its RestorePointSpec, which is stored with each part
    skips_unchanged: bool = False  # A part without a change is not staged, which writes nothing.


@frozen
class Located:
    """A complete copy on this node, and the directory that has its files and its listing."""

    copy: Copy
    generation: str


@frozen(kw_only=True)
class Estimate:
    """What a snapshot or a rewind will cost, judged by the sizes and times of the files."""

    written_bytes: int
    size_bytes: int  # of all files, changed or not
    growth_bytes: int  # the room that it needs
    open_bytes: int = 0  # of the files that are open for writing or have just changed


@frozen(kw_only=True)
class Progress:
    phase: str  # Copying, Finishing (the last pass), or Restoring
    done_bytes: int
    total_bytes: int  # 0 while it is unknown
    unwatched: str = ""  # as in `Copy`


def copy_name(uid: str, name: str) -> str:
    """Return the name of the copy that holds a claim's snapshot."""
    return f"{SNAPSHOT_PREFIX}{uid}-{name}"
