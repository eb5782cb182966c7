"""Keeps the host's network managers away from edgek's devices.

A profile for every Ethernet device, as Raspberry Pi OS and Armbian have, also matches a pod's veth.
The manager then removes the pod's routes, or gives the host's own address to that veth.

NetworkManager and systemd-networkd read a file of edgek's own. It is written even if they are not
installed, since that can change. dhcpcd and ConnMan have only one file, which is the owner's.

Sources: NetworkManager.conf(5), systemd.network(5), dhcpcd.conf(5) and connman.conf(5).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from edgek.host.facts.findings import WARNING, Finding
from edgek.host.install.record import InstallRecord
from edgek.host.install.system import has_systemd, run
from edgek.util import atomic

# Pods' veths, the devices of announced addresses, the gateway and the tunnels.
DEVICES = ("ek???????????", "eklb*", "edgek0", "edgek-*")
_NOTE = "# Written by `edgek install`. edgek configures these devices itself."
_NETWORK_MANAGER = f"""{_NOTE}
[device-edgek]
match-device={",".join(f"interface-name:{name}" for name in DEVICES)}
managed=0
"""
_NETWORKD = f"""{_NOTE}
[Match]
Name={" ".join(DEVICES)}

[Link]
Unmanaged=yes
"""
# NetworkManager prefers the last file that matches a device, and systemd-networkd the first.
FILES = {
    "NetworkManager.service": (Path("/etc/NetworkManager/conf.d/90-edgek.conf"), _NETWORK_MANAGER),
    "systemd-networkd.service": (Path("/etc/systemd/network/00-edgek.network"), _NETWORKD),
}
_RELOAD = {
    "NetworkManager.service": ("nmcli", "general", "reload", "conf"),
    "systemd-networkd.service": ("networkctl", "reload"),
}
_CONNMAN_DEFAULT = "vmnet,vboxnet,virbr,ifb,ve-,vb-"


def write(record: InstallRecord) -> list[str]:
    """Write the files that differ, and return the units that read them."""
    changed = []
    for unit, (path, text) in FILES.items():
        record.own(path)
        file = record.at(path)
        if not file.is_file() or file.read_bytes() != text.encode():
            atomic.write(file, text.encode(), mode=0o644)
            changed.append(unit)
    return changed


def exclude_devices(record: InstallRecord) -> None:
    """Write the files, and have the running managers read them. That ends no connection."""
    for unit in write(record):
        if _is_active(unit):
            with suppress(FileNotFoundError):  # Without its client, it reads them at a boot.
                run(*_RELOAD[unit], check=False)


def check(root: Path = Path("/")) -> Iterator[Finding]:
    """Report a dhcpcd or ConnMan that runs for all devices, and is not told to spare edgek's."""
    harm = "configures every new device, also a pod's, which can take this host off the network."
    dhcpcd = _text(root / "etc/dhcpcd.conf")
    spares = re.search(r"^\s*(allowinterfaces\s|denyinterfaces\s.*\bek[?*])", dhcpcd, re.M)
    if dhcpcd and not spares and _is_active("dhcpcd.service"):
        deny = f"sudo sed -i '1i denyinterfaces {' '.join(DEVICES)}' /etc/dhcpcd.conf"
        fix = deny, "sudo systemctl restart dhcpcd"
        yield Finding("lan", WARNING, f"dhcpcd {harm}", fix)
    connman = _text(root / "etc/connman/main.conf")
    listed = re.search(r"^NetworkInterfaceBlacklist\s*=(.*)", connman, re.M)
    prefixes = listed[1].strip() if listed else _CONNMAN_DEFAULT
    if connman and "ek" not in re.split(r"\s*,\s*", prefixes) and _is_active("connman.service"):
        edit = r"s/^\(NetworkInterfaceBlacklist *= *\)/\1ek,edgek,/"
        if not listed:
            edit = rf"/^\[General\]/a NetworkInterfaceBlacklist = ek,edgek,{_CONNMAN_DEFAULT}"
        fix = f"sudo sed -i '{edit}' /etc/connman/main.conf", "sudo systemctl restart connman"
        yield Finding("lan", WARNING, f"ConnMan {harm}", fix)


def _is_active(unit: str) -> bool:
    return has_systemd() and run("systemctl", "is-active", unit, check=False).returncode == 0


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
