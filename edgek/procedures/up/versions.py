"""The questions of `up` and `apply` about versions. Making a question changes nothing."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from edgek.api.stored.decisions import ACCEPT
from edgek.client import caller, kinds
from edgek.client.console import Choice, Question
from edgek.client.failure import Failure
from edgek.client.routes import projects
from edgek.procedures import point_question
from edgek.procedures.point_question import Pending

if TYPE_CHECKING:
    from edgek.api.answers.projects import UndoneImage, Withdrawal
    from edgek.api.document import Doc
    from edgek.client.console import Console
    from edgek.client.http import Client

RETRY, EARLIER = "r", "e"  # the keys of the choices about undone images
KEEP, REWIND = "k", "b"  # those about an old version that is put back


def undone_question(
    client: Client,
    project: str,
    preview: Doc,
    *,
    volumes: Collection[str],
    running: Collection[str],
    no_retry: bool,
    is_run: bool = False,
) -> Question | None:
    """Return the question about the undone images that the file names, if there is one.

    `volumes` are the project's named volumes, and `running` its containers that run now.
    `compose run` changes no version, and so offers no choice."""
    undone: list[UndoneImage] = preview.get("undoneImages", [])
    can_go_on = all(it["instead"] for it in undone)
    if can_go_on and no_retry:
        return None
    stopped = (it for it in undone if it["container"] not in running)
    empty = [it for it in stopped if _has_empty_data(client, project, it, volumes)]
    # If the file's tags run, the agent warns that they have newer images.
    runs_file_tags = all(it["image"] == it["instead"] for it in undone)
    if can_go_on and not empty and (runs_file_tags or is_run):
        return None
    facts = [_problem(it, is_empty=it in empty) for it in undone]
    if is_run:
        return Question(facts, (), f"first run `{caller.current.sibling('up', '-d', '--retry')}`")
    again = caller.current.again
    command = again("--retry", without=["--no-retry"])
    choices = [Choice(RETRY, "retry what the file names, after a restore point", command)]
    if can_go_on:
        choices.append(Choice(EARLIER, "go on with the earlier version", again("--no-retry")))
    return Question(facts, choices)


def questions(client: Client, preview: Doc, console: Console, request_id: str) -> list[Pending]:
    """Return the questions about the data that the previewed versions would get, and about the
    restore points before them."""
    if preview.get("rewinds"):  # The agent is of 2026.12.6, and would rewind without an answer.
        hint = (
            "first accept the update with `edgek update`, or undo it with `edgek project restore`"
        )
        raise Failure("nothing was changed: the old tag is back during a probation", hint)
    withdrawals = (_of_withdrawal(client, it, console) for it in preview.get("withdrawals", ()))
    points = (
        point_question.of_point(client, it, console, request_id)
        for it in preview.get("nextPoints", ())
    )
    return [*withdrawals, *filter(None, points)]


def _of_withdrawal(client: Client, withdrawal: Withdrawal, console: Console) -> Pending:
    """Return the question about the data of an old version that is back during a probation."""
    project = withdrawal["project"]
    service = withdrawal["service"]
    again = caller.current.again()
    accept = caller.current.other("update", "-n", project, service, "--accept")
    restore = caller.current.other("project", "restore", project, withdrawal["point"], "--yes")
    rewind = f"rewind all data of {project} to before the update{withdrawal['caveat']}"
    question = Question(
        [
            f"service {service} of {project} would get its old version back, but the new one may "
            "have changed the data"
        ],
        [
            Choice(KEEP, "run the old version on the data as it is", f"{accept} && {again}"),
            Choice(REWIND, rewind, f"{restore} && {again}"),
        ],
        otherwise="name the new version in the file again",
    )

    def store(choice: Choice) -> None:
        if choice.key == REWIND:
            _restore(client, project, withdrawal["point"], console)
            return
        accepted = {"metadata": {"annotations": {ACCEPT: str(withdrawal["attempt"])}}}
        client.patch(kinds.find("Deployment").path(project, service), accepted)

    return Pending(project, question, store)


def _restore(client: Client, project: str, point: str, console: Console) -> None:
    """Restore a local point, and wait until its data is back. Raises Failure."""
    from edgek.procedures.restore import missing_images

    plan = projects.plan_restore(client, project, point)
    assert "doneRequest" in plan  # The point is a local one.
    request = plan["request"]
    if not request:
        missing_images.refuse(plan)
        request = projects.begin_restore(client, plan, console, is_confirmed=True)["request"]
    hint = "run this command again once the restore has ended"
    saved = projects.follow_request(client, project, request, console, hint)["point"]
    console.note(f"The data is rewound. To undo this, run: edgek project restore {project} {saved}")


def _has_empty_data(
    client: Client, project: str, undone: UndoneImage, volumes: Collection[str]
) -> bool:
    """Return whether the service has places for data, and all are known to be empty.

    `volumes` are the project's named volumes, each of which is empty until it has a node."""
    for name, node in undone["data"].items():
        try:
            empty = (
                projects.point_size(client, project, node, [name]).get("empty") if node else volumes
            )
        except Failure:
            return False
        if name not in (empty or ()):
            return False
    return bool(undone["data"])


def _problem(undone: UndoneImage, *, is_empty: bool) -> str:
    """Say which image was undone, and what the service would run."""
    image = undone["image"]
    instead = undone["instead"]
    if image == instead:
        image = f"the newest image of {image}"
        instead = "the earlier one"
    outcome = f"would start {instead} on empty data" if is_empty else f"would run {instead}"
    if not instead:
        outcome = "would not start"
    return f"{image} was undone, so service {undone['container']} {outcome}"
