"""The worker's jobs that compare a host folder with the data that is to replace it."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import TypedDict

from edgek.storage.trees.by_path import with_short_paths
from edgek.storage.worker import attributes
from edgek.storage.worker.folders.in_place import has_links, is_same, names_in, walk
from edgek.storage.worker.listing import lstat
from edgek.util.humanize import first_few

SHOWN_MAX = 10
_READ_BYTES_MAX = 2**20  # Larger files count as equal if their sizes and times are.


class Names(TypedDict):
    first: list[str]  # at most SHOWN_MAX, those nearest to the top
    count: int


class Differences(TypedDict):
    replaced: Names  # the folder's files that the source lacks or has in another form
    edited: Names  # those of them that are not merely out of date
    edited_at: float  # when the last of those was changed
    is_equal: bool


def find(directories: Sequence[str], pattern: str) -> list[str]:
    """Return the names at the top of the directories that match a regular expression."""
    names = {name for directory in directories for name in names_in(f"{directory}/")}
    return sorted(name for name in names if re.fullmatch(pattern, name))


def untouched(folder: str, parts: Sequence[str], spared: Sequence[str]) -> list[str]:
    """Return the topmost paths in the folder that `in_place.put` would leave as they are."""
    replaced = [part for part in parts if part not in spared]
    waiting = [name for name in names_in(folder) if "" not in parts or name in spared]
    paths = []
    while waiting:
        path = waiting.pop()
        if path in replaced:
            continue
        if any(part.startswith(f"{path}/") for part in replaced):
            waiting += (f"{path}/{name}" for name in names_in(f"{folder}/{path}"))
        else:
            paths.append(path)
    return sorted(paths)


@with_short_paths
def differing(folder: str, source: str, names: Sequence[str]) -> list[str]:
    """Return those of the named files or directories that differ between folder and source."""

    def has_changes(name: str) -> bool:
        """Return whether anything at or below `name` differs between folder and source."""
        paths = (path for top in (folder, source) for path, _ in walk(top, [name]))
        try:
            return not all(_has_same_content(f"{folder}/{p}", f"{source}/{p}") for p in paths)
        except PermissionError:  # What is spared need not be readable.
            return True

    return [name for name in names if lstat(f"{folder}/{name}") and has_changes(name)]


@with_short_paths
def losing_metadata(folder: str, source: str, parts: Sequence[str], spared: Sequence[str]) -> Names:
    """Return the files that `in_place.put` replaces, and whose metadata no new file can get."""

    @cache
    def is_linked(name: str) -> bool:
        return has_links(f"{source}/{name}", f"{folder}/{name}")

    def is_copied_anew(name: str) -> bool:
        """Return whether `put` replaces this path for its hard links, or for those of a parent."""
        while name not in (*parts, ""):
            if is_linked(name):
                return True
            name = os.path.dirname(name)
        return not (name in parts and os.path.isdir(f"{folder}/{name}")) and is_linked(name)

    names = []
    with suppress(PermissionError):  # The restore itself explains that.
        for name, status in walk(folder, parts, spared):
            old, new = f"{folder}/{name}", f"{source}/{name}"
            if not stat.S_ISREG(status.st_mode):
                continue
            is_marked = attributes.irreplaceable(os.fsencode(old), status)
            if (
                is_marked
                and lstat(new)
                and (is_copied_anew(name) or not _has_same_content(old, new))
            ):
                names.append(name)
    return shortened(names)


@with_short_paths
def compare(folder: str, source: str, part: str, since: float, own: Sequence[str]) -> Differences:
    """Compare a part of a folder with the source, into which its data was moved at `since`.

    A file counts as edited if it was changed later. So does one of the project's `own` that the
    source lacks or has in an older version, as after a restore on another node.
    """
    replaced = list[str]()
    edited = list[str]()
    edited_at = 0.0
    is_equal = all(lstat(f"{folder}/{name}") for name, _ in walk(source, [part]))
    for name, old in walk(folder, [part]):
        new = lstat(f"{source}/{name}")
        is_alike = new is not None and _has_same_access(old, new)
        if is_alike and _has_same_content(f"{folder}/{name}", f"{source}/{name}"):
            continue
        is_equal = False
        if stat.S_ISDIR(old.st_mode):
            continue
        replaced.append(name)
        top = name.partition("/")[0]
        is_newer = old.st_mtime > new.st_mtime if new else not lstat(f"{source}/{top}")
        if int(old.st_ctime) > since or (top in own and is_newer):
            edited.append(name)
            edited_at = max(edited_at, old.st_ctime)
    return Differences(
        replaced=shortened(replaced),
        edited=shortened(edited),
        edited_at=edited_at,
        is_equal=is_equal,
    )


def shortened(names: Sequence[str]) -> Names:
    """Return the count of the paths, and the few that are nearest to the top."""
    ordered = sorted(names, key=lambda name: (name.count("/"), name))
    return Names(first=ordered[:SHOWN_MAX], count=len(names))


def listed(names: Names) -> str:
    """Return the names for a message, or "" if there are none."""
    return first_few([repr(name[:200]) for name in names["first"]], names["count"])


def lost_metadata_note(names: Names) -> str:
    """Return a restore's note on the replaced files that have lost metadata, or ""."""
    note = f"These were replaced, and have lost an ACL or attributes: {listed(names)}."
    return note if names["count"] else ""


def _has_same_access(one: os.stat_result, other: os.stat_result) -> bool:
    """Return whether two files have the same mode, owner and group."""
    return (one.st_mode, one.st_uid, one.st_gid) == (other.st_mode, other.st_uid, other.st_gid)


def _has_same_content(one: str, other: str) -> bool:
    first, second = lstat(one), lstat(other)
    if first is None or second is None:
        return False
    looks_same = (first.st_size, first.st_mtime_ns) == (second.st_size, second.st_mtime_ns)
    if looks_same and first.st_size > _READ_BYTES_MAX:
        return True
    return is_same(one, other)
