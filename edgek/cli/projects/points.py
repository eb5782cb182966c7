"""`edgek project snapshot`, `delete-point` and `dismiss`."""

from __future__ import annotations

import click

from edgek.api.answers.projects import History, Point
from edgek.cli import naming, options
from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.client import kinds
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.watching import Deadline
from edgek.procedures import point_question, points
from edgek.util.humanize import binary_size


@click.command(epilog=options.examples("edgek project snapshot blog"))
@naming.project_argument
@common.dry_run_option
@options.timeout_option("0")
@reports.form_option
def snapshot(
    name: str | None, namespace: str | None, dry_run: bool, timeout_s: float, form: str
) -> None:
    """Take a restore point now.

    The project's containers are frozen for the last part of the copy. They are restarted instead
    if that takes too long or the data is on several hosts. The point stays until you delete it.
    """
    client = Client()
    project = naming.project(client, name, namespace)
    plan = projects.snapshot(client, project, dry_run=True)
    console = common.console_for(form)
    request_id = projects.new_request_id()
    point_question.before_snapshot(client, project, console, request_id, dry_run=dry_run)
    if dry_run:
        lines = [f"A restore point of {project} would have {', '.join(plan['claims'])}."]
        lines += (f"It would lack {place}." for place in plan["lacks"])
        common.show_result(lines, plan, form)
        return
    request = projects.snapshot(client, project, request_id=request_id)["request"]
    hint = f"`edgek project history {project}` lists the point when it is whole"
    state = projects.follow_request(client, project, request, console, hint, Deadline(timeout_s))
    point = points.find_point(projects.history(client, project), state["point"])
    size = binary_size(point["sizeBytes"] or 0)
    lines = [
        f"Took the restore point {point['name']} of {project} ({size}).",
        *points.cautions(point),
        f"To go back to it, run: edgek project restore {project} {point['name']}",
    ]
    common.show_result(lines, {"project": project, "point": point}, form)


@click.command("delete-point")
@click.argument(
    "words", metavar="[PROJECT] POINT...", nargs=-1, shell_complete=naming.complete_points
)
@naming.namespace_option
@common.yes_option
@common.dry_run_option
@reports.form_option
def delete_point(
    words: tuple[str, ...], namespace: str | None, yes: bool, dry_run: bool, form: str
) -> None:
    """Delete restore points. Their data does not go to the trash.

    A backup cannot be deleted by itself. It expires under its schedule's `keep`.
    """
    client = Client()
    project, names = naming.project_and_points(client, words, namespace)
    history = projects.history(client, project)
    if not names:
        raise Failure("specify which points", f"`edgek project history {project}` lists them")
    doomed = [_local_point(history, name) for name in dict.fromkeys(names)]
    paths = {name: kinds.find("RestorePoint").path(project, name) for name in names}
    for path in paths.values():
        client.request("DELETE", f"{path}?dryRun=All").body()
    for point in doomed:
        common.say([f"This deletes {points.title(point)}, for good."], form)
        if point["name"] == history["beforeUpdate"]:
            common.say(["It is the way back from the last update."], form)
    if dry_run:
        common.say(["Nothing was changed (dry run)."], form)
    else:
        require_consent(common.console_for(form), yes=yes)
        for name, path in paths.items():
            client.request("DELETE", path).body()
            common.say([f"restorepoint/{name} deleted"], form)
    reports.show({"project": project, "items": doomed}, form)


def _local_point(history: History, name: str) -> Point:
    """Return the named restore point on the project's own hosts. Raises Failure.

    A backup or a replica is known by its name, so its store need not answer."""
    is_local = any(point["name"] == name for point in history["items"])
    if not is_local and name.startswith("backup-"):
        raise Failure(
            f"nothing was deleted: {name} names a backup, which all projects share and which is "
            "removed only when its schedule's `keep` no longer covers it",
            "to keep fewer backups, lower spec.keep with `edgek edit backupschedules`",
        )
    if not is_local and name.startswith("replica-"):
        raise Failure(
            f"nothing was deleted: {name} names a replica, which has only its latest copy",
            f"`edgek get volumereplicas -n {history['project']}` lists the replicas",
        )
    return points.find_point(history, name)


@click.command(
    epilog=options.examples("""
edgek project dismiss blog
edgek project dismiss blog wiki photos
edgek project dismiss paperless --inbox consume    this folder may become empty from now on
""")
)
@naming.project_argument
@click.argument("others", metavar="[PROJECT]...", nargs=-1, shell_complete=naming.complete_projects)
@click.option(
    "--inbox",
    "inboxes",
    metavar="CLAIM",
    multiple=True,
    help="Never again report that this claim has lost its files. `edgek status` prints its name.",
)
@common.dry_run_option
@reports.form_option
def dismiss(
    name: str | None,
    others: tuple[str, ...],
    namespace: str | None,
    inboxes: tuple[str, ...],
    dry_run: bool,
    form: str,
) -> None:
    """Accept rewound, lost or removed writes, or a failed image.

    `edgek status` no longer reports them, and the point that has them may give way to newer ones.
    It also ends the warning about a volume that nothing uses, and the report of a crash loop or
    another oscillation, which comes back if that goes on.
    """
    from edgek.cli.projects import dismissing  # It is slow to import.

    if others and (inboxes or form != "text"):
        raise click.UsageError("--inbox and -o take only one project")
    client = Client()
    named = [naming.project(client, each, namespace) for each in (name, *others)]
    for project in named:
        projects.history(client, project)  # It fails if there is no such project.
    for project in named:
        try:
            dismissing.dismiss(client, project, inboxes, form, dry_run=dry_run)
        except Failure as failure:
            if failure.reason == "Forbidden":
                failure.message = f"your role may not dismiss all that is reported of {project}"
                failure.hint = "ask an administrator to run this command"
            raise
