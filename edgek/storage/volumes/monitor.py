"""Checks this node's volumes, class directories and shares, and reports them in its status.

A check follows each change of a storage object or of the host's mounts. It is repeated every minute
while there are volumes, trash or problems, and more often while a pod waits for a claim. Each disk
is checked in its own task, so a file server that is down delays no other disk.

Usage is measured only after a volume was in use. It comes from `du -x`, which may count only the
directories of an overlay whose layers are on different disks.
"""

from __future__ import annotations

import logging
import select
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from math import inf
from pathlib import Path

import trio
from attrs import evolve

from edgek.api import share
from edgek.api.cluster import Member
from edgek.api.kinds.node import Node, NodeStatus, NodeStorage, NodeVolume
from edgek.api.kinds.persistentvolume import (
    ACCOUNTED_UNTIL,
    CREATED,
    FROM_COPY,
    HOLD,
    MOVE,
    MOVE_FAILED,
    RETAINING,
    REWINDING,
    PersistentVolume,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.controllers.runtime.writes import edit, with_finalizer
from edgek.controllers.storage import superseded
from edgek.errors import EdgekError, FolderMissing, NotFound, PathDenied, Unavailable
from edgek.host.facts.disk import Room, short_of
from edgek.host.mounts.usage import DiskScan, is_due
from edgek.storage.context import KINDS, Context
from edgek.storage.layout import checks, rounding
from edgek.storage.layout.checks import Inspection
from edgek.storage.local.directories import directory_of
from edgek.storage.volumes.absences import Absences
from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

CHECK_S, URGENT_CHECK_S = 60.0, 10.0
FULL_CHECK_S = 2.0  # so that the report of a full disk ends soon after there is room
PAUSE_S = 1.0  # between two rounds of checks, however many objects change
MOVING = frozenset((MOVE, MOVE_FAILED, FROM_COPY, HOLD))  # annotations that the mover acts on


class Monitor:
    def __init__(self, context: Context, volumes: NodeVolumes) -> None:
        self._context, self._volumes = context, volumes
        node = context.snapshot.get(Node, "", context.config.node_name)
        status = node.status if node is not None else NodeStatus()
        self._storage = {
            report.storage_class: report for report in context.health.storage or status.storage
        }
        self._reports = {report.name: report for report in status.volumes}
        self._shares = dict(status.share_problems)  # by name
        self._scans: dict[str, DiskScan] = {}  # by volume name
        self._busy: set[tuple[str, str]] = set()  # the tasks that are running
        self._again: set[tuple[str, str]] = set()  # those that were asked for meanwhile
        self._waiting: set[str] = set()  # directories with a deleted volume that is still mounted
        self._searched: set[str] = set()  # directories whose inherited snapshots are noted
        self._deleted: dict[str, PersistentVolume] = {}  # folders that await a last look, by name
        self._woken = trio.Event()
        self._nursery: trio.Nursery
        self._wake_mover: Callable[[], None] | None = None
        volumes.recheck = self._wake

    async def run(self) -> None:
        """Start a round of checks after each change and each interval, until cancelled."""
        self._context.cache.observe(self._observe)
        async with trio.open_nursery() as self._nursery:
            self._nursery.start_soon(self._watch_mounts)
            self._nursery.start_soon(Absences(self._context, self._volumes.state).run)
            while True:
                await self._context.cache.wait_current()
                self._woken = trio.Event()
                self._check_all()
                self._start_mover()
                began = trio.current_time()
                await trio.sleep(PAUSE_S)
                with trio.move_on_at(began + self._interval_s()):
                    await self._woken.wait()

    def _wake(self) -> None:
        """Ask for another round of checks."""
        self._woken.set()

    def _observe(self, obj: Object, before: Object | None) -> None:
        """Wake the monitor and the mover if a changed object concerns them."""
        unplaced = isinstance(obj, Pod) and not obj.spec.node_name and obj.claim_names()
        if unplaced or (isinstance(obj, KINDS) and not _is_status_change(obj, before)):
            self._wake()
        if isinstance(obj, RestorePoint):
            self._wake()
        if isinstance(obj, (*KINDS, Member)) and self._wake_mover is not None:
            self._wake_mover()
        if isinstance(obj, PersistentVolume) and isinstance(before, PersistentVolume):
            self._note_use(obj, before)
        elif isinstance(obj, PersistentVolume) and obj.is_folder():
            is_gone = self._context.snapshot.find(obj.key) is None
            if is_gone and obj.metadata.uid in self._volumes.state.static:
                self._deleted[obj.key.name] = obj

    def _note_use(self, volume: PersistentVolume, before: PersistentVolume) -> None:
        """Remember whether pods used a local volume when this node learned of its replacement. The
        pods may have stopped by the time that the mover looks."""
        is_news = volume.time(ACCOUNTED_UNTIL) and not before.time(ACCOUNTED_UNTIL)
        if is_news and volume.node() == self._context.config.node_name:
            key = volume.claim_key()
            pods = self._context.pods
            just_stopped = volume.key.name in self._volumes.stopped_untold
            was_used = just_stopped or (key is not None and pods.is_using(key))
            self._volumes.used_late[volume.key.name] = was_used

    def _start_mover(self) -> None:
        """Wake the mover, or start it when a volume first needs it."""
        if self._wake_mover is not None:
            self._wake_mover()
        elif self._needs_mover():
            from edgek.storage.volumes.mover import Mover

            mover = Mover(self._context, self._volumes)
            self._wake_mover = mover.wake
            self._nursery.start_soon(mover.run)

    def _needs_mover(self) -> bool:
        if self._volumes.state.attempted:  # A rewind may follow, and its stopped pods would wait.
            return True
        volumes = self._context.snapshot.list(PersistentVolume)
        return any(
            MOVING & v.metadata.annotations.keys() or self._is_superseded(v) for v in volumes
        )

    def _is_superseded(self, volume: PersistentVolume) -> bool:
        return claims.is_superseded(volume, self._context.snapshot)

    async def _watch_mounts(self) -> None:
        """Wake the monitor whenever the host's mounts change.

        The mount table is always readable, so only an edge-triggered poll shows its changes.
        """
        with select.epoll() as poll, open("/proc/self/mountinfo", "rb") as table:  # noqa: ASYNC230
            poll.register(table, select.EPOLLIN | select.EPOLLET)
            while True:
                poll.poll(0)
                await trio.lowlevel.wait_readable(poll.fileno())
                self._wake()

    def _interval_s(self) -> float:
        """Return the seconds between two rounds of checks if nothing changes."""
        if any(report.problem_reason == "DiskFull" for report in self._reports.values()):
            return FULL_CHECK_S
        if self._waiting or self._is_claim_pending():
            return URGENT_CHECK_S
        problems = any(report.problem for report in self._storage.values())
        active = self._busy or self._reports or self._volumes.state.trash or self._context.shares()
        return CHECK_S if active or problems or self._volumes.state.snapshots else inf

    def _is_claim_pending(self) -> bool:
        """Return whether a pod uses a claim that has no volume yet."""
        snapshot = self._context.snapshot
        all_claims = snapshot.list(PersistentVolumeClaim)
        return any(not c.spec.volume_name and claims.users_of(c, snapshot) for c in all_claims)

    def _check_all(self) -> None:
        """Start a check of each class directory, static volume and share, and sweep snapshots."""
        volumes = self._volumes
        for uid in list(filter(self._context.store.tombstoned, volumes.state.static)):
            del volumes.state.static[uid]
        self._context.pods.check_folders()
        if volumes.state.snapshots or any(HOLD in v.metadata.annotations for v in volumes.here()):
            self._start(self._sweep_snapshots, "snapshots")
        if volumes.lacking_digests:
            self._start(self._complete_digests, "digests")
        for path in volumes.directories():
            self._start(self._check_directory, path)
        for volume in volumes.here():
            if file_system := self._file_system_of(volume):
                self._start(self._check_file_system, file_system)
            elif not directory_of(volume):
                self._start(self._check_static, volume.metadata.name)
        for volume in filter(self._is_reassigned, self._context.snapshot.list(PersistentVolume)):
            self._start(self._report_reassigned, volume.metadata.name)
        for name in self._deleted:
            self._start(self._report_deleted, name)
        for grant in self._context.shares():
            self._start(self._check_share, grant.name)

    async def _check_share(self, name: str) -> None:
        """Note the share's problem, or forget the problem if the share responds."""
        try:
            await self._volumes.disks.inspect(share.point(name))
            self._shares.pop(name, None)
        except Unavailable as error:
            self._shares[name] = error.message

    async def _sweep_snapshots(self, _: str) -> None:
        await self._volumes.holds.release_abandoned()
        await self._volumes.ledger.sweep()
        if self._context.snapshot.has(ProjectHistory):
            await self._volumes.room.leftovers.sweep()

    async def _complete_digests(self, _: str) -> None:
        """Complete the digests of the new snapshots. A check completes those that this has not."""
        while self._volumes.lacking_digests:
            with suppress(NotFound):
                name = self._volumes.lacking_digests.pop()
                await self._volumes.copies.checks.complete_digests(name)

    def _start(self, check: Callable[[str], Awaitable[None]], subject: str) -> None:
        """Run `check` in the background, or once more if it is running."""
        key = (check.__name__, subject)

        async def run() -> None:
            """Run the check and publish its results, until no repetition is asked for."""
            while key in self._again:
                await self._context.cache.wait_current()
                self._again.remove(key)
                try:
                    await check(subject)
                except EdgekError as error:
                    log.warning("volumes.check_failed subject=%s error=%s", subject, error)
                self._publish()
            self._busy.remove(key)

        self._again.add(key)
        if key not in self._busy:
            self._busy.add(key)
            self._nursery.start_soon(run)

    def _publish(self) -> None:
        """Publish the reports in the node's status, and forget those whose subjects are gone."""
        names = {v.metadata.name for v in self._volumes.here()}
        classes = self._volumes.classes()
        for known in (self._reports, self._scans, self._volumes.problems):
            for name in known.keys() - names:
                del known[name]
        self._volumes.touched &= names
        self._storage = {name: report for name, report in self._storage.items() if name in classes}
        granted = {grant.name for grant in self._context.shares()}
        self._shares = {name: report for name, report in self._shares.items() if name in granted}
        self._context.health.report_storage(
            tuple(report for _, report in sorted(self._storage.items())),
            tuple(report for _, report in sorted(self._reports.items())),
            tuple(sorted(self._shares.items())),
        )

    # --- class directories ---------------------------------------------------------------------

    async def _check_directory(self, path: str) -> None:
        """Check a class directory while holding its lock."""
        async with self._volumes.bin.locks[path]:
            await self._check_locked(path)

    async def _check_locked(self, path: str) -> None:
        """Inspect a class directory, report on its volumes, and maintain its records and trash."""
        volumes = self._volumes
        shared = volumes.directories().get(path, False)
        # Read these first: a volume that is created during the inspection is not missing.
        inside = [volume for volume in volumes.here() if directory_of(volume) == path]
        try:
            inspection = await volumes.inspect_directory(path, shared, records=True)
        except Unavailable as error:
            self._waiting.discard(path)
            self._report_classes(path, None, error.message)
            for volume in inside:
                self._report(volume, f"{path}/{volume.metadata.name}", None, error.message)
            return
        self._report_directory(inspection, inside, shared=shared)
        self._publish()
        if self._context.snapshot.presence.behind:  # That began during the inspection.
            self._wake()
            return
        if inspection.marked:
            await self._maintain(inspection, inside)
        for volume in inside:  # Their records now have the reclaim policy of this version.
            recorded = with_finalizer(volume, RETAINING, present=False)
            if writes := edit(volume, recorded, expected=True):
                await self._context.store.commit(writes)

    def _report_directory(
        self, inspection: Inspection, inside: list[PersistentVolume], *, shared: bool
    ) -> None:
        """Remember a usable class directory, and update the reports of its classes and volumes."""
        path = inspection.path
        cannot_create = checks.provisioning(inspection, shared=shared, user=self._volumes.user)
        self._report_classes(path, inspection, cannot_create)
        if inspection.marked:
            self._volumes.state.directories.setdefault(path, {})
        for volume in inside:
            place = f"{path}/{volume.metadata.name}"
            problem = ""
            arriving = FROM_COPY in volume.metadata.annotations
            if volume.metadata.name not in inspection.names and not arriving:
                created = CREATED in volume.metadata.annotations
                problem = checks.missing_volume(place) if created else cannot_create
            self._report(volume, place, inspection, problem)

    async def _maintain(self, inspection: Inspection, inside: list[PersistentVolume]) -> None:
        """Bring the records and the trash up to date."""
        volumes, path = self._volumes, inspection.path
        is_short = short_of(Room(inspection.size, inspection.free), was_short=False)
        # The trash comes first, because on a full disk nothing else can be written.
        if await volumes.bin.expire(inspection):
            self._start(self._remove_expired, path)
        elif is_short and any(map(self._context.snapshot.has, (RestorePoint, ProjectHistory))):
            self._start(volumes.room.relieve, path)
        for volume in inside:
            name = volume.metadata.name
            stored = inspection.records.get(volume.metadata.name)
            record = volumes.record(volume, stored)
            if name in inspection.names and record != stored:
                await volumes.disks.change("write_record", path, name=name, record=record)
        collected = await volumes.bin.collect(inspection)
        was_waiting = path in self._waiting
        if collected.must_wait:
            self._waiting.add(path)
        else:
            self._waiting.discard(path)
        if collected.has_moved or collected.must_wait != was_waiting:
            self._wake()
        await volumes.bin.report(inspection)
        if path not in self._searched and path in volumes.folders().snapshot_directories():
            await volumes.ledger.note_inherited(path)
            self._searched.add(path)
        await volumes.state.save()

    async def _remove_expired(self, path: str) -> None:
        """Remove the files of a class directory's expired entries, then check again."""
        await self._volumes.disks.remove_expired(path)
        self._wake()

    def _report_classes(self, path: str, inspection: Inspection | None, problem: str) -> None:
        """Update the free space and the problem of each storage class in this directory."""
        exact = self._is_claim_pending()
        for name, storage_class in self._volumes.classes().items():
            if self._volumes.class_directory(storage_class) != path:
                continue
            report = NodeStorage(storage_class=name, path=path, problem=problem or None)
            if inspection is not None:
                before = None if exact or name not in self._storage else self._storage[name]
                free = rounding.free_bytes(inspection.free, before.free_bytes if before else None)
                report = evolve(report, file_system=inspection.mount.device, free_bytes=free)
            self._storage[name] = report

    # --- volumes -------------------------------------------------------------------------------

    def _file_system_of(self, volume: PersistentVolume) -> str:
        """Return the file system on which a static volume was last found, or ""."""
        report = self._reports.get(volume.metadata.name)
        return "" if report is None or directory_of(volume) else report.file_system

    async def _check_file_system(self, file_system: str) -> None:
        """Check the static volumes of a file system together.

        With a helper process for each, a site's folders would keep a small host's processor busy,
        and each step of a pod's start or of a snapshot would wait behind them."""
        volumes = self._volumes
        inside = [v for v in volumes.here() if self._file_system_of(v) == file_system]
        known: dict[str, Inspection] = {}
        with suppress(EdgekError):  # Each volume's own check then finds the cause.
            if paths := [volumes.reach(volumes.locate(volume)) for volume in inside]:
                known = await volumes.disks.inspect_all(paths)
        for volume in inside:
            await self._check_static(volume.metadata.name, known)
            self._publish()

    async def _check_static(self, name: str, known: Mapping[str, Inspection] | None = None) -> None:
        """Inspect a static volume and update its report."""
        volume = self._context.snapshot.get(PersistentVolume, "", name)
        path = ""
        if volume is None:
            return
        try:
            path = self._volumes.locate(volume)
            inspection = await self._volumes.inspect_static(volume, path, known)
            self._report(volume, path, inspection, "")
        except FolderMissing as error:
            self._report(volume, path, None, error.message, "FolderMissing")
        except PathDenied as error:
            self._report(volume, path, None, error.message, "PathDenied")
        except Unavailable as error:
            self._report(volume, path, None, error.message)

    def _is_reassigned(self, volume: PersistentVolume) -> bool:
        """Return whether pods wrote to this static volume here, and it now has another node."""
        was_used = volume.metadata.uid in self._volumes.state.static and not volume.is_read_only()
        return was_used and volume.node() not in ("", self._context.config.node_name)

    async def _report_reassigned(self, name: str) -> None:
        """Tell the volume's claim, once, that it lacks the files which stay on this node."""
        context, state = self._context, self._volumes.state
        volume = context.snapshot.get(PersistentVolume, "", name)
        if volume is None or not self._is_reassigned(volume):
            return
        me = context.config.node_name
        writes = superseded.account_reassigned(volume, me, context.snapshot, time.time())
        if writes:
            await context.store.commit(writes)
            state.static.pop(volume.metadata.uid or "", None)
            await state.save()

    async def _report_deleted(self, name: str) -> None:
        """Report the late writes to a stale folder whose volume was deleted before this node could
        inspect it, as when it was cut off. `trash.py` does so for the other volumes."""
        context = self._context
        volume = self._deleted.pop(name, None)
        if volume is None or volume.node() != context.config.node_name:
            return
        if superseded.was_deleted_unexamined(volume, context.snapshot):
            with trio.move_on_after(CHECK_S):  # The claim may be in use here again.
                await self._volumes.wait_stopped(volume)
            at = await self._volumes.disks.written_at(await self._volumes.data_of(volume))
            if writes := superseded.account_deleted(volume, at, context.snapshot):
                await context.store.commit(writes)

    async def _discard_results(self, place: str) -> None:
        """Remove the unfinished results at VOLUME/UID, if their pod has ended or is gone."""
        name, uid = place.split("/")
        if volume := self._context.snapshot.get(PersistentVolume, "", name):
            await self._volumes.results.discard(volume, uid)

    def _report(
        self,
        volume: PersistentVolume,
        path: str,
        inspection: Inspection | None,
        problem: str,
        reason: str = "Other",
    ) -> None:
        """Update the volume's report, and start measuring its size if that is due.

        `problem` keeps pods from mounting the volume. A full or read-only disk does not.
        """
        volumes = self._volumes
        name = volume.metadata.name
        directory = directory_of(volume)
        volumes.problems.pop(name, None)
        if problem:
            volumes.problems[name] = problem
        elif inspection is not None:
            problem = "" if volume.is_read_only() else checks.writing(inspection)
            reason = "ReadOnly" if inspection.read_only else "DiskFull"
            exists = name in inspection.names if directory else inspection.mode is not None
            if exists and self._is_scan_due(volume, inspection):
                self._scans[name] = DiskScan(
                    at=inf, took_s=0, taken=_used_disk_bytes(inspection), left=0
                )
                self._start(self._measure, name)
            for uid in inspection.incoming.get(path, ()):
                self._start(self._discard_results, f"{name}/{uid}")
        features = {}
        if inspection is not None:
            features = volumes.features.of(path, inspection, shared=volume.is_shared())
        before = self._reports.get(name)
        if before and before.problem_since:
            since = before.problem_since
        else:
            since = times.from_epoch(int(time.time()))
        self._reports[name] = NodeVolume(
            name=name,
            path=path,
            file_system=inspection.mount.device if inspection is not None else "",
            used_bytes=before.used_bytes if before is not None else None,
            size_enforced=False,
            shared=volume.is_shared(),
            problem=problem or None,
            problem_reason=reason if problem else None,
            problem_since=since if problem else None,
            **features,
        )

    def _is_scan_due(self, volume: PersistentVolume, inspection: Inspection) -> bool:
        """Return whether to measure the volume now: it was shrunk, or this node may have changed it
        and its disk's usage has changed."""
        volumes, name = self._volumes, volume.metadata.name
        last = self._scans.get(name)
        report = self._reports.get(name)
        if self._is_service_down(volume):
            return False
        if name in volumes.shrunk:
            volumes.shrunk.remove(name)
            return True
        if volumes.is_in_use(volume):
            volumes.touched.add(name)
        unmeasured = last is None and (report is None or report.used_bytes is None)
        wanted = name in volumes.touched or (unmeasured and not volume.is_shared())
        return wanted and is_due(
            last, trio.current_time(), _used_disk_bytes(inspection), either_way=True
        )

    def _is_service_down(self, volume: PersistentVolume) -> bool:
        """Return whether the pods of a project with restore points wait to use the volume again. A
        walk would then take the disk from them, or from the point or restore that they wait for."""
        snapshot = self._context.snapshot
        claim = claims.claim_of(volume, snapshot)
        if claim is None or not snapshot.has(ProjectHistory, claim.key.namespace):
            return False
        is_held = not volume.metadata.annotations.keys().isdisjoint((HOLD, REWINDING))
        if is_held or claim.key.namespace in self._volumes.stopped_for_point:
            return True
        users = (
            it for it in claims.users_of(claim, snapshot) if not it.metadata.deletion_timestamp
        )
        phases = {pod.status.phase or "Pending" for pod in users}
        return "Pending" in phases and "Running" not in phases

    async def _measure(self, name: str) -> None:
        """Count the bytes that the volume uses, and put the rounded number into its report."""
        report = self._reports.get(name)
        began = trio.current_time()
        self._volumes.touched.discard(name)
        used = None
        with suppress(Unavailable):
            if report is not None:
                known = self._context.snapshot.get(PersistentVolume, "", name)
                path = await self._volumes.data_of(known) if known else report.path
                used = await self._volumes.disks.size(Path(path), background=True)
        volume = self._context.snapshot.get(PersistentVolume, "", name)
        now = trio.current_time()
        if volume is None or name not in self._scans or name not in self._reports:
            return
        capacity = volume.capacity_bytes()
        report = self._reports[name]
        if self._volumes.is_in_use(volume):
            self._volumes.touched.add(name)
        # Measure again when the disk's usage has changed by as much as would show in the status.
        left = 2 * max(rounding.USED_STEP_BYTES, int(rounding.SHARE * (used or 0)))
        self._scans[name] = evolve(self._scans[name], at=now, took_s=now - began, left=left)
        if used is not None:
            shown = rounding.used_bytes(used, report.used_bytes, capacity)
            self._reports[name] = evolve(report, used_bytes=shown)


def _is_status_change(obj: Object, before: Object | None) -> bool:
    """Return whether the change is only that of a volume's status message.

    A move reports its progress every second, which is no reason to check the disks.
    """
    if not (isinstance(obj, PersistentVolume) and isinstance(before, PersistentVolume)):
        return False
    same_marks = obj.metadata.annotations == before.metadata.annotations
    return same_marks and obj.spec == before.spec and obj.status.message != before.status.message


def _used_disk_bytes(inspection: Inspection) -> int:
    return inspection.size - inspection.free
