"""Tells whether a layer's files are what Podman unpacked.

Podman syncs a layer's record and its tar-split file, but not the files. After a power cut they can
be missing, short or full of zeros. A damaged layer is removed, so one in doubt counts as intact.

Source: tar/storage/entry.go of github.com/vbatts/tar-split.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import json
import os
import stat
import zlib
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from edgek.host.runtime.podman.store.records import Record, Records

_FILE = 1  # the type of a tar-split entry; the other type holds headers and padding
_WHITEOUT = ".wh."
_OPAQUE = ".wh..wh..opq"  # deletes what its folder had before
_CHUNK_BYTES = 1 << 20


class _File(NamedTuple):
    path: str
    size: int


def is_damaged(store: Records, layer: Record) -> bool:
    """Check a layer that was unpacked from an archive. Raises OSError if it cannot be read."""
    root, split = store.layer_files(layer["id"]), store.tar_split(layer["id"])
    if not is_folder(root):
        return True
    if _status(split) is None or not layer.get("diff-digest", "").startswith("sha256:"):
        return False
    files, length = [], 0
    try:
        for entry in _entries(split):
            if isinstance(entry, _File):
                files.append(entry)
            length += entry.size if isinstance(entry, _File) else len(entry)
    except ValueError, EOFError, zlib.error, gzip.BadGzipFile:
        return False  # Containers do not need this file.
    if length != layer.get("diff-size") or _has_detours(root, files):
        return False  # It has sparse files, or its paths do not say where the files are.
    sizes = {file.path: file.size for file in files}  # The last entry of a path counts.
    is_ordered = store.driver != "vfs" or _is_ordered(files)
    is_plain = is_ordered and _is_plain(files)
    for path, size in sizes.items():
        found = _size(root / path) if size else 0
        if found != size and (found is not None or is_plain):
            return True
    if store.driver == "vfs" and is_ordered and is_short_copy(store, layer, sizes):
        return True
    return is_plain and _digest(root, split) != layer["diff-digest"]


def is_short_copy(store: Records, layer: Record, own: Collection[str] = ()) -> bool:
    """Check the files that vfs copied from the parent layer, which are those not in `own`.

    A copy keeps the time of the original until a container writes to it."""
    if not layer.get("parent"):
        return False
    root, parent = store.layer_files(layer["id"]), store.layer_files(layer["parent"])
    folders = [""]
    while folders:  # A boot waits for this, and pathlib would take most of the time.
        folder = folders.pop()
        originals = {entry.name: entry for entry in os.scandir(f"{parent}/{folder}")}
        for copy in list(os.scandir(f"{root}/{folder}")):
            original, path = originals.get(copy.name), folder + copy.name
            if original is None or original.is_symlink() or copy.is_symlink():
                continue
            if copy.is_dir() and original.is_dir():
                folders.append(f"{path}/")
            elif copy.is_file() and original.is_file() and path not in own:
                new, old = copy.stat(), original.stat()
                if new.st_mtime_ns == old.st_mtime_ns and new.st_size < old.st_size:
                    return True
    return False


def is_folder(path: Path) -> bool:
    """Unlike `Path.is_dir` of Python 3.14, this raises OSError if the disk cannot be read."""
    try:
        return stat.S_ISDIR(os.stat(path).st_mode)
    except FileNotFoundError, NotADirectoryError:
        return False


def _entries(split: Path) -> Iterator[_File | bytes]:
    with gzip.open(split) as lines:
        for entry in map(json.loads, lines):
            if entry["type"] == _FILE:
                name = entry.get("name", "").encode() or base64.b64decode(entry.get("name_raw", ""))
                path = os.path.normpath(f"/{os.fsdecode(name)}").lstrip("/")
                yield _File(path, entry.get("size", 0))
            else:
                yield base64.b64decode(entry["payload"] or "")


def _is_plain(files: Collection[_File]) -> bool:
    """Return whether unpacking keeps every file: no entry replaces or deletes another."""
    paths = {f"/{file.path}".replace(f"/{_WHITEOUT}", "/") for file in files}
    return len(paths) == len(files) and not any(f.size and _WHITEOUT in f.path for f in files)


def _is_ordered(files: Collection[_File]) -> bool:
    """Return whether no entry deletes, empties or replaces a folder after entries inside it.

    vfs applies such an entry to the layer's own files too."""
    filled: set[str] = set()
    for file in files:
        if not file.path:  # The root is never replaced.
            continue
        folder, name = os.path.split(file.path)
        target = folder if name == _OPAQUE else os.path.join(folder, name.removeprefix(_WHITEOUT))
        if target in filled:
            return False
        while folder not in filled:
            filled.add(folder)
            folder = os.path.dirname(folder)
    return True


def _has_detours(root: Path, files: Collection[_File]) -> bool:
    """Return whether a path leads through a link, or through a folder that a file has replaced."""

    @cache
    def is_detour(folder: str) -> bool:
        if not folder:
            return False
        if is_detour(os.path.dirname(folder)):
            return True
        found = _status(root / folder)
        return found is not None and not stat.S_ISDIR(found.st_mode)

    return any(is_detour(os.path.dirname(file.path)) for file in files)


def _digest(root: Path, split: Path) -> str:
    """Put the layer's archive together again, and return its digest."""
    digest = hashlib.sha256()
    for entry in _entries(split):
        if not isinstance(entry, _File):
            digest.update(entry)
        elif entry.size:
            with open(root / entry.path, "rb") as file:
                while chunk := file.read(_CHUNK_BYTES):
                    digest.update(chunk)
    return f"sha256:{digest.hexdigest()}"


def _size(path: Path) -> int | None:
    found = _status(path)
    return found.st_size if found and stat.S_ISREG(found.st_mode) else None


def _status(path: Path) -> os.stat_result | None:
    """Return None only for a path that is missing, and raise OSError for one that is unreadable."""
    try:
        return os.lstat(path)
    except FileNotFoundError, NotADirectoryError:
        return None
