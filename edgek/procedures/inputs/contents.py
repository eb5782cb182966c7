"""Reads the files of a Job's inputs on this machine, and makes their listing."""

from __future__ import annotations

import os
import stat
import threading
from collections.abc import Iterator
from concurrent.futures import FIRST_EXCEPTION, CancelledError, ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import Failure, escaped
from edgek.procedures.inputs import known_digests, progress, scan
from edgek.procedures.inputs.scan import Scan, Stamp
from edgek.storage.inputs.listing import Entry, Kind, Listing
from edgek.storage.inputs.sender import file_digest
from edgek.storage.worker.wire import Failed

THREADS_MAX = 4
LARGE_BYTES = 256 << 10  # Smaller files are hashed faster by one thread than by several.


class Contents(NamedTuple):
    found: Scan
    listing: Listing

    @property
    def digest(self) -> str:
        return self.listing.digest

    @property
    def shown(self) -> str:
        return escaped(str(self.found.source))


def read(source: Path, console: Console) -> Contents:
    """Raises Failure if the folder or file cannot be sent as it is."""
    found = scan.scan(source)
    digests = _digests(found, console)
    try:
        listing = Listing.of(_entry(found, path, digests) for path in found.stamps)
    except Failed as failed:
        raise Failure(f"read inputs: {failed.args[0]}", failed.args[1]) from failed
    return Contents(found, listing)


@contextmanager
def opened(found: Scan, path: str) -> Iterator[int]:
    """Yield a descriptor of a file. Raises Failure if it is not as in the scan, then or later."""

    def require_same(fd: int) -> None:
        if Stamp.of(os.fstat(fd)) != found.stamps[path]:
            raise scan.changed(found, path)

    flags = os.O_RDONLY | os.O_NONBLOCK | (os.O_NOFOLLOW if found.is_folder else 0)
    try:
        fd = os.open(found.local(path), flags)
        try:
            require_same(fd)
            yield fd
            require_same(fd)
        finally:
            os.close(fd)
    except OSError as error:
        raise scan.unreadable(found, path, error) from error


def _digests(found: Scan, console: Console) -> dict[str, bytes]:
    """Return the digest of each file, by its path. Only the files that are not known are read."""
    known = known_digests.load(found)
    files = (path for path, stamp in found.stamps.items() if stat.S_ISREG(stamp.mode))
    unknown = [path for path in files if path not in known]
    settled = known_digests.settle(found, unknown)
    with progress.shown(console, "Reading inputs") as report:
        new = _Hashing(found).run(unknown, report)
    if settled:
        known_digests.save(found, known | {path: new[path] for path in settled})
    return known | new


def _entry(found: Scan, path: str, digests: dict[str, bytes]) -> Entry:
    stamp, name = found.stamps[path], os.fsencode(path)
    if stat.S_ISDIR(stamp.mode):
        return Entry(name, Kind.DIRECTORY)
    if stat.S_ISLNK(stamp.mode):
        return Entry(name, Kind.LINK, value=os.fsencode(found.targets[path]))
    kind = Kind.EXECUTABLE if stamp.mode & stat.S_IXUSR else Kind.FILE
    return Entry(name, kind, stamp.size, digests[path])


class _Hashing:
    """Hashes each large file in a thread of a pool, and all small ones in one of them."""

    def __init__(self, found: Scan) -> None:
        self._found = found
        self._digests: dict[str, bytes] = {}
        self._done_bytes = 0
        self._counting = threading.Lock()
        self._is_stopped = False

    def run(self, files: list[str], report: progress.Report) -> dict[str, bytes]:
        stamps = self._found.stamps
        total = sum(stamps[path].size for path in files)
        batches = [[path for path in files if stamps[path].size < LARGE_BYTES]]
        batches += ([path] for path in files if stamps[path].size >= LARGE_BYTES)
        pool = ThreadPoolExecutor(min(THREADS_MAX, os.process_cpu_count() or 1))
        try:
            running = {pool.submit(self._hash_all, batch) for batch in batches}
            while running:
                ended, running = wait(running, progress.REDRAW_S, FIRST_EXCEPTION)
                for batch in ended:
                    batch.result()
                report(self._done_bytes, total)
        finally:
            self._is_stopped = True
            pool.shutdown(cancel_futures=True)
        return self._digests

    def _hash_all(self, paths: list[str]) -> None:
        for path in paths:
            self._hash(path)

    def _hash(self, path: str) -> None:
        counted = 0

        def reached(offset: int) -> None:
            nonlocal counted
            if self._is_stopped:
                raise CancelledError
            with self._counting:
                self._done_bytes += offset - counted
            counted = offset

        with opened(self._found, path) as fd:
            self._digests[path] = file_digest(fd, reached)
        reached(self._found.stamps[path].size)
