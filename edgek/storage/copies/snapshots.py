"""The snapshots on this node, and the replacement of a claim's data by a restore or an import.

A snapshot is the copy `snapshot-CLAIM_UID-NAME`. Whatever uses disk space is first recorded in the
node's volume state, so that `sweep` finds what a crash or a deleted claim has left behind. The
snapshots of a deleted claim, and the complete copy of a move that has ended, go to the trash.
"""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

import trio
from attrs import evolve

from edgek.api.kinds.persistentvolume import FROM_COPY, HOLD, INTO_FOLDER, MOVE, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.stored import holds
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims, update_marks
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import move, rewinds, switch
from edgek.errors import BadRequest, Conflict, EdgekError, NotFound, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.damage_gate import DamageGate
from edgek.storage.copies.interface import SNAPSHOT_PREFIX, TEMPORARY, Copy, Progress
from edgek.storage.copies.node import NodeCopies
from edgek.storage.layout import checks, records
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs

log = logging.getLogger(__name__)

LINGER_S = 600.0  # for which an interrupted export or snapshot can be resumed
UNCLAIMED_S = 24 * 3600.0  # of uptime, for a move or a claim that is absent without a tombstone
RESTORE = "restore"  # is noted like the uid of an absent claim, for a folder of `restoring`
COMPLETE = "complete"  # a file in such a folder
COMMITS_MAX = 10

Fill = Callable[[PersistentVolume], Awaitable[None]]
Prepare = Callable[[PersistentVolume, str], Awaitable[None]]  # a folder, and its new data
CarryOver = Callable[[PersistentVolume, PersistentVolume], Awaitable[PersistentVolume]]  # old, new


class Snapshots:
    def __init__(
        self,
        context: Context,
        volumes: Directories,
        copies: NodeCopies,
        prepare_folder: Prepare,
        carry_over: CarryOver,
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._copies = copies
        self.damage = DamageGate(context, copies)
        self._prepare_folder = prepare_folder
        self._carry_over = carry_over
        self._noted = volumes.state.snapshots
        self._busy = list[str]()  # copies, directories and uids of claims that are in use
        self._removing = set[str]()
        self._unwanted_since: dict[str, float] = {}

    async def _by_name(self, uid: str) -> dict[str, Copy]:
        """Return the snapshots of a claim, including temporary ones."""
        prefix = copy_name(uid, "")
        me = self._context.config.node_name
        copies = [copy for copy in await self._copies.list() if copy.node == me]
        return {c.name.removeprefix(prefix): c for c in copies if c.name.startswith(prefix)}

    async def kept(self) -> list[tuple[str, Copy]]:
        """Return the permanent snapshots on this node, with their names."""
        me = self._context.config.node_name
        return [
            (copy.name.removeprefix(copy_name(copy.claim_uid, "")), copy)
            for copy in await self._copies.list()
            if copy.node == me and self.is_kept(copy)
        ]

    async def take(
        self,
        volume: PersistentVolume,
        name: str,
        limit_s: float,
        progress: Callable[[Progress], None],
    ) -> tuple[str, Copy]:
        """Take a snapshot of a volume, and return its name and its copy.

        Without a name, the snapshot is temporary. With `limit_s` 0, nothing is frozen.
        """
        uid = volume.claim_uid()
        copies = self._copies
        name = name or TEMPORARY + os.urandom(4).hex()
        key = copy_name(uid, name)
        temporary = name.startswith(TEMPORARY)
        if key in self._busy:
            raise Conflict(f"the snapshot {name} already exists", hint="choose another name")
        with self.using(key):
            if name in await self._by_name(uid) and self._noted.get(key) != "":
                raise Conflict(f"the snapshot {name} already exists", hint="choose another name")
            await self._volumes.ensure(volume)
            await self.note(key, "")
            freezes = bool(limit_s) and not volume.is_shared()
            pause = partial(copies.freeze, volume, limit_s) if freezes else None
            me = self._context.config.node_name
            try:
                copy = await copies.send(volume, me, key, pause=pause, progress=progress)
            except EdgekError:
                await self.discard(key)
                raise
            if not temporary:
                await self.note(key, uid)
        return name, copy

    async def take_stopped(
        self,
        volumes: Sequence[PersistentVolume],
        names: Mapping[str, str],
        record: Callable[[], Sequence[Write]],
    ) -> None:
        """Take or renew a snapshot of each volume, named by its claim's uid, all in one stop of
        their pods. `record` is committed before that ends, and may raise to give up. The caller
        has checked the room."""
        me = self._context.config.node_name
        keys = [copy_name(volume.claim_uid(), names[volume.claim_uid()]) for volume in volumes]

        @asynccontextmanager
        async def paused(index: int) -> AsyncIterator[None]:
            """Serve as the previous volume's pause: copy the volume at `index`, or after the last
            volume stop the pods. Every volume is thus copied ahead before the pods stop."""
            if index < len(volumes):
                await send(index)
            else:
                record()
                await stop()
            yield

        async def send(index: int) -> None:
            """Copy the volume at `index`, and the later volumes before its last pass."""
            await self.note(keys[index], "")
            pause = partial(paused, index + 1)
            if not (await self._copies.send(volumes[index], me, keys[index], pause=pause)).atomic:
                raise Conflict("its files changed although its pods were stopped")

        def checked() -> Sequence[Write]:
            """Return the writes of `record`, or raise Conflict if the pods are no longer held."""
            self.check_held(volumes)
            return record()

        with self.using(*keys):
            try:
                async with self.holding(volumes, holds.Cause.SNAPSHOT) as stop:
                    await send(0)
                    for key, volume in zip(keys, volumes, strict=True):
                        await self.note(key, volume.claim_uid())
                    await self.commit(checked)
            except EdgekError:
                for key in keys:
                    await self.discard(key)
                raise

    @asynccontextmanager
    async def opened(self, uid: str, name: str) -> AsyncIterator[Copy]:
        """Yield a snapshot, which cannot be removed during the block. Raises NotFound."""
        self.check_not_removing(uid, name)
        with self.using(copy_name(uid, name)):
            yield await self._find(uid, name)

    def check_not_removing(self, uid: str, name: str) -> None:
        """Raise NotFound if a snapshot is being removed. A reader would silently lack files."""
        if copy_name(uid, name) in self._removing:
            raise NotFound(f"the snapshot {name} is being deleted")

    async def remove(self, uid: str, name: str) -> None:
        """Remove a claim's snapshot for good.

        It is first removed from its volume's record, so no rollback relies on a missing snapshot.
        """
        key = copy_name(uid, name)

        def forget() -> Sequence[Write]:
            """Return the writes that take the snapshot out of its volume's update annotations."""
            writes = list[Write]()
            for volume in self._volumes.here():
                if volume.claim_uid() == uid:
                    new = with_annotations(volume, update_marks.without(volume, name))
                    writes += edit(volume, new, expected=True)
            return () if self._is_in_use(key) else writes

        with suppress(EdgekError):  # A full disk may take no commit yet.
            await self.commit(forget)
        await self._find(uid, name)
        if self._is_in_use(key):
            raise Conflict(f"the snapshot {name} is being read", hint="try again afterwards")
        with self.using(key):
            await self._remove(key)
        await self.commit(forget)

    def names(self, uid: str) -> list[str]:
        """Return the names of the claim's complete snapshots, without touching a disk."""
        prefix = copy_name(uid, "")
        keys = (key for key, owner in self._noted.items() if owner == uid)
        return [key.removeprefix(prefix) for key in keys if key.startswith(prefix)]

    async def note_inherited(self, directory: str) -> None:
        """Register the snapshots that an earlier installation left on a disk with `sweep`."""
        for key, record in (await self._volumes.disks.change("copies", directory)).items():
            if record and key.startswith(SNAPSHOT_PREFIX) and key not in self._noted:
                await self.note(key, record["claim_uid"])

    async def discard_unfinished(self, uid: str) -> None:
        """Remove the leftovers of the claim's interrupted snapshots, to free disk space."""
        for key in [key for key in self._noted if key.startswith(copy_name(uid, ""))]:
            if self._noted.get(key) == "" and not self._is_in_use(key):
                with self.using(key):
                    await self.discard(key)

    async def drop_temporary(self, uid: str, name: str) -> None:
        """Remove a snapshot if it is temporary and nothing is using it."""
        if name.startswith(TEMPORARY) and copy_name(uid, name) not in self._busy:
            await self.discard(copy_name(uid, name))

    # --- new data for a claim ------------------------------------------------------------------

    @asynccontextmanager
    async def staging(self, directory: str) -> AsyncIterator[Path]:
        """Yield an unused path in a class directory, and remove whatever is left there."""
        volumes = self._volumes
        shared = volumes.directories().get(directory, False)
        inspection = await volumes.inspect_directory(directory, shared)
        problem = checks.provisioning(inspection, shared=shared, user=volumes.user)
        if problem:
            raise Unavailable(problem)
        if not inspection.marked:
            await volumes.disks.change("prepare", directory)
        volumes.state.directories.setdefault(directory, {})
        prefix = f"{directory}/{MARKER}/import-"
        await self.discard_unused(prefix)
        path = prefix + os.urandom(8).hex()
        async with self.temporary(path):
            yield Path(path)

    async def discard_unused(self, prefix: str) -> None:
        """Remove the paths that earlier attempts have left, as this one may need the space."""
        left = [key for key in self._noted if key.startswith(prefix) and key not in self._busy]
        with self.using(*left):
            for key in left:
                await self.discard(key)

    @asynccontextmanager
    async def resumable(self, path: str) -> AsyncIterator[None]:
        """Reserve a path for one restore in the block. `sweep` removes it if it is not used
        again."""
        if path in self._busy:
            raise Conflict("another restore is fetching the volume", hint="wait until that ends")
        with self.using(path):
            await self.note(path, RESTORE)
            yield

    @asynccontextmanager
    async def temporary(self, key: str) -> AsyncIterator[None]:
        """Remove a copy or a path at the end of the block, or else after a crash."""
        with self.using(key):
            await self.note(key, "")
            try:
                yield
            finally:
                await self.discard(key)

    async def place(self, staged: Path, volume: PersistentVolume) -> None:
        """Move a staged directory into place for a volume that is not in the store yet."""
        directory = directory_of(volume)
        await self._volumes.disks.change(
            "restore",
            directory,
            entry=str(staged.relative_to(directory)),
            trashed=False,
            name=volume.metadata.name,
            record=records.record(volume, None),
        )

    def check_replaceable(self, volume: PersistentVolume) -> None:
        """Raise an error if edgek may not replace the volume's data, or not at present."""
        name = volume.metadata.name
        marks = volume.metadata.annotations
        problem = folders.why_fixed(volume, self._context.snapshot)
        if not (directory_of(volume) or volume.is_folder()) or volume.is_shared() or problem:
            raise BadRequest(
                f"edgek does not replace the files of volume {name}: {problem or 'it is shared'}",
                hint="use a new claim, or copy the files with `edgek volume cp`",
            )
        if volume.claim_uid() in self._busy or any(m in marks for m in (HOLD, MOVE, FROM_COPY)):
            hint = "try again when that has ended"
            raise Conflict(f"the volume {name} is being moved or replaced", hint=hint)

    async def replace(self, volume: PersistentVolume, fill: Fill) -> None:
        """Switch the claim to a new volume, whose directory `fill` makes while the pods still run.
        The old volume goes to the trash. After a failure the new directory is removed, so `fill`
        must not move the only copy of anything there."""
        await self.replace_all(
            [volume], fill, lambda new: switch.switch(new, self._context.snapshot, keep=False)
        )

    async def restore_all(
        self,
        volumes: Sequence[PersistentVolume],
        names: Mapping[str, str],
        finish: Callable[[Sequence[PersistentVolume]], Sequence[Write]],
    ) -> None:
        """As `replace_all`, with the data of the snapshots that are named by their claims' uids."""
        spared = dict[str, Sequence[str]]()

        async def fill(new: PersistentVolume) -> None:
            key = copy_name(new.claim_uid(), names[new.claim_uid()])
            await self._copies.activate(key, new, keep=True, trashes=True)

        async with AsyncExitStack() as stack:
            for volume in volumes:
                uid = volume.claim_uid()
                copy = await stack.enter_async_context(self.opened(uid, names[uid]))
                data = await self._copies.path(copy.name)
                claim = volume.claim_key() or volume.key
                command = f"edgek volume recover {claim.namespace}/{claim.name} --from {names[uid]}"
                what = f"the snapshot {names[uid]}"
                spared[uid] = await self.damage.check(data, what, replaces=True, command=command)
            await self.replace_all(volumes, fill, finish, spared)
        for uid in spared:
            self.damage.forget(uid)

    async def keep_live(self, volume: PersistentVolume, paths: Sequence[str], new: str) -> None:
        """Copy the volume's files at these paths over the damaged ones in the directory `new`."""
        if paths:
            what = "keep the present files"
            live = await self._volumes.source_of(volume)
            workers = self._copies.workers
            parts = await workers.query(what, jobs.PRESENT(folder=live, paths=paths))
            await workers.run(what, jobs.PUT(folder=new, source=live, parts=parts))

    async def replace_all(
        self,
        volumes: Sequence[PersistentVolume],
        fill: Fill,
        finish: Callable[[Sequence[PersistentVolume]], Sequence[Write]],
        spared: Mapping[str, Sequence[str]] = {},
    ) -> None:
        """Replace the data of all the volumes or of none, as `replace` does for one volume.
        `finish` returns the commit that switches to the successors. The files at the paths in
        `spared`, by claim uid, stay as they are."""
        me = self._context.config.node_name
        snapshot = self._context.snapshot
        async with self.holding(volumes, holds.Cause.REPLACEMENT) as stop:
            successors = []
            for volume in volumes:
                home = self._volumes.beside(volume.path())
                new = switch.successor(volume, me, snapshot, home=home)
                successors.append(_with_unique_name(new))
            try:
                for volume, new in zip(volumes, successors, strict=True):
                    with trio.CancelScope(shield=True):
                        await fill(new)
                    if volume.is_folder():
                        await self._prepare_folder(volume, new.path())
                await stop()
                for volume, new in zip(volumes, successors, strict=True):
                    await self.keep_live(volume, spared.get(volume.claim_uid(), ()), new.path())
                pairs = zip(volumes, successors, strict=True)
                successors = [await self._carry_over(volume, new) for volume, new in pairs]
            except BaseException:
                with trio.CancelScope(shield=True), suppress(EdgekError):
                    await self._release(volumes)
                    for new in successors:
                        await self._remove(f"{directory_of(new)}/{new.key.name}")
                        await self._remove(f"{directory_of(new)}/{MARKER}/{new.key.name}.json")
                raise
            await self.commit(lambda: finish(successors))
        await self._wait_placed([new.key.name for new in successors])

    async def _wait_placed(self, names: Sequence[str]) -> None:
        """Wait until the volumes that belong in a folder have reached it. Raises Unavailable."""
        snapshot = self._context.snapshot
        with self._context.cache.changes((PersistentVolume,)) as changes:
            for name in names:
                while True:
                    new = snapshot.get(PersistentVolume, "", name)
                    if new is None or INTO_FOLDER not in new.metadata.annotations:
                        break
                    if not claims.claim_of(new, snapshot):
                        break
                    text, is_stalled = move.state(new, snapshot)
                    if is_stalled:
                        raise Unavailable(f"the claim's pods wait, because {text}")
                    await changes.wait()

    @asynccontextmanager
    async def holding(
        self, volumes: Sequence[PersistentVolume], cause: holds.Cause
    ) -> AsyncIterator[Callable[[], Awaitable[None]]]:
        """Yield a function that stops the volumes' pods until the end of the block."""

        def hold() -> Sequence[Write]:
            """Return the writes that put the volumes on hold, which stops their pods."""
            current = [self.current(volume) for volume in volumes]
            for volume in current:
                if volume.metadata.annotations.keys() & {HOLD, MOVE}:
                    raise Conflict(f"the volume {volume.metadata.name} is being moved")
            return switch.hold(current, holds.Hold(cause).encode(), self._context.snapshot)

        async def stop() -> None:
            await self.commit(hold)
            for volume in volumes:
                await self._volumes.wait_stopped(volume)

        for volume in volumes:
            self.check_replaceable(volume)
        with self.using(*(volume.claim_uid() for volume in volumes)):
            try:
                yield stop
            finally:
                with trio.CancelScope(shield=True), suppress(EdgekError):
                    await self._release(volumes)

    def check_held(self, volumes: Sequence[PersistentVolume]) -> None:
        """Raise Conflict if the volumes' pods are no longer kept stopped."""
        if not all(_is_held(self.current(volume)) for volume in volumes):
            raise Conflict("the hold on its pods was removed")

    async def _release(self, volumes: Sequence[PersistentVolume]) -> None:
        """End the holds that this class has put on the volumes, so that their pods start."""

        def release() -> Sequence[Write]:
            snapshot = self._context.snapshot
            current = (snapshot.get(PersistentVolume, "", volume.key.name) for volume in volumes)
            return switch.release([v for v in current if v and _is_held(v)], snapshot)

        await self.commit(release)

    def current(self, volume: PersistentVolume) -> PersistentVolume:
        """Return the newest version of a volume. Raises NotFound if it or its claim is gone."""
        current = self._context.snapshot.get(PersistentVolume, "", volume.metadata.name)
        if current is None or claims.claim_of(current, self._context.snapshot) is None:
            raise NotFound(f"the volume {volume.metadata.name} has lost its claim meanwhile")
        return current

    async def commit(self, plan: Callable[[], Sequence[Write]]) -> None:
        """Commit what `plan` makes of the newest objects, and wait until the cache has it."""
        store = self._context.store
        cache = self._context.cache
        with trio.CancelScope(shield=True):
            for left in reversed(range(COMMITS_MAX)):
                await cache.wait_revision(store.revision())
                writes = plan()
                if not writes:
                    return
                try:
                    await store.commit(writes)
                except Conflict, NotFound:
                    if not left:
                        raise
                else:
                    await cache.wait_revision(store.revision())
                    return

    # --- removing ------------------------------------------------------------------------------

    async def sweep(self) -> None:
        """End holds that a crash has left, and remove what no claim or command needs any more."""
        snapshot = self._context.snapshot
        now = trio.current_time()
        for volume in self._volumes.here():
            if _is_held(volume) and volume.claim_uid() not in self._busy:
                await self._release([volume])
        live = {claim.metadata.uid for claim in snapshot.list(PersistentVolumeClaim)}
        volumes = snapshot.list(PersistentVolume)
        live |= {moving.id for moving in map(move.move_of, volumes) if moving}
        if any(self._noted.get(key) == RESTORE for key in self._busy):
            live.add(RESTORE)  # A restore may take days.
        arriving = {volume.metadata.annotations.get(FROM_COPY) for volume in volumes}
        for key in list(self._noted):
            uid = self._noted.get(key)
            if uid is None or uid in live or key in arriving or self._is_in_use(key):
                self._unwanted_since.pop(key, None)
                continue
            waited_s = now - self._unwanted_since.setdefault(key, now)
            is_deleted = bool(uid) and self._context.store.tombstoned(uid)
            if is_deleted or waited_s >= (UNCLAIMED_S if uid else LINGER_S):
                with self.using(key):
                    await self.discard(key, trash=bool(uid))

    async def discard(self, key: str, *, trash: bool = False) -> None:
        """As `_remove`, but only log a failure, after which `sweep` tries again."""
        with trio.CancelScope(shield=True):
            try:
                await self._remove(key, trash=trash)
            except EdgekError as error:
                log.warning("volumes.snapshot_not_removed name=%s error=%s", key, error)

    async def _remove(self, key: str, *, trash: bool = False) -> None:
        """Remove a copy or an absolute path, and its note. With `trash`, a copy goes to the
        trash."""
        if key.startswith("/"):
            assert self._context.root is not None
            if self._noted.get(key) == RESTORE:  # Nobody may take half of it for the whole.
                await self._context.root.remove(Path(key, COMPLETE))
            await self._context.root.remove(Path(key))
        else:
            self._removing.add(key)
            try:
                if trash:
                    await self._copies.discard(key)
                else:
                    await self._copies.remove(key)
            finally:
                self._removing.discard(key)
        self._noted.pop(key, None)
        self._unwanted_since.pop(key, None)
        await self._volumes.state.save()

    async def note(self, key: str, uid: str) -> None:
        """Record a copy or a path, so that `sweep` removes it once its owner `uid` is gone."""
        self._noted[key] = uid
        if uid and key.startswith(SNAPSHOT_PREFIX):
            self._volumes.lacking_digests.add(key)
        await self._volumes.state.save()
        self._volumes.recheck()

    async def _find(self, uid: str, name: str) -> Copy:
        """Return a claim's snapshot by name. Raises NotFound."""
        copy = (await self._by_name(uid)).get(name)
        if copy is None:
            node = self._context.config.node_name
            hint = "`edgek volume snapshots` lists them"
            raise NotFound(f"the claim has no snapshot {name} on node {node}", hint=hint)
        return copy

    def _is_in_use(self, key: str) -> bool:
        """Return whether a command or an unfinished rewind needs a copy or a path."""
        return key in self._busy or any(
            key == copy_name(volume.claim_uid(), name)
            for volume in self._volumes.here()
            for name in rewinds.snapshots_in_use(volume)
        )

    def is_kept(self, copy: Copy) -> bool:
        """Return whether a copy is a snapshot that is neither temporary nor still being taken."""
        is_snapshot = copy.name.startswith(copy_name(copy.claim_uid, ""))
        return is_snapshot and self._noted.get(copy.name) != ""

    @contextmanager
    def using(self, *keys: str) -> Iterator[None]:
        """Mark copies, paths or claim uids as in use during the block, so that `sweep` spares
        them."""
        self._busy += keys
        try:
            yield
        finally:
            for key in keys:
                self._busy.remove(key)
                self._unwanted_since.pop(key, None)


def _is_held(volume: PersistentVolume) -> bool:
    """Return whether the volume's pods are kept stopped for a replacement or a snapshot."""
    return holds.of(volume).cause in (holds.Cause.REPLACEMENT, holds.Cause.SNAPSHOT)


def copy_name(uid: str, name: str) -> str:
    """Return the name of the copy that holds a claim's snapshot."""
    return f"{SNAPSHOT_PREFIX}{uid}-{name}"


def _with_unique_name(volume: PersistentVolume) -> PersistentVolume:
    """Return the volume with a random suffix on its name and its directory.

    An earlier attempt or a move may have left other data under the successor's name.
    """
    name = f"{volume.metadata.name[: NAME_CHARS_MAX - 5].rstrip('-.')}-{os.urandom(2).hex()}"
    source = HostPathVolumeSource(path=f"{directory_of(volume)}/{name}", type="")
    spec = evolve(volume.spec, host_path=source)
    return evolve(volume, metadata=evolve(volume.metadata, name=name), spec=spec)
