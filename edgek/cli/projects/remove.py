"""`edgek project remove`."""

from __future__ import annotations

import click

from edgek.cli import naming, options
from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client


@click.command(epilog=options.examples("edgek project remove blog"))
@naming.project_argument
@common.yes_option
@common.dry_run_option
@reports.form_option
def remove(name: str | None, namespace: str | None, yes: bool, dry_run: bool, form: str) -> None:
    """Remove a Compose project with its history.

    Its volumes and the data of its restore points and replicas go to the trash. Folders, external
    volumes and images stay, and backups expire as usual. It offers to revoke the grants in the
    project's folder, which --yes accepts. After an interruption, run it again.
    """
    from edgek.cli.compose.context import ComposeContext
    from edgek.cli.compose.stopping import down
    from edgek.procedures.remove import grants, planning, report, running

    if yes and name is None and namespace is None:  # An unset shell variable leaves no name.
        raise Failure("nothing was removed", "with --yes, name the project")
    client = Client()
    console = common.console_for(form)
    project = naming.project(client, name, namespace)
    plan = planning.make(client, project)
    common.say(report.before(plan, planning.last_backup(client, plan, console)), form)
    planning.confirm_loss_of_results(client, plan, console, yes=yes, dry_run=dry_run)
    if dry_run:
        common.show_result(["Nothing was changed (dry run)."], report.document(plan), form)
        return
    require_consent(console, yes=yes)
    if not yes:  # The question may have been open for long.
        shown = report.document(plan)
        plan = planning.make(client, project)
        if report.document(plan) != shown:
            raise Failure(f"nothing was removed: {project} has just changed", "repeat this command")
    down.remove_services(ComposeContext({"project_name": project}))
    running.run(client, plan, console)
    common.show_result(report.after(plan), report.document(plan), form)
    grants.offer(plan.grants, console, yes=yes)
