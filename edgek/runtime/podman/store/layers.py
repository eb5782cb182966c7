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

from edgek.runtime.podman.store.records import Record, Records

_FILE = 1  # the type of a tar-split entry; the other type holds headers and padding
_WHITEOUT = ".wh."
_CHUNK_BYTES = 1 << 20


class _File(NamedTuple):
    path: str
    size: int


def is_damaged(store: Records, layer: Record) -> bool:
    """Check a layer that was unpacked from an archive. Raises OSError if it cannot be read."""
    root, split = store.layer_files(layer["id"]), store.tar_split(layer["id"])
    if not root.is_dir():
        return True
    if not split.exists() or not layer.get("diff-digest", "").startswith("sha256:"):
        return False
    files, length = [], 0
    try:
        for entry in _entries(split):
            if isinstance(entry, _File):
                files.append(entry)
            length += entry.size if isinstance(entry, _File) else len(entry)
    except (ValueError, EOFError, zlib.error, gzip.BadGzipFile):
        return False  # Containers do not need this file.
    if length != layer.get("diff-size") or _has_detours(root, files):
        return False  # It has sparse files, or its paths do not say where the files are.
    sizes = {file.path: file.size for file in files}  # The last entry of a path counts.
    is_plain = _is_plain(files)
    for path, size in sizes.items():
        found = _size(root / path) if size else 0
        if found != size and (found is not None or is_plain):
            return True
    if store.driver == "vfs" and is_short_copy(store, layer, sizes):
        return True
    return is_plain and _digest(root, split) != layer["diff-digest"]


def is_short_copy(store: Records, layer: Record, own: Collection[str] = ()) -> bool:
    """Check the files that vfs copied from the parent layer, which are those not in `own`.

    A copy keeps the time of the original until a container writes to it."""
    if not layer.get("parent"):
        return False
    root, parent = store.layer_files(layer["id"]), store.layer_files(layer["parent"])
    for folder, subfolders, names in os.walk(root):
        inside = Path(folder).relative_to(root)
        subfolders[:] = [name for name in subfolders if not (parent / inside / name).is_symlink()]
        for name in names:
            copy, original = _regular(root / inside / name), _regular(parent / inside / name)
            if copy is None or original is None or str(inside / name) in own:
                continue
            if copy.st_mtime_ns == original.st_mtime_ns and copy.st_size < original.st_size:
                return True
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


def _has_detours(root: Path, files: Collection[_File]) -> bool:
    """Return whether a path leads through a link, or through a folder that a file has replaced."""

    @cache
    def is_detour(folder: str) -> bool:
        if not folder:
            return False
        if is_detour(os.path.dirname(folder)):
            return True
        return os.path.lexists(root / folder) and not stat.S_ISDIR((root / folder).lstat().st_mode)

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
    found = _regular(path)
    return found.st_size if found else None


def _regular(path: Path) -> os.stat_result | None:
    try:
        found = path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return None
    return found if stat.S_ISREG(found.st_mode) else None
