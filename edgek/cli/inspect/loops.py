"""`edgek loops`: lists each control loop's desired state, reading, control and last action."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client.http import Client
from edgek.util.humanize import ago

PATH = "/apis/edgek.dev/v1/loops"
_HEAD = ("NAMESPACE", "LOOP", "STATE", "DESIRED", "READING", "CONTROLS", "LAST ACTION")


@click.command(
    epilog=options.examples("""
edgek loops
edgek loops -A -o json
""")
)
@click.option("-o", "--output", "form", type=click.Choice(["json"]), help="Print JSON.")
@options.namespace_option
@options.all_namespaces_option
def loops(form: str | None, namespace: str, everywhere: bool) -> None:
    """List the control loops: autoscalers and workloads.

    Each line shows what a loop wants, what it sees, what it changes to close the gap, and what it
    did last. `edgek why KIND/NAME` explains one of them.

    In JSON, a loop has `kind`, `namespace`, `name`, `state`, `reason`, `desired`, `reading`,
    `controls` and `lastAction`, which is null or has `what`, `time` and `agoSeconds`.
    """
    response = Client().get(PATH if everywhere else f"{PATH}/{quote(namespace, safe='')}")
    if form:
        output.write(json.dumps(response, indent=2, ensure_ascii=False) + "\n")
    elif response["items"]:
        rows = [_HEAD, *map(_row, response["items"])]
        output.write(output.table([row[0 if everywhere else 1 :] for row in rows]))
    else:
        where = "" if everywhere else f" in namespace {namespace}"
        click.echo(f"No control loops found{where}.", err=True)


def _row(item: dict[str, Any]) -> tuple[str, ...]:
    action = item["lastAction"]
    last = f"{ago(action['agoSeconds'])} ago: {action['what']}" if action else "<none>"
    name = f"{item['kind'].lower()}/{item['name']}"
    cells = (item["state"], item["desired"], item["reading"], item["controls"], last)
    return (item["namespace"], name, *(" ".join(cell.split()) for cell in cells))
