"""Records the digest of each file of a new snapshot, without delaying any pod.

A transfer logs the digests of the new files that pass through it while the pods run, and the paths
of all other files that it writes. A file that it leaves alone inherits its digest from the basis.
Afterwards, `complete_log` reads the files that still have none.
"""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import IO

from edgek.storage.layout import on_disk
from edgek.storage.worker.transfer import digest_file
from edgek.storage.worker.transfer.digest_file import UNKNOWN
from edgek.storage.worker.transfer.generation import (
    DIFFERING,
    DIGEST_LOG,
    DIGESTS,
    INHERITED,
    ROTTEN,
    Records,
    locked,
)
from edgek.util import atomic


def begin(generation: str, basis: str = "") -> None:
    """Forget what an earlier attempt has logged. The files are now those of the generation `basis`,
    if one is given."""
    _remove(generation, DIGEST_LOG, INHERITED)
    if basis:
        with suppress(FileNotFoundError):
            os.link(f"{basis}/{DIGESTS}", f"{generation}/{INHERITED}")


class Log:
    """The log of a transfer, whose working directory is the new generation when it writes.

    It `continues` the one in that directory only after `begin`. A recycled one has old records."""

    def __init__(self, *, continues: bool) -> None:
        self._continues = continues
        self._file: IO[bytes] | None = None
        self._writer: digest_file.Writer | None = None

    def note(self, path: bytes, digest: bytes = UNKNOWN) -> None:
        """Log that a file has new contents."""
        self._opened().add(path, digest)

    def close(self) -> None:
        """Complete the log, before the generation is synced and committed."""
        self._opened().close()
        assert self._file is not None
        self._file.close()

    def abandon(self) -> None:
        """Close the file, because one that is open keeps its space when it is removed."""
        if self._writer and self._file:
            with suppress(OSError):
                self._writer.close()
            with suppress(OSError):
                self._file.close()

    def _opened(self) -> digest_file.Writer:
        if self._writer is None:
            _remove(".", DIGESTS, ROTTEN, DIFFERING)
            if not self._continues:
                begin(".")
            self._file = open(DIGEST_LOG, "ab")  # noqa: SIM115
            self._writer = digest_file.Writer(self._file)
        return self._writer


def complete_log(place: str) -> None:
    """Turn a snapshot's log into its file of digests. It can be repeated after a crash.

    The snapshot is not locked while its files are read, so that no removal has to wait."""
    record = on_disk.read_copy(place)
    if record is None:
        return
    os.chdir(f"{place}/{record['generation']}")
    if not os.path.exists(DIGEST_LOG):
        return
    os.nice(19)
    with tempfile.TemporaryFile(dir=".") as draft:
        writer = digest_file.Writer(draft)
        for entry, known in Records(".").files_with_digests():
            writer.add(entry.path, known or _digest_of_stored(entry.path))
        writer.close()
        with suppress(FileNotFoundError), locked(place):
            if on_disk.read_copy(place) == record and os.path.exists(DIGEST_LOG):
                _store(draft)


def _digest_of_stored(path: bytes) -> bytes:
    with suppress(OSError), digest_file.open_stored(path) as file:
        if stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            return digest_file.digest_of(file.fileno())
    return UNKNOWN


def _store(draft: IO[bytes]) -> None:
    """Put the digests in place durably, and only then remove the log."""
    draft.seek(0)
    with atomic.draft(Path(DIGESTS)) as file:
        shutil.copyfileobj(draft, file)
    _remove(".", DIGEST_LOG, INHERITED)


def _remove(generation: str, *names: str) -> None:
    for name in names:
        with suppress(FileNotFoundError):
            os.unlink(f"{generation}/{name}")
