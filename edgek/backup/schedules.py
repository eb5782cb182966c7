"""Leads the runs of each BackupSchedule whose home node this is.

A run takes the objects, has each node send its sources in turn, and then writes a point in time.
Only after a complete point and a check of the repository does it remove anything. The status names
the snapshots that are done, so a run continues after a failure, a restart or a change of its home.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Sequence
from typing import Any
from urllib.parse import unquote

import orjson
import trio
from attrs import asdict, evolve

from edgek.api.codec import unstructure_part
from edgek.api.core import Secret
from edgek.api.home import HOME
from edgek.api.kinds.backupschedule import (
    FAILED,
    NO_FILES,
    RUN,
    RUNNING,
    SUCCEEDED,
    BackupProgress,
    BackupSchedule,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.backup import offsite
from edgek.backup.contents import contents
from edgek.backup.context import Context, Job, Members, Progress, ProjectJob
from edgek.backup.parts import Parts
from edgek.backup.run import Run
from edgek.cache.cache import Cache
from edgek.controllers.partition.home import may_act
from edgek.controllers.storage import emptied, losses
from edgek.errors import EdgekError, RepositoryMissing, Unavailable
from edgek.storage.offsite import layout, sender
from edgek.storage.offsite.layout import Saved
from edgek.storage.offsite.sender import Show
from edgek.store.api import Document, PutStatus, Store
from edgek.util.backoff import next_backoff_s
from edgek.util.safe_text import shown

log = logging.getLogger(__name__)

RETRY_S_MIN = 30.0
RETRY_S_MAX = 3 * 3600.0
RECHECK_S = 300.0  # A change of the wall clock is noticed within this time.
ATTEMPT_S = 86400.0  # after which a run that may hang is interrupted, and then continued
LISTED_MAX = 20  # problems and warnings in the status
ROUNDS_MAX = 12  # in which a run takes the objects again, because a project has changed
CHANGED_S = 10.0  # between those rounds
PROGRESS_S = 0.9


class Hosts:
    """All that a run does outside the store. The simulation replaces it."""

    def __init__(self, context: Context, members: Members) -> None:
        self._context = context
        self._members = members
        self._start = context.pod_io.start_as_root

    async def contents(self) -> list[Document]:
        """Return a backup's documents: a list of images and volumes, the CA, and every object."""
        return await contents(self._context, self._members)

    async def send(self, node: str, job: Job, show: Show) -> str:
        """Have the node save one source to the repository, and return the snapshot's id."""
        if node == self._context.config.node_name:
            return await offsite.send(self._context, job, show)
        return await self._members.send(node, job)

    async def send_project(self, node: str, job: ProjectJob, show: Progress) -> dict[str, str]:
        """Have the node save a project's volumes, and return the snapshot of each."""
        if node == self._context.config.node_name:
            return await offsite.send_project(self._context, job, show)
        return await self._members.send_project(node, job, show)

    async def put(self, schedule: BackupSchedule, tags: str, docs: Sequence[Document]) -> str:
        """Save the documents as a snapshot in the repository, and return its id."""
        text = "".join(orjson.dumps(doc).decode() + "\n" for doc in docs)
        return await offsite.put(self._context, schedule, layout.OBJECTS, tags, text)

    async def listing(self, schedule: BackupSchedule) -> list[Saved]:
        """Return the snapshots in the schedule's repository."""
        return await sender.listing(self._start, offsite.access(self._context, schedule))

    async def restic(self, schedule: BackupSchedule, *args: str) -> None:
        """Run a restic command on the schedule's repository."""
        await sender.run(self._start, offsite.access(self._context, schedule), *args)


async def run(me: str, store: Store, cache: Cache, hosts: Hosts, wall: Callable[[], float]) -> None:
    """Keep a leader running for each active BackupSchedule whose home is this node.

    A change of the spec, the annotation or the Secret interrupts a run, or the wait for one."""
    scopes: dict[object, trio.CancelScope] = {}

    def inputs(schedule: BackupSchedule) -> object:
        """Return the values whose change restarts the schedule's leader."""
        meta = schedule.metadata
        secret = cache.snapshot.find(schedule.spec.secret())
        data = frozenset(secret.data.items()) if isinstance(secret, Secret) else None
        return meta.uid, meta.generation, meta.annotations.get(RUN), schedule.saves_folders(), data

    with cache.changes({BackupSchedule, Secret}) as changes:
        async with trio.open_nursery() as nursery:
            while True:
                mine = {
                    inputs(schedule): schedule
                    for schedule in cache.snapshot.list(BackupSchedule)
                    if schedule.metadata.annotations.get(HOME) == me
                    and not (schedule.spec.suspend or schedule.metadata.deletion_timestamp)
                }
                for key in scopes.keys() - mine.keys():
                    scopes.pop(key).cancel()
                for key in (key for key in mine if key not in scopes):
                    scopes[key] = trio.CancelScope()
                    leader = _Leader(me, store, cache, hosts, wall, mine[key])
                    nursery.start_soon(leader.run, scopes[key])
                await changes.wait()


class _Leader:
    """Carries out the runs of one BackupSchedule."""

    def __init__(
        self,
        me: str,
        store: Store,
        cache: Cache,
        hosts: Hosts,
        wall: Callable[[], float],
        schedule: BackupSchedule,
    ) -> None:
        self._me = me
        self._store = store
        self._cache = cache
        self._hosts = hosts
        self._wall = wall
        self._schedule = schedule
        self._shown_at = 0.0

    async def run(self, scope: trio.CancelScope) -> None:
        """Begin a run whenever one is due or requested, and retry failures, until cancelled."""
        with scope:
            await self._until_allowed()
            latest = self._cache.snapshot.get(BackupSchedule, "", self._schedule.key.name)
            self._schedule = latest or self._schedule
            retry_s = 0.0
            while True:
                requested = self._schedule.is_requested()
                if requested or self._left_s() <= 0:
                    meta = self._schedule.metadata
                    problems = self._schedule.status.problems
                    await self._report(
                        phase=RUNNING,
                        start_time=self._now(),
                        requested=requested,
                        sent=(),
                        progress=None,
                        point=None,
                        problems=() if requested else problems,
                        request=meta.annotations.get(RUN),
                        observed_generation=meta.generation,
                    )
                if self._schedule.status.phase != SUCCEEDED:
                    await self._attempt()
                failed = self._schedule.status.phase == FAILED
                retry_s = next_backoff_s(retry_s, RETRY_S_MIN, RETRY_S_MAX) if failed else 0.0
                with trio.move_on_after(retry_s or math.inf):
                    while (left_s := self._left_s()) > 0:  # noqa: ASYNC110
                        await trio.sleep(min(left_s, RECHECK_S))

    async def _attempt(self) -> None:
        """Try once to complete the run, and record Succeeded or Failed in the status."""
        problems = list[str]()
        key = self._schedule.key
        with trio.move_on_after(ATTEMPT_S) as limit:
            try:
                await self._back_up(problems)
            except EdgekError as error:
                problems.insert(0, f"on node {self._me}: {error}")
            except Exception as error:  # A repository must not stop one agent after another.
                log.exception("offsite.bug key=%s", key)
                problems.insert(0, f"{type(error).__name__}; see the log of node {self._me}")
        if limit.cancelled_caught:
            problems.append("it has taken a day, and is continued")
        if problems:
            log.warning("offsite.failed key=%s error=%s", key, shown(problems[0]))
            await self._report(phase=FAILED, problems=_listed(problems), progress=None)
        else:
            log.info("offsite.succeeded key=%s point=%s", key, self._schedule.status.point)
            await self._report(phase=SUCCEEDED, problems=(), sent=())

    async def _back_up(self, missing: list[str]) -> None:
        """Send the sources that are not saved yet, and write the point in time. What could not be
        saved is added to `missing`. If nothing is missing, check and prune the repository."""
        for left in reversed(range(ROUNDS_MAX)):
            await self._until_allowed()
            saved = await self._open()
            run = Run(self._schedule, await self._hosts.contents(), self._cache.snapshot)
            job = Job(schedule=self._schedule.key.name, tags=",".join(run.tags))
            sent = self._schedule.status.sent
            parts = Parts(self._hosts, job, run.own(saved), sent, self._note, self._show)
            await parts.send(run.sources, run.versions)
            if not (left and parts.has_project_changed()):
                break
            await trio.sleep(CHANGED_S)
        await self._put_status(progress=None)
        facts = run.missing(parts.errors)
        missing += facts
        if run.versions:  # The repository tells the instants, and which volumes are empty.
            saved = await self._hosts.listing(self._schedule)
            await self._mark_emptied(run.own(saved), set(parts.ids.values()))
        marks = run.marks(parts.ids, facts)
        same = (each for each in run.own(saved) if each.id == self._schedule.status.point)
        if not any(set(marks) == set(each.tags[len(run.tags) :]) for each in same):  # of a retry
            lines = run.lines(parts.ids, facts, saved)
            point = await self._hosts.put(self._schedule, ",".join((*run.tags, *marks)), lines)
            warnings = _listed(run.warnings())
            await self._report(point=point, warnings=warnings, facts={"emptyPaths": ""})
        if not missing:
            await self._maintain(run)

    async def _open(self) -> list[Saved]:
        """Return the repository's snapshots, and create the repository at the first run only. A
        repository that is gone later may be on an absent disk, and so may a missing directory."""
        schedule = self._schedule
        repository = self._schedule.spec.repository
        saved = list[Saved]()
        try:
            saved = await self._hosts.listing(schedule)
        except RepositoryMissing:
            if schedule.status.repository == repository:
                raise
            await self._hosts.restic(schedule, "init")
        if schedule.status.repository != repository:  # The times are those of the former one.
            await self._report(repository=repository, last_success_time=None, last_check_time=None)
        return saved

    async def _note(self, ids: Sequence[str]) -> None:
        """Note in the status, all at once, that these snapshots are done."""
        if ids:
            await self._report(sent=(*self._schedule.status.sent, *ids), progress=None)

    async def _show(self, source: str, done_bytes: int, total_bytes: int) -> None:
        """Put the progress into the status. That waits for no other host and for no disk."""
        last = self._schedule.status.progress
        now = trio.current_time()
        if last and last.source == shown(source) and now - self._shown_at < PROGRESS_S:
            return
        self._shown_at = now
        await self._put_status(
            progress=BackupProgress(
                source=shown(source), done_bytes=done_bytes, total_bytes=total_bytes or None
            )
        )

    async def _mark_emptied(self, saved: Sequence[Saved], ids: Collection[str]) -> None:
        """Note on each claim whose new part is the first without files that it was emptied."""
        for part, before, point in layout.emptied(saved, ids):
            namespace, _, name = part.get("claim").partition("/")
            claim = self._cache.snapshot.get(PersistentVolumeClaim, namespace, name)
            # A replica, or an earlier attempt, may have noted it already.
            if claim is None or any(since > before.time for since in _emptied_after(claim)):
                continue
            if writes := emptied.report(claim, before.time, part.time, point=point.id):
                await self._store.commit(writes)

    async def _maintain(self, run: Run) -> None:
        """Check the repository, and then remove what has expired."""
        schedule = self._schedule
        hosts = self._hosts
        spec = schedule.spec
        status = schedule.status
        saved = run.own(await hosts.listing(schedule))
        new = next((p for p in layout.points(saved) if p.saved.id == status.point), None)
        if new is None or not new.complete:
            await self._report(point=None)
            raise Unavailable("the repository lacks snapshots that have just been sent to it")
        paths = (unquote(part.get("path")) for part in new.parts if layout.EMPTY in part.tags)
        empty = [path for path in paths if path]
        facts = {"emptyPaths": "\n".join(_listed(empty))}
        warnings = dict.fromkeys((*(f"path {p} {NO_FILES}" for p in empty), *status.warnings))
        time = times.from_epoch(int(new.saved.time))
        await self._report(last_success_time=time, warnings=_listed([*warnings]), facts=facts)
        every = self._cache.snapshot.list(PersistentVolumeClaim)
        claims = {f"{claim.key.namespace}/{claim.key.name}": claim for claim in every}
        held = [(name, time) for name, claim in claims.items() for time in _emptied_after(claim)]
        old = layout.expired(saved, new.saved, asdict(spec.keep), claims, held)
        last = status.last_check_time
        checks = status.checks or 0
        since_s = abs(self._wall() - times.to_epoch(last)) if last else math.inf
        if spec.check_interval is None or since_s >= spec.check_interval.seconds:
            part = f"{checks % spec.check_parts + 1}/{spec.check_parts}"
            await hosts.restic(schedule, "check", f"--read-data-subset={part}")
            await self._report(last_check_time=self._now(), checks=checks + 1)
        elif old:
            await hosts.restic(schedule, "check", "--with-cache")
        if old:
            await self._until_allowed()
            await hosts.restic(schedule, "forget", "--prune", *(each.id for each in old))

    async def _report(self, **changes: Any) -> None:
        """Write these fields of the schedule's status to the disk."""
        await self._until_allowed()
        await self._put_status(durable=True, **changes)

    async def _put_status(self, *, durable: bool = False, **changes: Any) -> None:
        """Change these fields of the status, if this node may. A failed write is only logged."""
        schedule = self._schedule
        status = evolve(schedule.status, **changes)
        self._schedule = evolve(schedule, status=status)
        if not may_act(schedule, self._cache.snapshot, self._me):
            return
        uid = schedule.metadata.uid
        try:
            write = PutStatus(schedule.key, unstructure_part(status), uid, durable=durable)
            await self._store.commit([write])
        except EdgekError as error:  # A host whose disk is full still needs its backup.
            log.warning("offsite.unreported key=%s %s", schedule.key, error)

    async def _until_allowed(self) -> None:
        """Wait until the cache has caught up, and this node may act as the schedule's home."""
        await self._cache.wait_revision(self._store.revision())
        while not may_act(self._schedule, self._cache.snapshot, self._me):  # noqa: ASYNC110
            await trio.sleep(1)

    def _left_s(self) -> float:
        """Return the seconds until the next scheduled run."""
        now = self._wall()
        return self._schedule.next_run(now) - now

    def _now(self) -> Any:
        """Return the present time in whole seconds, as a status holds it."""
        return times.from_epoch(int(self._wall()))


def _emptied_after(claim: PersistentVolumeClaim) -> list[float]:
    """Return when the claim last had its files, for each emptying that nobody has dismissed. The
    times are rounded up, so that the copy which they come from is older."""
    return [loss.until + 1 for loss in losses.of(claim) if loss.reason == losses.EMPTIED]


def _listed(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the first LISTED_MAX lines, made safe to show in the status."""
    return tuple(shown(line) for line in lines[:LISTED_MAX])
