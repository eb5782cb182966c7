"""`edgek host ufw`."""

from __future__ import annotations

import re
from collections.abc import Iterable

import click

from edgek.api.grant import UFW, Grant
from edgek.cli import options
from edgek.cli.grants import common, docker
from edgek.config import Config
from edgek.host.install.grants.ufw import IPV6_PORTS, RANGES, SERVICES


def wanted(config: Config, project: str, ipv6_ports: Iterable[str]) -> Grant:
    """Return the grant for this host's ranges. Each port is NUMBER/PROTOCOL."""
    values = {
        RANGES: docker.both_families(config, config.pod_cidr),
        SERVICES: docker.both_families(config, config.service_cidr),
        IPV6_PORTS: ",".join(sorted(set(ipv6_ports))),
    }
    return Grant(type=UFW, name=project, options={key: it for key, it in values.items() if it})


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
    help="Open this published port to IPv6 clients too.",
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
    common.give(wanted(docker.read_settings(), project, map(_port, ports)))
