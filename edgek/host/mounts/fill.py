"""A program that copies an image's files into an empty volume, as Docker does.

`rootwork` runs it like `as_root.py`, with one request. Another container may change the volume at
any moment, so the volume becomes this process's root directory, and no link leads out of it. The
copy is made in a staging directory, and the next run completes or repeats an interrupted one.

The volume must be one that edgek provisioned, mounted without a subPath. Hard links become copies,
and extended attributes and special files are left out.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import os
import shutil
import stat
import sys
from collections.abc import Collection
from contextlib import suppress

PARTIAL, COMPLETE = ".edgek-filling", ".edgek-filled"


def is_due(names: Collection[str]) -> bool:
    """Whether a volume with these entries has yet to be filled."""
    return COMPLETE in names or set(names) <= {PARTIAL}


def fill(root: str, path: str, volume: str, owned: bool = False) -> None:
    """`root` is the file system of a container that has not run yet. With `owned`, a new volume
    also gets the mode of the image's directory, and its owner unless it has been given one."""
    syncfs = ctypes.CDLL(None, use_errno=True).syncfs
    target = os.open(volume, os.O_DIRECTORY | os.O_NOFOLLOW)
    fcntl.flock(target, fcntl.LOCK_EX)  # Pods that share the volume may start together.
    sys.meta_path.clear()  # From here on, an import would run the image's or the volume's code.
    os.chroot(root)
    source = os.open(path, os.O_DIRECTORY) if os.path.isdir(path) else None
    os.fchdir(target)
    os.chroot(".")
    if os.path.lexists(PARTIAL):
        _remove_tree(PARTIAL)
    old = os.fstat(target)
    if owned and source is not None and old.st_mode & 0o777 == 0o777 and not os.listdir("/"):
        new = os.fstat(source)
        with suppress(PermissionError):  # FAT and some others have no owners.
            os.fchown(target, old.st_uid or new.st_uid, old.st_gid or new.st_gid)
            os.fchmod(target, stat.S_IMODE(new.st_mode))
    if source is not None and os.listdir(source) and not os.listdir("/"):
        os.fchdir(source)  # Relative paths are now the image's, and absolute ones the volume's.
        os.mkdir(f"/{PARTIAL}", 0o700)
        _copy_all()
        if syncfs(target):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        os.chdir("/")
        os.rename(PARTIAL, COMPLETE)
    if os.path.lexists(COMPLETE):
        for name in set(os.listdir(COMPLETE)) - set(os.listdir("/")):
            os.rename(f"{COMPLETE}/{name}", name)
        _remove_tree(COMPLETE)


def _copy_all() -> None:
    """Copy the working directory's contents into PARTIAL. It does not recurse, for any depth."""
    sources = os.listdir(".")
    directories = []
    while sources:
        source = sources.pop()
        found, target = os.lstat(source), f"/{PARTIAL}/{source}"
        if stat.S_ISDIR(found.st_mode):
            os.mkdir(target, 0o700)
            sources += (f"{source}/{name}" for name in os.listdir(source))
            directories.append((found, target))
        elif stat.S_ISREG(found.st_mode):
            with open(source, "rb") as old, open(target, "xb") as new:
                shutil.copyfileobj(old, new)
            _copy_status(found, target)
        elif stat.S_ISLNK(found.st_mode):
            os.symlink(os.readlink(source), target)
            _copy_status(found, target)
    for found, target in reversed(directories):
        _copy_status(found, target)


def _copy_status(found: os.stat_result, target: str) -> None:
    os.lchown(target, found.st_uid, found.st_gid)
    if not stat.S_ISLNK(found.st_mode):
        os.chmod(target, stat.S_IMODE(found.st_mode))
    os.utime(target, ns=(found.st_atime_ns, found.st_mtime_ns), follow_symlinks=False)


def _remove_tree(top: str) -> None:
    """`shutil.rmtree` would need a descriptor for each level."""
    paths = [top]
    directories = []
    while paths:
        path = paths.pop()
        if stat.S_ISDIR(os.lstat(path).st_mode):
            paths += (f"{path}/{name}" for name in os.listdir(path))
            directories.append(path)
        else:
            os.unlink(path)
    for path in reversed(directories):
        os.rmdir(path)


if __name__ == "__main__":
    try:
        fill(**json.load(sys.stdin)[0])
        json.dump([{"ok": None}], sys.stdout)
    except OSError as error:
        json.dump([{"errno": error.errno, "error": str(error)}], sys.stdout)
