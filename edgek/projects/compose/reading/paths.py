"""Finds the values of a Compose document that are paths on the host, and changes their base."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from edgek.projects.compose.reading.values import Value


def is_remote(path: str) -> bool:
    """Return whether a path is a URL, or the address of a git repository."""
    return re.match(r"[a-z][a-z0-9+-]*://|git@|github\.com/", path) is not None


def rebased(path: str, folder: str, project_folder: str) -> str:
    """Turn a path that starts from `folder` into one that starts from the project's folder."""
    if not path or path.startswith(("/", "~")) or "\0" in path:
        return path
    top = posixpath.abspath(project_folder)
    whole = posixpath.normpath(posixpath.join(top, folder, path))
    relative = posixpath.relpath(whole, top)
    is_outside = relative.partition("/")[0] == ".."
    return whole if is_outside and posixpath.isabs(folder) else relative


def make_absolute(root: Value, project_folder: str) -> None:
    """Make each path of a merged document absolute, unless it begins with `~` or a variable."""
    for path in in_document(root):
        if not path.data.startswith(("~", "$")):
            path.data = posixpath.abspath(posixpath.join(project_folder, path.data))


def in_document(root: Value) -> Iterator[Value]:
    """Yield the paths in the services, secrets, configs and volumes of a document."""
    for service in root.entries("services").values():
        yield from in_service(service)
    for section in ("secrets", "configs"):
        for resource in root.entries(section).values():
            yield from _text_at(resource, "file")
    for volume in root.entries("volumes").values():
        flags = volume.entries("driver_opts").get("o")
        if flags is not None and "bind" in str(flags.data):
            yield from _text_at(volume.data["driver_opts"], "device")


def in_service(service: Value) -> Iterator[Value]:
    """Yield the paths of a service's bind mounts, env files and build context."""
    for mount in service.items("volumes"):
        if mount.get("type") == "bind":
            yield from _text_at(mount, "source")
        elif isinstance(mount.data, str) and mount.data.startswith("./"):  # It has a variable.
            yield mount
    for env_file in service.items("env_file"):
        yield from _text_at(env_file, "path")
    if service.entries("build"):
        contexts = _text_at(service.data["build"], "context")
        yield from (context for context in contexts if not is_remote(context.data))


def _text_at(mapping: Value, key: str) -> Iterator[Value]:
    """Yield the value under a key, if there is one and it is text."""
    if isinstance(mapping.get(key), str):
        yield mapping.data[key]
