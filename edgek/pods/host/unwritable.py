"""Finds the host paths whose ids are not mapped, and to which a container therefore cannot write.

Those are on a pool or a file server without a grant, on an overlay below a folder, or on a mount
that its folder's grant does not cover. Such a container often passes its health check, so its pod
gets a condition. It gets the same if a FUSE program such as mergerfs has ended, because a container
keeps the dead mount. That is noticed only at the next change of the host's mounts.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import trio

from edgek.api import share
from edgek.api.kinds.pod import FOLDERS_WRITABLE
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import PodStatus
from edgek.errors import Unavailable
from edgek.host.mounts import folders
from edgek.host.mounts.folders import Folders
from edgek.host.mounts.model import Mount
from edgek.host.mounts.table import Table
from edgek.host.runtime.podman.security_context import User
from edgek.pods.dependencies import Dependencies
from edgek.util.mountinfo import MountEntry, entries

NOBODY = 65534  # It stands in for a user whom only the image knows, and who owns no file there.
PROBE_S = 5.0
_UNMAPPABLE = ("fuse", "fuseblk", "nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "virtiofs")


async def find(
    container: str, mounts: Sequence[Mount], user: User, env: Mapping[str, str], deps: Dependencies
) -> str:
    """Return a message with a hint about the first such path, or "" if there is none."""
    granted = Folders(deps.grants.of(folders.FOLDER))
    places = await trio.to_thread.run_sync(lambda: dict(_unmapped(mounts, granted)))
    if not places or deps.root is None:
        return ""
    uid = folders.uid_of(user.uid, env)
    if uid is None:
        uid = NOBODY if user.uid is None else 0
    gid = user.gid if user.uid and user.gid is not None else uid
    ids = {"uid": uid, "gid": gid, "groups": list(user.groups)}
    requests = [{"do": "denies_writes", "path": str(seen), **ids} for seen in places.values()]
    try:
        answers = await deps.root.ask(requests)
    except Unavailable:
        return ""  # A server that does not respond has a report of its own.
    for path, answer in zip(places, answers, strict=True):
        if answer.get("ok"):
            text = f"container {container} cannot write to {path}, whose ids are not mapped"
            return f"{text} (hint: {_remedy(path, granted)}; then restart it)"
    return ""


async def disconnected(container: str, pid: int, deps: Dependencies) -> str:
    """Return a message with a hint if a running container has a dead FUSE mount, or else ""."""
    try:
        mounts = (each for each in entries(str(pid)) if each.type.startswith("fuse"))
        points = [each.point for each in mounts if not each.is_virtual]
        if not points or deps.root is None:
            return ""
        requests = [{"do": "reach", "path": f"/proc/{pid}/root{point}"} for point in points]
        answers = await deps.root.ask(requests, timeout_s=PROBE_S)
    except OSError, Unavailable:  # It has ended, or a file server does not respond.
        return ""
    for point, answer in zip(points, answers, strict=True):
        if answer.get("errno") == errno.ENOTCONN:
            text = f"container {container} has lost {point}, whose file system has ended"
            return f"{text} (hint: mount that again on its host if need be; then restart it)"
    return ""


def condition(status: PodStatus, found: Mapping[str, str]) -> Condition | None:
    """Return the pod's condition. It keeps what an earlier agent has found in other containers."""
    old = get_condition(status.conditions, FOLDERS_WRITABLE)
    every = {**(old.facts if old else {}), **found}
    facts = {name: text for name, text in sorted(every.items()) if text}
    if not facts:
        return None
    first = next(iter(facts.values()))
    return Condition(
        type=FOLDERS_WRITABLE, status="False", reason="NotMapped", message=first, facts=facts
    )


def _unmapped(mounts: Sequence[Mount], granted: Folders) -> Iterator[tuple[Path, Path]]:
    """Yield each writable host path without mapped ids, and where Podman finds it."""
    table = Table(entries())
    for mount in mounts:
        if not mount.host_path or mount.own or mount.read_only:
            continue
        path = mount.source if mount.remote else Path(os.path.realpath(mount.source))
        if mount.part is not None:
            path = Path(os.path.normpath(path / mount.part.path))
        for place, seen in _unmapped_in(path, granted, table):
            inside = Path(mount.destination, place.relative_to(path))
            above = (Path(m.destination) for m in mounts if inside.is_relative_to(m.destination))
            if max(above) == Path(mount.destination):  # Otherwise another mount hides it.
                yield place, seen


def _unmapped_in(path: Path, granted: Folders, table: Table) -> Iterator[tuple[Path, Path]]:
    """Yield the same for one host path and for the mounts below it."""
    folder = granted.holding(path)
    if folder is None:
        if is_unmappable(table.holding(path)):
            yield path, path
        for each in table.below(path) if folders.is_personal(path) else ():
            if each.may_have_data and (each.is_overlay or is_unmappable(each)):
                yield each.point, each.point
        return
    inside = folder.view(0) / path.relative_to(folder.path)
    for place in (inside, *(each.point for each in table.below(inside))):
        if not table.holding(place).maps_ids and table.holding(place).may_have_data:
            yield path / place.relative_to(inside), place


def is_unmappable(mount: MountEntry) -> bool:
    """Return whether the mount is of a FUSE program or a file server."""
    return mount.type.partition(".")[0] in _UNMAPPABLE


def _remedy(path: Path, granted: Folders) -> str:
    only_reads = "mount it read-only if it only reads"
    if share.name_at(str(path)):
        return f"allow it on the file server as `edgek help shares` says, or {only_reads}"
    folder = granted.holding(path)
    mount = Table(entries()).holding(path)
    if folder is not None and mount.is_overlay and folder.path in mount.point.parents:
        return (
            f"no grant covers the overlay at {mount.point}, so put its files into a plain "
            f"directory there, or {only_reads}"
        )
    if folder is None and not folders.is_personal(path):
        return f"move it to a folder that can be granted, or {only_reads}"
    grant = folders.command(folder.path if folder else path, keep_owners=True)
    return f"run `{grant}` on its host, or {only_reads}"
