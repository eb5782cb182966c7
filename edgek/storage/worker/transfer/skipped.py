"""The record of the metadata that a generation lacks, because it could not be read, set or made.

The file has pairs of a listing's path and a name, each ended by a zero byte. The name is that of an
extended attribute or an ACL, or else DEVICE or OWNER. A generation that lacks nothing has no file.
"""

from __future__ import annotations

from contextlib import suppress

SKIPPED = "skipped"  # in a generation
DEVICE = b"device node"  # The file itself is absent from the copy.
OWNER = b"owner"

# With any name, the copy's owner may differ from the listing, and its mode may give fewer rights.
Skipped = dict[bytes, set[bytes]]


def read_skipped(generation: str) -> Skipped:
    """Return the names of what one version of a replica or snapshot lacks, by path."""
    skipped: Skipped = {}
    with suppress(FileNotFoundError), open(f"{generation}/{SKIPPED}", "rb") as file:
        fields = file.read().split(b"\0")[:-1]
        for path, name in zip(fields[::2], fields[1::2], strict=False):
            skipped.setdefault(path, set()).add(name)
    return skipped
