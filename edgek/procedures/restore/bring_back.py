"""Brings a project that was deleted, or whose data is lost, back from a backup onto this host.

Root first prepares its folder and grants, so that the data is fetched onto that folder's disk.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from typing import NamedTuple

from edgek.api.answers.projects import BringBackPlan, Point
from edgek.api.document import Doc
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.client import caller
from edgek.client.console import Choice, Console, Noting, Question, require_consent, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.routes.backups import RepositoryAccess
from edgek.client.watching import Deadline
from edgek.procedures import local_time, points, readiness
from edgek.procedures.backups import restore
from edgek.procedures.backups.repository import Repository
from edgek.procedures.homes import home
from edgek.procedures.move import planning, report, running
from edgek.procedures.restore import newer_data
from edgek.procedures.restore.options import RestoreOptions


class PlannedBringBack(NamedTuple):
    answer: BringBackPlan
    options: RestoreOptions
    former_folder: str = ""
    target: home.HomeHost | None = None  # Both are None if the project gets no folder.
    root: home.HomePlan | None = None
    trashed: Sequence[newer_data.Trashed] = ()  # They take the place of the backup's data.

    @property
    def path(self) -> str:
        return self.root.path if self.root else ""

    def lines(self) -> list[str]:
        return [*_plan_lines(self.answer, self.trashed), *(self.root.lines if self.root else ())]

    def document(self) -> Doc:
        return {**self.answer, "home": self.root.document() if self.root else None}


def plan(
    stack: ExitStack,
    client: Client,
    answer: BringBackPlan,
    options: RestoreOptions,
    console: Console,
) -> PlannedBringBack:
    """Add the project's folder, and any newer data, to the agent's plan. Raises Failure."""
    planned = _with_home(stack, client, answer, options, console)
    if not answer["isDeleted"]:
        return planned
    found = list(newer_data.in_trash(client, planned.answer))
    if planned.answer["intactClaims"]:  # The trash is of the same moment as the chosen folders.
        return planned._replace(trashed=found)
    if not found and options.surviving == newer_data.KEEP:
        message = f"nothing was changed: {options.project} has left no newer data within reach"
        raise Failure(message, "see `edgek volume trash`; to take the backup, omit --surviving")
    if found and newer_data.wants_trash(answer, found, options, console):
        return planned._replace(trashed=found)
    return planned


def _with_home(
    stack: ExitStack,
    client: Client,
    answer: BringBackPlan,
    options: RestoreOptions,
    console: Console,
) -> PlannedBringBack:
    from edgek.procedures.homes import portability

    project = answer["project"]
    if answer["isDeleted"]:
        record, docs = _saved(client, answer, console)
    else:
        record, docs = projects.recorded_files(client, project), home.objects(client, project)
    if not (record and record.folder and (record.by_administrator or options.to)):
        return PlannedBringBack(answer, options)
    target = home.reach(stack, client, console, answer["node"])
    former = answer["lostNodes"][0] if answer["lostNodes"] else answer["node"]
    root = home.plan(
        target,
        record,
        options.to or "",
        docs,
        needs_bytes=2 * (answer["point"]["sizeBytes"] or 0),  # as it arrives, and in its place
        former_disk="" if options.to else home.disk_of(client, former, record.folder),
        writes=lambda _name, _state: False,  # The files follow the data, which may have them.
    )
    if root.changed_at() and answer["isDeleted"]:
        newer_data.require_folders(client, answer, record, target, root, options, console)
        intact = [it["metadata"]["name"] for it in docs if home.data_path(it) in root.changed_at()]
        lost = [claim for claim in answer["claims"] if claim["name"] not in intact]
        answer = {**answer, "claims": lost, "intactClaims": intact}
    obstacles = portability.obstacles(record, {record.folder: root.path})
    root.lines.extend(obstacle.warning(project) for obstacle in obstacles)
    return PlannedBringBack(answer, options, record.folder, target, root)


def _saved(
    client: Client, plan: BringBackPlan, console: Console
) -> tuple[ProjectRecord | None, list[Doc]]:
    """Return the record of the project's files, and its workloads and claims, from the backup."""
    point = plan["point"]
    backup = Repository(client, RepositoryAccess(point["schedule"]), console).contents(
        _id_of(point)
    )
    key = project_record.key_of(plan["project"])
    record = None
    for doc in backup.objects:
        if (doc["kind"], doc["metadata"].get("namespace"), doc["metadata"]["name"]) == key:
            record = project_record.decode(doc["data"])
    own = (doc for doc in backup.objects if doc["metadata"].get("namespace") == plan["project"])
    return record, [doc for doc in own if doc["kind"] in home.KINDS]


def _id_of(point: Point) -> str:
    return point["name"].removeprefix("backup-")


def run(
    client: Client, plan: PlannedBringBack, console: Console, timeout_s: float
) -> report.MoveResult:
    """Ask, bring the project back, and return the result of its move into its folder.

    Raises Failure, but leaves it to the caller to judge the services that are not ready."""
    _confirm(plan, console)
    if plan.target and plan.root:
        say_lines(console, home.prepare(plan.target, plan.root, client))
    deadline = Deadline(timeout_s)
    if plan.answer["isDeleted"]:
        _restore_namespace(client, plan, Noting(console))
    else:
        _replace_lost_data(client, plan, console)
    try:
        readiness.await_data(client, plan.answer["project"], deadline)
        newer_data.await_folders(client, plan.answer)
        # With intact folders, the services should not run on the backup's data in between.
        if not (plan.trashed and plan.answer["intactClaims"]):
            result = _make_home(client, plan, console, deadline)
    finally:
        say_lines(console, _result_lines(plan.answer))
    if not plan.trashed:
        return result
    newer_data.recover(plan.answer["project"], plan.trashed)
    say_lines(console, (f"{each.claim} now has the data of {each.id}." for each in plan.trashed))
    say_lines(console, _replaced_lines(plan.answer["project"]))
    deadline = Deadline(timeout_s)
    # Another host may have made the switch, of which this one has yet to learn.
    readiness.await_data(client, plan.answer["project"], deadline)
    return _make_home(client, plan, console, deadline)


def _confirm(plan: PlannedBringBack, console: Console) -> None:
    """Ask whether to go on. Raises Failure."""
    if not asks_whether_off(plan, console):
        require_consent(console, yes=plan.options.yes)


def asks_whether_off(plan: PlannedBringBack, console: Console) -> bool:
    """Have a person say that the lost host is off, which --yes does not. Return False if that is no
    question. Raises Undecided."""
    options = plan.options
    nodes = " and ".join(plan.answer["mayBeRunning"])
    if options.force or not nodes:
        return False
    facts = [
        f"{nodes} may still run {options.project}.",
        "A host that is only cut off goes on running its projects, so make sure that it is off.",
    ]
    go_on = Choice("1", f"go on, because {nodes} is switched off", caller.current.again("--force"))
    options.decide(console, Question(facts, [go_on]))
    return True


def _restore_namespace(client: Client, plan: PlannedBringBack, console: Console) -> None:
    """Do what `edgek restore -n` does, but leave the folders of the intact claims as they are."""
    project, point = plan.answer["project"], plan.answer["point"]
    moves = {plan.former_folder: plan.path} if plan.root and plan.options.to else {}
    source, kept, node = (
        RepositoryAccess(point["schedule"]),
        plan.answer["intactClaims"],
        plan.answer["node"],
    )
    wanted = restore.BackupRestoreOptions(
        source, _id_of(point), project, moves=moves, kept=kept, node=node
    )
    restore.run(client, restore.plan(client, wanted, console), console)


def _replace_lost_data(client: Client, plan: PlannedBringBack, console: Console) -> None:
    """Give the lost claims the backup's data, unless their host has returned meanwhile."""
    project = plan.answer["project"]
    point = plan.answer["point"]["name"]
    present = projects.plan_restore(client, project, point, node=plan.answer["node"])
    if "lostNodes" not in present:
        raise Failure(f"nothing was changed: the data of {project} is within reach")
    projects.begin_restore(client, present, console, path=plan.path)


def _make_home(
    client: Client, plan: PlannedBringBack, console: Console, deadline: Deadline
) -> report.MoveResult:
    """Move the data into the project's folder. Raises Failure."""
    to = planning.MoveOptions(plan.answer["project"], plan.answer["node"], plan.path)
    try:
        result = running.run(client, planning.plan_on(client, to, plan.target), console, deadline)
    except Failure as failure:
        place = shlex.quote(f"{to.node}:{to.path}" if to.path else to.node)
        hint = f"{failure.hint}; then run: edgek project move {to.project} {place}".lstrip("; ")
        raise Failure(f"{to.project} has no home yet: {failure.message}", hint) from None
    say_lines(console, report.result_lines(result))
    return result


def _plan_lines(plan: BringBackPlan, trashed: Sequence[newer_data.Trashed]) -> Iterator[str]:
    project = plan["project"]
    point = plan["point"]
    if plan["isDeleted"]:
        yield f"{project} has been deleted."
    else:
        what = "Some data" if plan["intactClaims"] else "The data"
        yield f"{what} of {project} on {' and '.join(plan['lostNodes'])} is out of reach."
    yield f"This brings it back on {plan['node']} from {points.title(point)}:"
    times = {each.claim: local_time.show(each.time) for each in trashed}
    for claim in plan["claims"]:
        place, time = claim["folder"] or f"volume {claim['name']}", times.get(claim["name"])
        outcome = f"it then gets its data of {time} from the trash" if time else ""
        yield f"  {place}: {outcome or 'everything written since then is lost'}"
    for name in plan["intactClaims"]:
        yield f"  volume {name}: it is intact, and keeps its present data, which is newer"
    yield from (f"  {points.change_line(change)}" for change in plan["changes"])
    yield from (f"  {note}" for note in plan["notes"])
    if not (plan["intactClaims"] or trashed):
        yield from points.outcome_lines(project, point)
    yield from points.cautions(point)
    if not plan["isDeleted"]:
        yield "Its Compose files are those of the last apply. The lost volumes are kept."
    for node in plan["mayBeRunning"]:
        yield f"Until {node} returns, nothing waits for it, also after a reboot."


def _result_lines(plan: BringBackPlan) -> Iterator[str]:
    project = plan["project"]
    point = plan["point"]
    what = f"The lost data of {project}" if plan["intactClaims"] else project
    yield f"{what} is back at {local_time.show(point['takenAt'])}, on {plan['node']}."
    if plan["intactClaims"] and not plan["isDeleted"]:
        command = f"edgek project restore {project} {point['name']}"
        yield f"To put {', '.join(plan['intactClaims'])} back to that time too, run: {command}"
    if not plan["isDeleted"]:
        yield f"To accept the loss of later writes, run: edgek project dismiss {project}"


def _replaced_lines(project: str) -> Iterator[str]:
    """The replaced copies are dated now, so they look newer than the data that replaced them."""
    yield "The replaced copies have only the backup and what was written during this restore."
    yield f"`edgek status` reports them until you run: edgek project dismiss {project}"
