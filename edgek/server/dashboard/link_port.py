"""Opens the TLS port for a login link from the socket, and says how another device reaches it."""

from __future__ import annotations

from contextlib import closing
from ipaddress import ip_address

import trio

from edgek.config import Config
from edgek.document import Doc
from edgek.errors import EdgekError, Unavailable
from edgek.network import firewall
from edgek.network.foreign import filter_chains
from edgek.network.nftables.nfnl import Netfilter
from edgek.server.port import Port

OPEN_WAIT_S = 10.0


async def open_for(port: Port, config: Config, seconds: float) -> Doc:
    """Keep the port open for this long. Return its number, its addresses with the best first, and
    the host's firewalls that block it. Raises Unavailable."""
    blocking = await trio.to_thread.run_sync(_blocking_firewalls, config)
    port.hold(OPEN_WAIT_S)
    with trio.move_on_after(OPEN_WAIT_S):
        await port.tried.wait()
    if not port.number:
        raise Unavailable(
            f"make login link: {port.problem or 'the TLS port did not open'}",
            hint="`edgek help dashboard` shows how to use an SSH tunnel instead",
        )
    port.hold(seconds)
    addresses = sorted(filter(None, port.addresses()), key=lambda a: ip_address(a).is_loopback)
    return {"port": port.number, "addresses": addresses or ["127.0.0.1"], "firewall": blocking}


def _blocking_firewalls(config: Config) -> list[Doc]:
    """Return what `edgek doctor` would say about the port, or nothing if rules cannot be read."""
    try:
        flows = firewall.flows(config, firewall.read_routes(), ipv6=False, users=True)
        to_port = [flow for flow in flows if flow.by_port and flow.packet.port == config.api_port]
        with closing(Netfilter()) as netfilter:
            blocks = firewall.read_blocks(netfilter, filter_chains(netfilter), to_port)
    except (OSError, EdgekError):
        return []
    return [{"message": f.message, "commands": f.fix} for f in firewall.check(config, blocks)]
