"""`edgek status`: prints the projects, the cluster's state, and the agent's health."""

from __future__ import annotations

import json
import shutil
import sys

import click

from edgek.api.document import Doc
from edgek.cli import complete, options
from edgek.cli.inspect import since as past
from edgek.cli.output import formats as output
from edgek.cli.output import project_page, reports
from edgek.cli.output.status_page import lines
from edgek.client.causes import object_lines
from edgek.client.failure import printable
from edgek.client.http import Client

PATH = "/apis/edgek.dev/v1/status"


@click.command(
    epilog=options.examples("""
edgek status
edgek status blog          only this Compose project
edgek status --all         also every object that has not settled
edgek status -v            also the healthy parts of this host, and their counters
edgek status --since 12h   what has happened
edgek status -w            keep it up to date
edgek status -o json
""")
)
@click.argument("name", metavar="[PROJECT]", default="", shell_complete=complete.namespaces)
@click.option("--all", "every", is_flag=True, help="Also list each object that is not Settled.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing changes.")
@click.option(
    "-n",
    "--namespace",
    "project",
    metavar="PROJECT",
    default="",
    shell_complete=complete.namespaces,
    help="Show only this Compose project. JSON and YAML stay whole.",
)
@past.since_option
@reports.verbose_option
@reports.form_option
def status(
    *,
    name: str,
    every: bool,
    watch: bool,
    project: str,
    since: past.Since | None,
    verbose: bool,
    form: str,
) -> None:
    """Show the projects and what needs doing, the cluster's state, and this host's faults.

    In JSON, an entry of `unsettled` has `remedy`, `warnings` and `findings` only if there are any.
    A finding has `type`, `evidence`, `count`, `since`, `writers`, `remedy`, `quietSeconds` and
    `remainingSeconds`.
    """
    if name and project and name != project:
        raise click.UsageError("give either PROJECT or -n PROJECT")
    client, project = Client(), name or project
    if since is not None:
        past.refuse_watch(watch)
        subject = past.project(project) if project else None
        past.tell(client, subject, "", {**since, **(past.WHOLE if every else {})}, form)
        return
    path = f"{PATH}?all={str(every or form != 'text').lower()}"
    if form == "text":
        path += "&projects=true"
    if watch:
        _watch(client, f"{path}&watch=true", form, project, every, verbose)
        return
    report = client.get(path)
    if form == "text":
        width = shutil.get_terminal_size().columns if options.on_terminal(sys.stdout) else None
        output.write(printable("\n".join(_page(report, project, every, verbose, width)) + "\n"))
    else:
        reports.show(report, form)


def _page(
    report: Doc, project: str, every: bool, verbose: bool, width: int | None = None
) -> list[str]:
    """Return the project's page, or the whole page if the report does not name that project."""
    if not project or not report.get("projects"):
        return lines(report, every=every, verbose=verbose, width=width)
    from edgek.cli.naming import given_namespace

    name = given_namespace(project)
    found = next((it for it in report["projects"] if it["name"] == name), None)
    if found is None:
        note = f"{project} is not among the Compose projects, so everything is shown."
        return [note, "", *lines(report, every=every, verbose=verbose, width=width)]
    out = project_page.of_one(found, report)
    if every and (objects := [it for it in report["unsettled"] if it["namespace"] == name]):
        out += ["", *object_lines(objects)]
    return out


def _watch(client: Client, path: str, form: str, project: str, every: bool, verbose: bool) -> None:
    from edgek.cli.output.live import Live

    live = Live()
    for line in client.stream(path).lines():
        report = json.loads(line)
        if form == "json":
            sys.stdout.write(json.dumps(report) + "\n")
            sys.stdout.flush()
        elif form == "yaml":
            output.write("---\n" + output.yaml_text(report))
        else:
            live.show(_page(report, project, every, verbose))
