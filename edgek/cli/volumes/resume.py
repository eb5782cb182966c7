"""`edgek volume resume`: starts a claim's pods without hearing from the host of its replica."""

from __future__ import annotations

from contextlib import closing

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.volumes import places
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.volumes import url


@click.command(epilog=options.examples("edgek volume resume data"))
@click.argument("claim", shell_complete=places.claims)
@options.namespace_option
def resume(claim: str, namespace: str) -> None:
    """Start a replicated claim's pods after a boot alone.

    Use it only if the replica was not promoted. If it was, the pods stop when the hosts meet, and
    what they wrote stays in the old volume. The command holds only until the host's next boot.
    """
    place = places.parse(claim, namespace)
    if place.kind != "claim" or place.path:
        raise Failure(f"expected a claim, got {claim}", "`edgek volume status` lists the claims")
    with closing(Client()) as client:
        done = client.request("POST", url("resume", place), b"").json()
    state = "resumed" if done["waited"] else "is not waiting"
    output.write(f"persistentvolumeclaim/{place.name} {state} on node {done['node']}\n")
