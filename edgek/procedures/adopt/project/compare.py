"""Finds where a project's files no longer describe the containers that Docker runs."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator

from edgek.api.document import Doc
from edgek.host.runtime import image_names
from edgek.procedures.docker.docker import Container
from edgek.projects.compose.data import in_docker
from edgek.projects.compose.project import Project


def differences(project: Project, container: Container, image: Doc) -> Iterator[str]:
    """Yield a phrase for each way in which a container differs from its service in the files.

    `image` is the configuration of the container's image. No variable's value is quoted."""
    service = project.doc["services"][container.service]
    config = container.doc["Config"]
    name = config["Image"]
    is_named = container.service not in project.built and not image_names.as_id(name)
    if is_named and image_names.full(name) != image_names.full(service["image"]):
        yield f"it runs {name}, but the files say {service['image']}"
    actual = _variables(config)
    wanted = _variables(image) | service.get("environment", {})
    if names := _differing_keys(actual, wanted):
        yield f"the files give other values for {', '.join(names)}"
    entrypoint, command = service.get("entrypoint"), service.get("command")
    if entrypoint is None:
        entrypoint = image.get("Entrypoint")
        command = command or image.get("Cmd")
    if _command_line(entrypoint, command) != _command_line(config["Entrypoint"], config["Cmd"]):
        yield "the files give another command"
    if (service.get("user") or image.get("User", "")) != config["User"]:
        yield "the files give another user"
    bound = {(binding["HostPort"], port) for port, binding in container.bindings}
    ports = service.get("ports", ())
    if bound != {(p.get("published", ""), f"{p['target']}/{p['protocol']}") for p in ports}:
        yield "the files publish other ports"
    actual = _actual_mounts(container, service)
    wanted = _declared_mounts(project, container, service)
    for target in _differing_keys(actual, wanted):
        old = actual.get(target, "nothing")
        new = wanted.get(target, "nothing")
        yield f"it has {old} at {target}, but the files say {new}"


def _differing_keys(first: dict[str, str], second: dict[str, str]) -> list[str]:
    """Return the sorted keys that have different values, or are in only one of the mappings."""
    return sorted({key for key, _ in first.items() ^ second.items()})


def _variables(config: Doc) -> dict[str, str]:
    """Return the environment variables in the configuration of a container or an image."""
    pairs = (entry.partition("=") for entry in config.get("Env") or ())
    return {name: value for name, equals, value in pairs if equals and ":" not in name}


def _command_line(entrypoint: list[str] | None, command: list[str] | None) -> list[str]:
    return [*filter(None, entrypoint or ()), *(command or ())]


def _actual_mounts(container: Container, service: Doc) -> dict[str, str]:
    """Return the host path or volume that the container has mounted at each target.

    Anonymous volumes are left out, and so are the files that Compose mounts by itself."""
    own = {entry["target"] for key in ("secrets", "configs") for entry in service.get(key, ())}
    sources = {t: os.path.realpath(m["Source"]) for t, m in container.mounts("bind").items()}
    for target, mount in container.mounts("volume").items():
        if not re.fullmatch("[0-9a-f]{64}", mount["Name"]):
            sources[target] = f"the volume {mount['Name']}"
    return {target: source for target, source in sources.items() if target not in own}


def _declared_mounts(project: Project, container: Container, service: Doc) -> dict[str, str]:
    """Return the host path or named volume that the project's files put at each target."""
    sources = {}
    for mount in service.get("volumes", ()):
        target = os.path.normpath(mount["target"])
        source = mount.get("source")
        if mount["type"] == "bind":
            sources[target] = os.path.realpath(project.path(source))
        elif mount["type"] == "volume" and source:
            volume = project.doc["volumes"][source]
            name = in_docker.volume_name(container.project, source, volume)
            sources[target] = f"the volume {name}"
    return sources
