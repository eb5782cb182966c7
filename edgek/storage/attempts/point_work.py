"""Does this node's part of an attempt with a restore point: it saves or restores the claims."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.api.stored.group_record import FETCHING, RESTORE, STOPPING, UPDATE
from edgek.api.stored.point_requests import PROGRESS_PREFIX, open_requests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import Taken
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, groups, partial_points
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.points import point_steps
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.interface import Copy, Progress
from edgek.storage.operations import point_size
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import evolve
from edgek.util.tasks.nursery import tasks

PROGRESS_S = 3.0  # Shorter work reports no progress, since each report is a commit.


class PointWork:
    """One try at a step. `volumes` are by claim, and `is_due` says whether it is still due."""

    def __init__(
        self,
        context: Context,
        local: NodeVolumes,
        attempt: Attempt,
        volumes: Mapping[str, PersistentVolume],
        is_due: Callable[[], bool],
    ) -> None:
        self._context = context
        self._local = local
        self._attempt = attempt
        self._group = attempt.group
        self._volumes = volumes
        self._is_due = is_due
        self._present = dict(volumes)  # without the folders that a restore finds removed
        self._copied_bytes = 0
        self._findings_id = _findings_id(attempt, context.snapshot)
        self._findings = local.findings.of(self._findings_id)
        answers = partial_points.left_out(attempt, context.snapshot)
        self._left_out = {
            volume.claim_uid(): coverage.sub_folders(claim, answers)
            for claim, volume in volumes.items()
        }
        self.is_saving_present = False  # A discard would avoid a failure from now on.
        self.scope = partial_points.coverage_id(attempt.namespace, context.snapshot)

    async def run(self) -> None:
        """Snapshot the claims in Stopping, or begin to restore them in Reverting."""
        group = self._group
        forget_findings = partial(self._local.findings.forget, self._findings_id)
        if group.phase not in (FETCHING, STOPPING):
            await self._rewind()  # The pods are stopped, so another try keeps the findings.
            forget_findings()
            return
        try:
            if group.phase == FETCHING:
                await self._check_room_again()
            else:
                await self._stop_and_save()
        except BaseException:
            forget_findings()  # The next try may follow a remedy.
            raise
        if group.phase == STOPPING and group.purpose != RESTORE:
            forget_findings()

    async def _stop_and_save(self) -> None:
        group = self._group
        await self._require_room()
        present = {} if group.discards else self._present
        unsaved = [volume for claim, volume in self._volumes.items() if claim not in present]
        # Other claims are rewound once these count as saved, so their pods must have ended too.
        async with self._local.rewinds.holding(unsaved) as stop:
            self._check_due()
            await stop()
            await self._save(present)

    async def _save(self, present: Mapping[str, PersistentVolume]) -> None:
        """Snapshot the `present` claims, and record that all claims here are saved."""
        if not present:
            await commit(self._context, lambda: self._record_saved({}))
            return
        if self._local.renew_replicas and self._precedes_new_images():
            await self._local.renew_replicas(self._attempt.namespace)
        async with tasks() as nursery:
            nursery.start_soon(self._report_progress)
            try:
                await self._take()
            except OSError as error:  # The nursery would wrap it in a group.
                raise Unavailable(str(error)) from error

    async def fits_without(self) -> list[str] | None:
        """Return the sub-folders without a database, or else the claims, that an update's point
        must leave out to fit. Return None if that is not known."""
        if (self._group.purpose, self._group.phase) != (UPDATE, STOPPING):
            return None
        snapshot = self._context.snapshot
        covered = coverage.of(self._attempt.namespace, snapshot).claims
        claims = [claim for claim in covered if claim.name in self._volumes]
        try:
            size = await point_size.measure(self._local, claims, snapshot, self._findings)
        except EdgekError, OSError:
            return None
        offers = size["leaveOut"]
        if offers and all("/" in offer["name"] and not offer["isDatabase"] for offer in offers):
            return [offer["name"] for offer in offers]
        return list(size["once"])

    async def _check_room_again(self) -> None:
        """End the wait for disk space. Raises Unavailable while the point still does not fit."""
        volumes = [*self._volumes.values()]
        for shortage in await self._local.room.shortages(volumes, self._left_out, self._findings):
            raise Unavailable(shortage.describe())

        def without_problem() -> Sequence[Write]:
            """Return the commit that clears the lack of room from the volumes' annotations."""
            self._check_due()
            writes = list[Write]()
            for volume in map(self._local.holds.current, self._volumes.values()):
                marks = groups.marks_of(volume, self._group).without_problem()
                writes += edit(volume, groups.with_marks(volume, self._group, marks), expected=True)
            return writes

        await commit(self._context, without_problem)

    async def _take(self) -> None:
        """Take the snapshots at one instant, and record them."""
        group = self._group
        self._local.room.leftovers.expect_point(self._present.values(), group.snapshot)
        await self._local.points.take(
            [*self._present.values()],
            group.snapshot,
            self._record_saved,
            stops=self._is_replaced if group.freezes else None,
            left_out=self._left_out,
            progress=self._note_progress,
        )
        if group.purpose == RESTORE:
            self._findings.saved.add(group.snapshot)
        for part in self._attempt.changed()[:1]:
            message = f"Took the snapshot {group.snapshot} of {', '.join(self._volumes)}"
            self._context.emit(part.workload, "Normal", "SnapshotTaken", message)

    async def _report_progress(self) -> None:
        """Tell whoever has asked for the attempt how much is copied, until cancelled."""
        while self._group.request:
            await trio.sleep(PROGRESS_S)
            with suppress(EdgekError):
                await commit(self._context, self._progress_writes)

    async def _require_room(self) -> None:
        """Raise an error unless there is disk space for the point, and a restore can rewind every
        claim here. Nothing has been copied or stopped yet."""
        group = self._group
        room = self._local.room
        findings = self._findings
        if group.purpose != RESTORE:
            await room.require_for_point([*self._volumes.values()], self._left_out, findings)
            return
        rewound = [volume for claim, volume in self._volumes.items() if claim in group.rewound]
        growth = await room.require_for_restore(rewound, group.target, self._left_out, findings)
        if not group.discards:
            await self._skip_removed()
            self.is_saving_present = True
            await room.require_for_present(
                [*self._present.values()], self._left_out, growth, findings
            )

    async def _skip_removed(self) -> None:
        """Exclude the folders that were removed from the snapshot. Raises Unavailable."""
        for claim, volume in self._volumes.items():
            must_return = claim in self._group.rewound
            if await self._local.folder_restore.checks.is_removed(volume, must_return=must_return):
                del self._present[claim]

    async def _rewind(self) -> None:
        """Switch the claims to the restore point. The volumes' mover then writes the files."""
        group = self._group

        def switched(successors: Sequence[PersistentVolume]) -> Sequence[Write]:
            self._check_due()
            return point_steps.record_restore(group, successors, self._context.snapshot)

        saved = {}
        for claim, volume in self._volumes.items():
            # A removed folder may have been put back since. With the target as its saved state,
            # the rewind stops at any file that it would lose.
            is_removed = claim in group.without
            saved[volume.claim_uid()] = group.target if is_removed else group.point_with(claim)
        await self._local.rewinds.restore(
            [*self._volumes.values()],
            group.target,
            switched,
            saved=saved,
            findings=self._findings,
            left_out=self._left_out,
        )

    def _record_saved(self, copies: Mapping[str, Copy]) -> Sequence[Write]:
        """Return the commit that records the snapshots. A discard has no `copies`."""
        self._check_due()
        by_claim = {}
        skipped = {}
        for claim, volume in self._volumes.items():
            taken = Taken(
                name=self._group.snapshot, epoch=volume.epoch(), at=time.time(), attempt=1
            )
            if claim not in self._present:
                taken = evolve(taken, is_removed=True)
            if copy := copies.get(volume.claim_uid()):
                skipped[claim] = copy.skipped
                taken = evolve(
                    taken,
                    at=copy.taken_at,
                    size_bytes=copy.size_bytes,
                    written_bytes=copy.written_bytes,
                    left_out=copy.left_out,
                )
            by_claim[claim] = taken
        return point_steps.record_snapshots(
            self._attempt, by_claim, self._context.snapshot, skipped
        )

    def _precedes_new_images(self) -> bool:
        """Return whether the point is for an update, or for a `run` that begins one."""
        own = history.of(self._attempt.namespace, self._context.snapshot)
        requests = open_requests(own) if own else []
        return self._group.purpose == UPDATE or any(request.next_images for request in requests)

    def _is_replaced(self, pod: Pod) -> bool:
        """Return whether the update replaces the pod, which therefore stops for the point."""
        replaced = self._attempt.replaced_pods(self._context.snapshot)
        return any(other.key == pod.key for other in replaced)

    def _check_due(self) -> None:
        """Raise Conflict if the attempt has been aborted or replaced."""
        if not self._is_due():
            raise Conflict("the attempt has changed meanwhile")

    def _note_progress(self, progress: Progress) -> None:
        self._copied_bytes = max(self._copied_bytes, progress.done_bytes)

    def _progress_writes(self) -> Sequence[Write]:
        """Return the write of this node's progress on the project's history."""
        own = history.of(self._attempt.namespace, self._context.snapshot)
        if own is None or not self._copied_bytes or not self._is_due():
            return ()
        key = PROGRESS_PREFIX + short_hash(self._context.config.node_name, length=10)
        return edit(
            own, with_annotations(own, {key: f"{self._attempt.number} {self._copied_bytes}"})
        )


def _findings_id(attempt: Attempt, snapshot: Snapshot) -> str:
    """Return the id of the attempt's findings. A rollback has no request, and begins with none."""
    if attempt.group.purpose == UPDATE:
        return point_size.update_id(attempt.namespace, snapshot)
    return (
        attempt.group.request
        or f"{attempt.namespace} rollback {attempt.number} {attempt.group.snapshot}"
    )
