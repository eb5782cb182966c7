"""The one reader of the records that lie beside the files of a generation.

listing    what the source looked like when it was copied: see `listing.py` and `listing_file.py`
unsure     the paths that changed while they were copied, and so may not match the listing
skipped    the metadata that the copy lacks: see `skipped.py`
refetch    asks a replica's next pass for repairs: see `repairs.py`
"""

from __future__ import annotations

import fcntl
import os
import zlib
from collections.abc import Iterator
from contextlib import contextmanager

from edgek.storage.layout import on_disk
from edgek.storage.worker import listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import listing_file
from edgek.storage.worker.transfer.pages import Page
from edgek.storage.worker.transfer.skipped import Skipped, read_skipped
from edgek.storage.worker.wire import Failed

LISTING, UNSURE, REFETCH = "listing", "unsure", "refetch"


class Unreadable(Failed):
    """A record of a generation is missing or damaged."""


class Records:
    """The records in a generation's directory. Each method reads anew, and raises Unreadable."""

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


@contextmanager
def _reading(record: str) -> Iterator[None]:
    hint = "`edgek protect --check` says what to do about the copy"
    try:
        yield
    except OSError as error:
        raise Unreadable(f"a copy's {record} cannot be read: {error.strerror}", hint) from None
    except (Failed, zlib.error):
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
