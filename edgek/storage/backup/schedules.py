"""Begins and retries the runs of each BackupSchedule whose home node this is."""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from edgek.api import parsed_texts
from edgek.api.core import Node, Secret
from edgek.api.kinds.backupschedule import (
    FAILED,
    REHEARSE,
    REMEDY,
    RUN,
    RUNNING,
    SUCCEEDED,
    BackupSchedule,
)
from edgek.api.stored.home import HOME
from edgek.cluster.cache import part_time
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store
from edgek.storage.backup import cleanup, rewinds
from edgek.storage.backup.attempt import EXTRA, Attempt
from edgek.storage.backup.hosts import Hosts
from edgek.storage.backup.rehearsals import Rehearsals
from edgek.storage.backup.status import Reporter
from edgek.storage.offsite import layout
from edgek.util.backoff import next_backoff_s
from edgek.util.tasks.nursery import tasks

__all__ = ["Hosts", "run"]

RETRY_S_MIN = 30.0
RETRY_S_MAX = 3 * 3600.0
LOCKED_RETRY_S_MAX = 300.0  # A lock ends without a person, who would start a run.
RETURN_S = 30.0  # for a part-time host that has returned to start its services
RECHECK_S = 300.0  # A change of the wall clock is noticed within this time.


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
                    leader = _Leader(Reporter(me, store, cache, wall, mine[key]), hosts)
                    nursery.start_soon(leader.run, scopes[key])
                await changes.wait()


class _Leader:
    """Carries out the runs of one BackupSchedule."""

    def __init__(self, reporter: Reporter, hosts: Hosts) -> None:
        self._reporter = reporter
        self._hosts = hosts
        self._rehearsals = Rehearsals(reporter, hosts)
        self._large = set[str]()  # as in `Turns`

    async def run(self, scope: trio.CancelScope) -> None:
        """Begin a run whenever one is needed, and retry failures, until cancelled."""
        reporter = self._reporter
        with scope:
            await reporter.until_allowed()
            latest = reporter.cache.snapshot.get(BackupSchedule, "", reporter.schedule.key.name)
            reporter.schedule = latest or reporter.schedule
            retry_s = 0.0
            while True:
                is_regular = reporter.schedule.is_requested() or self._left_s() <= 0
                if is_regular or self._is_rewound():
                    await self._begin(is_extra=not is_regular)
                if reporter.schedule.status.phase != SUCCEEDED:
                    await Attempt(reporter, self._hosts, self._large).run()
                if reporter.schedule.status.phase == FAILED:
                    retry_s = next_backoff_s(retry_s, RETRY_S_MIN, RETRY_S_MAX)
                    if all(map(parsed_texts.is_locked_out, reporter.schedule.status.problems)):
                        retry_s = min(retry_s, LOCKED_RETRY_S_MAX)
                else:
                    retry_s = 0.0
                    self._large.clear()
                async with tasks() as nursery:  # The next run interrupts a rehearsal.
                    nursery.start_soon(self._rehearsals.on_request)
                    with trio.move_on_after(retry_s or math.inf):
                        await self._until_needed()

    async def _begin(self, *, is_extra: bool) -> None:
        """Record the start of a run, which uses no snapshot of an earlier one."""
        reporter = self._reporter
        schedule = reporter.schedule
        requested = schedule.is_requested()
        rewound_at = rewinds.latest(schedule, reporter.cache.snapshot, reporter.wall())
        restored = rewinds.since_last_run(schedule, reporter.cache.snapshot, reporter.wall())
        tags = [f"{layout.RESTORED}={project}" for project in sorted(restored)]
        facts = {EXTRA: " ".join(tags) if is_extra else "", rewinds.COVERED: str(rewound_at)}
        if requested:  # The person may just have followed it.
            facts[REMEDY] = ""
        if reporter.fact(cleanup.PRUNE) == cleanup.DONE:
            facts[cleanup.PRUNE] = ""
        rehearsed = schedule.status.rehearsed
        if schedule.status.phase is None:  # A restore may have brought back an old request.
            rehearsed = schedule.metadata.annotations.get(REHEARSE)
        await reporter.report(
            facts,
            rehearsed=rehearsed,
            phase=RUNNING,
            start_time=reporter.now(),
            requested=requested,
            sent=(),
            progress=None,
            point=None,
            problems=() if requested else schedule.status.problems,
            request=schedule.metadata.annotations.get(RUN),
            observed_generation=schedule.metadata.generation,
        )

    async def _until_needed(self) -> None:
        """Wait until the next run is due, data has been reverted, or an awaited host is back."""
        with self._reporter.cache.changes((Node, *rewinds.KINDS)) as changes:
            while (left_s := self._left_s()) > 0 and not self._is_rewound():
                if self._has_host_returned():
                    await trio.sleep(min(left_s, RETURN_S))
                    return
                with trio.move_on_after(min(left_s, RECHECK_S)):
                    await changes.wait()

    def _has_host_returned(self) -> bool:
        """Return whether a host whose data the run lacks is on again, or no longer part-time."""
        status = self._reporter.schedule.status
        if status.phase == SUCCEEDED:  # An earlier release may have left hosts in such a status.
            return False
        absent = part_time.absent(self._reporter.cache.snapshot)
        return not absent.issuperset(status.awaited_hosts())

    def _is_rewound(self) -> bool:
        """Return whether the newest point may contain data that has since been reverted."""
        reporter = self._reporter
        return rewinds.need_run(reporter.schedule, reporter.cache.snapshot, reporter.wall())

    def _left_s(self) -> float:
        """Return the seconds until the next scheduled run."""
        now = self._reporter.wall()
        return self._reporter.schedule.next_run(now) - now
