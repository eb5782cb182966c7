"""`python -m edgek.network.teardown` removes edgek's table, links and routes from the kernel.

`edgek uninstall` uses it after the agent has stopped. The agent never does, because pods must stay
connected while it is down. It needs CAP_NET_ADMIN. `ip_forward` is left on, because other programs
may depend on it by now.
"""

from __future__ import annotations

import sys
from contextlib import closing

from edgek.errors import NetworkUnavailable
from edgek.network.links.announce import Announcer
from edgek.network.links.host import NODE_DEVICE, Links
from edgek.network.links.peers import TUNNEL_DEVICE, PeerLinks
from edgek.network.links.wireguard import WG_DEVICE
from edgek.network.nftables.kernel import KernelTable
from edgek.network.nftables.nfnl import Drifted


def teardown() -> tuple[str, ...]:
    """Return what was removed. What is not there is fine. Raises NetworkUnavailable."""
    removed = []
    with closing(KernelTable()) as table:
        if table.set_multicast(None):
            removed.append("table edgek-multicast")
        try:
            if table.remove():
                removed.append("table edgek")
        except Drifted:
            removed.append("table edgek (gone meanwhile)")
    with closing(Links()) as links:
        for end in links.host_ends():
            links.remove(end)
            removed.append(f"link {end.name}")
        removed += [f"{n} announced addresses" for n in [Announcer(links).remove()] if n]
        if PeerLinks(links).remove():
            removed.append(f"routes to peers, links {TUNNEL_DEVICE} and {WG_DEVICE}")
        if links.remove_node():
            removed.append(f"link {NODE_DEVICE}")
    return tuple(removed)


def main() -> int:
    try:
        for what in teardown():
            print(f"removed {what}")
    except NetworkUnavailable as error:
        print(f"edgek.network.teardown: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
