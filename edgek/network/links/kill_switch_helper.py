"""Installs a VPN's kill switch. It runs as root of the pod's user and network namespaces.

Its arguments are the id of the client's cgroup, the pod's addresses and the permitted name servers.
Spaces separate the items of the last two. It prints nothing, or why the kernel refused.
"""

from __future__ import annotations

import sys

from edgek.errors import NetworkUnavailable
from edgek.network.nftables import encoder, kill_switch
from edgek.network.nftables.expressions import INET
from edgek.network.nftables.nfnl import Batch, Netfilter


def main(cgroup: str, addresses: str, resolvers: str) -> None:
    program = kill_switch.program(int(cgroup), addresses.split(), resolvers.split())
    batch = Batch(INET)
    encoder.add_table(batch, program.marker)  # The deletion needs one.
    encoder.drop_table(batch, INET)
    encoder.add_program(batch, program)
    try:
        Netfilter().transact(batch)
    except NetworkUnavailable as error:
        sys.stdout.write(error.message)


if __name__ == "__main__":
    main(*sys.argv[1:])
