"""The grant `lan`. It only names an interface: the agent makes each pod's device on it."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.grant import Grant, host_command
from edgek.host.facts.address import DEVICES, is_wireless
from edgek.host.install.grants.base import GrantType
from edgek.host.install.system import InstallError

_ETHERNET = "1"


def _check(grant: Grant, _: Sequence[Grant]) -> None:
    name = grant.options["interface"]
    known = sorted(p.name for p in DEVICES.glob("*/") if not p.name.startswith(("ek", "edgek")))
    if name not in known:
        raise InstallError(f"{name!r} is not one of this host's interfaces: {', '.join(known)}")
    device = DEVICES / name
    if is_wireless(device):
        raise InstallError(
            f"{name} uses Wi-Fi, where an access point drops the frames of a second MAC address. "
            "Connect this host by cable, or give the pod hostNetwork."
        )
    if (device / "type").read_text().strip() != _ETHERNET:
        raise InstallError(f"{name} is not an Ethernet interface")
    if (device / "master").exists():
        master = (device / "master").resolve().name
        raise InstallError(f"{name} is a port of {master}; run: {host_command('lan', master)}")


LAN = GrantType(
    name="lan",
    check=_check,
    warning="A pod with a LAN address is a machine on that network. No NetworkPolicy and no "
    "firewall of this host applies to it there.",
)
