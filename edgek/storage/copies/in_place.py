"""The worker that puts a volume's data into a person's folder. It can be repeated after a crash.

`parts` are paths in the folder, and "" is all of it. Nothing outside them is touched, and neither
is a project's own file at the top of a part. Such a file is only added if the folder lacks it.
"""

from __future__ import annotations

import filecmp
import os
import re
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress

from edgek.storage.copies import host
from edgek.storage.copies.listing import lstat
from edgek.storage.copies.wire import Failed

_OWN = re.compile(r"\.git|.*\.env|\.env\..+|lost\+found|(docker-)?compose(\..+)?\.ya?ml")
_DRAFT = ".edgek-draft"
_NOBODY = 65534  # is also shown for an owner that the user namespace does not have
_NAMES_MAX = 2000  # in one command
DENIED = "denied"  # the hint of a failure that a grant would mend


def check(folder: str, parts: Sequence[str], source: str, replaces: bool) -> None:
    """Raise Failed unless `put` can do all its work.
    Without `replaces`, the folder may hold only files that the source has too."""
    nearest = folder
    while not os.path.lexists(nearest):
        nearest = os.path.dirname(nearest)
    if not os.path.isdir(nearest):
        raise Failed("a file is in its place", "move that away")
    disk, device = os.statvfs(nearest), os.stat(nearest).st_dev
    room = disk.f_bavail * disk.f_frsize
    tops = [path for part in parts if _is_directory(path := f"{folder}/{part}")]
    if not all(os.access(top, os.W_OK | os.X_OK) for top in tops or [nearest]):
        raise Failed("edgek may not write there", DENIED)
    for name, found in _walk(folder, parts):
        if found.st_dev != device:
            raise Failed(f"{name!r} is on another file system", "unmount it")
        if not _may_replace(f"{folder}/{name}", found):
            raise Failed(f"edgek may not replace {name!r}", DENIED)
        if not replaces and not _is_same(f"{folder}/{name}", f"{source}/{name}"):
            raise Failed(f"it holds other files, such as {name!r}", "move that one away")
        room += found.st_blocks * 512
    if disk.f_blocks and room < sum(f.st_blocks * 512 for _, f in _walk(source, parts)):
        raise Failed("its disk lacks the room", "free some space there")


def put(folder: str, parts: Sequence[str], source: str) -> None:
    os.umask(0o022)
    os.makedirs(folder, exist_ok=True)
    host.confine(new=source, old=folder)
    for part in parts:
        new, old = (os.path.normpath(f"{host.SCRATCH}/{tree}/{part}") for tree in ("new", "old"))
        if _is_directory(old) and (_is_directory(new) or not lstat(new)):
            _replace(new, old, {*_names(new), *_names(old)})
            if found := lstat(new):
                with suppress(PermissionError):  # The folder itself may be another user's.
                    os.chown(old, found.st_uid, found.st_gid)
                    os.chmod(old, stat.S_IMODE(found.st_mode))
                    os.utime(old, ns=(found.st_atime_ns, found.st_mtime_ns))
        else:
            os.makedirs(os.path.dirname(old), exist_ok=True)
            _replace(os.path.dirname(new), os.path.dirname(old), {os.path.basename(old)})
    host.sync_file_system(f"{host.SCRATCH}/old")


def _replace(new: str, old: str, names: set[str]) -> None:
    own = {name for name in names if _OWN.fullmatch(name)}
    others = sorted(names - own)
    batches = [others[at : at + _NAMES_MAX] for at in range(0, len(others), _NAMES_MAX)]
    for batch in batches:
        host.remove(*(f"{old}/{name}" for name in batch))
    for batch in batches:
        if paths := [path for name in batch if lstat(path := f"{new}/{name}")]:
            host.run("cp", "--archive", "--reflink=auto", "-t", old, "--", *paths)
    for name in own:
        if lstat(f"{new}/{name}") and not lstat(f"{old}/{name}"):  # It must appear whole.
            host.remove(draft := f"{old}/{_DRAFT}")
            host.run("cp", "--archive", "--reflink=auto", "-T", "--", f"{new}/{name}", draft)
            host.sync_file_system(old)
            os.rename(draft, f"{old}/{name}")


def _walk(top: str, parts: Sequence[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield what `put` replaces, with paths relative to `top`."""
    waiting = list[str]()
    for part in parts:
        is_whole = _is_directory(f"{top}/{part}")
        names = [os.path.join(part, n) for n in _names(f"{top}/{part}")] if is_whole else [part]
        waiting += (name for name in names if not _OWN.fullmatch(os.path.basename(name)))
    while waiting:
        if found := lstat(f"{top}/{(name := waiting.pop())}"):
            yield name, found
            waiting += (f"{name}/{child}" for child in _names(f"{top}/{name}"))


def _is_directory(path: str) -> bool:
    return bool((found := lstat(path)) and stat.S_ISDIR(found.st_mode))


def _names(path: str) -> list[str]:
    return os.listdir(path) if _is_directory(path) else []


def _may_replace(path: str, found: os.stat_result) -> bool:
    """A file of a user whom containers do not have would come back with another owner."""
    is_directory = stat.S_ISDIR(found.st_mode)
    if found.st_uid == _NOBODY and (is_directory or stat.S_ISREG(found.st_mode)):
        try:  # Only the file's owner and its root may use O_NOATIME.
            os.close(os.open(path, os.O_RDONLY | os.O_NOATIME | os.O_NOFOLLOW | os.O_NONBLOCK))
        except PermissionError:
            return False
    return not is_directory or os.access(path, os.R_OK | os.W_OK | os.X_OK)


def _is_same(one: str, other: str) -> bool:
    kinds = {found and stat.S_IFMT(found.st_mode) for found in (lstat(one), lstat(other))}
    if kinds == {stat.S_IFLNK}:
        return os.readlink(one) == os.readlink(other)
    return kinds == {stat.S_IFDIR} or (kinds == {stat.S_IFREG} and filecmp.cmp(one, other, False))
