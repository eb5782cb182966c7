"""Finds where a project's files no longer describe the containers that Docker runs."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator

from edgek.cli.adopt.docker import Container
from edgek.compose.project import Project
from edgek.document import Doc
from edgek.runtime import image_names


def differences(project: Project, container: Container, image: Doc) -> Iterator[str]:
    """`image` is the configuration of the container's image. No variable's value is quoted."""
    service, config = project.doc["services"][container.service], container.doc["Config"]
    name = config["Image"]
    is_named = container.service not in project.built and not image_names.as_id(name)
    if is_named and image_names.full(name) != image_names.full(service["image"]):
        yield f"it runs {name}, but the files say {service['image']}"
    has, wanted = _variables(config), _variables(image) | service.get("environment", {})
    if names := sorted({name for name, _ in has.items() ^ wanted.items()}):
        yield f"the files give other values for {', '.join(names)}"
    entrypoint, command = service.get("entrypoint"), service.get("command")
    if entrypoint is None:
        entrypoint, command = image.get("Entrypoint"), command or image.get("Cmd")
    if _words(entrypoint, command) != _words(config["Entrypoint"], config["Cmd"]):
        yield "the files give another command"
    if (service.get("user") or image.get("User", "")) != config["User"]:
        yield "the files give another user"
    bindings = container.doc["HostConfig"]["PortBindings"] or {}
    bound = {(at["HostPort"], port) for port, every in bindings.items() for at in every or ()}
    ports = service.get("ports", ())
    if bound != {(p.get("published", ""), f"{p['target']}/{p['protocol']}") for p in ports}:
        yield "the files publish other ports"
    has, wanted = _mounted(container, service), _mounts(project, container, service)
    for target in sorted({target for target, _ in has.items() ^ wanted.items()}):
        old, new = (mounts.get(target, "nothing") for mounts in (has, wanted))
        yield f"it has {old} at {target}, but the files say {new}"


def _variables(config: Doc) -> dict[str, str]:
    pairs = (each.partition("=") for each in config.get("Env") or ())
    return {name: value for name, equals, value in pairs if equals and ":" not in name}


def _words(entrypoint: list[str] | None, command: list[str] | None) -> list[str]:
    return [*filter(None, entrypoint or ()), *(command or ())]


def _mounted(container: Container, service: Doc) -> dict[str, str]:
    """Anonymous volumes are left out, and so are the files that Compose mounts by itself."""
    own = {each["target"] for key in ("secrets", "configs") for each in service.get(key, ())}
    found = {t: os.path.realpath(m["Source"]) for t, m in container.mounts("bind").items()}
    for target, mount in container.mounts("volume").items():
        if not re.fullmatch("[0-9a-f]{64}", mount["Name"]):
            found[target] = f"the volume {mount['Name']}"
    return {target: source for target, source in found.items() if target not in own}


def _mounts(project: Project, container: Container, service: Doc) -> dict[str, str]:
    found = {}
    for mount in service.get("volumes", ()):
        target, source = os.path.normpath(mount["target"]), mount.get("source")
        if mount["type"] == "bind":
            found[target] = os.path.realpath(project.path(source))
        elif mount["type"] == "volume" and source:
            volume = project.doc["volumes"][source]
            usual = source if volume.get("external") else f"{container.project}_{source}"
            found[target] = f"the volume {volume.get('name') or usual}"
    return found
