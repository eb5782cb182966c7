"""`edgek host docker`."""

from __future__ import annotations

import click

from edgek.api.grant import DOCKER, Grant
from edgek.api.machinery.dualstack import ipv6_block_of
from edgek.cli import options
from edgek.cli.grants import common
from edgek.client.failure import Failure
from edgek.config import Config
from edgek.errors import Invalid
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.host.install.grants.docker import RANGES


def read_settings() -> Config:
    """Return the settings of this host's agent. Raises Failure."""
    from edgek.agent import configload

    try:
        return configload.load({}, {})
    except Invalid as invalid:
        raise Failure(f"read the settings: {invalid.errors[0]}") from invalid


def both_families(config: Config, cidr: str) -> str:
    """Return a range of the cluster and, after a comma, its IPv6 counterpart if there is one."""
    ipv6 = "" if ipv6_missing() else ipv6_block_of(config.ipv6_prefix, cidr)
    return f"{cidr},{ipv6}" if ipv6 else cidr


def wanted() -> Grant:
    """Return the grant for this host's pod ranges. Raises Failure."""
    config = read_settings()
    return Grant(type=DOCKER, options={RANGES: both_families(config, config.pod_cidr)})


@click.command(epilog=options.examples("sudo edgek host docker"))
def docker() -> None:
    """Let the pods' traffic through Docker's firewall rules.

    `edgek help firewalls` has more.
    """
    common.give(wanted())
