"""Where a host keeps trees of inputs, below `inputs` in its state directory.

    OWNER/HEX/files       a tree. HEX is its digest, and it gets this name once it is synced.
    OWNER/HEX/listing     MAGIC, and then each page of its listing after its length. Its time
                          is that at which the files were found whole.
    OWNER/HEX/uploaded    empty; its time is that of the last upload. A fetched tree has none.
    OWNER/incoming/       files of unfinished transfers, by their content, and the draft of a tree
    removed.*             what is being removed

OWNER is a namespace's name and uid, so a new namespace with an old name inherits nothing.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from edgek.storage.inputs import listing

FILES, LISTING, UPLOADED, INCOMING, REMOVED = "files", "listing", "uploaded", "incoming", "removed."
DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
OWNER = re.compile(r"[a-z0-9-]+_[\w-]*")
_LENGTH = struct.Struct(">I")


def owner_name(namespace: str, uid: str) -> str:
    return f"{namespace}_{uid}"


def namespace_of(owner: str) -> str:
    return owner.partition("_")[0]


def tree_path(owner: Path, digest: str) -> Path:
    return owner / digest.removeprefix("sha256:")


def digest_of(tree: Path) -> str:
    return f"sha256:{tree.name}"


def trees(owner: Path) -> list[Path]:
    """Return a namespace's trees, the newest first."""
    found = (path for path in owner.glob("*") if DIGEST.fullmatch(digest_of(path)))
    return sorted(found, key=arrived_at, reverse=True)


def arrived_at(tree: Path) -> float:
    """Return when a tree was fetched or last uploaded."""
    marker = tree / UPLOADED
    return (marker if marker.exists() else tree).stat().st_mtime


def used_bytes(top: Path) -> int:
    """Return the room of the files below `top`. One that trees share counts once."""
    total = 0.0
    for directory, _, names in top.walk():
        for name in names:
            with suppress(OSError):  # It may have just been removed.
                status = (directory / name).lstat()
                total += status.st_blocks * 512 / max(status.st_nlink, 1)
    return round(total)


def write_pages(tree: Path, pages: Iterable[bytes]) -> None:
    framed = (_LENGTH.pack(len(page)) + page for page in pages)
    (tree / LISTING).write_bytes(listing.MAGIC + b"".join(framed))


def read_pages(tree: Path) -> list[bytes]:
    """Return the pages of a tree's listing. Raises Failed unless they have the tree's digest."""
    try:
        data = (tree / LISTING).read_bytes()
    except FileNotFoundError:
        raise listing.damaged() from None
    pages = []
    at = len(listing.MAGIC)
    while at + _LENGTH.size <= len(data):
        start = at + _LENGTH.size
        at = start + _LENGTH.unpack_from(data, at)[0]
        pages.append(data[start:at])
    if listing.digest_of(pages) != digest_of(tree):
        raise listing.damaged()
    return pages
