"""Warns of what a service had under Docker, and no grant can give to a rootless container."""

from __future__ import annotations

import posixpath
import re

from edgek.api.podspec.validation_security import capability
from edgek.projects.compose.data import storage
from edgek.projects.compose.draft import Draft, Unit

_SYSTEM_BUS = re.compile(r"(/var)?/run/dbus(/system_bus_socket)?")
# The kernel honours these only outside a user namespace. Some have a ulimit that does their job.
_ULIMITS = {"SYS_NICE": ("rtprio", "nice"), "IPC_LOCK": ("memlock",)}
_HOST_CAPABILITIES = {
    "SYS_NICE": "for a real-time priority, set `ulimits: {rtprio: 99}`",
    "IPC_LOCK": "to lock memory, set `ulimits: {memlock: -1}`",
    "SYS_RESOURCE": "set the limits in `ulimits`",
    "SYS_TIME": "set the clock with a service of the host",
    "SYS_MODULE": "load the module on the host",
    **dict.fromkeys(
        (
            *("SYS_RAWIO", "SYSLOG", "SYS_PACCT", "LINUX_IMMUTABLE", "BPF", "PERFMON"),
            *("AUDIT_CONTROL", "AUDIT_READ", "MAC_ADMIN", "WAKE_ALARM", "BLOCK_SUSPEND"),
        ),
        "run what needs it on the host",
    ),
}


def warn(draft: Draft, unit: Unit) -> None:
    """Warn of a service's capabilities, and of its use of the host's network and D-Bus."""
    _warn_of_capabilities(draft, unit)
    if unit.node["network_mode"].value == "host":
        _warn_of_host_network(draft, unit)
    for at in unit.node["volumes"].each():
        if _SYSTEM_BUS.fullmatch(posixpath.normpath(storage.host_source(draft, at))):
            message = "the host's D-Bus rejects most programs in containers, so Bluetooth will fail"
            hint = "mount a proxy of the bus instead: see D-Bus in `edgek help host-access`"
            draft.warn(at, message, hint)


def _warn_of_capabilities(draft: Draft, unit: Unit) -> None:
    for at in unit.node["cap_add"].each():
        name = capability(at.value)
        has_ulimit = any(unit.node["ulimits"][limit] for limit in _ULIMITS.get(name, ()))
        if name in _HOST_CAPABILITIES and not has_ulimit:
            message = f"{name} has no effect in a rootless container"
            draft.warn(at, message, _HOST_CAPABILITIES[name])


def _warn_of_host_network(draft: Draft, unit: Unit) -> None:
    """Docker gives raw sockets unasked, but few use them. So a service that has not asked for
    them is told only while it is new."""
    service = unit.node
    added = set(map(capability, service["cap_add"].value or ()))
    existing = draft.site.host.services
    is_new = existing is not None and unit.name not in existing
    if service["privileged"] or added & {"NET_ADMIN", "ALL"}:
        lack = "cannot open raw sockets or change interfaces, routes and the firewall"
        uses = "DHCP, scanning or a VPN"
    elif is_new or "NET_RAW" in added:
        lack = "cannot open raw sockets"
        uses = "DHCP or scanning"
    else:
        return
    hint = f"for {uses}, give it a LAN address instead: see Raw sockets in `edgek help host-access`"
    draft.warn(service["network_mode"], f"in the host's network, {unit.key} {lack}", hint)
