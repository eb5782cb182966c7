"""Keeps the digests of a folder's files in the user's cache, so that they are not read again.

A digest is valid while its file has the same stamp. It is kept only if any later change will give
the file another ctime, which `storage/worker/listing.py` decides. A cache that is missing, damaged
or cannot be written costs only time.
"""

from __future__ import annotations

import gzip
import hashlib
import os
import struct
import time
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.procedures.inputs.scan import Scan, Stamp
from edgek.storage.inputs.listing import FILE_DIGEST_BYTES
from edgek.storage.worker import writers
from edgek.storage.worker.listing import Walker
from edgek.storage.worker.wire import Failed
from edgek.util import atomic

# Less than both is read again each time, which is quicker than to keep its digests.
WORTH_FILES, WORTH_BYTES = 500, 32 << 20
UNUSED_S = 30 * 86400.0  # after which a folder's digests are removed
_RECORD = struct.Struct(f">IQQQq{FILE_DIGEST_BYTES}s")  # a `_Key`, and a digest

_Key = tuple[int, int, int, int, int]


def load(found: Scan) -> dict[str, bytes]:
    """Return the digests of the files that have not changed since `save`, by their paths."""
    file = _file(found)
    if file is None:
        return {}
    try:
        records = _RECORD.iter_unpack(gzip.decompress(file.read_bytes()))
        file.touch()
    except OSError, EOFError, zlib.error, struct.error:
        return {}
    kept = {record[:-1]: record[-1] for record in records}
    stamps = found.stamps.items()
    return {path: digest for path, stamp in stamps if (digest := kept.get(_key(stamp)))}


def settle(found: Scan, paths: Sequence[str]) -> list[str]:
    """Return those of these files whose digests may be saved, if they are read after this call."""
    real = found._replace(source=Path(os.path.realpath(found.source)))
    if len(paths) < WORTH_FILES and sum(found.stamps[path].size for path in paths) < WORTH_BYTES:
        return []
    try:
        if not writers.has_exact_ctimes(os.fsencode(real.source)):
            return []
        device = real.source.stat().st_dev
        walker = Walker(os.fsencode(real.source), b"", ())
        # Only the first store to a clean page of a mapped file sets its ctime.
        atomic.sync_file_system(real.source if real.is_folder else real.source.parent)
        own = (path for path in paths if found.stamps[path].device == device)
        looked = ((path, walker.look(os.fsencode(real.local(path)))) for path in own)
        return [path for path, entry in looked if entry and not entry.unstable]
    except OSError, Failed:
        return []


def save(found: Scan, digests: Mapping[str, bytes]) -> None:
    """Replace what is kept of this folder."""
    file = _file(found)
    if file is None:
        return
    records = (_RECORD.pack(*_key(found.stamps[path]), it) for path, it in digests.items())
    with suppress(OSError, struct.error):
        for folder in (file.parents[2], file.parents[1], file.parent):
            folder.mkdir(0o700, exist_ok=True)
        with atomic.draft(file, synced=False, shared=True) as draft:
            draft.write(gzip.compress(b"".join(records), compresslevel=0))  # It adds a checksum.
        for other in file.parent.iterdir():
            if other.stat().st_mtime < time.time() - UNUSED_S:
                other.unlink()


def forget(found: Scan) -> None:
    if file := _file(found):
        with suppress(OSError):
            file.unlink()


def _key(stamp: Stamp) -> _Key:
    return stamp.mode, stamp.size, stamp.device, stamp.inode, stamp.changed_ns


def _file(found: Scan) -> Path | None:
    """Return None if the cache lies in the folder, which it would then change."""
    # Root has a place of its own, because sudo may keep a user's HOME.
    default = "/var/cache" if os.geteuid() == 0 else os.path.expanduser("~/.cache")
    cache = os.environ.get("XDG_CACHE_HOME") or default
    source = os.path.realpath(found.source)
    name = hashlib.sha256(os.fsencode(source)).hexdigest()
    file = Path(os.path.realpath(cache), "edgek", "inputs", name)
    return None if file.is_relative_to(source) else file
