"""Makes id-mapped mounts, which the `mount` of Debian 12 cannot.

Source: mount_setattr(2), user_namespaces(7).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

OPEN_TREE, MOVE_MOUNT, MOUNT_SETATTR = 428, 429, 442  # the same on every architecture
OPEN_TREE_CLONE, MOVE_MOUNT_BY_FDS, AT_EMPTY_PATH, AT_RECURSIVE = 0x1, 0x44, 0x1000, 0x8000
NOSUID_NODEV, IDMAP, NOSYMFOLLOW = 0x6, 0x100000, 0x200000
MS_PRIVATE, CLONE_NEWUSER = 0x40000, 0x10000000

Extent = tuple[int, int, int]  # the first id on disk, the first id in the mount, and their number

_libc = ctypes.CDLL(None, use_errno=True)


def complete(moved: Iterable[Extent], end: int) -> list[Extent]:
    """Add the other ids below `end` as themselves. Nobody can write to a file of an unmapped id."""
    extents, first = [], 0
    for extent in (*sorted(moved), (end, end, 0)):
        extents += [(first, first, extent[0] - first), extent]
        first = extent[0] + extent[2]
    return [extent for extent in extents if extent[2]]


@contextlib.contextmanager
def opened(path: str | Path, flags: int = os.O_PATH, parent: int | None = None) -> Iterator[int]:
    fd = os.open(path, flags, dir_fd=parent)
    try:
        yield fd
    finally:
        os.close(fd)


@contextlib.contextmanager
def clone(directory: int, *, recursive: bool = True) -> Iterator[int]:
    """Yield a mount of the directory that is nosuid, nodev and not yet attached. Mounts below it
    stay as they are."""
    with _tree(directory, AT_RECURSIVE * recursive) as tree:
        _set_attributes(tree, NOSUID_NODEV)
        yield tree


@contextlib.contextmanager
def private_clone(
    directory: int, maps: tuple[list[Extent], ...] = (), *, follows_links: bool = True
) -> Iterator[int]:
    """Yield a mount like that of `clone`, which neither has nor gets the mounts below the
    directory. `maps` has the uids and the gids."""
    attributes = NOSUID_NODEV | (IDMAP if maps else 0) | (0 if follows_links else NOSYMFOLLOW)
    with _tree(directory, 0) as tree:
        with _namespace(*maps) if maps else contextlib.nullcontext(0) as namespace:
            _set_attributes(tree, attributes, MS_PRIVATE, namespace)
        yield tree


@contextlib.contextmanager
def _tree(directory: int, flags: int) -> Iterator[int]:
    tree = _call(OPEN_TREE, directory, b"", OPEN_TREE_CLONE | os.O_CLOEXEC | AT_EMPTY_PATH | flags)
    try:
        yield tree
    finally:
        os.close(tree)


def _set_attributes(tree: int, attributes: int, propagation: int = 0, namespace: int = 0) -> None:
    wanted = struct.pack("QQQQ", attributes, 0, propagation, namespace)
    _call(MOUNT_SETATTR, tree, b"", AT_EMPTY_PATH, wanted, len(wanted))


def attach(tree: int, target: int) -> None:
    _call(MOVE_MOUNT, tree, b"", target, b"", MOVE_MOUNT_BY_FDS)


@contextlib.contextmanager
def _namespace(uids: list[Extent], gids: list[Extent]) -> Iterator[int]:
    with subprocess.Popen(
        ["cat"], stdin=subprocess.PIPE, preexec_fn=lambda: _libc.unshare(CLONE_NEWUSER)
    ) as holder:
        for name, extents in (("uid_map", uids), ("gid_map", gids)):
            lines = (" ".join(map(str, extent)) for extent in extents)
            Path(f"/proc/{holder.pid}/{name}").write_text("\n".join(lines))
        with opened(f"/proc/{holder.pid}/ns/user", os.O_RDONLY) as namespace:
            yield namespace


def _call(*arguments: int | bytes) -> int:
    result = int(_libc.syscall(*(ctypes.c_long(a) if isinstance(a, int) else a for a in arguments)))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
