"""Keeps a relative bind mount on the data that it has, whichever source delivers the file.

In a new project, `./data` is a folder of the host if the reader has one, and otherwise a `bind-`
claim or a copy of the files. Afterwards the cluster's state decides. `folders.py` reuses the claims
on folders, and `placement.py` keeps a service on the node of its host paths.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator

from edgek.projects.compose.data import storage
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.projects.compose.host import Mounted


def keep(draft: Draft) -> None:
    """Record the mounts that stay on `bind-` claims or on copies. Refuse those that cannot stay."""
    used = {mount.claim for mount in draft.site.host.mounted}
    for unit, at in _relative_mounts(draft):
        mount = unit.key, at["target"].value
        if mount not in draft.claimed:
            _keep_mount(draft, unit, at)
        if mount in draft.claimed:
            used.add(storage.bind_claim(posixpath.normpath(at["source"].value)).name)
    for unit, at in _relative_mounts(draft):
        target = at["target"].value
        is_new = draft.site.host.mount_at(unit.name, target) is None
        if is_new and not at["read_only"] and (unit.key, target) not in draft.claimed:
            _check_unused_claim(draft, at, used)


def _relative_mounts(draft: Draft) -> Iterator[tuple[Unit, Node]]:
    """Yield each bind mount of a relative path, with its service."""
    for unit in draft.units.values():
        for at in unit.node["volumes"].each():
            if at["type"].value == "bind" and not at["source"].value.startswith("/"):
                yield unit, at


def _check_unused_claim(draft: Draft, at: Node, used: set[str]) -> None:
    """Refuse a new mount of files if that would abandon the `bind-` claim for their path.

    A warning is enough if the claim is among those `used`, or if the files have a claim too."""
    host = draft.site.host
    path = posixpath.normpath(at["source"].value)
    claim = storage.bind_claim(path).name
    if claim not in host.claims:
        return
    named = f"{claim} -n {draft.namespace}"
    if claim in used or any(storage.holds(top, path) for top in host.folders):
        message = f"the claim {claim} may have data for {path}, and is not used"
        draft.warn(at, message, f"`edgek volume ls {named}` shows it")
        return
    hint = (
        "to use the claim, move these files away; to use the files and delete the claim's data, "
        f"run `edgek delete pvc {named}`; then apply, touch or sync the file again"
    )
    draft.refuse(at, f"{path} has files here, but the project's data is in the claim {claim}", hint)


def _keep_mount(draft: Draft, unit: Unit, at: Node) -> None:
    """Keep one relative bind mount on the claim or the copy that it has, or refuse it.

    A source without a folder on the host cannot keep a relative host path. The mount then becomes
    a copy if it is read-only and the source has its files, and is refused otherwise."""
    path = posixpath.normpath(at["source"].value)
    target = at["target"].value
    current = draft.site.host.mount_at(unit.name, target)
    claim = storage.bind_claim(path).name
    has_folder = draft.site.host_dir is not None
    if _belongs_on_bind_claim(draft, path, current):
        draft.claimed.add((unit.key, target))
        if has_folder or storage.has_files(draft, path):
            message = f"the files here are not used: the data is in the claim {claim}"
            draft.warn(at, message, "see Data in `edgek help compose`")
    elif current is None or has_folder:
        return
    elif current.is_copy and storage.has_files(draft, path):
        draft.copied.add((unit.key, target))
    elif _is_host_path_for(current, path):
        can_be_copied = at["read_only"] and storage.has_files(draft, path)
        if not can_be_copied:
            _refuse_leaving_host_path(draft, at, current)


def _belongs_on_bind_claim(draft: Draft, path: str, current: Mounted | None) -> bool:
    """Return whether the data of a relative path is in a `bind-` claim that the project has."""
    host = draft.site.host
    claim = storage.bind_claim(path)
    if claim.name not in host.claims or (current and current.claim != claim.name):
        return False
    sub_paths = {mount.sub_path for mount in host.mounted if mount.claim == claim.name}
    if claim.sub_path in sub_paths:
        return True
    has_folder_claim = any(storage.holds(top, path) for top in host.folders)
    if has_folder_claim and not sub_paths:
        return False
    return not storage.has_files(draft, path)


def _is_host_path_for(current: Mounted, path: str) -> bool:
    """Return whether a mount is the host path that `edgek apply` made of this relative path.

    The volume's name tells, because the host path may be the target of a symbolic link."""
    names = re.escape(storage.host_volume_name(path)) + r"(-\d+)?"
    return bool(current.host_path and re.fullmatch(names, current.volume))


def _refuse_leaving_host_path(draft: Draft, at: Node, current: Mounted) -> None:
    """Refuse a relative path that would no longer lead to the host folder with the data."""
    message = (
        f"{draft.namespace}/{current.service} has its files on {current.node or 'its host'}, "
        "and a relative path does not lead to them from this source"
    )
    draft.refuse(at, message, f"write the path as {shlex.quote(current.host_path)}")
