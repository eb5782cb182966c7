"""Warns where a service gets less than Docker would give it, and names the way that works. Pure.

These are no refusals and change no object, because projects with such services already run.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.errors import FieldError
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.projects.compose.project import Project
from edgek.projects.compose.services import containers, lifetime

# Clients send to one address for DNS, NTP, QUIC, IPsec, syslog, OpenVPN, STUN, BitTorrent, gossip,
# StatsD, Syncthing's transfers, Tailscale and WireGuard.
_UNICAST_PORTS = (
    53, 853, 123, 443, 500, 4500, 514, 1194, 3478, 6881, 51413, 7946, 8125, 22000, 41641, 51820,
)  # fmt: skip
_RECREATE = "run `edgek compose up -d --force-recreate`"


def warn(draft: Draft) -> None:
    """Warn of each service's differences. Call this once all services have their images."""
    for unit in draft.units.values():
        _warn_of_missing_checks(draft, unit)
        _warn_of_process_limit(draft, unit)
        _warn_of_ulimits(draft, unit)
        if "ports" in unit.container:
            _warn_of_ranges(draft, unit)
            _warn_of_broadcasts(draft, unit)


def underscore_warnings(project: Project, services: Iterable[str]) -> list[FieldError]:
    """Return the warnings for services that Docker names with underscores: --compatibility."""
    return [
        project.error(
            f"services.{name}",
            f"its container is named {project.name}-{name}-1, even with --compatibility",
            f"if anything uses Docker's name, write `container_name: {project.name}_{name}_1`",
        )
        for name in services
        if not project.doc["services"].get(name, {}).get("container_name")
    ]


def _warn_of_missing_checks(draft: Draft, unit: Unit) -> None:
    for key, at in unit.node["depends_on"].items():
        peer = draft.units.get(key)
        if peer and at["condition"].value == "service_healthy" and _lacks_check(draft, peer):
            message = f"{key} has no health check, so it counts as healthy once it runs"
            draft.warn(at, message, f"give {key} a `healthcheck` with a `test`")


def _lacks_check(draft: Draft, unit: Unit) -> bool:
    """Return whether a lasting service is known to get no check from its file or its image."""
    host = draft.site.host
    if unit.workload["kind"] == "Job" or containers.check_of(unit.node):
        return False
    if lifetime.is_unchecked(unit.node):
        return True
    return host.has_check(unit.container["image"]) is False


def _warn_of_process_limit(draft: Draft, unit: Unit) -> None:
    at = unit.node["deploy"]["resources"]["limits"]["pids"] or unit.node["pids_limit"]
    if message := _lowered(draft, "pids", at):
        setting = "raise `container_pids_max` in /etc/edgek/agent.toml"
        draft.warn(at, message, f"{setting}, restart edgek, and {_RECREATE}")


def _warn_of_ulimits(draft: Draft, unit: Unit) -> None:
    for name, at in unit.node["ulimits"].items():
        if message := _lowered(draft, name, at["hard"]):
            is_count = name == "nofile" and at["hard"].value > 0
            line = f"edgek hard {name} {at['hard'].value if is_count else 'unlimited'}"
            setting = f"add `{line}` to /etc/security/limits.conf"
            draft.warn(at, message, f"{setting}, reboot, and {_RECREATE}")


def _lowered(draft: Draft, name: str, asked: Node) -> str:
    """Return the message for a limit that is above the host's, or "". A negative one is none."""
    most = draft.site.host.limits.get(name)
    if not asked or most is None or 0 < asked.value <= most:
        return ""
    return f"it is lowered to {most}, the most that this host gives a container"


def _warn_of_ranges(draft: Draft, unit: Unit) -> None:
    for at in unit.node["ports"].each():
        first, _, last = (at["published"].value or "").partition("-")
        if last:
            message = f"only port {first} of the range is used, so a host runs one such container"
            draft.warn(at, message, "write one port, and a service for each further container")


def _warn_of_broadcasts(draft: Draft, unit: Unit) -> None:
    """Warn once for a service. In Docker too, a port on one address hears no broadcast."""
    for at in unit.node["ports"].each():
        is_open = at["published"] and at["host_ip"].value in (None, "", "0.0.0.0")
        if is_open and at["protocol"].value == "udp" and at["target"].value not in _UNICAST_PORTS:
            message = "a published UDP port hears no broadcast, so clients need the host's address"
            hint = "if they must discover the service, give it `network_mode: host`"
            draft.warn(at, message, hint)
            return
