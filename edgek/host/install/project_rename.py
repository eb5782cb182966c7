"""Root's part of giving a project's folder another path on this host, without a copy.

`look` only reads. A pod may be able to write in the folder, so no link in it is followed.
"""

from __future__ import annotations

import os
import stat
from base64 import b64encode
from pathlib import Path
from typing import Literal, TypedDict

from edgek.api.grant import Grant, host_command
from edgek.host.install import project_home
from edgek.host.install.grants import folder as folder_grant
from edgek.host.install.grants import ledger
from edgek.host.install.grants.refusals import why_not_granted
from edgek.host.install.grants.views import opened_exactly
from edgek.host.install.project_home import HomeRequest
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import FOLDER
from edgek.host.mounts.table import Table
from edgek.util.mountinfo import entries

FILE_BYTES_MAX = 1 << 20


class Look(TypedDict):
    way: Literal["rename", "take", "copy"]  # A folder that is already at the new path is taken.
    whyCopied: str
    path: str  # without links
    files: dict[str, str | None]  # in base64, as they are now; None for a link or the like
    oldGrants: list[str]  # the granted folders that are revoked


def look(request: HomeRequest) -> Look:
    """Say how the folder can get to its new path. Raises InstallError or OSError."""
    old, new = Path(request.former_path), Path(os.path.realpath(request.path))
    found = Look(way="rename", whyCopied="", path=str(new), files={}, oldGrants=[])
    if _is_gone(old, request) and (new.exists() or not old.exists()):
        if not request.data and not any(os.path.lexists(new / name) for name in request.files):
            return {**found, "way": "copy"}  # The recorded files are all that the project needs.
        if request.former_disk != "/":
            project_home.refuse_missing_disk(old, request.former_disk)
        if not new.is_dir():
            raise InstallError(
                f"The project's data is no longer in {old}, and {new} is not a folder. Name the "
                f"folder that has it now."
            )
        found["way"] = "take"
    elif reason := _why_not_renamed(old, new):
        return {**found, "way": "copy", "whyCopied": reason}
    top = new if found["way"] == "take" else old
    present = (name for name in request.files if os.path.lexists(top / name))
    found["files"] = {name: _content(top / name) for name in present}
    found["oldGrants"] = [grant.name for grant in _old_grants(old)]
    return found


def rename(request: HomeRequest) -> None:
    """Revoke the folder's grants, whose mounts make it busy, and rename it.

    Raises InstallError or OSError, and then the folder has its path and its grants."""
    old, new = Path(request.former_path), Path(request.path)
    if reason := _why_not_renamed(old, new):
        raise InstallError(f"{old} was not renamed, because {reason}. Run the command again.")
    revoked = []
    with project_home.parent_of(new) as target, opened_exactly(old.parent) as source:
        try:
            for grant in _old_grants(old):
                ledger.take_back(FOLDER, grant.name)
                revoked.append(grant)
            os.rename(old.name, new.name, src_dir_fd=source, dst_dir_fd=target)
        except InstallError, OSError:
            for grant in revoked:
                ledger.give(grant)
            raise
        os.fsync(target)


def release(request: HomeRequest) -> list[str]:
    """Revoke the grants of a path that the folder has left. Return a line for each that stays."""
    lines = []
    for grant in _old_grants(Path(request.former_path)):
        try:
            ledger.take_back(FOLDER, grant.name)
        except InstallError:
            revoke = host_command("revoke", FOLDER, grant.name)
            lines.append(f"{grant.name} is still granted. When no service uses it, run: {revoke}")
    return lines


def _is_gone(old: Path, request: HomeRequest) -> bool:
    """Return whether the data has left the folder. A link may have been put in its place."""
    if os.path.realpath(old) != str(old):
        return os.path.realpath(old) == os.path.realpath(request.path) or not old.exists()
    return not any(os.path.lexists(old / name) for name in request.data or ["."])


def _why_not_renamed(old: Path, new: Path) -> str:
    if os.path.lexists(new):
        return f"{new} exists"
    if reason := why_not_granted(old):
        return f"it {reason}"
    try:
        folder_grant.refuse_home(old)
    except InstallError:
        return "it holds a login's own files"
    granted = {Path(grant.name) for grant in _old_grants(old)}
    table = Table(entries())
    for mount in (each for each in table.entries if each.point.is_relative_to(old)):
        if not (mount.point in granted and table.is_on_itself(mount)):
            return f"something is mounted at {mount.point}"
    nearest = next(each for each in new.parents if each.exists())
    is_one_mount = table.holding(old.parent) == table.holding(nearest)
    if not is_one_mount or old.stat().st_dev != nearest.stat().st_dev:
        return f"{new} is on another disk or mount"
    return ""


def _old_grants(old: Path) -> list[Grant]:
    """Return the grants in the folder, and that of a folder above it which is gone."""
    recorded = ledger.recorded() if project_home.gives_grants() else []
    folders = {Path(it.grant.name): it.grant for it in recorded if it.grant.type == FOLDER}
    return [
        grant
        for path, grant in folders.items()
        if path.is_relative_to(old) or (path in old.parents and not path.exists())
    ]


def _content(file: Path) -> str | None:
    try:
        with opened_exactly(file) as fd:
            found = os.fstat(fd)
            if stat.S_ISREG(found.st_mode) and found.st_size <= FILE_BYTES_MAX:
                return b64encode(Path(f"/proc/self/fd/{fd}").read_bytes()).decode()
    except InstallError, NotADirectoryError:
        pass
    return None
