"""`edgek data`: prints where workloads keep data, and what protects it."""

from __future__ import annotations

from urllib.parse import urlencode

import click

from edgek.cli import options
from edgek.cli.client.http import Client
from edgek.cli.cluster import common as cluster
from edgek.cli.failure import printable
from edgek.cli.output import formats as output


@click.command(
    epilog=options.examples("""
edgek data -A
edgek data -n blog -o json
""")
)
@options.namespace_option
@options.all_namespaces_option
@cluster.form_option
def data(namespace: str, everywhere: bool, form: str) -> None:
    """List every place where workloads keep data, and what protects it.

    The last columns have the age of its newest snapshot, replica and off-site backup. Backup files
    are not counted. See `edgek help protecting-data`.
    """
    query = urlencode({} if everywhere else {"namespace": namespace}, errors="replace")
    report = Client().get(f"{cluster.BASE}/data?{query}")
    table, notes = report.pop("table"), report.pop("notes")
    if form != "text":
        cluster.show(report, form)
    elif table:
        below = "".join(f"\n{note}" for note in notes) + "\n" * bool(notes)
        output.write(printable(output.table(table) + below))
    else:
        where = "" if everywhere else f" in namespace {namespace}; -A lists all namespaces"
        click.echo(f"No data found{where}.", err=True)
