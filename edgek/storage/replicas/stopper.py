"""Stops using this node's replicated volumes when their disks die or the host shuts down.

`controllers/storage/stops.py` has the rules. A container runs on after its directory was removed,
so only a check of the disk shows that.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from math import inf
from typing import NamedTuple

import trio

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import pod_grace_s
from edgek.controllers.storage import promotion, stops
from edgek.controllers.storage.stops import Stop
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.interface import Copy
from edgek.storage.layout import checks
from edgek.storage.local.directories import directory_of
from edgek.storage.replicas.boot import POLL_S, BootGate
from edgek.storage.replicas.sender import Sender
from edgek.storage.volumes.volumes import NodeVolumes

log = logging.getLogger(__name__)

CHECK_S = 10.0  # with autoPromote or a problem. Otherwise the monitor's checks are enough.
KILLED_S = 10.0  # after the grace period: what is left has been killed, and hangs on the dead disk
TELL_S = 3.0  # at the end of a shutdown, for the other members to acknowledge
COMMITS_MAX = 5  # when a volume changes between reading and writing it


class _Check(NamedTuple):
    """When a volume was last checked, and the reasons to watch it at that time."""

    at: float
    reasons: object


class _Problem(NamedTuple):
    """Why a volume is unusable, whether its data is gone, and since when."""

    message: str
    is_gone: bool
    since: float


class Stopper:
    def __init__(
        self, context: Context, volumes: NodeVolumes, boot: BootGate, sender: Sender
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._boot = boot
        self._sender = sender
        self._me = context.config.node_name
        # These are by the volume's name, and the times are monotonic.
        self._checked: dict[str, _Check] = {}
        self._problems: dict[str, _Problem] = {}
        self._stopped_by: dict[str, float] = {}
        self._closing = False

    async def step(self) -> float:
        """Check the volumes that are due, and stop or resume their use. Return when to repeat."""
        again = inf
        own = list(self._own())
        for claim, volume in own:
            if self._closing:
                return inf
            try:
                again = min(again, await self._reconcile(claim, volume))
            except EdgekError as error:
                log.warning("replicas.stop_failed volume=%s error=%s", volume.key.name, error)
                again = min(again, trio.current_time() + CHECK_S)
        for known in (self._checked, self._problems, self._stopped_by):
            for name in known.keys() - {volume.key.name for _, volume in own}:
                del known[name]
        # A recovery may have given the claim another volume on this node.
        stopped = {c.key for c, v in own if self._closing or v.key.name in self._stopped_by}
        for key in self._boot.stopped.keys() - stopped:
            self._boot.stop(key, "")
        return again

    async def shut_down(self, budget_s: float) -> None:
        """Announce the shutdown, and make the last passes that fit. The pods are stopping."""
        self._closing = True
        deadline = trio.current_time() + budget_s - TELL_S
        together = defaultdict[str, dict[ObjectKey, PersistentVolume]](dict)
        for claim, volume in self._own():
            if volume.key.name not in self._stopped_by:
                together[claim.key.namespace][claim.key] = volume
        with trio.move_on_after(budget_s):
            async with trio.open_nursery() as nursery:
                for volumes in together.values():
                    nursery.start_soon(self._finish, volumes, deadline)

    def _own(self) -> Iterator[tuple[PersistentVolumeClaim, PersistentVolume]]:
        """Yield the claim and the volume of each replicated or stopped volume on this node."""
        snapshot = self._context.snapshot
        for volume in snapshot.indexed(PersistentVolume, "node", self._me):
            claim = claims.claim_of(volume, snapshot)
            marks = volume.metadata.annotations
            if claim is None or not (directory_of(volume) or volume.is_folder()):
                continue
            has_data = volume.has_data() and pv.FROM_COPY not in marks
            is_replicated = has_data and bool(replicas.holders(claim.key, snapshot, self._me))
            if pv.STOPPED in marks or is_replicated:
                yield claim, volume

    # --- a dead disk ---------------------------------------------------------------------------

    async def _reconcile(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> float:
        """Stop or resume the use of one volume, as its disk requires. Return when to look again."""
        name = volume.key.name
        snapshot = self._context.snapshot
        stop = stops.of(volume)
        if stop is not None and not stop.problem:  # This node has booted.
            await self._resume(claim.key, volume)
            return trio.current_time()
        check_at = await self._check_if_due(claim, volume)
        if self._closing:
            return inf
        if name not in self._problems:
            await self._resume(claim.key, volume)
            return check_at
        problem, is_gone, since = self._problems[name]
        now = trio.current_time()
        if name not in self._stopped_by:
            left_s = stops.give_up_in_s(claim, volume, snapshot, is_gone=is_gone, for_s=now - since)
            if left_s != 0 and stop is None:
                return check_at if left_s is None else min(check_at, now + left_s)
            if self._checked[name].at < now - 1:  # The disk may have come up since the check.
                del self._checked[name]
                return now
            self._stop_pods(claim, name, problem, now)
        if self._context.pods.is_using(claim.key) and now < self._stopped_by[name]:
            return now + POLL_S
        await self._record_stop(volume, Stop(problem=problem))
        self._volumes.stopped_untold.discard(name)
        return check_at

    def _stop_pods(self, claim: PersistentVolumeClaim, name: str, problem: str, now: float) -> None:
        """Begin to stop the pods of the unusable volume `name`, and note when they must be gone."""
        log.warning("replicas.volume_unusable volume=%s problem=%s", name, problem)
        pods = promotion.pods_on(self._me, claim, self._context.snapshot)
        grace_s = max(map(pod_grace_s, pods), default=0)
        self._stopped_by[name] = now + grace_s + KILLED_S
        if self._context.pods.is_using(claim.key):
            self._volumes.stopped_untold.add(name)
        reason = f"the volume of the claim {claim.key.name} is unusable: {problem}"
        self._boot.stop(claim.key, reason)

    async def _check_if_due(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> float:
        """Inspect the volume if that is due, and note its problem. Return when to check next."""
        name = volume.key.name
        marks = volume.metadata.annotations
        claim_replicas = replicas.replicas_of(claim.key, self._context.snapshot)
        reasons = pv.STOP_ASKED in marks, pv.STOPPED in marks, self._has_report(volume)
        auto_promotes = any(replica.spec.auto_promote for replica in claim_replicas)
        is_watched = any(reasons) or name in self._problems or auto_promotes
        at, before = self._checked.get(name, _Check(-inf, None))
        if is_watched and (reasons != before or trio.current_time() >= at + CHECK_S):
            problem, is_gone = await self._inspect(volume)
            at = trio.current_time()
            known = self._problems.pop(name, None)
            if problem:
                self._problems[name] = _Problem(problem, is_gone, known.since if known else at)
            if bool(problem) != bool(known):
                self._volumes.recheck()
        self._checked[name] = _Check(at, reasons)
        return at + CHECK_S if is_watched else inf

    def _has_report(self, volume: PersistentVolume) -> bool:
        """Return whether the monitor reports a problem of the volume."""
        reports = self._context.health.volumes
        return any(report.name == volume.key.name and report.problem for report in reports)

    async def _inspect(self, volume: PersistentVolume) -> tuple[str, bool]:
        """Return what makes the volume unusable, or "", and whether its data is gone. A full disk
        does not count, because a volume can still be moved from it."""
        directory = directory_of(volume)
        name = volume.key.name
        try:
            if volume.is_folder():
                inspection = await self._volumes.inspect_static(volume, volume.path())
            else:
                inspection = await self._volumes.inspect_directory(directory, False)
        except Unavailable as error:
            return error.message, False
        if directory and name not in inspection.names:
            return checks.missing_volume(f"{directory}/{name}"), inspection.marked
        if inspection.read_only and not volume.is_read_only():
            return checks.writing(inspection), False
        return "", False

    async def _resume(self, claim: ObjectKey, volume: PersistentVolume) -> None:
        """End the volume's stop, if it has one. Its pods start once enough peers confirm."""
        if stops.of(self._latest(volume)) is not None:
            self._boot.close(claim)
        await self._record_stop(volume, None)
        self._volumes.stopped_untold.discard(volume.key.name)
        if self._stopped_by.pop(volume.key.name, None) is not None:
            self._boot.stop(claim, "")

    # --- a shutdown ----------------------------------------------------------------------------

    async def _finish(
        self, by_claim: Mapping[ObjectKey, PersistentVolume], deadline: float
    ) -> None:
        """Stop using some volumes for a shutdown, make their last passes, and announce those."""
        snapshot = self._context.snapshot
        volumes = by_claim.values()
        names = ",".join(volume.key.name for volume in volumes)
        copies = list[Copy]()
        for claim in by_claim:
            self._boot.stop(claim, "the host is shutting down")
        try:
            for volume in volumes:
                await self._record_stop(volume, Stop())
            with trio.move_on_at(deadline):
                for volume in volumes:
                    await self._volumes.wait_stopped(volume)
                for batch in self._sender.last_batches(volumes):
                    copies += (copy for copy in await self._sender.last_pass(batch) if copy.atomic)
            for volume in volumes:
                own = (copy for copy in copies if copy.claim_uid == volume.claim_uid())
                final = {copy.name: int(copy.taken_at) for copy in own}
                await self._record_stop(volume, Stop(final=final))
        except EdgekError as error:
            log.warning("replicas.stop_failed volume=%s error=%s", names, error)
            return
        log.info("replicas.shut_down volume=%s final_copies=%d", names, len(copies))
        with trio.move_on_after(TELL_S):
            while any(snapshot.copies(self._latest(v)).awaited for v in volumes):  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    # --- the store -----------------------------------------------------------------------------

    def _latest(self, volume: PersistentVolume) -> PersistentVolume:
        """Return the volume's current version, or the given one if the volume is gone."""
        return self._context.snapshot.get(PersistentVolume, "", volume.key.name) or volume

    async def _record_stop(self, volume: PersistentVolume, stop: Stop | None) -> None:
        """Record the stop on the volume for the other members. None removes the record."""
        context = self._context
        for _ in range(COMMITS_MAX):
            latest = self._latest(volume)
            if claims.claim_of(latest, context.snapshot) is None:
                return
            if not (writes := stops.tell(latest, stop)):
                return
            with suppress(Conflict):
                await context.store.commit(writes)
            await context.cache.wait_revision(context.store.revision())
        raise Conflict(f"{volume.title()} keeps changing")
