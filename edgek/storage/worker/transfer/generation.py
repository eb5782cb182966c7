"""The one reader of the records that lie beside the files of a generation.

listing    what the source looked like when it was copied: see `listing.py` and `listing_file.py`
unsure     the paths that changed while they were copied, and so may not match the listing
skipped    the metadata that the copy lacks: see `skipped.py`
refetch    asks a replica's next pass for repairs: see `repairs.py`
digests    of a snapshot's files: see `digests.py`, and there also digests.log and digests.inherited
rotten     the files that do not match their digests: see `content_check.py`
differing  the files whose live version looked unchanged, but did not match the digest
"""

from __future__ import annotations

import fcntl
import os
import stat
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO

from edgek.storage.layout import on_disk
from edgek.storage.worker import listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import digest_file, listing_file
from edgek.storage.worker.transfer.digest_file import Digested
from edgek.storage.worker.transfer.pages import Page
from edgek.storage.worker.transfer.skipped import Skipped, read_skipped
from edgek.storage.worker.wire import Failed
from edgek.util import atomic

LISTING, UNSURE, REFETCH = "listing", "unsure", "refetch"
DIGESTS, DIGEST_LOG, INHERITED = "digests", "digests.log", "digests.inherited"
ROTTEN, DIFFERING = "rotten", "differing"


class Unreadable(Failed):
    """A record of a generation is missing or damaged."""


class Records:
    """The records in a generation's directory. Each method reads anew. If a record that
    every generation needs is damaged, it raises Unreadable."""

    def __init__(self, directory: str) -> None:
        self._directory = directory

    def entries(self) -> Iterator[Entry]:
        """Yield the listing. Damage may show only after its last entry."""
        with _reading("listing"):
            yield from listing.read(f"{self._directory}/{LISTING}")

    def pages(self) -> list[Page]:
        with _reading("listing"):
            return listing_file.load(f"{self._directory}/{LISTING}")

    def unsure(self) -> set[bytes]:
        with _reading("list of changing files"), open(f"{self._directory}/{UNSURE}", "rb") as file:
            return set(file.read().split(b"\0")[:-1])

    def skipped(self) -> Skipped:
        with _reading("record of skipped metadata"):
            return read_skipped(self._directory)

    def digests(self) -> Iterator[Digested]:
        """Yield the known digests in the order of the listing. A damaged record has none. Some
        may be of files that have been removed."""
        with ExitStack() as stack:
            final = self._open_digests(stack, DIGESTS)
            log = None if final else self._open_digests(stack, DIGEST_LOG)
            earlier = self._open_digests(stack, INHERITED) if log else final
            found = digest_file.read(earlier) if earlier else iter(())
            if log:
                found = digest_file.updated(found, log)
            yield from (record for record in found if record.digest != digest_file.UNKNOWN)

    def files_with_digests(self) -> Iterator[tuple[Entry, bytes]]:
        """Yield the entry of each regular file, and its digest or b""."""
        known = self.digests()
        ahead = next(known, None)
        for entry in self.entries():
            if not stat.S_ISREG(entry.mode):
                continue
            while ahead and listing.path_key(ahead.path) < listing.sort_key(entry):
                ahead = next(known, None)
            yield entry, ahead.digest if ahead and ahead.path == entry.path else b""

    def _open_digests(self, stack: ExitStack, name: str) -> IO[bytes] | None:
        with suppress(OSError, EOFError, zlib.error):
            file = stack.enter_context(open(f"{self._directory}/{name}", "rb"))  # noqa: SIM115
            digest_file.verify(file)
            return file
        return None

    def marked(self, name: str) -> set[bytes]:
        """Return the paths in ROTTEN or DIFFERING. If that is lost, a check finds them again."""
        with suppress(OSError), open(f"{self._directory}/{name}", "rb") as file:
            return set(file.read().split(b"\0")[:-1])
        return set()

    def mark(self, name: str, paths: set[bytes]) -> None:
        """Replace the paths in ROTTEN or DIFFERING. Raises OSError."""
        if paths != self.marked(name):
            content = b"".join(path + b"\0" for path in sorted(paths))
            atomic.write(Path(self._directory, name), content, mode=0o600)


@contextmanager
def _reading(record: str) -> Iterator[None]:
    hint = "`edgek protect --check` says what to do about the copy"
    try:
        yield
    except OSError as error:
        raise Unreadable(f"a copy's {record} cannot be read: {error.strerror}", hint) from None
    except Failed, zlib.error:
        raise Unreadable(f"a copy's {record} is damaged", hint) from None


def complete(place: str) -> str:
    """Return the directory of a copy's complete generation."""
    record = on_disk.read_copy(place)
    if record is None:
        raise Failed("the copy is incomplete", "make it again")
    return f"{place}/{record['generation']}"


@contextmanager
def locked(place: str) -> Iterator[None]:
    """Keep other workers from renewing or removing the copy at `place` during the block."""
    fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(fd, fcntl.LOCK_SH)
        yield
    finally:
        os.close(fd)
