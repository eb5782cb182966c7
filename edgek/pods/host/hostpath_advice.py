"""Finds the host paths that a container's user cannot access.

User ids in a container map to different ids on the host (see `runtime/ids.py`), so `runAsUser:
1000` cannot write to a directory that host uid 1000 owns. This module changes nothing.
Such a container still starts, and `edgek why pod/NAME` shows the remedy.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from edgek.api.container import Container
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.host.mounts.model import Mount
from edgek.host.mounts.prepare import MountSource
from edgek.host.runtime.ids import Ids
from edgek.host.runtime.podman.security_context import User


def warnings(
    pod: Pod,
    container: Container,
    user: User,
    ids: Ids,
    claims: Mapping[str, MountSource | str] | None = None,
    mounts: Sequence[Mount] = (),
    env: Mapping[str, str] = {},
    workload: Object | None = None,
) -> Iterator[str]:
    """Yield a message for each hostPath mount that the container's user cannot read or write.
    That includes the static volumes among `claims`, but not the `mounts` of granted folders."""
    paths = {v.name: Path(v.host_path.path) for v in pod.spec.volumes if v.host_path is not None}
    static = {
        name: source
        for name, source in (claims or {}).items()
        if isinstance(source, MountSource) and source.host_path and not source.remote
    }
    paths = {name: path for name, path in paths.items() if name not in (claims or {})}  # on shares
    paths |= {name: source.path for name, source in static.items()}
    shared = {mount.destination for mount in mounts if mount.maker}
    for mount in container.volume_mounts:
        if mount.name not in paths or mount.sub_path_expr or mount.mount_path in shared:
            continue
        path = paths[mount.name]
        if mount.sub_path and os.path.exists(path / mount.sub_path):
            # A container may have put a link there: never suggest a grant for where it leads.
            part = path / mount.sub_path
            path = part if part.resolve() == path.resolve() / mount.sub_path else path
        try:
            found = path.stat()
            if "system.posix_acl_access" in os.listxattr(path):
                continue  # with an ACL, the mode does not show who has access
        except OSError:
            continue
        if not stat.S_ISDIR(found.st_mode) and not stat.S_ISREG(found.st_mode):
            continue
        read_only = mount.read_only or (mount.name in static and static[mount.name].read_only)
        allowed = _allowed(found, user, ids)
        reads = os.R_OK | os.X_OK if stat.S_ISDIR(found.st_mode) else os.R_OK
        if allowed & reads != reads:
            verb = "read"
        elif not read_only and not allowed & os.W_OK and not _is_system(path):
            verb = "write to"
        else:
            continue
        remedy = _remedy(pod, path, found, user, env, ids, workload)
        yield (
            f"container {container.name} cannot {verb} hostPath {path}, which belongs to "
            f"{found.st_uid}:{found.st_gid} on the host.{remedy}"
            + (" If it only reads, mount it with readOnly: true." if verb == "write to" else "")
        )


def _allowed(found: os.stat_result, user: User, ids: Ids) -> int:
    """Return the user's rwx bits. Ids that only the image knows are assumed to match."""
    owner, group = ids.users.inside(found.st_uid), ids.groups.inside(found.st_gid)
    if user.uid == 0 and owner is not None and group is not None:
        return 0o7  # root's capabilities hold over files of the container's own ids
    if owner is not None and (user.uid == owner or (user.uid is None and owner != 0)):
        return found.st_mode >> 6 & 0o7
    if group is not None and (user.gid in (None, group) or group in user.groups):
        return found.st_mode >> 3 & 0o7
    return found.st_mode & 0o7


def _remedy(
    pod: Pod,
    path: Path,
    found: os.stat_result,
    user: User,
    env: Mapping[str, str],
    ids: Ids,
    workload: Object | None,
) -> str:
    """Return a way to get access that takes it from nobody."""
    from edgek.host.mounts import folders  # An idle agent does not need its memory.

    if top := folders.of_project(path, workload):
        grant = folders.command(top, keep_owners=True)
        return f" To share it, run `{grant}` on that host, {folders.APPLY_AGAIN}."
    if owner := ids.users.inside(found.st_uid):
        return f" That is uid {owner} in containers, so set runAsUser: {owner}."
    folder = path.resolve() if stat.S_ISDIR(found.st_mode) else path.resolve().parent
    if not folders.is_personal(folder):
        return ""
    command = folders.suggestion(folder, folders.uid_of(user.uid, env), pod)
    return f" To share it, run `{command}` on that host, and restart the pod."


def _is_system(path: Path) -> bool:
    from edgek.storage.files.owners import is_system  # An idle agent does not need its memory.

    return is_system(str(path.resolve()))
