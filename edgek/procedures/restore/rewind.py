"""Restores a project whose data is within reach, and says how to undo that."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple, NotRequired, TypedDict

from edgek.api.answers.projects import (
    CancelledRestore,
    FileChanges,
    Point,
    RewindPlan,
    StuckRestore,
    is_restored,
)
from edgek.client import following
from edgek.client.console import Console, require_consent, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.watching import Deadline
from edgek.procedures import local_time, points, readiness
from edgek.procedures.points import workload_title
from edgek.procedures.restore import missing_images, own_files
from edgek.procedures.restore.options import RestoreOptions
from edgek.util.humanize import binary_size, counted

DIFFERENCES_MAX = 12  # lines in the text


class PlannedRewind(NamedTuple):
    answer: RewindPlan
    options: RestoreOptions

    @property
    def is_repeated(self) -> bool:
        """Whoever repeats --before-update wants the update undone, and to keep the writes since."""
        return not self.options.point and self.options.at is None and _is_done(self.answer)

    def lines(self) -> Iterator[str]:
        project = self.answer["project"]
        point = self.answer["point"]["name"]
        if self.is_repeated:
            yield f"The last update of {project} is already undone."
            yield f"To rewind its data once more, run: {_command(project, point)}"
        elif self.answer["request"]:
            yield f"The restore of {project} to {point} is already under way."
        else:
            yield from _plan_lines(self.answer, discards=self.options.discards)

    def document(self) -> RewindPlan:
        return self.answer


class RewindResult(TypedDict):
    project: str
    point: Point
    alreadyRestored: bool
    fetchedAs: NotRequired[str]  # the local copy of a replica or a backup
    confirmed: bool  # It needs no dismissal.
    undoPoint: str
    undoCommand: str
    notes: list[str]
    differences: list[str]
    missingFiles: list[str]
    files: NotRequired[FileChanges]  # as counted for the plan
    changesVersions: NotRequired[bool]


class Restored(NamedTuple):
    """The data is back, and the services are starting."""

    result: RewindResult
    request: str
    deadline: Deadline
    lacks_image: bool


def run(client: Client, plan: PlannedRewind, console: Console, timeout_s: float) -> Restored:
    """Ask the person, and wait until the data is back. `await_ready` follows. Raises Failure."""
    answer = plan.answer
    project = answer["project"]
    request = answer["doneRequest"] if plan.is_repeated else answer["request"]
    files = None
    if not request:
        begun = _begin(client, plan, console)
        request, files = begun["request"], begun.get("files")
    if files and not answer.get("files"):
        say_lines(console, [_forecast(files, answer["point"])])
    deadline = Deadline(timeout_s)
    hint = f"to follow it, run this again; to give it up: {_command(project, '--cancel')}"
    state = projects.follow_request(client, project, request, console, hint, deadline)
    unready = {service["workload"] for service in state["unready"]}
    waiting = [each for each in answer.get("missingImages", ()) if each["workload"] in unready]
    local = answer["point"].copy()
    if "fetch" in answer:
        local["name"] = answer["fetch"]["point"]
    result: RewindResult = {
        "project": project,
        "point": answer["point"],
        "alreadyRestored": plan.is_repeated,
        "confirmed": state["confirmed"],
        "undoPoint": state["point"],
        "undoCommand": _command(project, state["point"]) if state["point"] else "",
        "notes": [*state["notes"], *missing_images.ways_out(answer, waiting)],
        "differences": own_files.differences(client, project, local),
        "missingFiles": own_files.missing(client, project, local),
    }
    if "fetch" in answer:
        result["fetchedAs"] = local["name"]
    if files:
        result["files"] = files
        result["changesVersions"] = bool(answer["changes"])
    return Restored(result, request, deadline, lacks_image=bool(waiting))


def rehearse(client: Client, plan: PlannedRewind, console: Console) -> None:
    """Raise Undecided in a dry run if `run` would ask about the data."""
    if not (plan.is_repeated or plan.answer["request"]):
        projects.require_whole(
            client,
            plan.answer,
            console,
            discard=plan.options.discards,
            request_id=plan.options.request_id,
            is_by_time=plan.options.at is not None,
        )


def _begin(client: Client, plan: PlannedRewind, console: Console) -> RewindPlan:
    """Ask the person and then the agent, and return its answer. Raises Failure."""
    answer, options = plan
    if not options.ignores_images:
        missing_images.refuse(answer, discards=options.discards)
    require_consent(console, yes=options.yes)
    # The question's promise holds even if the restore that this one replaces has ended.
    discard = options.discards and not answer["replaces"]
    return projects.begin_restore(
        client,
        answer,
        console,
        discard=discard,
        is_confirmed=not options.yes,
        is_by_time=options.at is not None,
        files=True,
        request_id=options.request_id,
    )


def await_ready(client: Client, restored: Restored, console: Console) -> None:
    """Wait until the services that are meant to run are ready. Raises Failure."""
    project = restored.result["project"]
    # Others may depend on a service without its image, so then nothing is worth waiting for.
    if restored.lacks_image:
        raise Failure(f"{project} is restored, but an image is missing", "see: edgek status")
    unready = readiness.await_services(
        lambda: projects.request_progress(client, project, restored.request)["unready"],
        lambda service: f"{project}: waiting for {workload_title(service)}",
        console,
        restored.deadline,
    )
    readiness.require_ready(f"{project} is restored", unready)


def cancel(client: Client, project: str, *, dry_run: bool) -> CancelledRestore:
    """Withdraw the open restore, and wait until the agent has given it up. Raises Failure."""
    answer = projects.cancel_restore(client, project, dry_run=dry_run)
    states = following.poll(partial(projects.request_progress, client, project, answer["request"]))
    if not dry_run and next(state for state in states if state["outcome"])["outcome"] == "Done":
        hint = f"`edgek project history {project}` lists the point that undoes it"
        raise Failure("it was too late to cancel, and the restore is done", hint)
    return answer


def _is_done(plan: RewindPlan) -> bool:
    """Return whether the last restore went to the plan's point, whose images still run."""
    return not plan["request"] and is_restored(plan["doneRequest"], plan["changes"])


def _plan_lines(plan: RewindPlan, *, discards: bool) -> Iterator[str]:
    point = plan["point"]
    if _is_done(plan) and plan["doneUndoPoint"]:
        earlier = plan["doneUndoPoint"]
        yield f"The last restore went to this point too, and {earlier} has what it rewound."
    yield f"This stops {plan['project']} and puts it back to {points.title(point)}:"
    for claim in plan["claims"]:
        place = claim["folder"] or f"volume {claim['name']}"
        yield f"  {place}: everything written since then is rewound"
    if files := plan.get("files"):
        yield f"  {_forecast(files, point)}"
    yield from (f"  {points.change_line(change)}" for change in plan["changes"])
    if all(points.versions(c["from"]) == points.versions(c["to"]) for c in plan["changes"]):
        yield "  no version changes"
    yield from (f"  {note}" for note in plan["notes"])
    yield from points.outcome_lines(plan["project"], point)
    if "fetch" in plan:
        yield from _fetch_lines(point, plan["fetch"]["nodes"])
    if plan["replaces"]:
        yield from _replacement_lines(plan["replaces"], discards=discards)
    elif discards:
        yield "The present data is NOT saved. What was written since then is lost for good."
    else:
        yield "The present is saved as a restore point first, so you can undo this."


def _fetch_lines(point: Point, nodes: Sequence[str]) -> Iterator[str]:
    yield from points.cautions({**point, "lacks": []})  # The notes have those.
    if nodes:
        size = binary_size(point["sizeBytes"] or 0)
        yield f"Before that, {size} are fetched to {' and '.join(nodes)}, while the project runs."


def _replacement_lines(stuck: StuckRestore, *, discards: bool) -> Iterator[str]:
    """Say what a stuck restore has done with the present, which its replacement cannot change."""
    yield f"This takes the place of the unfinished restore to {stuck['target']}."
    if not stuck["undoPoint"]:
        yield "That restore did NOT save the present data, so you cannot undo this."
        return
    yield f"That restore has saved the present as {stuck['undoPoint']}, so you can undo this."
    if discards:
        yield "--discard-present has no effect: that point stays, and no room is freed."


def _forecast(files: FileChanges, point: Point) -> str:
    is_partial = point.get("lacks")
    unchanged = "No file will change." if is_partial else "No file differs from that point."
    return _counts(files, "will come back", "will change", "will go") or unchanged


def _counts(files: FileChanges, *verbs: str) -> str:
    """Say how many files come back, change and go, and name the first of each. "" means none."""
    parts = list[str]()
    counts = {"back": files["back"], "changed": files["changed"], "gone": files["gone"]}
    for (kind, count), verb in zip(counts.items(), verbs, strict=True):
        first = files["first"].get(kind)
        names = f" ({first}{', ...' if count > 1 else ''})" if first else ""
        parts.append(f"{count if parts else counted(count, 'file')} {verb}{names}")
    return f"{parts[0]}, {parts[1]}, and {parts[2]}." if any(counts.values()) else ""


def _outcome_lines(result: RewindResult) -> Iterator[str]:
    project = result["project"]
    time = local_time.show(result["point"]["takenAt"])
    back = f"{project} is back at {time}{points.exception(result['point'])}."
    if "files" not in result:
        yield back
    elif counts := _counts(result["files"], "came back", "changed", "went"):
        yield f"{back} {counts}"
    elif result["point"].get("lacks"):
        yield f"{back} No file has changed."
    else:
        if result["changesVersions"]:
            yield f"{project} has its versions and settings of {time} again."
        yield f"No file of {project} differed from the point of {time}."
        yield f"If you miss a file, choose an older point from `edgek project history {project}`."


def result_lines(result: RewindResult) -> Iterator[str]:
    project = result["project"]
    differences = result["differences"]
    if not result["alreadyRestored"]:
        yield from _outcome_lines(result)
    yield from result["notes"]
    if differences:
        yield "Your files were not changed. These lines differ from the restored version:"
        yield from (f"  {line}" for line in differences[:DIFFERENCES_MAX])
    if len(differences) > DIFFERENCES_MAX:
        yield f"  and {len(differences) - DIFFERENCES_MAX} more"
    for path in result["missingFiles"]:
        fetch = _command(project, f"{result['point']['name']} --file {shlex.quote(path)}")
        yield f"{path} is missing. To get it back, run: {fetch}"
    if result["undoCommand"]:
        yield f"To undo this, run: {result['undoCommand']}"
    if not result["confirmed"]:
        yield ""
        yield f"Next: accept the loss of later writes with `edgek project dismiss {project}`."


def _command(project: str, argument: str) -> str:
    return f"edgek project restore {project} {argument}"
