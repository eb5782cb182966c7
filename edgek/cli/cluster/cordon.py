"""`edgek cordon` and `edgek uncordon`: set whether a node accepts new pods."""

from __future__ import annotations

from urllib.parse import urlencode

import click

from edgek.api.stored import reboots
from edgek.cli import complete, options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

nodes_argument = click.argument("nodes", metavar="NODE...", nargs=-1, shell_complete=complete.nodes)
nodes_selector = click.option(
    "-l", "--selector", metavar="LABELS", default="", help="All nodes with these labels."
)
_dry_run = click.option("--dry-run", is_flag=True, help="Only show what would change.")


@click.command(epilog=options.examples("edgek cordon attic\nedgek cordon -l room=cellar"))
@nodes_argument
@nodes_selector
@_dry_run
def cordon(nodes: tuple[str, ...], selector: str, dry_run: bool) -> None:
    """Stop scheduling new pods on nodes. Running pods stay."""
    client = Client()
    for name in node_names(client, nodes, selector):
        set_cordoned(client, name, True, dry_run=dry_run)


@click.command(epilog=options.examples("edgek uncordon attic"))
@nodes_argument
@nodes_selector
@_dry_run
def uncordon(nodes: tuple[str, ...], selector: str, dry_run: bool) -> None:
    """Allow new pods on nodes again."""
    client = Client()
    for name in node_names(client, nodes, selector):
        set_cordoned(client, name, False, dry_run=dry_run)


def set_cordoned(client: Client, name: str, cordoned: bool, *, dry_run: bool = False) -> None:
    """Change the node and print the result. Raises Failure if there is no such node."""
    path = kinds.find("node").path(name=name)
    node = client.get(path)
    was = bool((node.get("spec") or {}).get("unschedulable"))
    word = "cordoned" if cordoned else "uncordoned"
    if was is cordoned and not reboots.cordoned_boot(node):  # A person takes over a reboot's.
        output.write(f"node/{name} already {word}\n")
        return
    at = f"{path}?dryRun=All" if dry_run else path
    client.patch(at, reboots.cordon_patch(is_on=cordoned))
    output.write(f"node/{name} {word}{' (dry run)' if dry_run else ''}\n")


def node_names(client: Client, args: tuple[str, ...], selector: str) -> list[str]:
    """Raises Failure if no node is named, or none has the labels."""
    if bool(args) == bool(selector):
        raise Failure("specify which nodes", "give either their names or -l LABELS")
    if args:
        return list(map(node_name, args))
    found = client.get(f"{kinds.find('node').path()}?{urlencode({'labelSelector': selector})}")
    names = [doc["metadata"]["name"] for doc in found["items"]]
    if not names:
        raise Failure(f"no nodes have the labels {selector}", "edgek get nodes --show-labels")
    return names


def node_name(word: str) -> str:
    """ "attic" of "attic" or "node/attic"."""
    kind, slash, name = word.rpartition("/")
    if slash and kinds.find(kind).name != "Node":
        raise Failure(f"expected a node, got {word}")
    return name
