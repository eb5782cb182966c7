"""Puts the data of an ordinary volume into a person's folder on this node.

`controllers/storage/folders.py` lists the steps. All that it must remember is in the store, and the
ordinary volume stays until the folder is complete, so it goes on after a power cut.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.machinery import times
from edgek.cache import claims
from edgek.classes import asdict
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import folder_restore, folders, project_files
from edgek.controllers.storage.folder_restore import Findings
from edgek.controllers.storage.project_files import Scope
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.mounts.folders import command, to_grant
from edgek.storage.context import Context
from edgek.storage.copies.differences import Differences, listed, shortened
from edgek.storage.copies.in_place import DENIED
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.layout import checks, mounts
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.volumes import room
from edgek.storage.volumes.directories import Directories, directory_of
from edgek.store.api import Write


class Placing:
    def __init__(
        self, context: Context, volumes: Directories, copies: NodeCopies, snapshots: Snapshots
    ) -> None:
        self._context, self._volumes = context, volumes
        self._copies, self._snapshots = copies, snapshots

    async def prepare(self, folder: PersistentVolume, source: str) -> None:
        """Check that the folder's files can be replaced, and copy them ahead while its pods run."""
        snapshot, path, parts = self._context.snapshot, folder.path(), [folder.only()]
        claim = claims.claim_of(folder, snapshot)
        if claim and not folder.only():
            parts = folders.rewound_parts(folder, claim, snapshot)
        await self._check_disk(folder, path, folder)
        scope = await self._scope(folder, path, parts, source, is_rewind=True)
        await self._check_files(folder, path, scope, source, replaces=True)
        if await self._exists(folder):
            await self._snapshots.note(_copy_name(folder), "")
            await self._copy(folder)

    async def carry_over(self, volume: PersistentVolume, new: PersistentVolume) -> PersistentVolume:
        """Give the rewound successor of a volume that is away from its folder those present files
        which a rewind in the folder would leave. Return it with a note of those that differed."""
        snapshot = self._context.snapshot
        claim = claims.claim_of(volume, snapshot)
        if claim is None or volume.is_folder() or not folders.left_by(volume, snapshot):
            return new
        present, pattern = await self._volumes.data_of(volume), project_files.pattern(claim)
        scope = project_files.rewound(
            folders.rewound_parts(volume, claim, snapshot),
            await self._find(pattern, present) if pattern else [],
            folders.written_paths(claim, snapshot),
        )
        if scope.parts == [""] and not scope.spared:
            return new
        what = "keep the project's own files"
        query = partial(self._copies.query, what, folder=present)
        kept = await query("untouched", parts=scope.parts, spared=scope.spared)
        if not kept:
            return new
        names = listed(shortened(await query("differing", source=new.path(), names=scope.spared)))
        await self._copies.run(what, "put", folder=new.path(), source=present, parts=kept)
        note = f"The project's own files were not restored, and these differ: {names}."
        noted: PersistentVolume = with_annotations(new, {pv.PLACED: note if names else None})
        return noted

    async def check_target(self, volume: PersistentVolume, node: str) -> None:
        """Raise Unavailable if an older member would drop files of a volume that moves home."""
        snapshot = self._context.snapshot
        if node not in levels.lacking(project_files.LEVEL, snapshot.list(Member)):
            return
        source = str(await self._volumes.ensure(volume))
        if names := await self._find(project_files.USUAL_NAMES, source):
            raise Unavailable(
                f"node {node} runs an older version of edgek, which would not put "
                f"{listed(shortened(names))} into the folder",
                hint="upgrade that node first",
            )

    async def run(self, volume: PersistentVolume) -> None:
        """Raises an EdgekError with the remedies."""
        try:
            await self._run(volume)
        except EdgekError as error:
            keep = f"edgek annotate pv {volume.key.name} {pv.INTO_FOLDER}-"
            hints = (error.hint, f"to go on with an ordinary volume instead, run `{keep}`")
            raise Unavailable(error.message, hint="; ".join(filter(None, hints))) from error

    async def _run(self, volume: PersistentVolume) -> None:
        volumes, snapshot, name = self._volumes, self._context.snapshot, volume.key.name
        path, target = volume.metadata.annotations[pv.INTO_FOLDER], folders.target_of(volume)
        parts, source = folders.parts_of(volume), str(await volumes.ensure(volume))
        former = folders.former_of(volume, snapshot)
        # Files are the claim's only if this node has used them for it.
        used = former if former and former.metadata.uid in volumes.state.static else None

        def latest() -> PersistentVolume:
            found = snapshot.get(PersistentVolume, "", name)
            if found is None:
                raise Conflict(f"the volume {name} was deleted meanwhile")
            return found

        def begin(trashed: bool, written_at: float, found: Findings) -> Sequence[Write]:
            if latest().metadata.annotations.get(pv.INTO_FOLDER) != path:
                raise Conflict("its folder was changed meanwhile")
            return folder_restore.begin(
                latest(), snapshot, trashed=trashed, written_at=written_at, found=found
            )

        await volumes.wait_stopped(volume)
        has_begun, is_moved = folder_restore.has_begun(volume), folders.is_moved(volume)
        await self._check_disk(volume, path, used)
        folder, claim = await volumes.as_pods_see(path), claims.claim_named_by(volume, snapshot)
        scope = await self._scope(volume, path, parts, source, is_rewind=folders.is_rewind(volume))
        is_intact = used is not None and pv.PLACING not in used.metadata.annotations
        saved = used if used and is_intact and await self._exists(used) else None
        found = Findings() if has_begun else await self._compare(volume, scope, source, saved)
        if is_moved and found.is_equal and claim and not folders.written_paths(claim, snapshot):
            scope = Scope([])  # This needs neither room in the trash nor the right to its files.
        unsaved = []
        is_in_trash = used is not None and (has_begun or is_intact)
        if not is_in_trash and (has_begun or used):  # An earlier attempt may have spared these.
            unsaved = await self._find(project_files.USUAL_NAMES, folder)
        replaces = has_begun or used is not None
        await self._check_files(volume, path, scope, source, replaces=replaces, unsaved=unsaved)
        if scope.parts and not has_begun:
            written_at = 0.0
            if saved:
                if is_moved:
                    written_at = await volumes.disks.written_at(await volumes.data_of(saved))
                await self._trash(saved, written_at)
                if is_moved:  # The trash keeps an edit made during the copy only as a loss.
                    written_at = await volumes.disks.written_at(await volumes.data_of(saved))
                    found = await self._compare(volume, scope, source, saved)
            await self._snapshots.commit(partial(begin, saved is not None, written_at, found))
        made = volume.metadata.creation_timestamp
        await self._copies.run(
            f"write {path}",
            "put",
            folder=folder,
            source=source,
            entries=self._entries(former) if former else [],
            since=times.to_epoch(made) if made else 0,
            **asdict(scope),
        )
        await self._snapshots.commit(lambda: folder_restore.end(latest(), target, snapshot))
        note = folders.placed_note(volume, snapshot)
        if claim and note:
            self._context.emit(claim, "Normal", "FilesDiffered", note)
        if _is_replaced(volume, self._context):
            with suppress(Unavailable):  # It then stays as an orphan.
                await volumes.disks.change(
                    "expire", directory_of(volume), entry=name, trashed=False
                )
        volumes.problems.pop(former.key.name if former else "", None)
        volumes.recheck()

    def _entries(self, folder: PersistentVolume) -> list[str]:
        """Return the paths at which this node's trash may have the folder's replaced files."""
        local = (path for path, is_shared in self._volumes.directories().items() if not is_shared)
        return [f"{path}/{TRASH}/{folders.entry_name(folder)}" for path in local]

    async def _find(self, pattern: str, *directories: str) -> list[str]:
        names: list[str] = await self._copies.query(
            "list the folder", "find", directories=directories, pattern=pattern
        )
        return names

    async def _scope(
        self,
        volume: PersistentVolume,
        path: str,
        parts: Sequence[str],
        source: str,
        *,
        is_rewind: bool,
    ) -> Scope:
        snapshot = self._context.snapshot
        claim = claims.claim_named_by(volume, snapshot)
        # If the claim was deleted meanwhile, any folder may be the root of a project.
        pattern = project_files.pattern(claim) if claim else project_files.USUAL_NAMES
        if not pattern:
            return Scope(parts)
        with _advising_grant(volume, path):
            own = await self._find(pattern, await self._volumes.as_pods_see(path), source)
        if not is_rewind:
            return Scope(parts, own)
        written = folders.written_paths(claim, snapshot) if claim else set()
        return project_files.rewound(parts, own, written)

    async def _compare(
        self, volume: PersistentVolume, scope: Scope, source: str, saved: PersistentVolume | None
    ) -> Findings:
        """Find the differing files that are spared, or that go to the trash with `saved`."""
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        folder = await self._volumes.as_pods_see(path)
        query = partial(self._copies.query, f"compare {path}", folder=folder, source=source)
        if scope.spared:
            names = listed(shortened(await query("differing", names=scope.spared)))
            note = (
                f"The project's own files in {path} were not restored, and these differ: {names}."
            )
            return Findings(note=note if names else "")
        if saved is None or folders.is_rewind(volume):
            return Findings()
        with _advising_grant(volume, path):
            found: Differences = await query(
                "compare", part=saved.only(), since=folder_restore.left_at(saved), own=scope.own
            )
        note = ""
        if names := listed(found["replaced"]):
            note = (
                f"Files in {path} that differed went to the trash of node {saved.node()}, "
                f"in the entry {folders.entry_name(saved)}: {names}."
            )
        if not folders.is_moved(volume):  # A recovery has reported its loss already.
            return Findings(note=note)
        return Findings(
            note=note,
            edited=listed(found["edited"]),
            edited_at=found["edited_at"],
            is_equal=found["is_equal"],
        )

    async def _check_disk(
        self, volume: PersistentVolume, path: str, used: PersistentVolume | None
    ) -> None:
        volumes, grant = self._volumes, _grant_hint(volume, path)
        try:
            found = await volumes.disks.inspect(volumes.reach(path))
        except Unavailable as error:
            is_denied = error.message.endswith("Permission denied")
            raise Unavailable(error.message, hint=grant if is_denied else "") from error
        point = volumes.state.static[used.metadata.uid or ""]["mount"] if used else None
        if problem := checks.disk(found) or (found.read_only and checks.writing(found)):
            raise Unavailable(problem)
        if point is not None and not mounts.is_mounted(found.tables.host, point):
            raise Unavailable(f"the disk of {path} is not mounted at {point}", hint="mount it")

    async def _check_files(
        self,
        volume: PersistentVolume,
        path: str,
        scope: Scope,
        source: str,
        *,
        replaces: bool,
        unsaved: Sequence[str] = (),
    ) -> None:
        with _advising_grant(volume, path):
            await self._copies.run(
                f"restore into {Path(path, *scope.parts) if len(scope.parts) == 1 else path}",
                "check",
                folder=await self._volumes.as_pods_see(path),
                parts=scope.parts,
                source=source,
                replaces=replaces,
                spared=scope.spared,
                unsaved=unsaved,
            )

    async def _trash(self, folder: PersistentVolume, stale_since: float) -> None:
        """Put a copy of the folder into the trash. It stays there until it is dismissed, but that
        of a stale folder only if a loss names it."""
        volumes, name = self._volumes, _copy_name(folder)
        async with self._snapshots.temporary(name):
            if not await self._copy(folder):
                hint = "stop what else uses it, such as a container of Docker's"
                raise Conflict("its files change although the pods are stopped", hint=hint)
            about = {"time": stale_since} if stale_since else {"folder": folder.data_path()}
            entry = {"entry": folders.entry_name(folder), **about}
            await self._copies.discard(name, volumes.record(folder), entry)

    async def _copy(self, folder: PersistentVolume) -> bool:
        """Return whether nothing changed meanwhile."""
        volumes, me, name = self._volumes, self._context.config.node_name, _copy_name(folder)
        if all(copy.name != name for copy in await self._copies.list()):
            data, what = Path(await volumes.data_of(folder)), "keep the folder's present files"
            await room.require(volumes, volumes.directory_for(folder), data, what, trashes=True)
        return (await self._copies.send(folder, me, name, pause=nullcontext)).atomic

    async def _exists(self, folder: PersistentVolume) -> bool:
        found = await self._volumes.disks.inspect(self._volumes.reach(folder.data_path()))
        return found.mode is not None


def _grant_hint(volume: PersistentVolume, path: str) -> str:
    return f"run `{command(to_grant(volume, Path(path)), keep_owners=True)}`"


@contextmanager
def _advising_grant(volume: PersistentVolume, path: str) -> Iterator[None]:
    """Name the grant in the failure of a worker that was denied access."""
    try:
        yield
    except EdgekError as error:
        hint = _grant_hint(volume, path) if error.hint == DENIED else error.hint
        raise Unavailable(error.message, hint=hint) from error


def _is_replaced(volume: PersistentVolume, context: Context) -> bool:
    """Return whether `placing.end` has given the claim a folder with the volume's data."""
    claim = claims.claim_named_by(volume, context.snapshot)
    bound = claims.volume_of(claim, context.snapshot) if claim else None
    moved = bound.metadata.annotations.get(pv.MOVED) if bound and bound.is_folder() else ""
    return moved == f"{volume.epoch()}-{volume.epoch() + 1}"


def _copy_name(folder: PersistentVolume) -> str:
    return f"replaced-{folder.claim_uid()}-{folder.epoch()}"
