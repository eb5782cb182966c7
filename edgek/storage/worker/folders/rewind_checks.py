"""The reasons for which a rewind is refused. The survey looks for them before anything stops, and
the rewind again before it removes a file."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator

from edgek.storage.worker.folders import in_place
from edgek.storage.worker.folders.rewind_plan import Generation, Row, Scope, name_of, parent_of
from edgek.storage.worker.listing import Entry, lstat
from edgek.storage.worker.wire import Denied, Failed


def check_replaceable(row: Row, scope: Scope) -> None:
    """Raise Failed unless this process can put the snapshot's version at a path."""
    name = name_of(row.path)
    if row.path in scope.above_untouched and row.wanted and not stat.S_ISDIR(row.wanted.mode):
        raise Failed(f"{name!r} was a file, and now has files that are left out", "move it away")
    status = lstat(row.path)
    if status and stat.S_ISDIR(status.st_mode) and row.path in scope.parts:
        return
    if row.path in scope.mount_points and not (row.wanted and stat.S_ISDIR(row.wanted.mode)):
        hint = "leave it out with `edgek data --leave-out`, or restore another point"
        raise Failed(f"{name!r} is a mount point, which the restore would have to remove", hint)
    parent = lstat(parent_of(row.path))
    is_closed = (
        parent and stat.S_ISDIR(parent.st_mode) and not os.access(parent_of(row.path), os.W_OK)
    )
    if is_closed or (status and not in_place.may_replace(os.fsdecode(row.path), status)):
        raise Denied(f"edgek may not replace {name!r}", "")


def _check_disk_was_there(row: Row, target: Generation) -> None:
    """Raise Failed if the snapshot has only the empty mount point of a disk that is mounted now."""
    if row.live and row.wanted and row.live.inode != row.wanted.inode:
        is_directory = stat.S_ISDIR(row.live.mode) and stat.S_ISDIR(row.wanted.mode)
        if is_directory and not os.listdir(target.file(row.path)) and os.listdir(row.path):
            hint = "leave it out with `edgek data --leave-out`, or restore a later point"
            raise Failed(f"the restore would empty the disk mounted at {name_of(row.path)!r}", hint)


def on_known_disks(compared: Iterable[Row], scope: Scope, target: Generation) -> Iterator[Row]:
    """Yield the rows, and raise Failed at a mounted disk that the rewind would empty."""
    for row in compared:
        if row.path in scope.mount_points:
            _check_disk_was_there(row, target)
        yield row


def check_stored(entry: Entry, target: Generation) -> None:
    """Raise Failed unless the snapshot's file is as listed. Its last check may be long past."""
    if problem := target.damage_of(entry):
        raise Failed(f"{name_of(entry.path)!r} {problem} in the point", "restore another point")
