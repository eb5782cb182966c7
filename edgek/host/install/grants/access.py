"""The grants `privileged` and `host-network`."""

from __future__ import annotations

from pathlib import Path

from edgek.api import grant as types
from edgek.api.grant import LOWEST_PORT, Grant
from edgek.host.install.grants.base import Files, GrantType

SYSCTL = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")  # It holds for IPv6 too.
BEFORE = "lowestPortBefore"  # the value that a revocation brings back
_AT_BOOT = Path("/etc/sysctl.d/90-edgek-host-network.conf")


def _open_ports(grant: Grant, files: Files) -> None:
    if port := grant.options.get(LOWEST_PORT):
        files.write(_AT_BOOT, f"net.ipv4.ip_unprivileged_port_start = {int(port)}\n")
        SYSCTL.write_text(port)


def _close_ports(grant: Grant) -> None:
    if SYSCTL.read_text().strip() == grant.options.get(LOWEST_PORT):  # Else somebody has set it.
        SYSCTL.write_text(grant.options[BEFORE])


HOST_NETWORK = GrantType(
    name=types.HOST_NETWORK,
    apply=_open_ports,
    revoke=_close_ports,
    warning="A hostNetwork pod reaches the host's loopback services and the other pods of this "
    "host, and no NetworkPolicy applies to it.",
)
PRIVILEGED = GrantType(
    name=types.PRIVILEGED,
    warning="A privileged container stays rootless. With a host path, it can reach the files of "
    "edgek and of other pods.",
)
