"""`edgek host docker`."""

from __future__ import annotations

import click

from edgek.api.grant import DOCKER, Grant
from edgek.api.machinery.dualstack import ipv6_block_of
from edgek.cli import options
from edgek.cli.failure import Failure
from edgek.cli.grants import common
from edgek.errors import Invalid
from edgek.install.grants.docker import RANGES
from edgek.node.ipv6 import ipv6_missing


def wanted() -> Grant:
    """Return the grant for this host's pod ranges. Raises Failure."""
    from edgek import configload

    try:
        config = configload.load({}, {})
    except Invalid as invalid:
        raise Failure(f"read the settings: {invalid.errors[0]}") from invalid
    ipv6 = "" if ipv6_missing() else ipv6_block_of(config.ipv6_prefix, config.pod_cidr)
    return Grant(type=DOCKER, options={RANGES: ",".join(filter(None, (config.pod_cidr, ipv6)))})


@click.command(epilog=options.examples("sudo edgek host docker"))
def docker() -> None:
    """Let the pods' traffic through Docker's firewall rules.

    `edgek help firewalls` has more.
    """
    common.give(wanted())
