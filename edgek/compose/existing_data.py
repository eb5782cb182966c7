"""Keeps a relative bind mount on the data that it has, whichever source delivers the file.

In a new project, `./data` is a folder of the host if the reader has one, and otherwise a `bind-`
claim or a copy of the files. Afterwards the cluster's state decides. `folders.py` reuses the claims
on folders, and `placement.py` keeps a service on the node of its host paths.
"""

from __future__ import annotations

import posixpath
import re
import shlex

from edgek.compose import storage
from edgek.compose.draft import Draft, Node, Unit
from edgek.compose.host import Mounted


def keep(draft: Draft) -> None:
    """Record the mounts that stay on `bind-` claims or on copies. Refuse those that cannot stay."""
    for unit in draft.units.values():
        for at in unit.node["volumes"].each():
            is_relative = at["type"].value == "bind" and not at["source"].value.startswith("/")
            if is_relative and (unit.key, at["target"].value) not in draft.claimed:
                _keep_mount(draft, unit, at)


def _keep_mount(draft: Draft, unit: Unit, at: Node) -> None:
    """Do for one relative bind mount what `keep` does for all."""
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
    elif current is None:
        if claim in draft.site.host.claims and not at["read_only"]:
            hint = f"to use the claim, list {target} under `x-edgek.claims`"
            draft.warn(at, f"the claim {claim} may have data for {path}, and is not used", hint)
    elif has_folder:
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
    message = (
        f"{draft.namespace}/{current.service} has its files on {current.node or 'its host'}, "
        "and a relative path does not lead to them from this source"
    )
    draft.refuse(at, message, f"write the path as {shlex.quote(current.host_path)}")
