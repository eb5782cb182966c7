"""`edgek ps`: lists the containers of all Compose projects."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable, Sequence

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.compose.inspect import describing, listing, tables
from edgek.cli.plain import names
from edgek.client.failure import Failure
from edgek.client.http import Client

_COLUMNS = {
    "ID": "CONTAINER ID",
    "Image": "IMAGE",
    "Project": "PROJECT",
    "RunningFor": "CREATED",
    "Status": "STATUS",
    "Ports": "PORTS",
    "Names": "NAMES",
}
_LABELS = ("com.docker.compose.project", "com.docker.compose.service")
_FILTERS: dict[str, Callable[[Doc, str], object]] = {
    "name": lambda row, value: any(re.search(value, top + row["Name"]) for top in ("", "/")),
    "status": lambda row, value: row["State"] == value,
    "health": lambda row, value: (row["Health"] or "none") == value,
    "label": lambda row, value: value in (*_LABELS, *row["Labels"].split(",")),
}


@click.command(
    epilog=options.examples("""
edgek ps
edgek ps -a -n blog                 one project, also what does not run
edgek ps -q --filter name=photos
""")
)
@click.option("-a", "--all", "everything", is_flag=True, help="Also those that do not run.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the IDs.")
@click.option(
    "-f",
    "--filter",
    "filters",
    metavar="KEY=VALUE",
    multiple=True,
    help=f"By {', '.join(_FILTERS)}.",
)
@click.option("--format", "form", metavar="FORM", default="table", help=tables.HELP)
@click.option("--no-trunc", is_flag=True, help="Do not shorten IDs and commands.")
@options.project_option
def ps(
    everything: bool,
    quiet: bool,
    filters: tuple[str, ...],
    form: str,
    no_trunc: bool,
    namespace: str,
) -> None:
    """List the containers of the Compose projects on all hosts.

    `edgek get pods -A` also lists what Kubernetes manifests run.
    """
    wanted = _parse(filters)
    rows = []
    for context in names.projects(Client(), namespace):
        for container in listing.every_container(context):
            row = describing.row(container, context.name, time.time(), whole=no_trunc)
            is_shown = everything or "status" in wanted or container.state in listing.ALIVE
            if is_shown and all(_passes(row, key, values) for key, values in wanted.items()):
                rows.append(row)
    sys.stdout.write(tables.formatted(rows, "{{.ID}}" if quiet else form, _COLUMNS))


def _parse(filters: Sequence[str]) -> dict[str, list[str]]:
    """Return the values of the filters by key. Raises Failure."""
    wanted: dict[str, list[str]] = {}
    for text in filters:
        key, equals, value = text.partition("=")
        if key not in _FILTERS or not equals:
            raise Failure(f"unknown filter {text}", f"write KEY=VALUE with {', '.join(_FILTERS)}")
        if key == "label" and value.partition("=")[0] not in _LABELS:
            raise Failure(f"unknown filter {text}", f"use the label {' or '.join(_LABELS)}")
        wanted.setdefault(key, []).append(value)
    return wanted


def _passes(row: Doc, key: str, values: Sequence[str]) -> bool:
    """As in Docker, a container needs all the labels, but only one value of another key."""
    try:
        results = [_FILTERS[key](row, value) for value in values]
    except re.error as error:
        raise Failure(f"the filter is not a regular expression: {error}") from None
    return all(results) if key == "label" else any(results)
