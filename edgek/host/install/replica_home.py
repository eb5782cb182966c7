"""Root's part of `edgek protect --replicas` on the spare: lets a granted folder hold replicas.

A request's `path` is the folder of the grant, and its `data` has the data folders in it.
`procedures/protect/spare_folders.py` calls both steps, here or through `edgek host home`.
"""

from __future__ import annotations

from pathlib import Path

from attrs import evolve

from edgek.host.install.grants import folder as folder_grant
from edgek.host.install.grants import ledger, replica_directory
from edgek.host.install.project_home import HomeRequest
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import REPLICAS, Folder, Folders
from edgek.host.mounts.table import Table
from edgek.util.mountinfo import entries


def problem(request: HomeRequest) -> str:
    """Say why no rename could make the data folders here, or return "". The grant need not exist
    yet. This only reads."""
    path = Path(request.path)
    folder = _granted(path) or folder_grant.describe_keeping(path, [])
    table = Table(entries())
    for data in map(Path, request.data):
        if table.has_mount_near(data, path):
            return f"{data} is on another mount than {path}, or holds one"
    if folder.has_replicas:
        return ""
    if path in folder_grant.needing_bindfs(folder):
        return f"the file system of {path} cannot map ids"
    if replica_directory.held(folder):
        return f"{path / REPLICAS} has copies from an earlier grant; remove it"
    if _granted(path) and folder_grant.is_mounted_whole(folder):
        return f"a container has all of {path}, and would see the replicas"
    return ""


def prepare(request: HomeRequest) -> None:
    """Give the grant its directory for replicas. It can be repeated. Raises InstallError."""
    folder = _granted(Path(request.path))
    if folder is None:
        raise InstallError(f"{request.path} has no grant that keeps its owners.")
    # Containers that start from now on get it masked, and the agent finds it with the new grant.
    folder_grant.make_replica_directory(folder)
    if reason := problem(request):
        raise InstallError(f"{request.path} cannot hold replicas: {reason}.")
    ledger.give(evolve(folder, has_replicas=True).grant())


def _granted(path: Path) -> Folder | None:
    """Return the grant of exactly this folder, if it keeps owners."""
    folder = Folders(e.grant for e in ledger.recorded() if not e.pending).holding(path)
    return folder if folder and folder.keeps_owners and folder.path == path else None
