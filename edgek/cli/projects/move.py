"""`edgek project move`."""

from __future__ import annotations

from contextlib import ExitStack

import click

from edgek.cli import naming, options
from edgek.cli.output import reports
from edgek.cli.projects import common, move_back
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.move import planning, report, running


@click.command(
    epilog=options.examples("""
edgek project move blog attic                   to the same path on attic
edgek project move blog pi@attic:/mnt/ssd/blog  with your login there, to another path
edgek project move blog :/mnt/ssd/journal       to another name or disk on the same host
edgek project move blog --cancel
edgek project move --back cellar                all projects, after a failover
""")
)
@click.argument(
    "words",
    metavar="[PROJECT] [USER@]NODE[:PATH]",
    nargs=-1,
    shell_complete=naming.complete_projects,
)
@move_back.option
@options.bandwidth_option
@click.option("--cancel", is_flag=True, help="End the move, and keep the project where it is.")
@click.option(
    "--ssh",
    "login",
    default="",
    metavar="[USER@]HOST",
    help="How you log in to that node. The default is its name, and then its address.",
)
@naming.namespace_option
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@reports.form_option
def move(
    *,
    words: tuple[str, ...],
    back: str | None,
    bandwidth: str,
    cancel: bool,
    login: str,
    namespace: str | None,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Move a project to another host, disk or path.

    The data is copied while the services run, and they stop only for the rest. The old folder is
    kept. The agents go on if this command is interrupted; run it again to follow them.
    Within one disk, the folder is renamed. One that you have renamed is taken where it is.

    The project gets its grants at the new place, and one that is stopped or down stays so. A move
    goes on after a reboot. After a failover, name the project's present host to give it a folder.
    """
    if back is not None:
        if words or cancel or namespace:
            raise click.UsageError("--back moves all projects, and takes only the node")
        move_back.run(back, login, bandwidth, timeout_s, form, yes=yes, dry_run=dry_run)
        return
    names = words if cancel else words[:-1]
    if len(names) > 1 or not (words or cancel):
        raise click.UsageError("expected [PROJECT] NODE[:PATH], or [PROJECT] --cancel")
    client = Client()
    project = naming.project(client, names[0] if names else None, namespace)
    console = common.console_for(form)
    if cancel:
        answer = running.cancel(client, project, console, dry_run=dry_run)
        console.say(f"The move of {project} {'would be' if dry_run else 'is'} cancelled.")
        reports.show(answer, form)
        return
    user, node, path = _place(words[-1])
    login = login or (user and f"{user}@{node}")
    wanted = planning.MoveOptions(project, node, path, login, bandwidth)
    with ExitStack() as stack:
        plan = planning.plan(stack, client, wanted, console)
        common.show_plan(plan, form, dry_run=dry_run)
        if not dry_run:
            carry_out(client, plan, timeout_s, form, yes=yes)


def carry_out(
    client: Client, plan: planning.ProjectMovePlan, timeout_s: float, form: str, *, yes: bool
) -> None:
    """Ask, run a plan that has been shown, and print the result. Raises Failure."""
    console = common.console_for(form)
    require_consent(console, yes=yes or not plan.is_new)
    result = running.run(client, plan, console, Deadline(timeout_s))
    common.show_result(report.result_lines(result), result, form)
    running.require_ready(result)


def _place(word: str) -> tuple[str, str, str]:
    """Split [USER@]NODE[:PATH] or :PATH. Raises Failure."""
    host, colon, path = word.partition(":")
    user, _, node = host.rpartition("@")
    if (not node and (host or not colon)) or "/" in host or (colon and not path.startswith("/")):
        hint = "write the node and an absolute path, as in attic:/mnt/ssd/blog"
        raise Failure(f"{word!r} is not [USER@]NODE[:PATH]", hint)
    return user, node, path
