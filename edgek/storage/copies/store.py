"""The copies that one node keeps: finds them, makes volumes of them, and removes them."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import trio
from attrs import evolve, fields_dict

from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.controllers.claims import replicas
from edgek.errors import BadRequest, NotFound, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.interface import (
    Copy,
    Located,
)
from edgek.storage.copies.staged import StagedCopies
from edgek.storage.copies.workers import Workers
from edgek.storage.layout import checks, on_disk, records
from edgek.storage.local import room
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._-]{0,254}")


class CopyStore:
    """Methods raise an EdgekError that names the cause and the remedy."""

    def __init__(self, context: Context, volumes: Directories) -> None:
        self._context = context
        self._volumes = volumes
        self._me = context.config.node_name
        self._in_use: dict[str, trio.CancelScope] = {}  # by name
        self.staged = StagedCopies(volumes)
        self.workers = Workers(context, volumes)

    async def list(self) -> list[Copy]:
        """Return the complete replicas, snapshots and other copies on this node, by name."""
        stored = await self.staged.stored()
        complete = [copy for copies in stored.values() for copy in copies.values() if copy]
        return sorted(map(self._as_confirmed, complete), key=lambda copy: copy.name)

    async def located(self, directory: str = "") -> dict[str, Located]:
        """Return the complete copies by name, of one class directory or else of all."""
        if directory:
            stored = {directory: await self._volumes.disks.change("copies", directory)}
        else:
            stored = await self.staged.stored()
        return {
            name: Located(
                self._as_confirmed(record), f"{home}/{on_disk.COPIES}/{name}/{record['generation']}"
            )
            for home, copies in stored.items()
            for name, record in copies.items()
            if record
        }

    async def path(self, name: str) -> Path:
        """Return a replica's or snapshot's directory, valid until its renewal. Raises NotFound."""
        for directory, copies in (await self.staged.stored()).items():
            if record := copies.get(name):
                return Path(directory, on_disk.COPIES, name, str(record["generation"]), "data")
        raise self._not_found(name)

    async def place(self, name: str) -> str:
        """Return the directory that has a copy's record and generations. Raises NotFound."""
        return str((await self.path(name)).parents[1])

    async def spec_of(self, name: str) -> Any:
        """Return the RestorePointSpec that is stored with a copy, as JSON data, or None."""
        stored = await self.staged.stored()
        record = stored.get(directory_with(stored, name), {}).get(name)
        return record.get("spec") if record else None

    def confirmed(self, name: str) -> dict[str, float]:
        """Return when a pass last found a replica up to date, by the id of its point."""
        return replicas.confirmed(name, self._me, self._context.snapshot)

    async def require_room(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Raise Unavailable if `activate` would duplicate the copy and lacks the room for that.
        `trashes` says that the claim's present volume will go to the trash."""
        source = await self.path(name)
        home = directory_of(volume)
        if keep or not source.is_relative_to(Path(home, on_disk.COPIES)):
            what = f"duplicate the copy on node {self._me}"
            await room.require(self._volumes, home, source, what, trashes=trashes)

    async def activate(
        self, name: str, volume: PersistentVolume, *, keep: bool = False, trashes: bool = False
    ) -> None:
        """Make a copy on this node the directory of `volume`, a provisioned volume that is not in
        the store yet. With `keep`, the copy stays and is duplicated. It can be repeated after a
        crash. Create the PersistentVolume afterwards, so that a crash leaves only an orphan.
        It calls `require_room` first, unless the claim has been switched already."""
        volumes = self._volumes
        home = directory_of(volume)
        target = volume.metadata.name
        what = f"make the copy {name} the volume {target}"
        if not home:
            raise BadRequest(f"{what}: that is not a provisioned volume")
        self._interrupt(name)
        stored = await self.staged.stored()
        directory = directory_with(stored, name)
        is_complete = bool(stored.get(directory, {}).get(name))
        if not is_complete:
            if target not in (await volumes.inspect_directory(home, volume.is_shared())).names:
                raise self._not_found(name)
            directory = directory or home  # An earlier call was interrupted near its end.
        await self.prepare(home, shared=volume.is_shared())
        known = self._context.snapshot.get(PersistentVolume, "", target)
        if is_complete and known is None:
            await self.require_room(name, volume, keep=keep, trashes=trashes)
        # Without a uid, no tombstone can apply to it.
        unborn = evolve(volume, metadata=evolve(volume.metadata, uid=None))
        job = jobs.ACTIVATE(
            directory=directory,
            name=name,
            target=f"{home}/{target}",
            keep=keep,
            record=records.record(unborn, records.claim_in(volumes.record(volume))),
            in_use=known is not None and FROM_COPY not in known.metadata.annotations,
        )
        await self.workers.run(what, job)
        volumes.problems.pop(target, None)
        volumes.touched.add(target)

    async def discard(self, name: str, former: Any = None, about: Mapping[str, Any] = {}) -> None:
        """Move a replica or snapshot to the trash, and remove any unfinished transfer. `former` is
        the metadata of its source volume, and `about` has further keys for the trash entry."""
        self._interrupt(name)
        for directory, copies in (await self.staged.stored()).items():
            if name not in copies:
                continue
            copy = copies[name] or {"claim_uid": "", "epoch": 0}  # It may yet become complete.
            if not former:
                former = await self._owner_record(copy)
            owner = records.of_copy(former, directory, self._me, copy["epoch"]) | dict(about)
            confirmed = self.confirmed(name)
            job = jobs.DISCARD(directory=directory, name=name, owner=owner, confirmed=confirmed)
            await self.workers.run(f"move the copy {name} to the trash", job)

    async def remove(self, name: str) -> None:
        """Delete a replica, snapshot or temporary copy from this node, without the trash."""
        self._interrupt(name)
        for directory, copies in (await self.staged.stored()).items():
            if name in copies:
                job = jobs.REMOVE(directory=directory, name=name)
                await self.workers.run(f"remove the copy {name}", job)

    async def prepare(self, directory: str, *, shared: bool) -> None:
        """Check a class directory, and create it if this node has never used it."""
        volumes = self._volumes
        inspection = await volumes.inspect_directory(directory, shared)
        if not inspection.marked:
            problem = checks.provisioning(inspection, shared=shared, user=volumes.user)
            if problem:
                raise Unavailable(problem)
            await volumes.disks.change("prepare", directory)
        volumes.state.directories.setdefault(directory, {})
        await volumes.state.save()

    @asynccontextmanager
    async def kept(self, names: Sequence[str]) -> AsyncIterator[None]:
        """Keep transfers from refreshing these replicas' copies during the block."""
        async with self.staged.kept(names):
            for name in names:
                self._interrupt(name)
            yield

    @asynccontextmanager
    async def kept_alone(self, name: str) -> AsyncIterator[trio.CancelScope]:
        """Combine `kept` and `exclusive`. Raises Conflict if a recovery keeps the copy already."""
        async with self.staged.kept([name], alone=True):
            with self.exclusive(name) as scope:
                yield scope

    @contextmanager
    def exclusive(self, name: str) -> Iterator[trio.CancelScope]:
        """Run a block that writes or uses the copy `name`. It is cancelled when another such block
        begins, and when the copy is activated, kept or removed."""
        self._interrupt(name)
        scope = self._in_use[name] = trio.CancelScope()
        try:
            with scope:
                yield scope
        finally:
            if self._in_use.get(name) is scope:
                del self._in_use[name]

    def stored_owner(self, copy: Mapping[str, Any]) -> Any:
        """Return the record of the newest stored volume of a copy's claim, or None."""
        volumes = self._context.snapshot.list(PersistentVolume)
        of_claim = [volume for volume in volumes if has_same_claim(volume, copy)]
        return self._volumes.record(max(of_claim, key=PersistentVolume.epoch)) if of_claim else None

    def _interrupt(self, name: str) -> None:
        """Cancel the `exclusive` block of the copy `name`, if there is one."""
        if scope := self._in_use.get(valid_name(name)):
            scope.cancel()

    def _as_confirmed(self, record: Mapping[str, Any]) -> Copy:
        """Return a stored copy with the time of the last pass that found it up to date."""
        return copy_of(on_disk.as_confirmed(record, self.confirmed(record["name"])))

    async def _owner_record(self, copy: Mapping[str, Any]) -> Any:
        """Return the metadata of the volume that `copy` was taken from, wherever found, or None."""
        if owner := copy.get("owner"):
            return owner
        if former := self.stored_owner(copy):
            return former
        return await self._owner_on_disk(copy)

    async def _owner_on_disk(self, copy: Mapping[str, Any]) -> Any:
        """Search this node's disks for the record of a volume of the copy's claim, and return it or
        None. Older versions kept no owner with a copy."""
        for directory, shared in self._volumes.directories().items():
            with suppress(Unavailable):
                inspection = await self._volumes.inspect_directory(directory, shared, records=True)
                for stored in (*inspection.records.values(), *inspection.trash.values()):
                    volume = records.volume_in(stored)
                    if volume is not None and has_same_claim(volume, copy):
                        return stored
        return None

    def _not_found(self, name: str) -> NotFound:
        return NotFound(f"node {self._me} has no complete copy {name}")


def has_same_claim(volume: PersistentVolume, copy: Mapping[str, Any]) -> bool:
    """Return whether the volume belongs to the claim that a copy's record or an offer names."""
    uid: str = copy["claim_uid"]
    return uid != "" and volume.claim_uid() == uid


def directory_with(stored: Mapping[str, Mapping[str, Any]], name: str) -> str:
    """Return the directory that has the copy, or else an unfinished pass of it, or ""."""
    holders = (directory for directory, copies in stored.items() if name in copies)
    return max(holders, key=lambda directory: bool(stored[directory][name]), default="")


def copy_of(record: Mapping[str, Any]) -> Copy:
    copy = Copy(**{key: record[key] for key in fields_dict(Copy) if key in record})
    return evolve(copy, left_out=tuple(copy.left_out))


def valid_name(name: str) -> str:
    """Return the name of a copy, or raise BadRequest if it is not valid."""
    if not _NAME.fullmatch(name):
        raise BadRequest(f"{name[:300]!r} is not a valid name for a copy of a volume")
    return name
