"""Opens the TLS port for a login link from the socket, and says how another device reaches it."""

from __future__ import annotations

from ipaddress import ip_address

import trio

from edgek.api.document import Doc
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.server import blocked_ports
from edgek.server.port import Port

OPEN_WAIT_S = 10.0


async def open_for(port: Port, config: Config, seconds: float) -> Doc:
    """Keep the port open for this long. Return its number, its addresses with the best first, and
    the host's firewalls that block it. Raises Unavailable."""
    blocking = await blocked_ports.find(config, lambda flow: flow.packet.port == config.api_port)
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
