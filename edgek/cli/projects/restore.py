"""`edgek project restore`."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click

from edgek.cli import naming, options
from edgek.cli.output import reports
from edgek.cli.projects import common, listing, move
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.procedures.move import planning as move_planning
from edgek.procedures.move import running as moving
from edgek.procedures.restore import missing_images, planning, rewind
from edgek.procedures.restore.options import RestoreOptions


@click.command(
    epilog=options.examples("""
edgek project restore blog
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
@click.option("--at", metavar="TIME", help="The newest good point up to this local time.")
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
@click.option(
    "--surviving",
    type=click.Choice(["keep", "replace"]),
    help="With a backup's name: go on from the newer data that a deleted project has left in the "
    "trash or its folder, or take the backup's.",
)
@options.accept_damage_option
@click.option("--cancel", is_flag=True, help="Give up a restore that has not replaced data yet.")
@naming.namespace_option
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@reports.form_option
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
    surviving: str | None,
    cancel: bool,
    namespace: str | None,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Put a project or one file back to an earlier time.

    With no point or time, a terminal gets the timeline to choose from.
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
    console = common.console_for(form)
    if not (names or any(flags) or yes) and console.can_ask:
        names = [listing.ask_which_point(client, project, console)]
    if len(names) + flags.count(True) != 1 or "" in names:
        hint = f"`edgek project history {project}` lists the points"
        raise Failure("give exactly one of POINT, --before-update and --at TIME", hint)
    if surviving and (path is not None or not names):
        raise Failure("--surviving needs the name of a backup, and does not go with --file")
    if cancel:
        answer = rewind.cancel(client, project, dry_run=dry_run)
        console.say(f"The restore of {project} {'would be' if dry_run else 'is'} cancelled.")
        reports.show(answer, form)
        return
    point = names[0] if names else ""
    wanted = RestoreOptions(
        project,
        point,
        at,
        to,
        force,
        discard_present,
        ignores_images,
        yes,
        dry_run,
        surviving,
        projects.new_request_id(),
    )
    if path is None:
        _whole_project(client, wanted, console, timeout_s, form)
    else:
        _one_file(client, path, wanted, console, form)


def _whole_project(
    client: Client, wanted: RestoreOptions, console: Console, timeout_s: float, form: str
) -> None:
    with ExitStack() as stack:
        plan = planning.plan(stack, client, wanted, console)
        common.show_plan(plan, form, dry_run=wanted.dry_run)
        if wanted.dry_run:
            if isinstance(plan, rewind.PlannedRewind):
                rewind.rehearse(client, plan, console)
            elif not isinstance(plan, move_planning.ProjectMovePlan):
                from edgek.procedures.restore import bring_back

                bring_back.asks_whether_off(plan, console)
            return
        if isinstance(plan, move_planning.ProjectMovePlan):
            move.carry_out(client, plan, timeout_s, form, yes=wanted.yes)
        elif isinstance(plan, rewind.PlannedRewind):
            restored = rewind.run(client, plan, console, timeout_s)
            try:
                rewind.await_ready(client, restored, console)
            finally:  # The way back matters most if the services do not start.
                common.show_result(rewind.result_lines(restored.result), restored.result, form)
        else:
            from edgek.procedures.restore import bring_back

            moved = bring_back.run(client, plan, console, timeout_s)
            reports.show({**plan.answer, "home": moved}, form)
            moving.require_ready(moved)


def _one_file(
    client: Client, path: str, wanted: RestoreOptions, console: Console, form: str
) -> None:
    from edgek.procedures.restore import older_version, one_file

    plan = one_file.plan(client, path, wanted, console)
    common.show_plan(plan, form, dry_run=wanted.dry_run)
    if wanted.dry_run:
        return
    result = one_file.run(plan, console)
    if result.get("isEqual"):
        say_lines(console, [older_version.advice(client, path, plan, console)])
    reports.show(result, form)


def _arguments(
    client: Client, words: Sequence[str], namespace: str | None, flag_count: int
) -> naming.Named:
    """Return the project, and the point unless a flag stands for it. Raises Failure."""
    if len(words) + flag_count == 2 and words:
        return naming.Named(naming.project(client, words[0], namespace), words[1:])
    return naming.project_and_points(client, words, namespace)
