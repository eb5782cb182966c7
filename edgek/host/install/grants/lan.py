"""The grant `lan`. It only names an interface: the agent makes each pod's device on it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from edgek.api.grant import Grant, host_command
from edgek.host.install.grants.base import GrantType
from edgek.host.install.system import InstallError

DEVICES = Path("/sys/class/net")
_ETHERNET = "1"


def _check(grant: Grant, _: Sequence[Grant]) -> None:
    name = grant.options["interface"]
    known = sorted(p.name for p in DEVICES.glob("*/") if not p.name.startswith(("ek", "edgek")))
    if name not in known:
        raise InstallError(f"{name!r} is not one of this host's interfaces: {', '.join(known)}")
    device = DEVICES / name
    if _is_wireless(device):
        raise InstallError(
            f"{name} uses Wi-Fi, where an access point drops the frames of a second MAC address. "
            "Connect this host by cable, or give the pod hostNetwork."
        )
    if (device / "type").read_text().strip() != _ETHERNET:
        raise InstallError(f"{name} is not an Ethernet interface")
    if (device / "master").exists():
        master = (device / "master").resolve().name
        raise InstallError(f"{name} is a port of {master}; run: {host_command('lan', master)}")


def _is_wireless(device: Path) -> bool:
    """A bridge, bond or VLAN counts if it has only Wi-Fi below it."""
    below = [_is_wireless(lower) for lower in device.glob("lower_*")]
    return all(below) if below else any((device / n).exists() for n in ("wireless", "phy80211"))


LAN = GrantType(
    name="lan",
    check=_check,
    warning="A pod with a LAN address is a machine on that network. No NetworkPolicy and no "
    "firewall of this host applies to it there.",
)
