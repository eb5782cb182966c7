"""`edgek host host-network` and `edgek host privileged`."""

from __future__ import annotations

import click

from edgek.api.grant import HOST_NETWORK, LOWEST_PORT, PRIVILEGED, Grant
from edgek.cli import options
from edgek.cli.grants import common
from edgek.host.install.grants import access, ledger


@click.command(
    HOST_NETWORK,
    epilog=options.examples("""
sudo edgek host host-network
sudo edgek host host-network --lowest-port 80
"""),
)
@click.option(
    "--lowest-port",
    type=click.IntRange(0, 1024),
    metavar="PORT",
    help="Let pods, and every user of this host, listen on this port and all above it.",
)
def host_network(lowest_port: int | None) -> None:
    """Let pods use this host's network.

    Ports that are open stay open until you revoke the grant.
    """
    with common.as_failure():
        now = access.SYSCTL.read_text().strip()
        given = (e.grant.options for e in ledger.recorded() if e.grant.type == HOST_NETWORK)
        chosen = dict(next(given, {}))
    if lowest_port is not None:
        port = min(lowest_port, int(now), int(chosen.get(LOWEST_PORT, now)))
        chosen = {LOWEST_PORT: str(port), access.BEFORE: chosen.get(access.BEFORE, now)}
    common.give(Grant(type=HOST_NETWORK, options=chosen))
    if chosen:
        click.echo(f"Every user of this host can listen on the ports from {chosen[LOWEST_PORT]}.")


@click.command(PRIVILEGED, epilog=options.examples("sudo edgek host privileged"))
def privileged() -> None:
    """Let containers be privileged."""
    common.give(Grant(type=PRIVILEGED))
