"""Makes the passes of the VolumeReplicas whose volumes are on this node.

A pass changes only the status, which the store keeps in memory. The status is synced only when the
target changes, so that this node knows after a power cut which node could promote a copy.
"""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext
from math import ceil, inf
from typing import Any

import trio
from attrs import define, evolve, field

from edgek.api.codec import unstructure_part
from edgek.api.duration import Duration
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.volumereplica import FREEZE_LIMIT, ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.controllers.storage import replicas
from edgek.errors import EdgekError
from edgek.storage.context import Context
from edgek.storage.copies.interface import Copies, Copy, Pause
from edgek.storage.replicas.boot import BootGate
from edgek.store.api import PutStatus
from edgek.util.backoff import backoff_s

log = logging.getLogger(__name__)

PASSES_MAX = 2  # at the same time
REST_S = 1.0  # after a pass, even if it took longer than the interval
RETRY_S = 5.0  # after a failure; it doubles up to the interval
RECHECK_S = 60.0  # while there is no target, because time alone can make another node eligible


def described(copy: Copy) -> ReplicaCopy:
    """Return the copy as a VolumeReplica's status shows it."""
    taken = times.from_epoch(int(copy.taken_at))
    return ReplicaCopy(node=copy.node, time=taken, epoch=copy.epoch, size_bytes=copy.size_bytes)


async def report(
    context: Context,
    replica: VolumeReplica,
    *,
    durable: bool = False,
    if_unchanged: bool = False,
    **fields: Any,
) -> None:
    """Change fields of the replica's status. With `if_unchanged`, do so only if the stored status
    is still the one in `replica`."""
    async with context.reporting:
        latest = context.snapshot.get(VolumeReplica, replica.key.namespace, replica.key.name)
        if latest is None or latest.metadata.uid != replica.metadata.uid:
            return
        status = evolve(latest.status, **fields)
        if status == latest.status or (if_unchanged and latest.status != replica.status):
            return
        document = unstructure_part(status)
        uid = latest.metadata.uid
        await context.store.commit([PutStatus(latest.key, document, uid=uid, durable=durable)])
        await context.cache.wait_revision(context.store.revision())


class Costs:
    """What a replica's passes of the last day have cost, by the hour. Times are monotonic."""

    def __init__(self) -> None:
        self._hours = defaultdict[int, Counter[str]](Counter)
        self._passed_at: float | None = None

    def froze(self, seconds: float, now: float) -> None:
        """Record the length of a freeze, if it is the longest of its hour."""
        self._hours[int(now // 3600)] |= Counter(freeze_ms=ceil(1000 * seconds))

    def passed(self, written: int | None, now: float) -> None:
        """Record the bytes that a pass has written.

        The first pass is left out, because it has the changes of an unknown time.
        """
        if self._passed_at is not None and written is not None:
            elapsed_ms = int(1000 * (now - self._passed_at))
            self._hours[int(now // 3600)].update(bytes=written, ms=elapsed_ms)
        self._passed_at = now

    def status(self, now: float) -> dict[str, Any]:
        """Return the status fields for the last day's writes and longest freeze."""
        for hour in [hour for hour in self._hours if hour < now // 3600 - 24]:
            del self._hours[hour]
        total = sum(self._hours.values(), Counter[str]())
        freeze_ms = max((costs["freeze_ms"] for costs in self._hours.values()), default=0)
        per_day = total["bytes"] * 86_400_000 // total["ms"] if total["ms"] else None
        longest = Duration.parse(f"{freeze_ms}ms") if freeze_ms else None
        return {"written_bytes_per_day": per_day, "longest_freeze": longest}


@define
class _Job:
    """The passes of one replica from one volume to one node. Times are monotonic."""

    volume: str
    node: str
    began: float  # when the last pass did
    retry_at: float = inf
    rest_until: float = -inf
    failures: int = 0
    running: trio.CancelScope | None = None
    costs: Costs = field(factory=Costs)

    def next_pass_at(self, replica: VolumeReplica, now: float) -> float:
        """Return when the replica's next pass is due."""
        status = replica.status
        is_good = status.copy is not None and status.node == self.node and not status.problem
        if is_good or self.failures:
            due = min(self.began + replica.spec.interval_s(), self.retry_at)
        else:  # The copy's node may have lost it, or a former source may have replaced the status.
            due = now
        return max(due, self.rest_until)


class Sender:
    def __init__(
        self, context: Context, copies: Copies, boot: BootGate, wake: Callable[[], None]
    ) -> None:
        self._context = context
        self._copies = copies
        self._boot = boot
        self._wake = wake
        self._jobs: dict[str, _Job] = {}  # by the replica's uid
        self._room = trio.Semaphore(PASSES_MAX)
        self._turns = defaultdict[str, trio.Lock](trio.Lock)  # by claim uid: one freeze at a time

    def step(self, nursery: trio.Nursery) -> float:
        """Start the passes that are due and cancel obsolete ones. Return when to look again."""
        now = trio.current_time()
        again = inf
        jobs = {}
        for replica in self._context.snapshot.list(VolumeReplica):
            uid = replica.metadata.uid or ""
            volume = self._source(replica)
            if volume is None or volume.claim_key() in self._boot.stopped:
                continue
            node, _ = replicas.target(replica, volume, self._context.snapshot, time.time())
            if not node:
                again = min(again, now + RECHECK_S)
                continue
            job = self._jobs.get(uid)
            if job is None or (job.volume, job.node) != (volume.key.name, node):
                job = _Job(volume.key.name, node, now - _age_s(replica, volume, node))
            jobs[uid] = job
            due = job.next_pass_at(replica, now)
            if job.running is None and due <= now:
                job.running = trio.CancelScope()
                nursery.start_soon(self._run, job, job.running, replica, volume)
            elif job.running is None:
                again = min(again, due)
        for uid, job in self._jobs.items():
            if jobs.get(uid) is not job and job.running is not None:
                job.running.cancel()
        self._jobs = jobs
        return again

    async def last_pass(self, replica: VolumeReplica) -> Copy | None:
        """Renew the existing copy of a volume that nothing writes to. Return None if that fails."""
        volume = self._source(replica)
        snapshot = self._context.snapshot
        if volume is None:
            return None
        node, _ = replicas.target(replica, volume, snapshot, time.time())
        if node != replica.status.node:
            return None
        job = _Job(volume.key.name, node, began=0)
        async with self._turns[volume.claim_uid()], self._room:
            try:
                return await self._pass(replica, volume, job, nullcontext)
            except EdgekError as error:
                await self._failed(replica, error)
                return None

    def _source(self, replica: VolumeReplica) -> PersistentVolume | None:
        """Return the replica's volume if this node should copy it now."""
        volume = replicas.volume_of(replica, self._context.snapshot)
        if volume is None or volume.node() != self._context.config.node_name:
            return None
        marks = volume.metadata.annotations
        busy = pv.FROM_COPY in marks or pv.HOLD in marks or volume.claim_key() in self._boot.waiting
        usable = volume.has_data() and not replicas.why_unsupported(volume, self._context.snapshot)
        return volume if usable and not busy else None

    async def _run(
        self, job: _Job, scope: trio.CancelScope, replica: VolumeReplica, volume: PersistentVolume
    ) -> None:
        """Make one pass when its turn comes, and schedule a retry if it fails."""
        limit_s = (replica.spec.freeze_limit or FREEZE_LIMIT).seconds

        @asynccontextmanager
        async def pause() -> AsyncIterator[None]:
            """Freeze the volume's containers, and record for how long."""
            async with self._copies.freeze(volume, limit_s):
                began = trio.current_time()
                try:
                    yield
                finally:
                    job.costs.froze(trio.current_time() - began, trio.current_time())

        with scope:
            async with self._turns[volume.claim_uid()], self._room:
                job.began = trio.current_time()
                try:
                    await self._pass(replica, volume, job, pause)
                    job.failures = 0
                    job.retry_at = inf
                except EdgekError as error:
                    job.failures += 1
                    delay_s = backoff_s(job.failures, RETRY_S, replica.spec.interval_s())
                    job.retry_at = trio.current_time() + delay_s
                    await self._failed(replica, error, **job.costs.status(trio.current_time()))
        job.running = None
        job.rest_until = trio.current_time() + REST_S
        self._wake()

    async def _pass(
        self, replica: VolumeReplica, volume: PersistentVolume, job: _Job, pause: Pause
    ) -> Copy:
        """Copy the volume to the job's node, and put the new copy into the replica's status."""
        await report(self._context, replica, durable=True, node=job.node)
        name = replicas.copy_name(replica, self._context.snapshot)
        copy = await self._copies.send(volume, job.node, name, pause=pause)
        now = trio.current_time()
        job.costs.passed(copy.written_bytes, now)
        fields = {"node": job.node, "copy": described(copy), **job.costs.status(now)}
        await report(self._context, replica, problem=None, **fields)
        return copy

    async def _failed(self, replica: VolumeReplica, error: EdgekError, **costs: Any) -> None:
        """Log a failed pass, and put its error into the replica's status."""
        problem = f"the last pass failed: {error.message}"
        if problem != replica.status.problem:
            log.warning("replicas.pass_failed replica=%s error=%s", replica.key, error)
        try:
            await report(self._context, replica, problem=problem, **costs)
        except EdgekError as refusal:
            log.warning("replicas.not_reported replica=%s error=%s", replica.key, refusal)


def _age_s(replica: VolumeReplica, volume: PersistentVolume, node: str) -> float:
    """Return the age of the node's copy of this volume. It is infinite if that is unknown."""
    copy = replica.status.copy
    if copy is None or (copy.node, copy.epoch) != (node, volume.epoch()):
        return inf
    age_s = replicas.age_s(copy, time.time())
    return age_s if age_s >= 0 else inf
