"""`edgek status`: prints the cluster's state with its causes, and the agent's health."""

from __future__ import annotations

import json
import shutil
import sys

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.output.status_page import lines
from edgek.client.failure import printable
from edgek.client.http import Client

PATH = "/apis/edgek.dev/v1/status"


@click.command(
    epilog=options.examples("""
edgek status
edgek status --all         also every object that has not settled
edgek status -w            keep it up to date
edgek status -o json
""")
)
@click.option("--all", "every", is_flag=True, help="Also list each object that is not Settled.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing changes.")
@reports.form_option
def status(every: bool, watch: bool, form: str) -> None:
    """Show the cluster's state, each cause with its remedy, and the agent's health."""
    client = Client()
    path = f"{PATH}?all={str(every or form != 'text').lower()}"
    if watch:
        _watch(client, f"{path}&watch=true", form, every)
        return
    report = client.get(path)
    if form == "text":
        width = shutil.get_terminal_size().columns if options.on_terminal(sys.stdout) else None
        output.write(printable("\n".join(lines(report, every=every, width=width)) + "\n"))
    else:
        reports.show(report, form)


def _watch(client: Client, path: str, form: str, every: bool) -> None:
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
            live.show(lines(report, every=every))
