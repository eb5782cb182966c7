"""Finds what files that Docker's containers can write ask for beyond what those have now."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence

from edgek.api.document import Doc
from edgek.procedures.docker.docker import Container
from edgek.projects.compose import needs
from edgek.projects.compose.needs import HostNeed, Mount
from edgek.projects.compose.project import Project
from edgek.projects.compose.trust import FolderGuard, resolve_trusted


def doubts(
    project: Project,
    docs: Sequence[Doc],
    own: Sequence[Container],
    every: Sequence[Container],
    written: Collection[str] = (),
) -> list[str]:
    """Return a warning if files that containers can write ask for more than Docker gives now.

    `own` are the project's containers, and `every` are all of Docker's. Containers that no longer
    exist may have written to the paths in `written`."""
    named = {mount.path for container in every for mount in _binds(container) if mount.is_writable}
    named.update(written)
    # A container that writes `/` is root already.
    real = set(map(os.path.realpath, named)) - {"/"}
    writable = {resolve_trusted(path, real) for path in named} - {"/"}
    new: list[HostNeed] = []
    guard = FolderGuard(resolve_trusted(project.folder, writable), writable, new.extend)
    guard.note_definition(project.path(".env"))
    for file in () if own else (*project.options["filename"], *project.options["env-file"]):
        guard.note_definition(file)
    for container in own:
        files = [
            *container.paths("project.config_files"),
            *container.paths("project.environment_file"),
        ]
        for file in files:
            guard.note_definition(file)
        files += (mount.path for mount in _binds(container))  # Docker mounts secrets and configs.
        guard.agreed |= {HostNeed(needs.READ, guard.resolve(file)) for file in files}
        config = container.doc["HostConfig"]
        guard.agreed |= needs.settings([_as_pod(config)])
        guard.allow_mounts(_binds(container))
        guard.allow_mounts(Mount(d["PathOnHost"], True) for d in config.get("Devices") or ())
    for file in project.inputs:
        guard.check_read(file)
    guard.check_access(project, docs, {})
    lines = "".join(f"\n  {need}" for need in new)
    return [f"Containers can write its files, which ask to:{lines}"] if new else []


def _binds(container: Container) -> Iterator[Mount]:
    """Yield the bind mounts of one of Docker's containers."""
    return (Mount(m["Source"], m.get("RW", True)) for m in container.mounts("bind").values())


def _as_pod(config: Doc) -> Doc:
    """Translate the accesses in a HostConfig of Docker's into a pod spec."""
    ports = [
        {
            "hostIP": binding.get("HostIp"),
            "hostPort": binding["HostPort"],
            "protocol": port.partition("/")[2].upper(),
        }
        for port, bindings in (config["PortBindings"] or {}).items()
        for binding in bindings or ()
    ]
    context = {
        "privileged": config.get("Privileged"),
        "capabilities": {"add": config.get("CapAdd") or ()},
    }
    if {"seccomp:unconfined", "seccomp=unconfined"} & {*(config.get("SecurityOpt") or ())}:
        context["seccompProfile"] = {"type": "Unconfined"}
    return {
        "hostNetwork": config["NetworkMode"] == "host",
        "hostPID": config.get("PidMode") == "host",
        "securityContext": {"sysctls": [{"name": name} for name in config.get("Sysctls") or ()]},
        "containers": [{"ports": ports, "securityContext": context}],
    }
