"""`edgek project restore`: chooses a point, asks, follows the restore, and says how to undo it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import reports as cluster
from edgek.cli.projects import agent, common, naming
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures import local_time
from edgek.procedures.restore import choice, missing_images, own_files
from edgek.procedures.restore.choice import Wishes
from edgek.util.humanize import binary_size

DIFFERENCES_MAX = 12  # lines in the text


@click.command(
    epilog=options.examples("""
edgek project restore blog --before-update
edgek project restore blog --at "yesterday 18:00"
edgek project restore blog POINT --dry-run
edgek project restore blog --at yesterday --file ./data/uploads/a.jpg
edgek project restore blog POINT --file db:dump.sql --to /tmp
""")
)
@click.argument(
    "words", metavar="[PROJECT] [POINT]", nargs=-1, shell_complete=naming.complete_points
)
@click.option("--before-update", is_flag=True, help="The point before the last change of version.")
@click.option("--at", metavar="TIME", help="The newest point up to this local time.")
@click.option("--file", "path", metavar="PATH", help="Only this file or folder, or VOLUME:PATH.")
@click.option(
    "--to",
    metavar="DIR",
    help="Write that file into this folder. If the project's host is lost, its new folder.",
)
@click.option("--force", is_flag=True, help="The project's unreachable host is switched off.")
@click.option(
    "--discard-present",
    is_flag=True,
    help="Do not save the present data first. The restore then cannot be undone.",
)
@click.option(
    missing_images.FLAG,
    "ignores_images",
    is_flag=True,
    help="Restore even if an image of that point is gone. Its service then stays down.",
)
@click.option("--cancel", is_flag=True, help="Give up a restore that has not replaced data yet.")
@naming.namespace_option
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@cluster.form_option
def restore(
    *,
    words: tuple[str, ...],
    before_update: bool,
    at: str | None,
    path: str | None,
    to: str | None,
    force: bool,
    discard_present: bool,
    ignores_images: bool,
    cancel: bool,
    namespace: str | None,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Put a project or one file back to an earlier time.

    It stops the project, saves the present as another point, and returns when the services are
    ready. Your Compose and env files stay as they are. After an interruption, run it again.
    A project that was deleted, or whose host is lost, comes back from its backup on this host.
    """
    if path is not None and (cancel or discard_present or force):
        raise Failure("--file goes with none of --cancel, --discard-present and --force")
    if "" in (path, to):
        raise Failure("the path is empty", "write . for the current folder")
    if path is not None and to is not None and not Path(to).absolute().parent.is_dir():
        raise Failure(f"there is no folder above {to}", "create it, or name another folder")
    client = Client()
    flags = [before_update, at is not None, cancel]
    project, names = _arguments(client, words, namespace, flags.count(True))
    if cancel:
        _cancel(client, project, form, dry_run=dry_run)
        return
    point = choice.point(client, project, names[0] if names else "", at, form)
    if path is not None:
        from edgek.procedures.restore import one_file

        asked = one_file.Asked(path, to, yes=yes, dry_run=dry_run, form=form)
        one_file.run(client, project, point, asked)
        return
    wishes = Wishes(to or "", force, yes, dry_run, timeout_s, form)
    discard = "true" if discard_present else ""
    plan = agent.call(
        client, "POST", project, "restore", dryRun="All", point=point, discard=discard
    )
    if "lostNodes" in plan or "needsHomeOn" in plan:
        from edgek.procedures.restore import bring_back

        bring_back.run(client, plan, wishes)
        return
    if to is not None:
        hint = f"to move the project, run: edgek project move {project} NODE:PATH"
        raise Failure("--to is only for --file, or for a project whose host is lost", hint)
    # Whoever repeats --before-update wants the update undone, and not to lose the writes since.
    is_repeated = before_update and _is_done(plan)
    _rewind(
        client,
        plan,
        wishes,
        discards=discard_present,
        ignores_images=ignores_images,
        is_repeated=is_repeated,
    )


def _rewind(
    client: Client,
    plan: Doc,
    wishes: Wishes,
    *,
    discards: bool,
    ignores_images: bool,
    is_repeated: bool,
) -> None:
    """Show the plan, ask, and restore a project whose data is within reach. Raises Failure."""
    project = plan["project"]
    point = plan["point"]["name"]
    form = wishes.form
    request = plan["doneRequest"] if is_repeated else plan["request"]
    if is_repeated:
        again = f"To rewind its data once more, run: {_command(project, point)}"
        common.say([f"The last update of {project} is already undone.", again], form)
    elif request:
        common.say([f"The restore of {project} to {point} is already under way."], form)
    else:
        common.say(_plan_lines(plan, discards=discards), form)
    if wishes.dry_run:
        common.say(["Nothing was changed (dry run)."], form)
        if form != "text":
            cluster.show(plan, form)
        return
    if not request:
        if not ignores_images:
            missing_images.refuse(plan, discards=discards)
        common.confirm(yes=wishes.yes)
        # The question's promise holds even if the restore that this one replaces has ended.
        discard = "true" if discards and not plan.get("replaces") else ""
        request = agent.begin_restore(client, plan, discard=discard)["request"]
    result = {"project": project, "point": plan["point"], "alreadyRestored": is_repeated}
    if "fetch" in plan:
        result["fetchedAs"] = plan["fetch"]["point"]
    _finish(client, plan, result, request, Deadline(wishes.timeout_s), form)


def _arguments(
    client: Client, words: Sequence[str], namespace: str | None, flag_count: int
) -> naming.Named:
    """Return the project, and the point unless a flag stands for it. Raises Failure."""
    if len(words) + flag_count == 2 and words:
        named = naming.Named(naming.project(client, words[0], namespace), words[1:])
    else:
        named = naming.project_and_points(client, words, namespace)
    if len(named.points) + flag_count != 1:
        hint = f"`edgek project history {named.project}` lists the points"
        raise Failure("give exactly one of POINT, --before-update and --at TIME", hint)
    return named


def _is_done(plan: Doc) -> bool:
    """Return whether the last restore went to the plan's point, whose images still run."""
    has_images = all(change["from"] == change["to"] for change in plan["changes"])
    return bool(plan["doneRequest"]) and not plan["request"] and has_images


def _plan_lines(plan: Doc, *, discards: bool) -> Iterator[str]:
    point = plan["point"]
    if _is_done(plan) and plan["doneUndoPoint"]:
        earlier = plan["doneUndoPoint"]
        yield f"The last restore went to this point too, and {earlier} has what it rewound."
    yield f"This stops {plan['project']} and puts it back to {common.title(point)}:"
    for claim in plan["claims"]:
        place = claim["folder"] or f"claim {claim['name']}"
        yield f"  {place}: everything written since then is rewound"
    yield from (f"  {common.change_line(change)}" for change in plan["changes"])
    if all(common.versions(c["from"]) == common.versions(c["to"]) for c in plan["changes"]):
        yield "  no version changes"
    yield from (f"  {note}" for note in plan["notes"])
    if "fetch" in plan:
        yield from _fetch_lines(point, plan["fetch"]["nodes"])
    if plan.get("replaces"):
        yield from _replacement_lines(plan["replaces"], discards=discards)
    elif discards:
        yield "The present data is NOT saved. What was written since then is lost for good."
    else:
        yield "The present is saved as a restore point first, so you can undo this."


def _fetch_lines(point: Doc, nodes: Sequence[str]) -> Iterator[str]:
    yield from common.cautions({**point, "lacks": []})  # The notes have those.
    if nodes:
        size = binary_size(point["sizeBytes"])
        yield f"Before that, {size} are fetched to {' and '.join(nodes)}, while the project runs."


def _replacement_lines(stuck: Doc, *, discards: bool) -> Iterator[str]:
    """Say what a stuck restore has done with the present, which its replacement cannot change."""
    yield f"This takes the place of the unfinished restore to {stuck['target']}."
    if not stuck["undoPoint"]:
        yield "That restore did NOT save the present data, so you cannot undo this."
        return
    yield f"That restore has saved the present as {stuck['undoPoint']}, so you can undo this."
    if discards:
        yield "--discard-present has no effect: that point stays, and no room is freed."


def _cancel(client: Client, project: str, form: str, *, dry_run: bool) -> None:
    """Withdraw the project's open restore, and wait until the agent has given it up."""
    answer = agent.call(client, "DELETE", project, "restore", dryRun="All" if dry_run else "")
    if not dry_run:
        states = agent.states(client, project, answer["request"], Deadline(0))
        if next(state for state in states if state["outcome"])["outcome"] == "Done":
            hint = f"`edgek project history {project}` lists the point that undoes it"
            raise Failure("it was too late to cancel, and the restore is done", hint)
    common.say([f"The restore of {project} {'would be' if dry_run else 'is'} cancelled."], form)
    if form != "text":
        cluster.show(answer, form)


def _finish(
    client: Client, plan: Doc, result: Doc, request: str, deadline: Deadline, form: str
) -> None:
    """Wait for the restore and for the services, and print the result. Raises Failure."""
    project = result["project"]
    hint = f"to follow it, run this again; to give it up: {_command(project, '--cancel')}"
    state = agent.follow(client, project, request, deadline, hint)
    unready = {service["workload"] for service in state["unready"]}
    waiting = [each for each in plan.get("missingImages", ()) if each["workload"] in unready]
    local = {**result["point"], "name": result.get("fetchedAs") or result["point"]["name"]}
    result = {
        **result,
        "undoPoint": state["point"],
        "undoCommand": _command(project, state["point"]) if state["point"] else "",
        "notes": [*state["notes"], *missing_images.ways_out(plan, waiting)],
        "differences": own_files.differences(client, project, local),
        "missingFiles": own_files.missing(client, project, local),
    }
    try:
        # Others may depend on a service without its image, so then nothing is worth waiting for.
        if waiting:
            raise Failure(f"{project} is restored, but an image is missing", "see: edgek status")
        agent.await_ready(project, agent.states(client, project, request, deadline))
    finally:  # The way back matters most if the services do not start.
        if form == "text":
            common.say(_result_lines(result))
        else:
            cluster.show(result, form)


def _result_lines(result: Doc) -> Iterator[str]:
    project = result["project"]
    differences = result["differences"]
    if not result["alreadyRestored"]:
        yield f"{project} is back at {local_time.show(result['point']['takenAt'])}."
    yield from result["notes"]
    if differences:
        yield "Your files were not changed. These lines differ from the restored version:"
        yield from (f"  {line}" for line in differences[:DIFFERENCES_MAX])
    if len(differences) > DIFFERENCES_MAX:
        yield f"  and {len(differences) - DIFFERENCES_MAX} more"
    for path in result["missingFiles"]:
        fetch = _command(project, f"{result['point']['name']} --file {shlex.quote(path)}")
        yield f"{path} is missing. To get it back, run: {fetch}"
    yield f"To keep this, run: edgek project dismiss {project}"
    if result["undoCommand"]:
        yield f"To undo this, run: {result['undoCommand']}"


def _command(project: str, argument: str) -> str:
    return f"edgek project restore {project} {argument}"
