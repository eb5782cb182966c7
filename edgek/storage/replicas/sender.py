"""Schedules the passes of the VolumeReplicas whose volumes are on this node.

The replicas of one namespace that go to one node are sent together, all or none (`passes.py`).
Those that need a first copy there are sent apart until they have it, so that they delay no others.

A pass changes only the status, which the store keeps in memory. The status is synced only when the
target changes, so that this node knows after a power cut which node could promote a copy.
"""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from functools import partial
from math import ceil, inf
from typing import Any

import trio
from attrs import define, evolve, field

from edgek.api.codec import unstructure_part
from edgek.api.duration import Duration
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import Object
from edgek.api.stored.update_record import group_of
from edgek.cluster.store.api import PutStatus
from edgek.controllers.claims import replicas
from edgek.errors import EdgekError
from edgek.projects.updates.points import replica_holds
from edgek.storage.context import Context
from edgek.storage.copies.interface import Copy, Pause
from edgek.storage.copies.node import NodeCopies
from edgek.storage.replicas import freeze_limit
from edgek.storage.replicas.boot import POLL_S, BootGate
from edgek.storage.replicas.freeze_limit import FreezeHistory
from edgek.storage.replicas.passes import Batch, Member, Pass
from edgek.util.backoff import backoff_s

log = logging.getLogger(__name__)

PASSES_MAX = 2  # at the same time
REST_S = 1.0  # after a pass, even if it took longer than the interval
RETRY_S = 5.0  # after a failure; it doubles up to the interval
RECHECK_S = 60.0  # while there is no target, because time alone can make another node eligible
RENEW_S = 30.0  # for which an update waits for the pass before it


def described(copy: Copy) -> ReplicaCopy:
    """Return the copy as a VolumeReplica's status shows it."""
    return ReplicaCopy(
        node=copy.node,
        time=times.from_epoch(int(copy.taken_at)),
        epoch=copy.epoch,
        size_bytes=copy.size_bytes,
        point=copy.point or None,
        skipped=copy.skipped or None,
    )


async def report(
    context: Context,
    changes: Iterable[tuple[VolumeReplica, dict[str, Any]]],
    *,
    durable: bool = False,
    if_unchanged: bool = False,
) -> None:
    """Change fields of the replicas' statuses in one commit. With `if_unchanged`, leave out each
    replica whose stored status is no longer the given one."""
    async with context.reporting:
        writes = []
        for replica, fields in changes:
            latest = context.snapshot.get(VolumeReplica, replica.key.namespace, replica.key.name)
            uid = replica.metadata.uid
            if latest is None or latest.metadata.uid != uid:
                continue
            status = evolve(latest.status, **fields)
            if status == latest.status or (if_unchanged and latest.status != replica.status):
                continue
            writes.append(PutStatus(latest.key, unstructure_part(status), uid=uid, durable=durable))
        if writes:
            await context.store.commit(writes)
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
        text = f"{freeze_ms}ms" if freeze_ms < 10_000 else f"{ceil(freeze_ms / 1000)}s"
        longest = Duration.parse(text) if freeze_ms else None
        return {"written_bytes_per_day": per_day, "longest_freeze": longest}


@define
class _Job:
    """The passes of one batch. Times are monotonic."""

    batch: Batch
    began: float  # when the last pass did
    retry_at: float = inf
    rest_until: float = -inf
    failures: int = 0
    running: trio.CancelScope | None = None
    freezes: FreezeHistory | None = field(factory=FreezeHistory)  # see `Pass`
    costs: defaultdict[str, Costs] = field(factory=lambda: defaultdict(Costs))  # by replica uid

    def interval_s(self) -> float:
        """Return the shortest interval of its replicas."""
        return min(member.replica.spec.interval_s() for member in self.batch.members)

    def limit_s(self) -> float:
        return freeze_limit.seconds(self.batch.replicas)

    def next_pass_at(self, now: float, asked_at: float) -> float:
        """Return when the next pass is due. One that began before `asked_at` does not count."""
        if self.began < asked_at:
            return now
        if self.failures or _is_in_sync(self.batch):
            due = min(self.began + self.interval_s(), self.retry_at)
        else:  # The copy's node may have lost it, or a former source may have replaced the status.
            due = now
        return max(due, self.rest_until)


class Sender:
    def __init__(
        self, context: Context, copies: NodeCopies, boot: BootGate, wake: Callable[[], None]
    ) -> None:
        self._context = context
        self._copies = copies
        self._boot = boot
        self._wake = wake
        self._jobs: dict[object, _Job] = {}  # by the batch's identity
        self._new = set[str]()  # the uids of the replicas that have no copy on their node yet
        self._asked_at = dict[str, float]()  # by namespace: since when it wants a fresh pass
        self._room = trio.Semaphore(PASSES_MAX)
        self._turns = defaultdict[str, trio.Lock](trio.Lock)  # by claim uid: one freeze at a time
        context.cache.observe(self._observe)

    def step(self, nursery: trio.Nursery) -> float:
        """Start the passes that are due and cancel obsolete ones. Return when to look again."""
        now = trio.current_time()
        batches, lacks_target = self._batches()
        again = now + RECHECK_S if lacks_target else inf
        jobs = {}
        for batch in batches:
            if self._is_held(batch):
                self._asked_at[batch.namespace] = now
                continue
            if self._is_busy(batch) or any(
                volume.claim_key() in self._boot.stopped for volume in batch.volumes
            ):
                continue
            age_s = max(_age_s(m.replica, m.volume, batch.node) for m in batch.members)
            job = self._jobs.get(batch.identity()) or _Job(batch, now - age_s)
            if job.failures and freeze_limit.seconds(batch.replicas) > job.limit_s():
                job.failures = 0  # The problem may be mended, which a slow pass takes long to show.
                nursery.start_soon(self._report_failure, job, None, None)
            job.batch = batch
            jobs[batch.identity()] = job
            due = job.next_pass_at(now, self._asked_at.get(batch.namespace, -inf))
            if job.running is None and due <= now:
                job.running = trio.CancelScope()
                nursery.start_soon(self._run, job, job.running)
            elif job.running is None:
                again = min(again, due)
        for identity, job in self._jobs.items():
            if identity not in jobs and job.running is not None:
                job.running.cancel()
        self._jobs = jobs
        return again

    async def renew(self, namespace: str) -> None:
        """Ask for a refresh of the project's existing copies, and wait a limited time for it."""
        asked_at = self._asked_at[namespace] = trio.current_time()
        self._wake()

        def is_awaited(job: _Job) -> bool:
            """Return whether the job has yet to end a pass that began after the request."""
            batch = job.batch
            is_new = batch.members[0].uid in self._new
            is_due = job.began < asked_at or job.running is not None
            return batch.namespace == namespace and is_due and not is_new

        with trio.move_on_after(RENEW_S):
            while any(map(is_awaited, self._jobs.values())):  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    def last_batches(self, volumes: Collection[PersistentVolume]) -> list[Batch]:
        """Return the batches that can refresh the copies of these volumes at a shutdown."""
        names = {volume.key.name for volume in volumes}
        batches, _ = self._batches()
        chosen = []
        for batch in sorted(batches, key=lambda batch: batch.members[0].uid in self._new):
            if names.isdisjoint(volume.key.name for volume in batch.volumes):
                continue
            if reason := self._why_no_last_pass(batch, names):
                log.warning("replicas.no_last_pass project=%s reason=%s", batch.namespace, reason)
            else:
                chosen.append(batch)
        return chosen

    def _why_no_last_pass(self, batch: Batch, names: Collection[str]) -> str:
        """Return why the batch's copies stay as they are at a shutdown, or "". They are then not
        final, so a failover reports the later writes as lost. One busy or unusable volume holds
        back all of them, because the copies must stay of one instant."""
        if self._is_held(batch):
            return "an update or a restore is under way"
        if self._is_busy(batch):
            return "a volume is being filled or moved, or may be outdated"
        if any(volume.key.name not in names for volume in batch.volumes):
            return "a volume is unusable"
        if any(member.replica.status.node != batch.node for member in batch.members):
            return f"node {batch.node} has no copy yet"
        return ""

    async def last_pass(self, batch: Batch) -> Sequence[Copy]:
        """Refresh the copies of volumes that nothing writes to. Return none if that fails."""
        async with self._turn(batch):
            return await self._pass(_Job(batch, began=0, freezes=None), batch, nullcontext)

    def _observe(self, obj: Object, _: Object | None) -> None:
        """Wake the steps if an update or a restore of a replicated project may have advanced."""
        has_record = isinstance(obj, ProjectHistory) or group_of(obj) is not None
        if has_record and self._context.snapshot.has(VolumeReplica, obj.key.namespace):
            self._wake()

    def _batches(self) -> tuple[list[Batch], bool]:
        """Return the batches whose replicas all have a target, and whether any replica has none."""
        snapshot = self._context.snapshot
        grouped = defaultdict[tuple[str, str, bool], list[Member]](list)
        waiting = set[tuple[str, str, bool]]()
        new = set[str]()
        for member in self._members():
            replica = member.replica
            target, _ = replicas.target(replica, member.volume, snapshot, time.time())
            node = target or replica.status.node or ""
            if node != replica.status.node or member.uid in self._new:
                new.add(member.uid)
            key = node, replica.key.namespace, member.uid in new
            grouped[key].append(member)
            if not target:
                waiting.add(key)
        self._new = new
        ready = ((key[0], members) for key, members in grouped.items() if key not in waiting)
        return [Batch(node, tuple(members)) for node, members in ready], bool(waiting)

    def _members(self) -> Iterable[Member]:
        """Yield the replicas whose volumes are on this node and have data."""
        snapshot = self._context.snapshot
        for replica in snapshot.list(VolumeReplica):
            volume = replicas.volume_of(replica, snapshot)
            if volume is None or volume.node() != self._context.config.node_name:
                continue
            if volume.has_data() and not replicas.why_unsupported(volume, snapshot):
                yield Member(replica, volume)

    def _is_held(self, batch: Batch) -> bool:
        """Return whether an update or a restore needs the batch's copies to stay as they are."""
        return bool(replica_holds.of(batch.namespace, self._context.snapshot))

    def _is_busy(self, batch: Batch) -> bool:
        """Return whether one of the volumes is being filled or moved, or may be outdated."""
        return any(
            pv.FROM_COPY in volume.metadata.annotations
            or pv.HOLD in volume.metadata.annotations
            or volume.claim_key() in self._boot.waiting
            for volume in batch.volumes
        )

    @asynccontextmanager
    async def _turn(self, batch: Batch) -> AsyncIterator[None]:
        """Wait until no other pass has one of the batch's claims, and a slot is free."""
        async with AsyncExitStack() as stack:
            for uid in sorted({volume.claim_uid() for volume in batch.volumes}):
                await stack.enter_async_context(self._turns[uid])
            async with self._room:
                yield

    async def _run(self, job: _Job, scope: trio.CancelScope) -> None:
        """Make one pass when its turn comes, and schedule a retry if it fails."""
        batch = job.batch
        with scope:
            async with self._turn(batch):
                job.began = trio.current_time()
                if await self._pass(job, batch, partial(self._freeze, job)):
                    job.failures = 0
                    job.retry_at = inf
                else:
                    job.failures += 1
                    delay_s = backoff_s(job.failures, RETRY_S, job.interval_s())
                    job.retry_at = trio.current_time() + delay_s
        job.running = None
        job.rest_until = trio.current_time() + REST_S
        self._wake()

    @asynccontextmanager
    async def _freeze(self, job: _Job) -> AsyncIterator[None]:
        """Freeze the containers of the job's volumes, and record for how long."""
        batch = job.batch
        async with self._copies.freeze_together(batch.volumes, job.limit_s()):
            began = trio.current_time()
            try:
                yield
            finally:
                now = trio.current_time()
                for member in batch.members:
                    job.costs[member.uid].froze(now - began, now)

    async def _pass(self, job: _Job, batch: Batch, pause: Pause) -> Sequence[Copy]:
        """Refresh the batch's copies, and report the outcome. Return no copy after a failure."""
        context = self._context
        announce = partial(self._report_failure, job, None)
        attempt = Pass(batch, self._copies, lambda: context.snapshot, pause, job.freezes, announce)
        targets = [(member.replica, {"node": batch.node}) for member in batch.members]
        try:
            await report(context, targets, durable=True)
            copies = await attempt.run()
            now = trio.current_time()
            changes = []
            for member, copy in zip(batch.members, copies, strict=True):
                costs = job.costs[member.uid]
                costs.passed(copy.written_bytes, now)
                fields = {"node": batch.node, "copy": described(copy), "problem": None}
                fields |= {"unwatched": copy.unwatched or None, "needed_freeze": None}
                changes.append((member.replica, fields | costs.status(now)))
            await report(context, changes)
        except EdgekError as error:
            await self._report_failure(job, attempt.failed, error)
            return ()
        self._new.difference_update(member.uid for member in batch.members)
        return copies

    async def _report_failure(
        self, job: _Job, culprit: Member | None, error: EdgekError | None
    ) -> None:
        """Log a failed pass, and put its error into the status of the replica that caused it, or
        else of all. Without an error, the last one is taken back."""
        problem = f"the last pass failed: {error.message}" if error else None
        changes = []
        for member in job.batch.members:
            replica = member.replica
            is_blamed = culprit is None or culprit.uid == member.uid
            if error and is_blamed and problem != replica.status.problem:
                log.warning("replicas.pass_failed replica=%s error=%s", replica.key, error)
            costs = job.costs[member.uid].status(trio.current_time())
            fields = {"problem": problem if is_blamed else None, **costs}
            changes.append((replica, fields | freeze_limit.status_after(error)))
        try:
            await report(self._context, changes)
        except EdgekError as refusal:
            log.warning("replicas.not_reported project=%s error=%s", job.batch.namespace, refusal)


def _is_in_sync(batch: Batch) -> bool:
    """Return whether the statuses show the copies of one pass on the batch's node."""
    statuses = [member.replica.status for member in batch.members]
    if not all(s.copy is not None and s.node == batch.node and not s.problem for s in statuses):
        return False
    points = {status.copy.point for status in statuses if status.copy}
    return len(points) == 1 and None not in points


def _age_s(replica: VolumeReplica, volume: PersistentVolume, node: str) -> float:
    """Return the age of the node's copy of this volume. It is infinite if that is unknown."""
    copy = replica.status.copy
    if copy is None or (copy.node, copy.epoch) != (node, volume.epoch()):
        return inf
    age_s = replicas.age_s(copy, time.time())
    return age_s if age_s >= 0 else inf
