"""`edgek voters`: shows and sets the hosts that grant the leases of fenced pods."""

from __future__ import annotations

from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.http import Client
from edgek.client.routes import cluster


@click.group(
    invoke_without_command=True,
    epilog=options.examples("""
edgek voters
edgek voters set node1 node2 node3
edgek voters set node1 node2 node3 --lease 30s
"""),
)
@click.pass_context
def voters(context: click.Context) -> None:
    """Show or set the hosts that grant leases to pods with `onPartition: witness`.

    Such a pod runs only while its host can reach a majority of the voters. Choose three or five
    hosts that are unlikely to fail together.

    At first, the host that created the cluster is the only voter. Once there is such a pod and the
    cluster has three hosts, the list grows to three. After that, only you change it.
    """
    if context.invoked_subcommand is None:
        _show(cluster.get(Client(), "voters"), "text")


@voters.command("list")
@reports.form_option
def list_(form: str) -> None:
    """List the voters as this node knows them."""
    _show(cluster.get(Client(), "voters"), form)


@voters.command("set")
@click.argument("names", metavar="NODE...", nargs=-1, required=True)
@click.option(
    "--lease",
    "lease_s",
    default="0s",
    callback=reports.duration,
    help="The lease duration, 2s to 5m. A shorter lease fails over sooner, but also stops pods "
    "during shorter network outages.  [default: unchanged]",
)
@reports.form_option
def set_(names: tuple[str, ...], lease_s: int, form: str) -> None:
    """Replace the list of voters.

    A majority of the current voters must agree. The change takes a little longer than one lease,
    because both lists grant leases until the old leases have expired.
    """
    body: dict[str, Any] = {"voters": list(names)}
    if lease_s:
        body["leaseSeconds"] = lease_s
    _show(cluster.post(Client(), "voters", body), form)


def _show(state: dict[str, Any], form: str) -> None:
    if form != "text":
        reports.show(state, form)
    elif not state["epoch"]:
        output.write("no voter list yet: the first fenced pod or edgek voters set creates it\n")
    else:
        names = ", ".join(state["voters"])
        output.write(f"voters  {names}\nlease   {state['leaseSeconds']:g} s\n")
        if state.get("advice"):
            output.write(f"{state['advice']}\n")
        if state["changing"]:
            output.write(f"changing to {', '.join(state['joining']) or 'another list'}\n")
