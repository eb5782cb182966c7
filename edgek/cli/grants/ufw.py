"""`edgek host ufw`."""

from __future__ import annotations

import re

import click

from edgek.cli import options
from edgek.cli.grants import common
from edgek.procedures.hosts import network_grants


def _port(text: str) -> str:
    """Return a port as NUMBER/PROTOCOL. Raises BadParameter."""
    match = re.fullmatch(r"([0-9]{1,5})(?:/(tcp|udp))?", text)
    if not match or not 0 < int(match[1]) < 65536:
        message = f"{text!r} is not a port such as 443 or 51820/udp"
        raise click.BadParameter(message, param_hint="--ipv6-port")
    return f"{int(match[1])}/{match[2] or 'tcp'}"


@click.command(
    epilog=options.examples("""
sudo edgek host ufw
sudo edgek host ufw --ipv6-port 80 --ipv6-port 443
""")
)
@click.option(
    "--ipv6-port",
    "ports",
    metavar="PORT[/udp]",
    multiple=True,
    help="Open this published port to IPv6 clients too. Giving the grant again replaces the list.",
)
@click.option(
    "--for",
    "project",
    metavar="PROJECT",
    default="",
    help="Revoke it when `edgek adopt --undo` gives this project back.",
)
def ufw(ports: tuple[str, ...], project: str) -> None:
    """Let the pods' traffic and their published ports through ufw.

    `edgek help firewalls` has more.
    """
    common.give(network_grants.for_ufw(network_grants.read_settings(), project, map(_port, ports)))
