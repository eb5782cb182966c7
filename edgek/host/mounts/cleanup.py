"""Removes a pod's directories, including files that containers created as other users.

The agent's user cannot remove files that belong to subordinate ids, so it removes what it can and
then runs `rm` as root in Podman's user namespace. Missing paths are not an error. Symlinks are not
followed, and `rm` does not cross into other file systems.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import trio

from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.mounts.prepare import pod_dir, pod_volumes_dir, run_pod_dir

REMOVERS_MAX = 2  # concurrent threads; one large emptyDir already saturates an SD card
REMOVE_TIMEOUT_S = 300.0  # for what containers left; millions of files on a slow card
_REMOVERS = trio.CapacityLimiter(REMOVERS_MAX)


class UserNamespace(Protocol):
    """The part of `edgek.host.runtime.exec.nsexec.Zygote` that is needed."""

    async def run_in_userns(self, pid: int, argv: list[str], *, timeout_s: float) -> object: ...


async def cleanup(
    config: Config, uid: str, helper: UserNamespace | None = None, userns_pid: int | None = None
) -> tuple[Path, ...]:
    """Remove all directories of the pod. Returns those that are still there: empty when done.

    `userns_pid` is any process in Podman's user namespace (see `pause_pid`). Without it, or when
    `helper` cannot run, what belongs to other users stays, to be tried again."""
    places = (pod_volumes_dir(config, uid), pod_dir(config, uid), run_pod_dir(config, uid))
    return await _clear(places, helper, userns_pid)


async def empty(
    config: Config, uid: str, helper: UserNamespace | None = None, userns_pid: int | None = None
) -> tuple[Path, ...]:
    """Like `cleanup`, but remove only the emptyDirs of a finished pod. Removing a tmpfs's mount
    point also frees the tmpfs."""
    run = run_pod_dir(config, uid)
    places = (run / "sub-path", run / "memory", pod_dir(config, uid) / "volumes" / "empty-dir")
    return await _clear(places, helper, userns_pid)


async def unmount(
    config: Config, uid: str, helper: UserNamespace | None = None, userns_pid: int | None = None
) -> tuple[Path, ...]:
    """Like `empty`, but keep the emptyDirs on disk, for a pod that may start again."""
    run = run_pod_dir(config, uid)
    return await _clear((run / "sub-path", run / "memory"), helper, userns_pid)


async def clear_run(
    config: Config, uid: str, helper: UserNamespace | None = None, userns_pid: int | None = None
) -> tuple[Path, ...]:
    """Like `cleanup`, but remove only what a boot would."""
    return await _clear((run_pod_dir(config, uid),), helper, userns_pid)


async def _clear(
    places: tuple[Path, ...], helper: UserNamespace | None, userns_pid: int | None
) -> tuple[Path, ...]:
    for place in places:
        await trio.to_thread.run_sync(_remove, place, limiter=_REMOVERS)
    left = [place for place in places if place.is_dir()]
    if left and helper is not None and userns_pid is not None:
        argv = ["rm", "-rf", "--one-file-system", "--", *map(str, left)]
        try:
            await helper.run_in_userns(userns_pid, argv, timeout_s=REMOVE_TIMEOUT_S)
        except EdgekError:
            return tuple(left)
    return tuple(place for place in left if place.is_dir())


def pause_pid(config: Config) -> int | None:
    """Podman's pause process, which keeps its user namespace; None when there is none."""
    for runtime in (config.podman_socket.parent.parent, config.podman_socket.parent):
        try:
            return int((runtime / "libpod" / "tmp" / "pause.pid").read_bytes()[:16])
        except OSError, ValueError:
            continue
    return None


def _remove(place: Path) -> None:
    with suppress(RecursionError):  # directories a thousand deep: left to `rm`
        shutil.rmtree(place, ignore_errors=True)  # what is left is looked at by the caller
