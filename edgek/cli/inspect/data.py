"""`edgek data`: prints where workloads keep data, and what protects it."""

from __future__ import annotations

import json
from urllib.parse import urlencode

import click

from edgek.cli import options
from edgek.cli.client import kinds
from edgek.cli.client.http import Client
from edgek.cli.cluster import common as cluster
from edgek.cli.failure import Failure, printable
from edgek.cli.output import formats as output

POLICY = "unprotected"  # the WorkloadPolicy that --waive writes


@click.command(
    epilog=options.examples("""
edgek data -A
edgek data -n blog -o json
edgek data -n blog --waive /mnt/media
""")
)
@click.option(
    "--waive",
    "waived",
    metavar="PLACE",
    multiple=True,
    help="Accept that this claim or path is not protected, for all workloads of the namespace.",
)
@options.namespace_option
@options.all_namespaces_option
@cluster.form_option
def data(waived: tuple[str, ...], namespace: str, everywhere: bool, form: str) -> None:
    """List every place where workloads keep data, and what protects it.

    The last columns have the age of its newest snapshot, replica and off-site backup. Backup files
    are not counted. See `edgek help protecting-data`.
    """
    if waived and everywhere:
        raise Failure("a waiver belongs to one namespace", "name it with -n instead of -A")
    if waived:
        _waive(Client(), namespace, waived)
        return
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


def _waive(client: Client, namespace: str, places: tuple[str, ...]) -> None:
    kind = kinds.find("WorkloadPolicy")
    path = kind.path(namespace, POLICY)
    if exists := client.exists(path):
        doc = client.get(path)
    else:
        doc = {"apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy", "metadata": {"name": POLICY}}
    spec = doc.setdefault("spec", {"targets": {"selector": {}}})
    spec["unprotected"] = list(dict.fromkeys((*spec.get("unprotected", ()), *places)))
    method, where = ("PUT", path) if exists else ("POST", kind.path(namespace, ""))
    client.request(method, where, json.dumps(doc).encode()).body()
    output.write(printable(f"workloadpolicy/{POLICY} waives {', '.join(spec['unprotected'])}\n"))
