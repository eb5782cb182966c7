"""The devices that a pod asks for: by class in its limits, or by a hostPath below /dev."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from posixpath import normpath
from typing import NamedTuple

import orjson

from edgek.api import parsed_texts
from edgek.api.container import Container
from edgek.api.meta import Condition
from edgek.api.podspec.spec import PodSpec

# These names below /dev are open to everybody, are no devices, or cannot be granted.
_NO_GRANT = frozenset((
    "disk", "edgek", "fd", "full", "fuse", "hugepages", "kmsg", "log", "mapper", "mem", "mqueue",
    "net", "null", "pts", "random", "shm", "tty", "urandom", "zero",
))  # fmt: skip
# A grant refuses these on every host. Only a host itself can tell its system disks.
ALWAYS_REFUSED = re.compile(
    r"/dev/((tty|vcs[au]?|nvme|mtd)\d+|vcs[au]?|console|ptmx|port|nvram|snapshot|cpu(/.*)?"
    r"|(loop|btrfs)-control)"
)
REFUSED = " and cannot be granted"


def classes(container: Container) -> dict[str, int]:
    """class -> how many the container asks for."""
    limits = container.resources.limits
    return {name: int(n) for name, n in limits.items() if "/" in name and n.value}


def _of_host(spec: PodSpec, container: Container) -> Iterator[tuple[str, str]]:
    """Yield the source and the destination of each hostPath that the container mounts."""
    paths = {v.name: v.host_path.path for v in spec.volumes if v.host_path is not None}
    for m in container.volume_mounts:
        if m.name in paths and not m.sub_path_expr:
            yield normpath(f"{paths[m.name]}/{m.sub_path or ''}"), m.mount_path


def host_paths(spec: PodSpec, container: Container) -> list[str]:
    """Return the devices, and the folders of devices, that the container mounts."""
    return [path for path, _ in _of_host(spec, container) if is_device(path)]


def views_of_dev(spec: PodSpec, container: Container) -> list[str]:
    """Return the folders in which the container sees all of the host's devices."""
    found = [normpath(at) for path, at in _of_host(spec, container) if path == "/dev"]
    privileged = container.security_context and container.security_context.privileged
    covered = any(normpath(m.mount_path) == "/dev" for m in container.volume_mounts)
    return [*found, "/dev"] if privileged and not covered else found


class ClosedDevices(NamedTuple):
    """The devices that one container cannot open."""

    message: str
    grantable: Mapping[str, bool]  # whether a grant opens it, by path


def closed_facts(found: Mapping[str, ClosedDevices]) -> dict[str, str]:
    """Return the facts of the condition DevicesAccessible: one for each container."""
    return {name: orjson.dumps(closed._asdict()).decode() for name, closed in found.items()}


def closed_by_container(condition: Condition | None) -> dict[str, ClosedDevices]:
    """Read the condition DevicesAccessible. Without valid facts, its message counts."""
    if condition is None:
        return {}
    if condition.facts:
        with suppress(KeyError, TypeError, ValueError):
            docs = {name: orjson.loads(text) for name, text in condition.facts.items()}
            return {
                name: ClosedDevices(str(doc["message"]), dict(doc["grantable"]))
                for name, doc in docs.items()
            }
    texts = parsed_texts.devices_by_container(condition.message or "")
    return {
        name: ClosedDevices(text, parsed_texts.grantable_devices(text))
        for name, text in texts.items()
    }


def closed_in(condition: Condition | None) -> dict[str, bool]:
    """Map the devices that the condition DevicesAccessible names to whether a grant opens them."""
    every = closed_by_container(condition).values()
    return {path: opens for closed in every for path, opens in closed.grantable.items()}


def is_device(path: str) -> bool:
    parts = path.split("/")[2:]
    is_disk = path.startswith("/dev/disk/") and len(parts) > 2
    return path.startswith("/dev/") and (is_disk or parts[0] not in _NO_GRANT)
