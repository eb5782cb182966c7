"""The program that tries a repository from this host, with only the standard library.

It runs as restic does for a backup, and so has the same rights. Its input is a job in JSON, and its
output a JSON object with a `state`, a `message` for a person, the `id` of a repository that opens,
and for a /PATH the facts of its `disk`.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from edgek.host.install import packages
from edgek.host.mounts import table
from edgek.storage.offsite import restic
from edgek.storage.offsite.states import (
    BLOCKED,
    CLOSED,
    MISSING,
    NO_DIRECTORY,
    NO_PROGRAM,
    OPEN,
    PASSWORD,
    UNUSABLE,
)
from edgek.util import mountinfo

if TYPE_CHECKING:
    from edgek.api.answers.backups import Disk

STALL_S = 25.0  # without an answer from the repository, while a person waits


def main() -> None:
    job = json.load(sys.stdin)
    os.umask(0o077)
    print(json.dumps(probe(**job)), flush=True)


def probe(
    repository: str,
    secret: dict[str, str],
    create: bool,
    volumes: Sequence[str],
    proxy: dict[str, str] | None = None,
) -> dict[str, Any]:
    """Return the repository's state. Without a `secret`, only look for the programs and the
    directory. `volumes` are the paths of this host's data."""
    needed = [packages.RESTIC, packages.SSH] if repository[:5] == "sftp:" else [packages.RESTIC]
    if absent := [package for package in needed if not packages.locate(package)]:
        return {"state": NO_PROGRAM, "message": packages.install_command(absent)}
    answer: dict[str, Any] = {"state": "", "message": ""}
    if repository.startswith("/"):
        answer |= _look_at_disk(repository, volumes)
    if secret and not answer["state"]:
        answer |= _open(repository, secret, create, proxy)
    return answer


def _open(
    repository: str, secret: dict[str, str], create: bool, proxy: dict[str, str] | None
) -> dict[str, str]:
    """Open the repository. restic takes a lock for that, which proves that it may write."""
    try:
        with restic.opened(repository, secret, stall_s=STALL_S, proxy=proxy) as program:
            if create:
                program.run("init")
            config = json.loads(program.run("cat", "config"))
    except restic.Failure as failure:
        state = {"Missing": MISSING, "Password": PASSWORD}.get(failure.reason, UNUSABLE)
        return {"state": state, "message": failure.message, "reason": failure.reason}
    return {"state": OPEN, "id": config["id"]}


def _look_at_disk(path: str, volumes: Sequence[str]) -> dict[str, Any]:
    """Inspect the path's disk in a thread, because a share that is down blocks every call."""
    found = dict[str, Any]()

    def look() -> None:
        try:
            found.update(state=_directory_problem(path), disk=_disk(path, volumes))
        except OSError as error:
            found.update(state=UNUSABLE, message=f"{path} cannot be used: {error.strerror}")

    thread = threading.Thread(target=look, daemon=True)
    thread.start()
    thread.join(STALL_S)
    return found or {"state": UNUSABLE, "message": restic.stalled(path, STALL_S).message}


def _directory_problem(path: str) -> str:
    try:
        os.stat(path)
    except PermissionError:
        return BLOCKED
    except OSError:
        return NO_DIRECTORY
    config = f"{path}/config"
    is_readable = not os.path.exists(config) or os.access(config, os.R_OK)
    return "" if is_readable and os.access(path, os.R_OK | os.W_OK | os.X_OK) else CLOSED


def _disk(path: str, volumes: Sequence[str]) -> Disk:
    """Describe the file system of the path, or of the nearest directory above it that exists."""
    is_readable = os.access(f"{path}/config", os.R_OK)
    while not os.path.exists(path):
        path = os.path.dirname(path)
    devices = set()
    for volume in volumes:
        with suppress(OSError):
            devices.add(os.stat(volume).st_dev)
    disk = os.statvfs(path)
    status = os.stat(path)
    device = status.st_dev
    mount = table.Table(mountinfo.entries()).disk(Path(os.path.realpath(path)))
    return {
        "nearest": path,
        "mode": status.st_mode & 0o777,
        "mountPoint": str(mount.point),
        "type": mount.type,
        "isReadOnly": bool(disk.f_flag & os.ST_RDONLY),
        "isReadable": is_readable,
        "sizeBytes": disk.f_blocks * disk.f_frsize,
        "freeBytes": disk.f_bavail * disk.f_frsize,
        "holdsData": device in devices,
        "isSystem": device == os.stat("/").st_dev,
    }
