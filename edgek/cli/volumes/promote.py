"""`edgek volume promote` and `resume`: what a person decides when a volume's host was away."""

from __future__ import annotations

import sys
from functools import partial
from typing import Any
from urllib.parse import urlencode

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.volumes import places
from edgek.client import damage
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.volumes import BASE


@click.command(
    epilog=options.examples("""
edgek volume promote data            refused, with the copy's age, if the old host may still run
edgek volume promote data --force    you have made sure that the old host is off
""")
)
@click.argument("claim", shell_complete=places.claims)
@click.option("--force", is_flag=True, help="Promote although the old host may still be running.")
@click.option("--node", metavar="NODE", default="", help="Use this node's copy, not the newest.")
@options.accept_damage_option
@options.namespace_option
def promote(claim: str, force: bool, node: str, namespace: str) -> None:
    """Go on from a replica when a host or its disk is lost.

    The claim loses what was written after the copy was taken. Its pods start on the copy's host,
    and the old volume is kept. `edgek help recovery` has more.
    """
    name, done = _post("promote", claim, namespace, node=node, force=str(force).lower())
    if done["risk"]:
        sys.stderr.write(f"Warning: {done['risk']}.\n")
    output.write(f"persistentvolumeclaim/{name} promoted: {done['message']}\n")
    # An older agent does not list the places.
    later = done.get("laterWrites", [f"pv/{done['oldVolume']} on node {done['oldNode']}"])
    if done.get("final"):
        output.write(f"Nothing is lost: it was taken when node {done['oldNode']} shut down.\n")
    elif later:
        output.write(
            f"Later writes are only in {' and '.join(later)}, which is kept until you delete it.\n"
        )
    else:
        output.write("Later writes were lost with the old volume.\n")


@click.command(epilog=options.examples("edgek volume resume data"))
@click.argument("claim", shell_complete=places.claims)
@options.namespace_option
def resume(claim: str, namespace: str) -> None:
    """Start a replicated claim's pods after a boot alone.

    Use it only if the replica was not promoted. If it was, the pods stop when the hosts meet, and
    what they wrote stays in the old volume. The command holds only until the host's next boot.
    """
    name, done = _post("resume", claim, namespace)
    state = "resumed" if done["waited"] else "is not waiting"
    output.write(f"persistentvolumeclaim/{name} {state} on node {done['node']}\n")


def _post(action: str, claim: str, namespace: str, **more: str) -> tuple[str, dict[str, Any]]:
    place = places.parse(claim, namespace)
    if place.kind != "claim" or place.path:
        raise Failure(f"expected a claim, got {claim}", "`edgek volume status` lists the claims")
    query = urlencode({"namespace": place.namespace, "claim": place.name, **more}, errors="replace")
    client = Client()
    post = partial(client.request, "POST", f"{BASE}/{action}?{query}", b"")
    return place.name, damage.asking(client, Terminal(), post).json()
