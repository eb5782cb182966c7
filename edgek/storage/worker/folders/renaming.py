"""The worker's jobs that make a volume a host folder by renaming it. Each can be repeated.

The volume is in the replica directory of the grant that holds the folder, so both are on one mount.

    DIRECTORY/NAME                 the volume, until it is the folder
    DIRECTORY/.edgek/NAME.inode    its inode, by which it is known in the folder after a crash
"""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Literal

from edgek.storage.layout import on_disk
from edgek.storage.worker.listing import lstat
from edgek.storage.worker.wire import Failed

# After these errors of rename(2), a copy may still work, or says better what is in the way.
_NOT_RENAMED = (errno.EXDEV, errno.EBUSY, errno.ENOTEMPTY, errno.EEXIST, errno.ENOTDIR)

OldFiles = Literal["Trashed", "Absent", "Untouched"]


def note_path(directory: str, name: str) -> str:
    return f"{directory}/{on_disk.MARKER}/{name}.inode"


def trash_folder(
    directory: str, name: str, view: str, part: str, entry: str, record: Mapping[str, Any]
) -> OldFiles:
    """Rename the folder at `part` of a view into the trash, unless it is the volume `name` already.
    Return where its old files are."""
    folder = f"{view}/{part}"
    if _has_link(view, part):
        return "Untouched"
    if os.path.isdir(f"{directory}/{name}") and os.path.isdir(folder) and os.listdir(folder):
        try:
            on_disk.move_to_trash(directory, folder, entry, record)
        except OSError as error:
            if error.errno not in _NOT_RENAMED:
                raise
            return "Untouched"
    return "Trashed" if os.path.isdir(f"{directory}/{on_disk.TRASH}/{entry}") else "Absent"


def into_folder(directory: str, name: str, view: str, part: str) -> bool:
    """Rename a volume to `part` of a view, where at most an empty directory may be. Return whether
    the folder is that volume now, durably. Otherwise the volume is where it was."""
    source = f"{directory}/{name}"
    folder = f"{view}/{part}"
    note = note_path(directory, name)
    if status := lstat(source):
        if _has_link(view, part):
            return False
        on_disk.write(note, {"inode": status.st_ino})
        try:
            os.umask(0o022)
            on_disk.make_directories(os.path.dirname(folder), 0o755)
            os.rename(source, folder)
        except OSError as error:
            if error.errno not in _NOT_RENAMED:
                raise
            return False
    placed = lstat(folder)
    if placed is None or placed.st_ino != _noted_inode(note):
        raise Failed("the data is neither in its volume nor there", "put it back if it was moved")
    on_disk.sync(os.path.dirname(folder))
    on_disk.sync(directory)
    return True


def forget(directory: str, name: str) -> None:
    """Remove the records of a volume that has become a folder."""
    for path in (f"{directory}/{on_disk.MARKER}/{name}.json", note_path(directory, name)):
        with suppress(FileNotFoundError):
            os.unlink(path)


def _noted_inode(note: str) -> int | None:
    with suppress(FileNotFoundError, ValueError, KeyError), open(note, "rb") as file:
        return int(json.load(file)["inode"])
    return None


def _has_link(view: str, part: str) -> bool:
    return os.path.realpath(f"{view}/{part}") != f"{os.path.realpath(view)}/{part}"
