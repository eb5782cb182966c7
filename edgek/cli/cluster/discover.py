"""`edgek discover`: finds agents on the local network with a UDP broadcast."""

from __future__ import annotations

from contextlib import closing, suppress
from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster

PORT_DEFAULT = 7947  # gossip_port + 1


@click.command(
    epilog=options.examples("""
edgek discover
edgek discover --timeout 5s          on a slow Wi-Fi
edgek discover -o json
""")
)
@click.option(
    "--port",
    type=click.IntRange(1, 65535),
    default=PORT_DEFAULT,
    show_default=True,
    help="The UDP port to query: the other hosts' gossip_port + 1.",
)
@options.timeout_option("1s")
@reports.form_option
def discover(port: int, timeout_s: float, form: str) -> None:
    """Find edgek hosts on the local network. This needs no agent on this host.

    Only agents with the setting discovery = true answer. The answers are not verified, because any
    machine on the network can send one. When you join, the token verifies the host.
    """
    from edgek.cluster.discovery import ask
    from edgek.host.facts import broadcast

    networks = broadcast.networks()
    if not networks:
        raise Failure("discover hosts: this host has no IPv4 network that supports broadcasts")
    try:
        found = ask.ask(networks, port, timeout_s or 1.0)
    except OSError as error:
        cause = error.strerror or str(error)
        raise Failure(f"discover hosts: {cause}", "check this host's firewall") from error
    ours = _ours()
    rows = [
        {**_row(near), "ours": near.cluster == ours.get("cluster")}
        for near in found
        if (near.name, near.cluster) != (ours.get("node"), ours.get("cluster"))
    ]
    if form != "text":
        reports.show({"nearby": rows, "verified": False}, form)
        return
    output.write(_text(rows, port))


def _ours() -> dict[str, str]:
    """The local agent's node and cluster, if it runs, to omit it and to mark its cluster."""
    from edgek.cluster.discovery.wire import cluster_hash

    with suppress(Failure), closing(Client()) as client:
        response = cluster.get(client, "cluster")
        return {"node": response["node"], "cluster": cluster_hash(response["cluster"])}
    return {}


def _row(near: Any) -> dict[str, Any]:
    return {
        "name": near.name,
        "address": near.address,
        "peerPort": near.peer_port,
        "cluster": near.cluster,
    }


def _text(rows: list[dict[str, Any]], port: int) -> str:
    if not rows:
        return (
            f"No host answered on UDP port {port}. An agent answers only with discovery = true in\n"
            "/etc/edgek/agent.toml. You can join a host without that: run edgek token create\n"
            "on it, then edgek join TOKEN here.\n"
        )
    head = ("NAME", "ADDRESS", "CLUSTER")
    cells = ((r["name"], f"{r['address']}:{r['peerPort']}", _cluster(r)) for r in rows)
    strangers = [r for r in rows if not r["ours"]]
    text = (
        output.table([head, *cells])
        + "\nUnverified: any machine on the network can send such answers.\n"
    )
    if strangers:
        first = strangers[0]["name"]
        text += f"To join {first}'s cluster, run edgek token create on {first}, "
        text += "then edgek join TOKEN here.\n"
    return text


def _cluster(row: dict[str, Any]) -> str:
    return f"{row['cluster'][:8]}{' (this one)' if row['ours'] else ''}"
