"""The devices that a pod asks for: by class in its limits, or by a hostPath below /dev."""

from __future__ import annotations

import re
from collections.abc import Iterator
from posixpath import normpath

from edgek.api.container import Container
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
_CLOSED = re.compile(rf"the device (.*?), which belongs to \S+ with mode \d+({REFUSED})?")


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


def closed_in(message: str | None) -> dict[str, bool]:
    """Map the devices that the condition DevicesAccessible names to whether a grant opens them."""
    return {path: not refused for path, refused in _CLOSED.findall(message or "")}


def is_device(path: str) -> bool:
    parts = path.split("/")[2:]
    is_disk = path.startswith("/dev/disk/") and len(parts) > 2
    return path.startswith("/dev/") and (is_disk or parts[0] not in _NO_GRANT)
