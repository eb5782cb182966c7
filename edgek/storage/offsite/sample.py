"""Chooses the files of a rehearsal, and has them restored and counted. It runs in the worker."""

from __future__ import annotations

import heapq
import io
import os
import random
import stat
from collections.abc import Sequence
from typing import Any

from edgek.storage.offsite import layout, remarks, saved_attributes
from edgek.storage.offsite.restic import Failure, Restic
from edgek.storage.offsite.unpacking import DEVICES, Unpacking, pattern_of
from edgek.storage.worker import listing

FILES_MAX = 500  # restic compares each of them with each name that it meets.
_FILE_BYTES = 4096  # that a file takes at least


def rehearse(
    program: Restic,
    unpacking: Unpacking,
    snapshot: str,
    top: str,
    sample_bytes: int,
    first: Sequence[str],
) -> dict[str, Any]:
    """Restore so many bytes into `top`, or all for 0. The paths in `first` and other unusual files
    come first, and the rest is drawn anew each time. Raises Failure."""
    unusual = set(first)
    drawn = list[tuple[float, str, int, bool]]()
    total_files = total_bytes = 0
    for node in unpacking.nodes():
        path = node["path"]
        if path == f"/{layout.ATTRIBUTES}":  # It is listed before the data.
            unusual |= _with_attributes(program, snapshot)
        elif node["type"] not in ("dir", "socket"):
            size = max(_FILE_BYTES, node.get("size", 0))
            is_file = node["type"] not in DEVICES
            total_files += is_file
            total_bytes += size
            is_unusual = path in unusual or not is_file or not path.isprintable()
            rank = random.random() + (is_unusual or "\ufffd" in path)
            keep = heapq.heappush if len(drawn) < FILES_MAX else heapq.heappushpop
            if size <= sample_bytes:
                keep(drawn, (rank, path, size, is_file))
    expected = total_files
    patterns = []
    if 0 < sample_bytes < total_bytes:
        expected = 0
        patterns = [f"/{layout.ATTRIBUTES}"]
        for _, path, size, is_file in sorted(drawn, reverse=True):
            if size <= sample_bytes:
                sample_bytes -= size
                expected += is_file
                patterns.append(pattern_of(path))
    skipped = unpacking.restore(patterns)
    data = os.path.join(os.fsencode(top), listing.ROOT)
    entries = listing.walk(data) if os.path.exists(data) else ()
    files = sum(not stat.S_ISDIR(entry.mode) for entry in entries)
    if files < expected:
        raise Failure(f"restic has restored only {files} of {expected} files")
    return {"files": files, "total_files": total_files, "skipped": remarks.lacking(skipped)}


def _with_attributes(program: Restic, snapshot: str) -> set[str]:
    """Return some files with each combination of attributes, by their paths in `restic ls`."""
    record = io.BytesIO(program.run("dump", "--no-lock", snapshot, f"/{layout.ATTRIBUTES}"))
    by_names = dict[frozenset[bytes], list[str]]()
    for path, extended in saved_attributes.read(record):
        paths = by_names.setdefault(frozenset(extended), [])
        if len(paths) < FILES_MAX // 10:
            paths.append("/" + path.decode(errors="replace"))
    return {path for paths in by_names.values() for path in paths}
