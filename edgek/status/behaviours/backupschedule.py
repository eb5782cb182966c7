"""BackupSchedules. `edgek.storage.backup.schedules` writes the status on the home node."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import parsed_texts
from edgek.api.answers.backups import outcome
from edgek.api.kinds.backupschedule import (
    FOLDERS,
    KIT_REPOSITORY,
    NO_FILES,
    PARTIAL,
    REMEDY,
    RUN_NOW,
    RUNNING,
    BackupRehearsal,
    BackupSchedule,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command, Expanded, Step, edgek, remedy_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Explanation,
    Verdict,
    named,
)
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.hosts.absences import way_on
from edgek.status.explain.loops import Action, ControlLoop
from edgek.status.printers.ages import human
from edgek.status.printers.tables import AGE, NAME, Column, at
from edgek.util.classes import evolve
from edgek.util.humanize import counted

# Part-time hosts may prevent a complete backup for this long without a warning.
INCOMPLETE_S = 7 * 86400.0
_AFTER_REHEARSAL = Step(
    "repair the repository as `edgek help backup` says, and then run", edgek("protect", "--check")
)


def _protect_or(otherwise: Command, schedule: BackupSchedule, snapshot: Snapshot) -> Command:
    """The owner of a Compose project starts and resumes backups with `edgek protect`."""
    if any(wording.has_compose(snapshot, name) for name in schedule.spec.namespaces or (None,)):
        return edgek("protect", "--to", schedule.spec.repository)
    return otherwise


def _told(schedule: BackupSchedule, rest: str, *, start: str = "The backups") -> Explanation:
    last = "No backup there is complete yet."
    if time := schedule.status.last_success_time:
        last = f"The last complete backup there is of {times.to_wire(time)}."
    return Explanation(f"{start} to {schedule.spec.repository} {rest}", last)


def _failed(schedule: BackupSchedule, snapshot: Snapshot) -> Verdict:
    status, is_complete = schedule.status, schedule.status.has_only_cleanup_failed()
    failure, advice, output = parsed_texts.backup_problem(status.problems[0])
    run_now = command("annotate", schedule.key, RUN_NOW, "--overwrite")
    again = _protect_or(run_now, schedule, snapshot)
    if source := parsed_texts.unsaved_claim(failure):
        title = wording.claim_title(source["namespace"], source["name"], snapshot)
        failure = f"{title} of {source['namespace']} on host {source['node']}: {source['error']}"
    ways = [advice or "remove the cause"]
    if parsed_texts.is_full_repository(failure):
        ways = ["give it more room", "choose a larger one with `edgek protect --to`"]
    steps = [Step(ways[0], then=Step("back up at once with", again)), *map(Step, ways[1:])]
    if all(map(parsed_texts.is_locked_out, status.problems)):
        steps = [Step(f"{advice}. edgek then goes on by itself")]
    if room := status.facts.get(REMEDY):
        steps.append(Step(room))
    more = f" (and {len(status.problems) - 1} more)" if status.problems[1:] else ""
    told = _told(schedule, outcome(failure, is_complete=is_complete) + more, start="The backup")
    told = Explanation(told.happened, f"{told.now} edgek keeps trying.", tuple(output.splitlines()))
    reason = f"the backup {outcome(status.problems[0], is_complete=is_complete)}{more}"
    return Verdict(UNSETTLED, reason, remedy=steps, told=told)


def _settled(schedule: BackupSchedule, snapshot: Snapshot, now: float) -> Verdict:
    status, waiting = schedule.status, home.waiting(schedule, snapshot)
    leader = home.home_of(schedule, snapshot) if waiting else ""
    held = _told(schedule, f"wait for host {leader}") if leader in snapshot.presence.away else None
    if schedule.spec.suspend:
        patch = command("patch", schedule.key, "-p", '{"spec": {"suspend": false}}')
        step = Step("resume with", _protect_or(patch, schedule, snapshot))
        told = _told(schedule, "are suspended")
        caution = Caution("it is suspended, and saves nothing", str(patch), steps=step, told=told)
        return Verdict(SETTLED, warnings=(caution,))
    if schedule.is_requested() and not waiting:
        return Verdict(SETTLING, "a run is starting")
    if status.problems:
        return _failed(schedule, snapshot)
    due = schedule.next_run(now)
    if is_stopped := bool(waiting and status.phase == RUNNING):
        due = times.to_epoch(status.start_time) if status.start_time else due
    if (left_s := due + PATIENCE_S - now) <= 0:
        cause = "the one before has not ended" if status.phase == RUNNING else "no node began it"
        reason = f"the run of {times.epoch_to_wire(due)} was missed: {waiting or cause}"
        less = Step("run it less often"), Step("save less")
        ways = way_on(schedule, snapshot, "host" if held else "node") if waiting else less
        told = held or _told(schedule, f"have missed the run of {times.epoch_to_wire(due)}")
        return Verdict(UNSETTLED, reason, -left_s, remedy=ways, told=told)
    if failed := [each for each in status.rehearsals if each.problem]:
        more = f" (and {counted(len(failed) - 1, 'more project')})" if failed[1:] else ""
        reason = f"the backup of {failed[0].project} did not come back in a rehearsal{more}"
        return Verdict(UNSETTLED, f"{reason}: {failed[0].problem}", remedy=_AFTER_REHEARSAL)
    if is_stopped or schedule.is_requested() or (status.phase == RUNNING and status.requested):
        return Verdict(SETTLING, waiting or "a run is in progress", changes_in_s=left_s, told=held)
    if (selector := schedule.spec.selector) is not None and not any(
        snapshot.list(PersistentVolumeClaim, namespace, selector)
        for namespace in schedule.spec.namespaces or (None,)
    ):
        remedy = "label the claims that `edgek get pvc -A` lists, or correct or remove the selector"
        reason = "no claim matches spec.selector, so it saves no volume"
        return Verdict(UNSETTLED, reason, remedy=remedy)
    cautions = list(_warnings(schedule, waiting, held, snapshot))
    reason = ""
    if status.phase == PARTIAL:
        hosts = named("host", status.awaited_hosts())
        reason = f"the last backup lacks what is on the part-time {hosts}"
        last = status.last_success_time
        if last is None or now - times.to_epoch(last) > INCOMPLETE_S:
            since = f"since {times.to_wire(last)}" if last else "yet"
            remedy = f"switch {hosts} on, and the rest is saved by itself"
            cautions.append(Caution(f"{reason}, and none has been complete {since}", remedy))
    return Verdict(SETTLED, reason, changes_in_s=left_s, warnings=tuple(cautions))


def _warnings(
    schedule: BackupSchedule, waiting: str, held: Explanation | None, snapshot: Snapshot
) -> Iterator[Caution]:
    remedy = "mount its disk; if it is meant to be empty, create any file in it"
    for path in schedule.status.empty_paths():
        yield Caution(f"path {path} {NO_FILES}", remedy)
    yield from _outdated_kit(schedule, snapshot)
    if waiting:
        released = remedy_of(way_on(schedule, snapshot))
        # The message about an absent host has the next step.
        steps = [evolve(step, is_choice=bool(held)) for step in way_on(schedule, snapshot, "host")]
        yield Caution(f"its next run is {waiting}", released, steps=steps, told=held)
    if FOLDERS not in schedule.metadata.annotations:
        yield from _without_folders(schedule, snapshot)


def _outdated_kit(schedule: BackupSchedule, snapshot: Snapshot) -> Iterator[Caution]:
    """Warn if the repository was changed after its kit was written."""
    secret = snapshot.find(schedule.spec.secret())
    named = secret.metadata.annotations.get(KIT_REPOSITORY) if secret else None
    repository = schedule.spec.repository
    if named not in (None, repository):
        file = f"edgek-kit-{schedule.key.name}-{schedule.metadata.generation}.txt"
        write = edgek("protect", "--to", repository, "--kit", Expanded(f"~/{file}"))
        text = f"its recovery kit names {named}, and so finds none of the backups at {repository}"
        yield Caution(text, f"write a new kit: {write}", steps=Step("write a new kit:", write))


def _without_folders(schedule: BackupSchedule, snapshot: Snapshot) -> Iterator[Caution]:
    from edgek.controllers.storage import places

    gaps = (place for place, as_path in places.gaps_of(schedule, snapshot) if not as_path)
    if lacking := [p for p in gaps if p.is_data() and places.inclusion(p, schedule)]:
        more = f" and {len(lacking) - 1} more" if lacking[1:] else ""
        text = f"it saves no folders, and so lacks {lacking[0].title()}{more}"
        include = schedule.folders_command()
        step = Step("include them with", Command((Expanded(include),)))
        told = _told(schedule, f"save no folders, and so lack {lacking[0].path}{more}")
        yield Caution(text, include, steps=step, told=told)


def _why(schedule: BackupSchedule, snapshot: Snapshot, now: float) -> Iterator[str]:
    from edgek.controllers.storage import places

    spec, status = schedule.spec, schedule.status
    if not spec.suspend:
        node, due = home.home_of(schedule, snapshot), times.epoch_to_wire(schedule.next_run(now))
        yield f"node {node} leads the runs to {spec.repository}; the next is due at {due}"
    success, check = status.last_success_time, status.last_check_time
    yield f"last successful backup: {times.to_wire(success) if success else 'none'}"
    yield f"data last read back: {times.to_wire(check) if check else 'never'}"
    yield from (_rehearsed(each, now) for each in status.rehearsals)
    if not status.rehearsals:
        yield "no backup has been rehearsed yet"
    yield from (*status.changing, *status.unwatched)
    gaps = (places.lack(schedule, *gap) for gap in places.gaps_of(schedule, snapshot))
    yield from dict.fromkeys((*status.problems[1:], *gaps, *status.warnings))


def _rehearsed(last: BackupRehearsal, now: float) -> str:
    parts = []
    if last.time:
        found = f"restored and compared {last.files or 0:,} of {last.total_files or 0:,} files"
        age = human(max(0, int(now - times.to_epoch(last.time))))
        parts.append(f"{age} ago, " + (f"failed: {last.problem}" if last.problem else found))
    if last.skipped:
        parts.append(f"a restore skips this metadata: {last.skipped}")
    if last.not_run:
        parts.append(f"the latest could not run: {last.not_run}")
    return f"rehearsal of {last.project}: {'; '.join(parts) or 'none yet'}"


def _loop(schedule: BackupSchedule, _snapshot: Snapshot, _now: float) -> ControlLoop:
    spec, phase, last = schedule.spec, schedule.status.phase, schedule.status.last_success_time
    desired = "suspended" if spec.suspend else f"a backup at {spec.schedule}"
    action = Action("Made a backup", times.to_epoch(last)) if last else None
    return ControlLoop(desired, f"last run: {(phase or 'none').lower()}", spec.repository, action)


BACKUP_SCHEDULE = Behaviour(
    kind=BackupSchedule,
    settled=_settled,
    why=_why,
    loop=_loop,
    columns=(
        NAME,
        Column("Schedule", at("spec", "schedule")),
        Column("Repository", at("spec", "repository")),
        Column("Suspend", lambda doc, _: str(bool(doc.get("spec", {}).get("suspend")))),
        Column("Last Run", at("status", "phase")),
        Column("Last Success", at("status", "lastSuccessTime")),
        AGE,
    ),
)
