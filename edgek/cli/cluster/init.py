"""`edgek init`: shows this host's cluster, which the agent created at its first start."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.http import Client
from edgek.client.routes import cluster


@click.command(
    epilog=options.examples("""
edgek init
edgek init -o json
""")
)
@reports.form_option
def init(form: str) -> None:
    """Show the cluster that this host belongs to.

    You do not have to create a cluster. At its first start, the agent creates a cluster of one
    host, and keeps its ID, certificate authority and gossip keys in the state directory.
    """
    info = cluster.get(Client(), "cluster")
    if form != "text":
        reports.show(info, form)
        return
    output.write(
        f"cluster      {info['cluster']}\n"
        f"node         {info['node']} ({info['nodeID']})\n"
        f"CA           sha256:{info['caFingerprint']}\n"
        f"gossip keys  version {info['keyringVersion']}\n"
        f"members      {max(1, info['members'])}\n"
        "\nTo add a host, run edgek node add USER@HOST, or edgek token create to join by hand.\n"
    )
