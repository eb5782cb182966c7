"""Copies of persistent volumes, on which moves, replicas, snapshots and backups are built.

A copy is a directory with a record, in `.edgek/copies` of a class directory. It is always complete:
a new pass is built beside it, synced, and then takes its place by a rename. No pod ever mounts a
copy. `activate` makes it the directory of a new PersistentVolume.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any, Protocol

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.util.classes import frozen

SNAPSHOT_PREFIX = "snapshot-"  # of a copy's name

# Keeps the volume from changing during the last pass, by freezing or stopping its containers.
Pause = Callable[[], AbstractAsyncContextManager[object]]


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
    point: str = ""  # the id of the pass that made it together with its project's other replicas


@frozen
class Stage:
    """Marks a transfer as one part of a project's point, which is completed as a whole."""

    point: str  # its id
    spec: Mapping[str, Any]  # its RestorePointSpec, which is stored with each part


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


class Copies(Protocol):
    """One node's copies. Methods raise an EdgekError that names the cause and the remedy."""

    async def send(
        self,
        volume: PersistentVolume,
        node: str,
        name: str,
        *,
        pause: Pause | None,
        verify: bool = False,
        bytes_per_s: int = 0,
        progress: Callable[[Progress], None] = lambda _: None,
        basis: str | None = None,
        left_out: Sequence[str] = (),
        folder: str = "",
        stage: Stage | None = None,
    ) -> Copy:
        """Make or renew the copy `name` on `node` from a volume of this node. `node` may be this
        one, and reflinks are then used where the file system has them.

        Files are copied while the pods run, and the rest inside `pause`. With `verify`, files of
        the previous copy are compared by content too, and any difference after the last pass is an
        error. After a failure or a cancellation the previous copy is untouched, and the next call
        resumes. A source with a lower epoch than the receiver knows for the claim is a Conflict.

        A restore point's snapshot has a `basis`: the copy on this node with which it shares its
        unchanged files, or "" if there is none. Its caller has checked the room. It lacks the
        sub-folders in `left_out`. A copy that is meant for a `folder` of `node` goes to its disk.
        With `stage`, the previous copy stays in place until `switch`.
        """

    async def switch(self, node: str, names: Sequence[str], point: str) -> None:
        """Have another node replace all these copies by the ones that are staged for the point. If
        this fails, that node has replaced all of them or none."""

    def freeze_together(
        self, volumes: Sequence[PersistentVolume], limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """As `freeze`, for several local volumes of one namespace. Of a project with a history, it
        freezes all containers on this node."""

    def freeze(
        self, volume: PersistentVolume, limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """Freeze the containers that mount the volume, start no others, and pause their probes.

        They thaw at the end of the block or after `limit_s`, even if the agent dies. The block
        raises Unavailable if they thawed before its end.
        """

    async def list(self) -> list[Copy]:
        """Return the complete copies on this node's disks."""

    async def path(self, name: str) -> Path:
        """Return the directory of a copy on this node, for reading until the copy is renewed.
        Raises NotFound."""

    async def activate(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Make a copy on this node the directory of `volume`, a provisioned volume that is not in
        the store yet. With `keep`, the copy stays and is duplicated. It can be repeated after a
        crash. Create the PersistentVolume afterwards, so that a crash leaves only an orphan.

        It calls `require_room` first, unless the claim has been switched already."""

    async def require_room(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Raise Unavailable if `activate` would duplicate the copy and lacks the room for that.
        `trashes` says that the claim's present volume will go to the trash."""

    async def discard(self, name: str, former: Any = None) -> None:
        """Move a copy on this node into the trash, and remove any unfinished pass of it. `former`
        is the latest record of the volume that it was taken from, if the caller has that."""

    async def remove(self, name: str) -> None:
        """Remove a temporary copy, or one that a person has named, without the trash."""
