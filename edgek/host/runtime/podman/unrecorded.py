"""Finds the process of a container that Podman has no record of.

Podman first has the OCI runtime create or start a container, and then stores that. If its service
is killed in between, it never asks the runtime again. The container then runs while it is listed as
not started, and each further start fails.

Source: Podman's libpod/container_internal.go (4.3 and 5.4). Until they start a container, crun and
runc keep a file exec.fifo in their folder for it.
"""

from __future__ import annotations

from pathlib import Path

from edgek.host.facts.usage import read_number
from edgek.host.runtime.exec.oci import container_id
from edgek.host.runtime.podman.responses import StoragePaths


def first_pid(id: str, paths: StoragePaths) -> int:
    """Return the pid of the container's first process, started or not, or 0 if it has none."""
    pid = read_number(paths.run(id, "pidfile")) or 0
    return pid if pid and container_id(pid) == id else 0


def was_started(id: str, runtime_dir: Path) -> bool:
    """Return whether the OCI runtime has started the container. It may have exited since."""
    folders = (runtime_dir / name / id for name in ("crun", "runc"))
    return any(folder.exists() and not (folder / "exec.fifo").exists() for folder in folders)
