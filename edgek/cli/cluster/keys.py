"""`edgek keys`: lists and rotates the keys that encrypt gossip."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.util.humanize import counted


@click.group(
    epilog=options.examples("""
edgek keys list
edgek keys rotate
""")
)
def keys() -> None:
    """List or rotate the keys that encrypt gossip between members."""


@keys.command("list")
@reports.form_option
def list_(form: str) -> None:
    """List the digests of this node's keys."""
    ring = cluster.get(Client(), "keys")
    if form != "text":
        reports.show(ring, form)
        return
    rows = [("KEY", "USE"), *((key["id"], key["use"]) for key in ring["keys"])]
    output.write(f"ring version {ring['version']}\n" + output.table(rows))


@keys.command(short_help="Replace the key on every live member.")
@reports.form_option
def rotate(form: str) -> None:
    """Replace the key on every live member, without a restart or an interruption.

    All live members first install the new key, then start to use it, and then remove the old one. A
    member that is offline gets the new keys when it reconnects.
    """
    ring = cluster.post(Client(), "keys/rotate", {})
    if form != "text":
        reports.show(ring, form)
        return
    where = f" on {counted(len(ring['members']) + 1, 'member')}"
    output.write(f"gossip key replaced{where}: ring version {ring['version']}\n")
    for name, cause in ring["late"].items():
        output.write(f"  {name} still has the old key too, and is updated later: {cause}\n")
