"""`edgek project move --back`."""

from __future__ import annotations

from contextlib import ExitStack

import click

from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.client.console import require_consent
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.move import back

option = click.option(
    "--back",
    metavar="[USER@]NODE",
    help="Move all projects back that have failed over from this node.",
)


def run(
    host: str, login: str, bandwidth: str, timeout_s: float, form: str, *, yes: bool, dry_run: bool
) -> None:
    user, _, node = host.rpartition("@")
    if not node or ":" in node or "/" in node:
        raise click.UsageError("--back takes [USER@]NODE, and each project keeps its path")
    client, console = Client(), common.console_for(form)
    with ExitStack() as stack:
        plan = back.plan(stack, client, node, login or (user and host), bandwidth, console)
        common.show_plan(plan, form, dry_run=dry_run)
        if dry_run:
            return
        require_consent(console, yes=yes or not plan.is_new)
        result = back.run(client, plan, console, Deadline(timeout_s))
    reports.show(result._asdict(), form)
    result.require_done()
