"""Root's part of the directory in which the agent keeps replicas inside a granted folder.

    FOLDER/.edgek-snapshots/replicas/    root's, with mode 700; laid out like a storage class's

The agent reaches it only through the grant's view, so the files have on the disk the owners that
they will have in their folder. Root never writes, renames or changes any of them.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from pathlib import Path

from edgek.host.install.grants import folder_files
from edgek.host.install.grants.idmap import opened
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import REPLICAS, Folder
from edgek.util.safe_text import shown

_MARKER = ".edgek"  # The agent writes nothing to a directory that lacks it.
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW

# Returns the names of this host's replicas whose volumes are intact on another host.
Redundant = Callable[[], Collection[str]]


def create(folder: Folder, top: int) -> None:
    """Make the directory below the open folder `top`. It can be repeated. Raises InstallError."""
    with ExitStack() as stack:
        parent = top
        for name in (*REPLICAS.parts, _MARKER):
            with suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=parent)
            os.fsync(parent)
            parent = stack.enter_context(opened(name, _DIRECTORY, parent))
            status = os.fstat(parent)
            if status.st_uid != 0 or status.st_mode & 0o022:
                raise InstallError(f"{folder.path / REPLICAS} cannot be kept from other users.")
            acls = {folder_files.ACCESS, folder_files.DEFAULT}
            for acl in acls.intersection(os.listxattr(parent)):
                os.removexattr(parent, acl)  # Replicas must not inherit the folder's ACL.
            if name != REPLICAS.parent.name:  # That may also have the snapshots of a whole disk.
                os.fchown(parent, 0, 0)
                os.fchmod(parent, 0o700)


def remove_if_empty(top: int) -> None:
    """Remove the directory below the open folder `top`, unless it has files."""
    with suppress(OSError):
        with opened(REPLICAS.parent.name, _DIRECTORY, top) as above:
            with opened(REPLICAS.name, _DIRECTORY, above) as replicas:
                with opened(_MARKER, _DIRECTORY, replicas) as marker:
                    for name in os.listdir(marker):
                        os.rmdir(name, dir_fd=marker)
                os.rmdir(_MARKER, dir_fd=replicas)
            os.rmdir(REPLICAS.name, dir_fd=above)
        os.rmdir(REPLICAS.parent.name, dir_fd=top)


def held(folder: Folder) -> list[str]:
    """Return the names of the volumes, copies and trash entries in the directory."""
    directory = folder.path / REPLICAS
    places = (directory, directory / _MARKER / "copies", directory / _MARKER / "trash")
    return sorted(name for place in places for name in _directories(place))


def _directories(place: Path) -> list[str]:
    with suppress(FileNotFoundError, NotADirectoryError), os.scandir(place) as entries:
        visible = (entry for entry in entries if not entry.name.startswith("."))
        return [entry.name for entry in visible if entry.is_dir(follow_symlinks=False)]
    return []


def refuse_last_copies(folder: Folder, redundant: Redundant) -> None:
    """Raise InstallError if the directory has data that edgek may have nowhere else. Without the
    grant, the agent could not read it."""
    names = held(folder) if folder.has_replicas else []
    if last := names and sorted(set(names).difference(redundant())):
        raise InstallError(
            f"Nothing was changed: {folder.path / REPLICAS} holds {shown(last[0])}, which may be "
            "the last copy of its data. For a replica, bring its project's host back or fail it "
            "over. For a volume, run `edgek project move`. For an entry of `edgek volume trash`, "
            "run `edgek volume purge`. If none of it is needed, remove that directory."
        )


def leftover_note(folder: Folder) -> str:
    return f"{folder.path / REPLICAS} has copies that edgek no longer uses. You can remove it."
