"""Writes a project that was read for display in the form that `docker compose config` prints."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from typing import Any

from edgek.api.document import Doc
from edgek.projects.compose.dependencies import with_dependencies
from edgek.projects.compose.project import Project

_SECTIONS = ("networks", "volumes", "secrets", "configs")


def of(project: Project, names: Sequence[str], *, is_interpolated: bool) -> Doc:
    """Return Compose's model of the named services and their dependencies, or of all services."""
    doc = deepcopy(project.doc)
    defined = doc.get("services", {})
    services = {name: defined[name] for name in with_dependencies(defined, names or defined)}
    model: Doc = {"name": project.name, "services": {}}
    for name, service in sorted(services.items()):
        if is_interpolated:
            service.pop("env_file", None)  # Its variables are in `environment`.
        _format_service(service)
        model["services"][name] = {k: v for k, v in sorted(service.items()) if v != {}}
    for section in _SECTIONS:
        used = {name for service in services.values() for name in _used(service, section)}
        for key, resource in sorted(doc.get(section, {}).items()):
            if key in used or not is_interpolated:
                default_name = key if resource.get("external") else f"{project.name}_{key}"
                model.setdefault(section, {})[key] = {"name": default_name, **resource}
    model |= {key: value for key, value in doc.items() if key.startswith("x-")}
    return dict(_escaped(model)) if is_interpolated else model


def _used(service: Doc, section: str) -> list[str]:
    """Return the names of the networks, volumes, secrets or configs that a service uses."""
    entries = service.get(section, ())
    return [entry.get("source", "") if isinstance(entry, dict) else entry for entry in entries]


def _format_service(service: Doc) -> None:
    """Rewrite the values of a service that edgek keeps in another form than Compose prints."""
    checks = ("interval", "timeout", "start_period", "start_interval")
    _format_numbers(service, ["stop_grace_period"], _duration)
    _format_numbers(service.get("healthcheck", {}), checks, _duration)
    _format_numbers(service, ["mem_limit", "mem_reservation", "shm_size"], str)
    for amounts in _mappings(service.get("deploy", {}).get("resources", {}).values()):
        _format_numbers(amounts, ["memory"], str)
    for file in (*service.get("secrets", ()), *service.get("configs", ())):
        _format_numbers(file, ["mode"], "0{:o}".format)
    for port in _mappings(service.get("ports", ())):
        port.setdefault("mode", "ingress")
    for mount in _mappings(service.get("volumes", ())):
        _format_numbers(mount.get("tmpfs", {}), ["size"], str)
        if mount["type"] == "volume":
            mount.setdefault("volume", {})
    for name, attachment in service.get("networks", {}).items():
        service["networks"][name] = attachment or None
    if hosts := service.get("extra_hosts"):
        service["extra_hosts"] = [f"{host}={ip}" for host in sorted(hosts) for ip in hosts[host]]


def _mappings(entries: Any) -> Iterator[Doc]:
    """Yield the entries that are mappings. One with a variable may still be in its short form."""
    return (entry for entry in entries if isinstance(entry, dict))


def _format_numbers(mapping: Doc, keys: Sequence[str], as_text: Callable[[Any], str]) -> None:
    """Replace each number under one of these keys with its text."""
    for key in keys:
        if isinstance(mapping.get(key), int | float):
            mapping[key] = as_text(mapping[key])


def _duration(seconds: float) -> str:
    """Format seconds as Go does, as in 1m30s."""
    if 0 < seconds < 1:
        return f"{seconds * 1000:g}ms"
    minutes, rest = divmod(seconds, 60)
    hours, minutes = divmod(int(minutes), 60)
    if hours:
        return f"{hours}h{minutes}m{rest:g}s"
    return f"{minutes}m{rest:g}s" if minutes else f"{rest:g}s"


def _escaped(value: Any) -> Any:
    """Double each dollar sign in a value, so that reading it again substitutes nothing."""
    if isinstance(value, dict):
        return {key: _escaped(child) for key, child in value.items()}
    if isinstance(value, list):
        return [_escaped(child) for child in value]
    return value.replace("$", "$$") if isinstance(value, str) else value
