"""Detects whether this host's pods can have IPv6, from the settings, /proc and nftables.

The agent checks once at startup, and everything else uses `Dataplane.ipv6_prefix`.
"""

from __future__ import annotations

from edgek.config import Config
from edgek.errors import NetworkUnavailable
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network.nftables.kernel import KernelTable
from edgek.network.nftables.rules import program
from edgek.util.classes import frozen


@frozen
class IPv6Support:
    """`prefix`: the cluster's, or "" and then `missing` says why pods here have IPv4 alone."""

    prefix: str
    missing: str = ""


def detect_ipv6(config: Config) -> IPv6Support:
    """It takes about 30 ms, and looks at the calling thread's network namespace."""
    if not config.ipv6_prefix:
        return IPv6Support("", "ipv6_prefix is not set")
    missing = ipv6_missing() or _refusal(config)
    return IPv6Support("", missing) if missing else IPv6Support(config.ipv6_prefix)


def _refusal(config: Config) -> str:
    """Old kernels, and some that are made for one board, lack a part."""
    wanted = program(config.pod_cidr, config.service_cidr, ipv6_prefix=config.ipv6_prefix)
    try:
        table = KernelTable()
    except OSError as error:  # no nfnetlink at all: whoever needs the table says so
        return f"no nftables: {error.strerror}"
    try:
        table.try_out(wanted)
    except NetworkUnavailable as error:
        return f"nftables rejects the IPv6 rules: {error.message}"
    finally:
        table.close()
    return ""
