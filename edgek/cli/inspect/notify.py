"""`edgek notify`: sends a test message through a Notifier."""

from __future__ import annotations

from urllib.parse import quote

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client.http import Client


@click.command(epilog=options.examples("edgek notify phone"))
@click.argument("name")
@options.namespace_option
def notify(name: str, namespace: str) -> None:
    """Send a test message through the Notifier NAME, from this host.

    It fails with the cause if the receiver does not accept the message, or if the Notifier
    has a heartbeat and its URL cannot be called.
    """
    name = name.removeprefix("notifier/")
    place = "/".join(quote(part, safe="") for part in (namespace, name))
    node = Client().request("POST", f"/apis/edgek.dev/v1/notify/{place}", b"").json()["node"]
    output.write(f"notifier/{name}: node {node} sent a test message, and it was accepted\n")
