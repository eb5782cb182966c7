"""`edgek host docker`."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.grants import common
from edgek.procedures.hosts import network_grants


@click.command(epilog=options.examples("sudo edgek host docker"))
def docker() -> None:
    """Let the pods' traffic through Docker's firewall rules.

    `edgek help firewalls` has more.
    """
    common.give(network_grants.for_docker())
