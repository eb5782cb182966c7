"""The record of the metadata that a generation lacks, because it could not be read, set or made.

The file is gzip, whose checksum shows any damage. It has pairs of a listing's path and a name, each
ended by a zero byte. The name is that of an extended attribute or an ACL, or else OWNER, or DEVICE
if the file itself is absent from the copy. A generation that lacks nothing has no such file.
"""

from __future__ import annotations

import gzip
import heapq
import os
import zlib
from contextlib import suppress

from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.attributes import DEVICE as DEVICE
from edgek.storage.worker.listing import ROOT

SKIPPED = "skipped"  # in a generation
SHOWN_MAX = 3

# With any name, the copy's owner may differ from the listing, and its mode may give fewer rights.
Skipped = dict[bytes, set[bytes]]


def read_skipped(generation: str) -> Skipped:
    """Return the names of what one version of a replica or snapshot lacks, by path."""
    skipped: Skipped = {}
    with suppress(FileNotFoundError), open(f"{generation}/{SKIPPED}", "rb") as file:
        fields = zlib.decompress(file.read(), 16 + zlib.MAX_WBITS).split(b"\0")[:-1]
        for path, name in zip(fields[::2], fields[1::2], strict=False):
            skipped.setdefault(path, set()).add(name)
    return skipped


def write_skipped(generation: str, skipped: Skipped) -> None:
    """Store the record in a generation that is not complete yet."""
    listing.delete(os.fsencode(f"{generation}/{SKIPPED}"))
    if pairs := sorted((path, name) for path, names in skipped.items() for name in names):
        with open(f"{generation}/{SKIPPED}", "wb") as file:
            file.write(gzip.compress(b"".join(b"%s\0%s\0" % pair for pair in pairs), 1, mtime=0))


def unportable(folder: str, only: str) -> str:
    """Return the `summary` of what every copy of a volume will skip, whatever its file system."""
    host.confine(data=folder)
    os.chdir(host.SCRATCH)
    found: Skipped = {}
    for entry in listing.walk(only=os.fsencode(only)):
        with suppress(FileNotFoundError, NotADirectoryError):
            status = os.lstat(entry.path)
            names = attributes.irreplaceable(entry.path, status)
            if attributes.has_unmapped_owner(entry.path, status):
                names.add(attributes.OWNER)
            if names:
                found[entry.path] = names
    return summary(found)


def summary(skipped: Skipped) -> str:
    """Return a line of bounded length with the count and the first names, or "" for none."""
    shown = []
    for path in heapq.nsmallest(SHOWN_MAX, skipped):
        file = os.fsdecode(b"." + path.removeprefix(ROOT))
        names = os.fsdecode(b", ".join(sorted(skipped[path])))
        shown.append(f"{file[:100]!r} ({repr(names[:80])[1:-1]})")
    count = f"{len(skipped):,} files, such as " if len(skipped) > SHOWN_MAX else ""
    return f"metadata of {count}{', '.join(shown)}" if skipped else ""
