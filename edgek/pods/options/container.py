"""Applies a pod's options to a container that is being created or started."""

from __future__ import annotations

import os
import posixpath
import resource
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any

import trio

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.api.podspec.options import (
    DOCKER_DEFAULTS,
    FILL_VOLUMES,
    INIT,
    ULIMITS,
    entries,
    user_named,
)
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.host.mounts import fill
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.mounts.model import Mount
from edgek.host.runtime.model import Image
from edgek.pods.dependencies import Dependencies

FILL_TIMEOUT_S = 900.0  # for a gigabyte of small files on a slow card
_UNLIMITED = 2**64 - 1


def settings(
    pod: Pod, name: str, deps: Dependencies, event: Callable[[str, str, str], None]
) -> dict[str, Any]:
    """Return more fields for the container's creation request."""
    marks = pod.metadata.annotations
    out: dict[str, Any] = {"user": user} if (user := user_named(marks, name)) else {}
    if (name,) in entries(marks, INIT) and not (
        pod.spec.host_pid or pod.spec.share_process_namespace
    ):
        out["init"] = True
    for limit, *asked in (rest for of, *rest in entries(marks, ULIMITS) if of == name):
        most = _hard_limit(limit, deps.config)
        soft, hard = (int(amount) & _UNLIMITED for amount in asked)
        if hard > most:
            message = f"container {name} gets the ulimit {limit}={most}, the most that Podman has"
            event("Warning", "UlimitLowered", message)
        entry = {"type": limit, "soft": min(soft, hard, most), "hard": min(hard, most)}
        out.setdefault("r_limits", []).append(entry)
    return out


def _hard_limit(name: str, config: Config) -> int:
    """Return Podman's hard ulimit, which only root can raise. It may differ from the agent's."""
    number = getattr(resource, f"RLIMIT_{name.upper()}")
    return resource.prlimit(pause_pid(config) or 0, number)[1] & _UNLIMITED


def highest_limits(config: Config) -> dict[str, int]:
    """Return the most that a container gets of `pids`, and of each ulimit with a known bound."""
    limits = {"pids": config.container_pids_max}
    names = (it.removeprefix("RLIMIT_").lower() for it in dir(resource) if it.startswith("RLIMIT_"))
    if pause_pid(config):
        with suppress(OSError):  # Podman has just ended.
            limits |= {name: _hard_limit(name, config) for name in names}
    return {name: most for name, most in limits.items() if most != _UNLIMITED}


def image_volumes(spec: Container, image: Image) -> tuple[dict[str, Any], list[str]]:
    """Return more fields for the creation request, and the VOLUMEs that are not kept.

    Podman puts a temporary volume at each VOLUME, even below a mount that would keep the data.
    In a pod from a Compose file, these fields make a VOLUME below a writable mount part of it."""
    mounts = {PurePosixPath(m.mount_path): m.read_only for m in spec.volume_mounts}
    paths = {PurePosixPath(posixpath.normpath(path)) for path in image.volumes} - mounts.keys()
    below = {p for p in paths if any(top in p.parents and not ro for top, ro in mounts.items())}
    if paths - below and spec.security_context and spec.security_context.read_only_root_filesystem:
        below = set()  # The others could not be written without Podman's volumes.
    fields = {"image_volume_mode": "ignore"} if below else {}
    return fields, sorted(map(str, paths - below))


async def fill_volumes(
    pod: Pod, spec: Container, id: str, mounts: Sequence[Mount], deps: Dependencies
) -> None:
    """Copy the image's files into the container's empty volumes. Raises Unavailable."""
    names = entries(pod.metadata.annotations, FILL_VOLUMES)
    paths = {m.mount_path for m in spec.volume_mounts if (m.name,) in names}
    wanted = [m for m in mounts if m.destination in paths and m.provisioned and not m.part]
    empty = await trio.to_thread.run_sync(list, _unfilled(wanted))
    if not empty or deps.root is None:
        return
    owned = {"owned": (spec.name,) in entries(pod.metadata.annotations, DOCKER_DEFAULTS)}
    root = await deps.runtime.mount(id)
    try:
        for mount in empty:
            request = {"root": str(root), "path": mount.destination, "volume": str(mount.source)}
            (answer,) = await deps.root.ask([request | owned], fill, FILL_TIMEOUT_S)
            if "error" in answer:
                what = f"copy the image's {mount.destination} into its volume"
                raise Unavailable(f"{what}: {answer['error']}")
    finally:
        await deps.runtime.unmount(id)


def _unfilled(mounts: Sequence[Mount]) -> Iterator[Mount]:
    for mount in mounts:
        with suppress(PermissionError):  # A container has closed it, so it is in use.
            if fill.is_due(os.listdir(mount.source)):
                yield mount
