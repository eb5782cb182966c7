"""One try at completing a run of a BackupSchedule.

It reads the objects, has each node send its sources in turn, and writes a point in time for all
that was saved. The status names the snapshots that are done, so the next try goes on from there,
also after a restart or a change of the schedule's node.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from urllib.parse import unquote

import trio

from edgek.api.kinds.backupschedule import (
    AWAITED,
    CLEANUP_PROBLEM,
    FAILED,
    NO_FILES,
    PARTIAL,
    REMEDY,
    SAVED,
    SAVED_PATHS,
    SUCCEEDED,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.saved_path import SavedPath
from edgek.controllers.storage import emptied
from edgek.errors import EdgekError, RepositoryMissing, Unavailable
from edgek.storage.backup import cleanup
from edgek.storage.backup.cleanup import Cleanup
from edgek.storage.backup.context import Job
from edgek.storage.backup.hosts import Hosts
from edgek.storage.backup.parts import Parts
from edgek.storage.backup.rehearsals import Rehearsals
from edgek.storage.backup.run import Run, Source
from edgek.storage.backup.status import Reporter, listed
from edgek.storage.backup.turns import RepositoryLost, Turns
from edgek.storage.offsite import layout, remarks, sender
from edgek.storage.offsite.layout import Saved
from edgek.util.safe_text import shown

log = logging.getLogger(__name__)

STEP_S = 86400.0  # after which the sending, or the check and removal, are interrupted
ROUNDS_MAX = 12  # in which a run takes the objects again, because a project has changed
CHANGED_S = 10.0  # between those rounds
# In the status's facts, if the run follows a rollback or a restore: the tags that name the restored
# projects, or "true" in a status that an older release has stored.
EXTRA = "extra"


class Attempt:
    """Tries once, and records Succeeded, Partial or Failed in the status."""

    def __init__(self, reporter: Reporter, hosts: Hosts, large: set[str]) -> None:
        """`large` is passed on to `Turns`, and is shared by the attempts of a schedule."""
        self._reporter = reporter
        self._hosts = hosts
        self._turns = Turns(
            large, self._report_failure, lambda: hosts.listing(reporter.schedule), reporter.cache
        )
        self._cleanup: Cleanup | None = None  # once the repository has opened
        self._problems = list[str]()
        self._awaited = dict[str, set[str]]()  # what it lacks, and the hosts that are off with it
        self._full = set[str]()  # the `Source.unit` of each that found it full; "" for all else

    async def run(self) -> None:
        """Save what is missing, and then check the repository and remove what has expired."""
        reporter = self._reporter
        # An extra run may skip the check, but must not clear a problem that only the check finds.
        skips_cleanup = reporter.fact(EXTRA) and not reporter.schedule.status.problems
        await self._step(self._back_up)
        if self._cleanup and self._full:
            await self._step(partial(self._try_with_more_room, self._cleanup))
        has_saved_all = not (self._problems or self._awaited)
        if self._cleanup and not (self._full or skips_cleanup):
            await self._step(partial(self._cleanup.run, is_complete=not self._problems))
        cleanup_problem = listed(self._problems)[0] if has_saved_all and self._problems else ""
        if self._cleanup and not (self._full or reporter.fact(EXTRA)):
            with suppress(EdgekError):  # Without a listing, the next run rehearses.
                await Rehearsals(reporter, self._hosts).when_due(await self._cleanup.own_listing())
        key = reporter.schedule.key
        awaited = " ".join(sorted({host for hosts in self._awaited.values() for host in hosts}))
        reporter.remember({AWAITED: awaited, CLEANUP_PROBLEM: cleanup_problem})
        if awaited and not self._problems:
            log.info("offsite.partial key=%s awaited=%s", key, awaited)
            await reporter.report({REMEDY: ""}, phase=PARTIAL, problems=())
            return
        if not self._problems:
            log.info("offsite.succeeded key=%s point=%s", key, reporter.schedule.status.point)
            await reporter.report({REMEDY: ""}, phase=SUCCEEDED, problems=(), sent=())
            return
        log.warning("offsite.failed key=%s error=%s", key, shown(self._problems[0]))
        facts = {} if self._full else {REMEDY: ""}
        await reporter.report(facts, phase=FAILED, problems=listed(self._problems), progress=None)
        if self._cleanup and self._full:
            await self._step(self._cleanup.advise)

    async def _step(self, step: Callable[[], Awaitable[None]]) -> None:
        """Run a step for up to a day, and note its problem. After a failure other than a full
        repository, nothing is checked or removed."""
        me = self._reporter.me
        with trio.move_on_after(STEP_S) as limit:
            try:
                await step()
            except EdgekError as error:
                if not (self._full and sender.is_full(error)):  # That is said once.
                    self._problems.append(f"on node {me}: {error}")
                if sender.is_full(error):
                    self._full.add("")
                else:
                    self._cleanup = None
            except RepositoryLost as lost:
                self._problems.append(f"on node {me}: {lost.error}")
                self._cleanup = None
            except Exception as error:  # A repository must not stop one agent after another.
                log.exception("offsite.bug key=%s", self._reporter.schedule.key)
                self._problems.insert(0, f"{type(error).__name__}; see the log of node {me}")
                self._cleanup = None
        if limit.cancelled_caught:
            self._problems.append("it has taken a day, and is continued")

    async def _try_with_more_room(self, repository: Cleanup) -> None:
        """Remove what has expired from a full repository, and save the rest at once."""
        if await repository.make_room(holds_up_others=len(self._full) > 1):
            self._problems.clear()
            self._full.clear()
            await self._back_up()

    async def _report_failure(self, source: Source, error: EdgekError) -> None:
        """Put a source's failure into the status before the attempt ends, which may take hours."""
        told = self._reporter.schedule.status.problems
        if not any(problem.startswith(shown(source.problem(""))) for problem in told):
            await self._reporter.report(problems=listed([*told, source.problem(error)]))

    async def _back_up(self) -> None:
        """Send the sources that are not saved yet, and write the point in time. If some are large,
        the others first get a partial point."""
        try:
            sent = self._reporter.schedule.status.sent
            run, parts, saved = await self._send(is_limited=True)
            if parts.has_postponed():
                if self._reporter.schedule.status.sent != sent:
                    await self._write_point(run, parts, saved)
                run, parts, saved = await self._send(is_limited=False)
        finally:
            if self._turns.has_left_data:
                self._reporter.remember({cleanup.INTERRUPTED: str(int(self._reporter.wall()))})
        self._awaited = parts.awaited(run.sources) | run.awaited_images
        self._problems += (each for each in run.missing(parts.errors) if each not in self._awaited)
        full = {name for name, error in parts.errors.items() if sender.is_full(error)}
        self._full = {source.unit() for source in run.sources if source.tags[0] in full}
        if self._problems:
            await self._reporter.report(problems=listed(self._problems))
        await self._write_point(run, parts, saved)
        if not self._problems:
            await self._confirm()

    async def _send(self, *, is_limited: bool) -> tuple[Run, Parts, list[Saved]]:
        """Read the objects and send the sources, again if a project changes in between. Also return
        the snapshots that the repository had before.

        While a restore or a rollback replaces a project's data, this waits for about two minutes,
        and then goes on without that project."""
        reporter = self._reporter
        for left in reversed(range(ROUNDS_MAX)):
            await reporter.until_allowed()
            saved = await self._open()
            run = Run(reporter.schedule, await self._hosts.contents(), reporter.cache.snapshot)
            self._cleanup = Cleanup(reporter, self._hosts, run)
            await self._cleanup.repair_index()
            self._turns.is_limited = is_limited and len({s.unit() for s in run.sources}) > 1
            job = Job(schedule=reporter.schedule.key.name, tags=",".join(run.tags))
            parts = Parts(self._hosts, job, run.own(saved), reporter, self._turns)
            await parts.send(run.sources, run.versions)
            if not (left and parts.has_project_changed()):
                break
            await trio.sleep(CHANGED_S)
        await reporter.end_progress()
        return run, parts, saved

    async def _open(self) -> list[Saved]:
        """Return the repository's snapshots, and create the repository at the first run only. A
        repository that is gone later may be on an absent disk, and so may a missing directory."""
        schedule = self._reporter.schedule
        repository = schedule.spec.repository
        saved = list[Saved]()
        try:
            saved = await self._hosts.listing(schedule)
        except RepositoryMissing:
            if schedule.status.repository == repository:
                raise
            await self._hosts.restic(schedule, "init")
        if schedule.status.repository != repository:  # The status is about the former one.
            await self._reporter.report(
                dict.fromkeys(cleanup.FACTS, ""),
                repository=repository,
                last_success_time=None,
                last_check_time=None,
                rehearsals=(),
            )
        return saved

    async def _write_point(self, run: Run, parts: Parts, saved: Sequence[Saved]) -> None:
        """Write the point in time, unless an earlier attempt has written the same."""
        reporter = self._reporter
        ids = set(parts.ids.values())
        # The repository tells the instants, which volumes are empty, and what the paths lack.
        if (run.versions or reporter.schedule.spec.paths) and ids - {each.id for each in saved}:
            saved = await self._hosts.listing(reporter.schedule)
        if run.versions:
            await self._mark_emptied(run.own(saved), ids)
        run.note_paths([each for each in saved if each.id in ids])
        facts = run.missing(parts.errors)
        marks = run.marks(parts.ids, facts)
        if reporter.fact(EXTRA):
            marks.append(layout.EXTRA)
        marks += (tag for tag in reporter.fact(EXTRA).split() if tag.startswith(layout.RESTORED))
        same = (each for each in run.own(saved) if each.id == reporter.schedule.status.point)
        if any(set(marks) == set(each.tags[len(run.tags) :]) for each in same):
            return
        lines = run.lines(parts.ids, facts, saved)
        point = await self._hosts.put(reporter.schedule, ",".join((*run.tags, *marks)), lines)
        await reporter.report({"emptyPaths": ""}, point=point, warnings=listed(run.warnings()))

    async def _mark_emptied(self, saved: Sequence[Saved], ids: Collection[str]) -> None:
        """Report on each claim that had files in its last backup, and has none in the new one."""
        reporter = self._reporter
        for part, before, point in layout.emptied(saved, ids):
            namespace, _, name = part.get("claim").partition("/")
            claim = reporter.cache.snapshot.get(PersistentVolumeClaim, namespace, name)
            # A replica, or an earlier attempt, may have noted it already.
            if claim is None or any(since > before.time for since in cleanup.emptied_after(claim)):
                continue
            if writes := emptied.report(claim, before.time, part.time, point=point.id):
                await reporter.store.commit(writes)

    async def _confirm(self) -> None:
        """Record the outcome, if the repository has the new point and all its snapshots."""
        assert self._cleanup is not None
        reporter = self._reporter
        status = reporter.schedule.status
        saved = await self._cleanup.own_listing()
        new = next((p for p in layout.points(saved) if p.saved.id == status.point), None)
        if new is None or not new.has_named_parts():
            await reporter.report(point=None)
            raise Unavailable("the repository lacks snapshots that have just been sent to it")
        paths = (unquote(part.get("path")) for part in new.parts if layout.EMPTY in part.tags)
        empty = [path for path in paths if path]
        notes = [f"the last backup lacks {each}" for each in self._awaited]
        notes += (f"path {path} {NO_FILES}" for path in empty)
        warnings = dict.fromkeys((*notes, *status.warnings))
        reporter.remember({"emptyPaths": "\n".join(listed(empty))})
        report = partial(
            reporter.report,
            warnings=listed([*warnings]),
            changing=listed([*filter(None, map(remarks.changing_note, new.parts))]),
            unwatched=listed([*filter(None, map(remarks.unwatched_note, new.parts))]),
        )
        if not new.complete:
            await report()
            return
        held = (part.get("origin").partition(":")[0] or part.get("path") for part in new.parts)
        time = int(new.saved.time)
        of_paths = (SavedPath.from_tags(part.tags) for part in new.parts if part.get("path"))
        facts = {
            cleanup.INTERRUPTED: "",
            SAVED: " ".join((str(time), *held)),
            SAVED_PATHS: "\n".join((str(time), *(" ".join(each.tags()) for each in of_paths))),
        }
        await report(facts, last_success_time=times.from_epoch(time))
