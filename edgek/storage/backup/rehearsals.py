"""Rehearses the newest backup of each project on the schedule's node, and reports the results.

A rehearsal only tells. A finding stays until a person asks for another rehearsal, because a sample
may pass by missing the damaged files.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Mapping, Sequence
from functools import partial

import trio
from attrs import evolve

from edgek.api.kinds.backupschedule import REHEARSE, BackupRehearsal, BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.errors import Conflict, EdgekError
from edgek.storage.backup import projects
from edgek.storage.backup.hosts import Hosts
from edgek.storage.backup.run import Run
from edgek.storage.backup.status import Reporter
from edgek.storage.offsite import layout, remarks
from edgek.storage.offsite.layout import Saved
from edgek.util.safe_text import shown

log = logging.getLogger(__name__)

SAMPLE_BYTES = 100 * 10**6  # of each project
SAMPLE_S = 3600.0  # after which a project's sample is given up
_FINDINGS = ("Damaged", "Failed", "FileDenied")  # Other reasons say nothing about the backup.


class Rehearsals:
    """The methods raise no EdgekError."""

    def __init__(self, reporter: Reporter, hosts: Hosts) -> None:
        self._reporter = reporter
        self._hosts = hosts
        self._served = set[tuple[str, str]]()  # requests and projects, since a run may interrupt

    async def when_due(self, saved: Sequence[Saved]) -> None:
        """Rehearse a sample of each project that has had none since data was last read back.
        `saved` are the schedule's snapshots."""
        checked = self._reporter.schedule.status.last_check_time
        every = self._parts(saved)
        for last in self._results(every):
            is_due = not last.time or last.not_run or (checked and last.time < checked)
            if is_due and not last.problem:
                await self._rehearse(last, every, SAMPLE_BYTES)
        if self._results(every) != self._reporter.schedule.status.rehearsals:
            await self._reporter.report(rehearsals=self._results(every))

    async def on_request(self) -> None:
        """Rehearse all files whenever the annotation asks for that, until cancelled."""
        reporter = self._reporter
        with reporter.cache.changes({BackupSchedule}) as changes:
            while True:
                latest = reporter.cache.snapshot.find(reporter.schedule.key)
                request = latest.metadata.annotations.get(REHEARSE) if latest else None
                if request and request != reporter.schedule.status.rehearsed:
                    await self._serve(request)
                await changes.wait()

    async def _serve(self, request: str) -> None:
        reporter = self._reporter
        try:
            run = Run(reporter.schedule, await self._hosts.contents(), reporter.cache.snapshot)
            every = self._parts(run.own(await self._hosts.listing(reporter.schedule)))
        except Exception as error:  # A repository must not stop one agent after another.
            known = {last.project: () for last in reporter.schedule.status.rehearsals}
            lasts = self._results(known or dict.fromkeys(self._with_claims(), ()))
            results = tuple(evolve(last, not_run=shown(str(error))) for last in lasts)
        else:
            for last in self._results(every):
                if (request, last.project) not in self._served:
                    await self._rehearse(last, every, 0)
                    self._served.add((request, last.project))
            results = self._results(every)
        await reporter.report(rehearsals=results, rehearsed=request, progress=None)

    def _with_claims(self) -> set[str]:
        claims = self._reporter.cache.snapshot.list(PersistentVolumeClaim)
        return {claim.key.namespace for claim in claims}

    def _parts(self, saved: Sequence[Saved]) -> dict[str, list[Saved]]:
        """Return the volumes in the newest backup of each project that still has data."""
        newest = dict[str, list[Saved]]()
        names = set[str]()
        for point in layout.points(saved):
            names = {part.get("claim").partition("/")[0] for part in point.parts} - {""}
            newest |= {name: point.parts_in(name) for name in names}
        return {name: newest[name] for name in newest.keys() & (names | self._with_claims())}

    def _results(self, every: Mapping[str, object]) -> tuple[BackupRehearsal, ...]:
        known = {last.project: last for last in self._reporter.schedule.status.rehearsals}
        return tuple(known.get(name, BackupRehearsal(project=name)) for name in sorted(every))

    async def _rehearse(
        self, last: BackupRehearsal, every: Mapping[str, Sequence[Saved]], sample_bytes: int
    ) -> None:
        """Rehearse so many bytes of a project, or all for 0, and report the result."""
        result = evolve(last, not_run=f"it took longer than {SAMPLE_S:.0f} s")
        try:
            with trio.move_on_after(SAMPLE_S if sample_bytes else math.inf):
                result = await self._restore(last.project, every[last.project], sample_bytes)
        except EdgekError as error:
            result = evolve(last, not_run=shown(str(error)))
        except Exception as error:  # It must not keep the next backup from being made.
            log.exception("offsite.bug key=%s", self._reporter.schedule.key)
            result = evolve(last, not_run=f"{type(error).__name__}; see the agent's log")
        results = (
            result if each.project == last.project else each for each in self._results(every)
        )
        await self._reporter.report(rehearsals=tuple(results), progress=None)

    async def _restore(
        self, project: str, parts: Sequence[Saved], sample_bytes: int
    ) -> BackupRehearsal:
        """Raises an EdgekError if the rehearsal cannot run."""
        reporter = self._reporter
        files = total_files = 0
        skipped = list[str]()
        for part in parts:
            if projects.is_reverting(project, reporter.cache.snapshot):
                raise Conflict("a restore is running")
            title = f"claim {part.get('claim')}"
            share_bytes = (sample_bytes or SAMPLE_BYTES) // len(parts)
            show = partial(reporter.show, f"rehearsal of {project}")
            await show(0, 0)
            try:
                found = await self._hosts.rehearse(
                    reporter.schedule, part, share_bytes, show, tries_all=not sample_bytes
                )
            except EdgekError as error:
                if error.facts.get("restore") not in _FINDINGS:
                    raise
                problem = shown(f"{title}: {error}")
                return BackupRehearsal(project=project, time=reporter.now(), problem=problem)
            files += found["files"]
            total_files += found["total_files"]
            if found["skipped"]:
                skipped.append(f"{title}: {found['skipped']}")
        return BackupRehearsal(
            project=project,
            time=reporter.now(),
            files=files,
            total_files=total_files,
            skipped="; ".join(skipped[: remarks.FILES_NAMED_MAX]) or None,
        )
