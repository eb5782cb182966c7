"""`edgek members`: lists the hosts of the cluster as this host sees them."""

from __future__ import annotations

from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client import kinds
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.util.humanize import ago


@click.command(
    epilog=options.examples("""
edgek members
edgek members -o wide     with incarnation, round-trip time, version, feature level
edgek members -w          keep printing changes
edgek members -o json
""")
)
@lambda command: reports.form_option(command, "wide")
@click.option("-w", "--watch", is_flag=True, help="Print the list again when it changes.")
def members(form: str, watch: bool) -> None:
    """List the hosts of the cluster and their state, as this host sees them.

    The two sides of a network partition see each other as dead. Two hosts that reach each other
    only through a third may do so for a moment, under packet loss or just after their link fails.

    \b
    restarting  Its agent was stopped cleanly, and its pods keep serving.
    off         It is a part-time host, and nothing answers at its address.
    suspect     It has not answered recently. If only its agent is silent,
                its pods run on, but have no DNS.
    unknown     This agent has just started, and knows of it only from others.
    unheard     It has not been heard from since this agent started.
    adrift      It answers, but receives no objects from any host.
                Check that its peer_port (TCP 7373) is open.
    indirect    It answers other hosts but not this one, so this host's
                Services skip its pods. Check the network between the two.
    """
    client = Client()
    response = cluster.get(client, "membership")
    _show(response, form)
    if watch:
        _follow(client, response, form)


def _follow(client: Client, shown: dict[str, Any], form: str) -> None:
    """Fetch the list again after each change of a Node."""
    for _ in Client().stream(kinds.find("nodes").path() + "?watch=true").chunks():
        response = cluster.get(client, "membership")
        if _states(response) != _states(shown):
            output.write("\n")
            _show(response, form)
            shown = response


def _states(response: dict[str, Any]) -> list[tuple[str, ...]]:
    return [(row["name"], _state(row, response), row["address"]) for row in response["members"]]


def _state(row: dict[str, Any], response: dict[str, Any]) -> str:
    return "off" if row["name"] in response["off"] else str(row["state"])


def _show(response: dict[str, Any], form: str) -> None:
    if form in ("json", "yaml"):
        reports.show(response, form)
        return
    head = ("NAME", "STATE", "ADDRESS", "SINCE")
    more = ("INCARNATION", "RTT", "VERSION", "NODE ID", "ADMITTED BY", "LEVEL")
    rows: list[tuple[str, ...]] = [(*head, *(more if form == "wide" else ()), "POD PATH")]
    for row in response["members"]:
        shown = row | {"state": _state(row, response)}
        cells = _cells(shown, response["me"]) + (_more(row) if form == "wide" else ())
        rows.append((*cells, row.get("podPath", {}).get("state", "-")))
    output.write(output.table(rows))


def _cells(row: dict[str, Any], me: str) -> tuple[str, ...]:
    name = row["name"] + (" (witness)" if row["witness"] else "")
    since = row["sinceSeconds"]
    return (
        f"{name} *" if row["name"] == me else name,
        row["state"] + _link(row),
        row["address"] or "-",
        "-" if since is None else ago(since),
    )


def _link(row: dict[str, Any]) -> str:
    faults, rtt = row.get("linkFaults"), row.get("rttSeconds") or 0.0
    return f" ({' and '.join(faults)} link, {rtt * 1000:.1f}ms)" if faults else ""


def _more(row: dict[str, Any]) -> tuple[str, ...]:
    rtt = row["rttSeconds"]
    return (
        str(row["incarnation"]),
        "-" if rtt is None else f"{rtt * 1000:.1f}ms",
        row["version"] or "-",
        row["nodeID"],
        row["admittedBy"] or "-",
        str(row["featureLevel"]),
    )
