"""Runs the rounds. It sleeps until a check is due, or a workload or a policy changes."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import trio

from edgek.api.meta import ObjectKey
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored import offers
from edgek.api.workload import WORKLOADS, Workload
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import EdgekError
from edgek.images.tags.checks import Checker
from edgek.images.tags.registry import Passing
from edgek.projects.updates.triggers import followed_tags
from edgek.projects.updates.triggers.tag_schedule import RECHECK_S, Rounds

log = logging.getLogger(__name__)

PAUSE_S = 1.0  # between steps, so that a burst of changes is judged once


class Task:
    def __init__(self, checker: Checker, cluster: str) -> None:
        self._checker, self._cache = checker, checker.cache
        self._rounds, self._recorder = Rounds(checker.node, cluster), Recorder(checker.node)

    async def run(self) -> None:
        wall, kinds = self._checker.wall, (cls for cls in WORKLOADS.values() if cls.REVISIONED)
        with self._cache.changes((WorkloadPolicy, *kinds)) as changes:
            while True:
                await self._cache.wait_current()
                try:
                    if due := self._rounds.due(self._cache.snapshot, wall()):
                        await self._check(due)
                    while (result := self._rounds.act(self._cache.snapshot, wall())).writes:
                        await self._checker.commit(result.writes)
                        await self._tell(result.notices)
                    wake_at = self._rounds.wake_at(wall())
                except EdgekError as error:  # The store is full, or a workload has just changed.
                    log.warning("tags.unrecorded error=%s", error)
                    wake_at = wall() + RECHECK_S
                await trio.sleep(PAUSE_S)
                with trio.move_on_after(max(0.0, wake_at - wall())):
                    await changes.wait()

    async def _check(self, due: list[Workload]) -> None:
        keys, wall = [workload.key for workload in due], self._checker.wall
        try:
            uses = await self._checker.ask(due, scheduled=True)
        except EdgekError:
            self._rounds.checked(keys, dict.fromkeys(keys, 0.0), wall())
            raise
        waits = {it.workload.key: it.error.wait_s for it in uses if isinstance(it.error, Passing)}
        self._rounds.checked(keys, waits, wall())
        moved: set[tuple[ObjectKey, str]] = {(it.workload.key, it.image) for it in uses if it.news}
        for key, followers in followed_tags.by_policy(self._cache.snapshot).items():
            found = ((w.key, *offer) for w, _ in followers for offer in offers.of(w).items())
            what = followed_tags.describe(it[1:] for it in found if it[:2] in moved)
            if what and (policy := self._cache.snapshot.find(key)):
                await self._tell([Notice(policy, "Normal", "Offered", f"Newer images: {what}")])

    async def _tell(self, notices: Iterable[Notice]) -> None:
        now = self._checker.wall(), trio.current_time()
        events = (self._recorder.record(notice, "images", *now) for notice in notices)
        await self._checker.commit([event for event in events if event])
