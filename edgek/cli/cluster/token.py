"""`edgek token`: creates, lists and revokes join tokens. Each node keeps its own."""

from __future__ import annotations

import sys
from urllib.parse import quote

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import one_line
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.util.humanize import ago


@click.group(
    epilog=options.examples("""
edgek token create                     one host, within a day
edgek token create --uses 5 --ttl 1h   five hosts, within an hour
edgek token list
edgek token revoke 5f2d9c01ab34
""")
)
def token() -> None:
    """Create, list or revoke tokens that let a host join this cluster.

    Only the node that created a token accepts it, so its limit on uses holds even during a network
    partition. The token contains that node's addresses and the fingerprint of the cluster's CA.
    """


@token.command()
@click.option(
    "--ttl",
    "ttl_s",
    default="24h",
    show_default=True,
    metavar="TIME",
    callback=reports.duration,
    help="How long the token is valid: 90s, 1h, 7d.",
)
@click.option(
    "--uses",
    default=1,
    show_default=True,
    type=click.IntRange(1, 1000),
    help="How many hosts may join with it.",
)
@reports.form_option
def create(ttl_s: int, uses: int, form: str) -> None:
    """Create a token and print it. It cannot be shown again."""
    response = cluster.post(Client(), "tokens", {"ttlSeconds": ttl_s, "uses": uses})
    if form != "text":
        reports.show(response, form)
        return
    output.write(response["token"] + "\n")
    if options.on_terminal():
        sys.stderr.write(
            f"\nOn the other host, run edgek join TOKEN, or edgek join - and paste the token.\n"
            f"It is valid for {'one host' if uses == 1 else f'{uses} hosts'} "
            f"and expires in {ago(ttl_s)}.\n"
        )
    for block in response["firewall"]:
        sys.stderr.write(f"\nWarning: {one_line(block['message'])} Before the join, run here:\n")
        sys.stderr.writelines(f"  {one_line(command)}\n" for command in block["commands"])


@token.command("list")
@reports.form_option
def list_(form: str) -> None:
    """List this node's tokens, without their secrets."""
    response = cluster.get(Client(), "tokens")
    if form != "text":
        reports.show(response, form)
        return
    rows = [("ID", "STATE", "USED", "EXPIRES", "USED BY")]
    for row in response["tokens"]:
        left = f"in {ago(row['expiresInSeconds'])}" if row["expiresInSeconds"] else "-"
        used = f"{len(row['usedBy'])}/{row['uses']}"
        rows.append((row["id"], row["state"], used, left, ", ".join(row["usedBy"]) or "-"))
    output.write(output.table(rows) if len(rows) > 1 else "No tokens were created on this node.\n")


@token.command()
@click.argument("id_", metavar="ID")
def revoke(id_: str) -> None:
    """Revoke a token. Hosts that joined with it remain members."""
    Client().request("DELETE", f"{cluster.BASE}/tokens/{quote(id_, safe='')}")
    output.write(f"token {id_} revoked\n")
