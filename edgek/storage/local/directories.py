"""Finds, checks and creates the directories of persistent volumes, for pods and the API server."""

from __future__ import annotations

import os
import pwd
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import trio

from edgek.api import share
from edgek.api.grant import host_command
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import CREATED, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER_CLASS, PersistentVolumeClaim
from edgek.api.kinds.storageclass import BUILT_IN, StorageClass
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.cluster.cache import claims
from edgek.controllers.claims.folders import why_unfinished
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict, FolderMissing, PathDenied, Unavailable
from edgek.host.mounts.folders import DOCKER_MODE, FOLDER, Folders, is_replica_directory
from edgek.host.mounts.model import Mount, PathRefused
from edgek.storage.context import DIRECTORY, VOLUMES_FILE, Context
from edgek.storage.layout import checks, mounts, records
from edgek.storage.layout.checks import Inspection
from edgek.storage.local.disks import Disks
from edgek.storage.local.features import DiskFeatures
from edgek.storage.local.host_disks import HostDisks
from edgek.storage.local.state import VolumeState
from edgek.storage.local.trash import Trash

STOPPED_POLL_S = 0.05
BUSY = {pv.HOLD, pv.DISCARD, pv.STOPPED, pv.INTO_FOLDER, pv.REWINDING}


class Directories:
    """The directories of the volumes that this node can reach.

    Methods raise Unavailable with the problem and its remedy if a volume cannot be used.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self.disks = Disks(context.root, context.shares)
        self.host_disks = HostDisks(context, lambda: self.disks)
        self.state = VolumeState(context.config.state_dir / VOLUMES_FILE)
        self.features = DiskFeatures(self.disks, self.state)
        self.bin = Trash(context, self.disks, self.state)
        self.user = _agent_user_name()
        self.problems: dict[str, str] = {}  # by volume name, as of the last check
        self.touched: set[str] = set()  # volumes that may have changed since they were measured
        self.shrunk: set[str] = set()  # volumes that are measured at the next check
        self.used_late: dict[str, bool] = {}  # whether pods ran on it when word of a switch came
        self.stopped_untold: set[str] = set()  # Their pods were stopped, and no record says so yet.
        self.lacking_digests = set[str]()  # the new snapshots, by the names of their copies
        self.stopped_for_point: dict[str, Callable[[Pod], bool]] = {}  # selects pods, by project
        self.recheck: Callable[[], None] = lambda: None  # wakes the monitor
        # Tries a fresh pass of a project's replicas. It is set once there are any.
        self.renew_replicas: Callable[[str], Awaitable[None]] | None = None
        # Whether a replicated claim must not be used here for now; see `replicas/boot.py`.
        self.is_withheld: Callable[[ObjectKey], bool] = lambda _: False
        self._writers: dict[trio.CancelScope, str] = {}  # the volume's name for each `writing`

    def path_of(self, volume: PersistentVolume) -> Path:
        """Return the volume's path without touching its disk. It may not have been created yet."""
        path = self.locate(volume)
        if problem := self.problems.get(volume.metadata.name):
            raise Unavailable(problem)
        self.touched.add(volume.metadata.name)
        return Path(path)

    async def ensure(self, volume: PersistentVolume, *, for_new_pod: bool = False) -> Path:
        """Check the volume now and return its path. Create it if it has never existed."""
        name = volume.metadata.name
        try:
            path = self.locate(volume)
            if directory := directory_of(volume):
                inspection = await self._ensure_provisioned(volume, directory)
            else:
                inspection = await self._ensure_static(volume, path)
        except Unavailable:
            if name not in self.problems:
                self.recheck()
            raise
        is_news = for_new_pod and await self.features.renew(path, inspection)
        if self.problems.pop(name, None) or is_news:
            self.recheck()
        self.touched.add(name)
        return Path(path)

    def check_not_rewound(self, volume: PersistentVolume) -> None:
        """Raise Unavailable if a rewind is changing the volume's files, or has changed them since
        this version of the volume. A copy that was made meanwhile may mix two states."""
        latest = self._context.snapshot.get(PersistentVolume, "", volume.key.name) or volume
        marks = latest.metadata.annotations
        is_rewound = marks.get(pv.REWOUND) != volume.metadata.annotations.get(pv.REWOUND)
        is_rewinding = pv.REWINDING in marks or pv.REWINDING in volume.metadata.annotations
        if is_rewound or is_rewinding:
            hint = "try again when that has ended"
            raise Unavailable(f"{volume.title()} is being restored", hint=hint)

    @contextmanager
    def writing(self, volume: PersistentVolume) -> Iterator[None]:
        """Wrap a command that changes the volume's files. A hold cancels it and raises Conflict,
        because its later writes would be lost in the old directory."""
        name = volume.metadata.name
        scope = trio.CancelScope()
        latest = self._context.snapshot.get(PersistentVolume, "", name)
        refusal = Conflict(
            f"{volume.title()} is being moved or replaced", hint="try again afterwards"
        )
        if latest is None or latest.metadata.annotations.keys() & BUSY:
            raise refusal
        self._writers[scope] = name
        try:
            with scope:
                yield
        finally:
            del self._writers[scope]
        if scope.cancelled_caught:
            raise refusal

    def note_shrunk(self, volume: PersistentVolume) -> None:
        """Have the monitor measure the volume now. By itself, it notices only growth quickly."""
        self.shrunk.add(volume.metadata.name)
        self.recheck()

    async def wait_stopped(self, volume: PersistentVolume) -> None:
        """Wait until no container or command on this node can write to a volume that is on hold."""
        while writers := self._writers_of(volume):
            for scope in writers:
                scope.cancel()
            await trio.sleep(STOPPED_POLL_S)
        key = volume.claim_key()
        pods = self._context.pods
        await pods.adopted.wait()
        while key is not None and pods.is_using(key):  # noqa: ASYNC110
            await trio.sleep(STOPPED_POLL_S)

    def _writers_of(self, volume: PersistentVolume) -> list[trio.CancelScope]:
        """Return the cancel scopes of the commands that are changing the volume's files."""
        return [scope for scope, name in self._writers.items() if name == volume.metadata.name]

    # --- for the monitor -----------------------------------------------------------------------

    def classes(self) -> dict[str, StorageClass]:
        """Return the classes that edgek provisions, by name."""
        stored = {
            of_class.metadata.name: of_class
            for of_class in self._context.snapshot.list(StorageClass)
        }
        return {
            name: of_class
            for name, of_class in (BUILT_IN | stored).items()
            if of_class.provisions()
        }

    def class_directory(self, storage_class: StorageClass) -> str:
        """Return the directory in which this node keeps the volumes of the class."""
        return _normalized_path(
            storage_class.path() or str(self._context.config.state_dir / DIRECTORY)
        )

    def here(self) -> list[PersistentVolume]:
        """Return this node's volumes and all shared ones."""
        volumes = self._context.snapshot.list(PersistentVolume)
        me = self._context.config.node_name
        return [volume for volume in volumes if volume.is_shared() or volume.node() == me]

    def directories(self) -> dict[str, bool]:
        """Return every directory that may hold provisioned volumes, and whether it is shared."""
        folders = self.folders()
        # A directory for replicas ends with its grant.
        used = (path for path in self.state.directories if not is_replica_directory(path))
        of_grants = (*folders.snapshot_directories(), *folders.replica_directories())
        is_shared = dict.fromkeys((*used, *of_grants), False)
        is_shared |= {self.class_directory(c): c.is_shared() for c in self.classes().values()}
        for volume in self.here():
            if path := directory_of(volume):
                is_shared[path] = volume.is_shared()
        return is_shared

    def locate(self, volume: PersistentVolume) -> str:
        """Return the volume's path on this node. Raises Unavailable if it has none here."""
        spec, name = volume.spec, volume.metadata.name
        if spec.nfs is not None:
            if path := mounts.nfs_path(self.disks.tables(), spec.nfs):
                return path
            export = share.nfs_source(spec.nfs.server, spec.nfs.path)
            command = share.nfs_command(spec.nfs.server, spec.nfs.path, spec.mount_options)
            raise Unavailable(f"{export} is not mounted on this node. Run `{command}`")
        source = spec.host_path or spec.local
        if source is None or not source.path.startswith("/"):
            raise Unavailable(f"the volume {name} has no absolute hostPath or local path")
        if not volume.is_shared() and volume.node() != self._context.config.node_name:
            raise Unavailable(f"{volume.title()} is not on this node")
        return _normalized_path(source.path)

    async def inspect_directory(
        self, path: str, shared: bool, *, records: bool = False
    ) -> Inspection:
        """Inspect a class directory, and raise Unavailable if it cannot be used."""
        inspection = await self.disks.inspect(path, holds_volumes=True, records=records)
        used = path in self.state.directories
        _raise_if_problem(
            checks.class_directory(inspection, used_before=used, shared=shared, user=self.user)
        )
        return inspection

    async def inspect_static(
        self, volume: PersistentVolume, path: str, known: Mapping[str, Inspection] | None = None
    ) -> Inspection:
        """Inspect the path of a static volume, and raise Unavailable if it cannot be used.

        `known` has the result of `Disks.inspect_all`, which may save a helper process."""
        is_granted = self.folders().holding(Path(path)) is not None
        if is_granted:  # Its view tells nothing of the host's disks.
            await self.host_disks.check(Path(path))
        reached = self.reach(path)
        try:
            inspection = (known or {}).get(reached) or await self.disks.inspect(reached)
        except Unavailable:
            await self.host_disks.check_bindfs(Path(path))
            raise
        spec = volume.spec
        type_ = "Directory"
        if spec.host_path is not None:
            type_ = spec.host_path.type or ""
        point = self.state.static.get(volume.metadata.uid or "", {}).get("mount")
        if spec.nfs:
            point = None
        if point is not None and self.host_disks.is_forgotten(point):
            del self.state.static[volume.metadata.uid or ""]
            point = None
        problem = checks.static_path(inspection, type_, point, self.user, path)
        if checks.is_removed(inspection, point):
            raise FolderMissing(problem)
        is_new_folder = point is None and spec.storage_class_name == FOLDER_CLASS
        if is_new_folder and checks.needs_grant_to_create(inspection):
            raise PathDenied(f"{path} does not exist, and edgek may not create it")
        _raise_if_problem(problem)
        if not is_granted:
            await self.host_disks.check(Path(inspection.resolved[reached]))
        if spec.nfs is not None and not inspection.mount.type.startswith("nfs"):
            raise Unavailable(f"{path} is not on NFS: something else is mounted there")
        if point is None and volume.metadata.annotations.get(pv.RESTORED_WITHOUT_DATA) == pv.LOST:
            await self._check_restored_data(volume, path, inspection)
        return inspection

    def folders(self) -> Folders:
        """Return the host's folders that have been granted to edgek."""
        return Folders(self._context.grants.all if self._context.grants else ())

    def reach(self, path: str) -> str:
        """Return the path by which edgek reaches a host path: in the mount of the granted folder
        that holds it, or else the path itself. Links are not resolved, because that could block."""
        folder = self.folders().holding(Path(path))
        try:
            return path if folder is None else str(folder.in_view(Path(path), 0))
        except PathRefused as error:
            raise Unavailable(error.message) from error

    async def as_pods_see(self, path: str) -> str:
        """Return the path at which a static volume's files have the owners that its pods see."""
        if not (folders := self.folders()).holding(Path(path)):
            return path
        mount = Mount("", Path(path), False, host_path=True)
        try:
            return str((await trio.to_thread.run_sync(folders.share, mount, "", None)).source)
        except PathRefused as error:
            raise Unavailable(error.message) from error

    async def source_of(self, volume: PersistentVolume) -> str:
        """Check that a copy would find all of the volume's files, and return where they are."""
        path = await self.ensure(volume)
        if not volume.is_folder():
            return str(path)
        await self.host_disks.check(Path(volume.data_path()), whole=True)
        return await self.as_pods_see(str(path))

    async def data_of(self, volume: PersistentVolume) -> str:
        """Return where the volume's directory, or its one file, can be read."""
        path = self.locate(volume)
        return await self.as_pods_see(volume.data_path()) if volume.is_folder() else path

    async def is_blank_folder(self, volume: PersistentVolume) -> bool:
        """Return whether the volume is a folder that has no files and that this host has never
        used, as on a new host with a former one's name. Such a folder counts as neither a write
        nor a copy. Raises Unavailable."""
        if not volume.is_folder() or volume.metadata.uid in self.state.static:
            return False
        return not await self.disks.change("has_files", await self.data_of(volume))

    def directory_for(self, volume: PersistentVolume) -> str:
        """Return the directory for a local volume's copies, and for volumes that replace it."""
        of_class = self.classes().get(claims.volume_class(volume, self._context.snapshot))
        if directory := directory_of(volume):
            return directory
        if volume.is_folder() and self.beside(volume.path()):
            return self.beside(volume.path())
        return self.class_directory(of_class) if of_class else ""

    def beside(self, path: str) -> str:
        """Return the directory for a folder's snapshots on its own disk, or "" if it has none."""
        folder = self.folders().holding(Path(path))
        return folder.snapshots if folder else ""

    async def other_disk_note(self, volume: PersistentVolume) -> str:
        """Say how to get a folder's snapshots onto its own disk, or return "" if they are there."""
        path = volume.path()
        if not volume.is_folder() or self.beside(path):
            return ""
        own = (await self.disks.inspect(self.reach(path))).mount
        directory = self.directory_for(volume)
        for place in (directory, str(self._context.config.state_dir)):
            if own.is_remote or (await self.disks.inspect(place)).mount.device == own.device:
                return ""
        disk = self.folders().disk(own.point)
        if disk == "/":
            return f"the snapshots of {path} go to {directory}: it is on the root file system"
        if folder := self.folders().holding(Path(path)):
            if disk != folder.disk:
                return f"the snapshots of {path} go to {directory}: no grant is for its disk"
            remedy = folder.snapshots_remedy()
        else:
            remedy = f"run `{host_command(FOLDER, path, '--keep-owners')}`"
        return (
            f"the snapshots of {path} go to {directory}; to keep them on its own disk, {remedy} "
            f"on node {volume.node()}"
        )

    def record(self, volume: PersistentVolume, before: Any = None) -> Mapping[str, Any]:
        """Return the description of the volume and its claim that is stored beside the data. If the
        claim is gone, it is taken from the earlier record `before`."""
        claim = claims.claim_named_by(volume, self._context.snapshot)
        return records.record(volume, claim or records.claim_in(before))

    def is_in_use(self, volume: PersistentVolume) -> bool:
        """Return whether a pending or running pod on this node uses the volume's claim."""
        ref = volume.spec.claim_ref
        snapshot = self._context.snapshot
        if ref is None:
            return False
        claim = snapshot.get(PersistentVolumeClaim, ref.namespace or "", ref.name or "")
        pods = claims.users_of(claim, snapshot) if claim else ()
        me = self._context.config.node_name
        return any(
            p.spec.node_name == me and p.status.phase in ("Pending", "Running") for p in pods
        )

    # --- creating ------------------------------------------------------------------------------

    async def _ensure_provisioned(self, volume: PersistentVolume, directory: str) -> Inspection:
        """Check a provisioned volume's directory. If the volume is new, create the directory and
        mark the volume as created."""
        name = volume.metadata.name
        shared = volume.is_shared()
        inspection = await self.inspect_directory(directory, shared)
        if name not in inspection.names:
            if CREATED in volume.metadata.annotations:
                raise Unavailable(checks.missing_volume(f"{directory}/{name}"))
            _raise_if_problem(checks.provisioning(inspection, shared=shared, user=self.user))
            await self.disks.change(
                "create",
                directory,
                name=name,
                record=self.record(volume),
                mark=not inspection.marked,
            )
            self.recheck()
        self.state.directories.setdefault(directory, {})
        if CREATED in volume.metadata.annotations:
            return inspection
        await self.state.save()
        latest = self._context.snapshot.get(PersistentVolume, "", name)
        if latest is not None and latest.metadata.uid == volume.metadata.uid:
            volume = latest
        if writes := edit(volume, with_annotations(volume, {CREATED: "true"})):
            await self._context.store.commit(writes)
        return inspection

    async def _ensure_static(self, volume: PersistentVolume, path: str) -> Inspection:
        """Check a static volume's path. At first use, create the path and remember its disk."""
        if volume.is_folder():
            _raise_if_problem(why_unfinished(volume, self._context.snapshot))
        inspection = await self.inspect_static(volume, path)
        uid = volume.metadata.uid or ""
        point = self.folders().disk(inspection.mount.point)
        if known := self.state.static.get(uid):
            is_on = Path(path).is_relative_to
            if volume.is_folder() and is_on(point) and not is_on(known.get("mount", "/")):
                known["mount"] = point  # Its project was taken where it was found, on another disk.
                await self.state.save()
            return inspection
        await self._check_restored_data(volume, path, inspection)
        if inspection.mode is None:
            source = volume.spec.host_path
            is_file = source is not None and source.type == "FileOrCreate"
            mode = {"mode": DOCKER_MODE} if self.folders().keeps_owners(Path(path)) else {}
            await self.disks.change("create_host_path", inspection.path, file=is_file, **mode)
        self.state.static[uid] = {"mount": point}
        try:
            await self.state.save()
        except Unavailable:
            self.state.static.pop(uid, None)
            raise
        self.recheck()
        return inspection

    async def _check_restored_data(
        self, volume: PersistentVolume, path: str, inspection: Inspection
    ) -> None:
        """Raise Unavailable if a restored static volume lacks its data, unless that is accepted."""
        marks = volume.metadata.annotations
        lacked = marks.get(pv.RESTORED_WITHOUT_DATA)
        if lacked == pv.ACCEPTED:
            return
        data = os.path.join(inspection.path, volume.only())
        if lacked is not None and not await self.disks.change("has_files", data):
            arguments = f"{pv.RESTORED_WITHOUT_DATA}={pv.ACCEPTED}", "--overwrite"
            accept = str(command("annotate", volume.key, *arguments))
            raise Unavailable(checks.not_restored(volume.data_path(), accept))
        if inspection.mode is None and CREATED in marks:
            raise Unavailable(checks.missing_volume(path))


def directory_of(volume: PersistentVolume) -> str:
    """Return the class directory that holds a provisioned volume, or "" for a static volume."""
    source = volume.spec.host_path
    if source is None or not volume.is_provisioned():
        return ""
    directory, name = os.path.split(_normalized_path(source.path))
    return directory if name == volume.metadata.name else ""


def _normalized_path(path: str) -> str:
    return os.path.normpath(f"/{path.lstrip('/')}")


def _raise_if_problem(problem: str) -> None:
    """Raise Unavailable with the problem as its message, unless the problem is empty."""
    if problem:
        raise Unavailable(problem)


def _agent_user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())
