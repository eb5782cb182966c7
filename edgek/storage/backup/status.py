"""Writes the status of a BackupSchedule whose home node this is."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import trio
from attrs import define, evolve

from edgek.api.codec import unstructure_part
from edgek.api.kinds.backupschedule import BackupProgress, BackupSchedule
from edgek.api.machinery import times
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import PutStatus, Store
from edgek.controllers.partition.home import may_act
from edgek.errors import EdgekError
from edgek.util.safe_text import shown

log = logging.getLogger(__name__)

LISTED_MAX = 20  # problems and warnings in the status
PROGRESS_S = 0.9


@define(eq=False, slots=False)
class Reporter:
    """Holds the schedule with its latest status, even if the store has refused the write."""

    me: str
    store: Store
    cache: Cache
    wall: Callable[[], float]
    schedule: BackupSchedule
    _shown_at: float = 0.0

    def fact(self, name: str) -> str:
        """Return one of the status's facts, or ""."""
        return self.schedule.status.facts.get(name, "")

    def remember(self, facts: Mapping[str, str]) -> None:
        """Add facts to the status that is written next."""
        status = evolve(self.schedule.status, facts={**self.schedule.status.facts, **facts})
        self.schedule = evolve(self.schedule, status=status)

    async def report(self, facts: Mapping[str, str] = {}, **changes: Any) -> None:
        """Write these fields of the status to the disk. The `facts` are added to the others."""
        await self.until_allowed()
        self.remember(facts)
        await self._put(durable=True, **changes)

    async def note_sent(self, ids: Sequence[str]) -> None:
        """Note, all at once, that these snapshots are done."""
        if ids:
            await self.report(sent=(*self.schedule.status.sent, *ids), progress=None)

    async def show(self, source: str, done_bytes: int, total_bytes: int) -> None:
        """Put the progress into the status, without waiting for another host or a disk."""
        last = self.schedule.status.progress
        now = trio.current_time()
        if last and last.source == shown(source) and now - self._shown_at < PROGRESS_S:
            return
        self._shown_at = now
        await self._put(
            progress=BackupProgress(
                source=shown(source), done_bytes=done_bytes, total_bytes=total_bytes or None
            )
        )

    async def end_progress(self) -> None:
        """Take the progress out of the status."""
        await self._put(progress=None)

    async def until_allowed(self) -> None:
        """Wait until the cache has caught up, and this node may run the schedule."""
        await self.cache.wait_revision(self.store.revision())
        while not may_act(self.schedule, self.cache.snapshot, self.me):  # noqa: ASYNC110
            await trio.sleep(1)

    def now(self) -> Any:
        """Return the present time in whole seconds, as a status holds it."""
        return times.from_epoch(int(self.wall()))

    async def _put(self, *, durable: bool = False, **changes: Any) -> None:
        """Change these fields of the status, if this node may. A failed write is only logged."""
        schedule = self.schedule
        status = evolve(schedule.status, **changes)
        self.schedule = evolve(schedule, status=status)
        if not may_act(schedule, self.cache.snapshot, self.me):
            return
        uid = schedule.metadata.uid
        try:
            write = PutStatus(schedule.key, unstructure_part(status), uid, durable=durable)
            await self.store.commit([write])
        except EdgekError as error:  # A host whose disk is full still needs its backup.
            log.warning("offsite.unreported key=%s %s", schedule.key, error)


def listed(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the first LISTED_MAX lines, made safe to show in the status."""
    return tuple(shown(line) for line in lines[:LISTED_MAX])
