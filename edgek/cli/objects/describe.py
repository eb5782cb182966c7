"""`edgek describe`: prints the description that the agent renders."""

from __future__ import annotations

from urllib.parse import quote

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen


@click.command(
    epilog=options.examples("""
edgek describe pod web-7d4b9-x2x1a
edgek describe deploy/web svc/web
edgek describe pods -l app=web
edgek describe node attic
""")
)
@options.objects_argument("KIND [NAME...] | KIND/NAME...")
@reading.files_option
@options.namespace_option
@options.all_namespaces_option
@options.selector_option
def describe(
    args: tuple[str, ...], reader: Reader, namespace: str, everywhere: bool, selector: str
) -> None:
    """Show the details of objects: spec, status, conditions and events."""
    client = Client()
    found = chosen(
        client, args, reader, namespace, selector=selector, everything=True, everywhere=everywhere
    )
    for number, (target, where) in enumerate(found):
        if number:
            output.write("\n\n")
        place = "/".join(quote(p, safe="") for p in (target.kind.plural, where or "-", target.name))
        answer = client.request("GET", f"/apis/edgek.dev/v1/describe/{place}", accept="text/plain")
        output.write(answer.text())
