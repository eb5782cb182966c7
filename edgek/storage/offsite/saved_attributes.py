"""The record of a volume's ACLs and extended attributes, which is saved beside its files.

restic saves them too, but does not say what a restore has lost: 0.14 hides each refusal, and later
versions stop at a file's first. The record is gzip, with a line of JSON for each file that has any:
its listing's path, and the values in hexadecimal by name, or null for an unreadable one.

restic 0.14 garbles a symlink's target that is not UTF-8. The record has such a target like
an attribute, named LINK_TARGET. edgek 2026.12.6 cannot set that, and so names the link.
It runs in the worker.
"""

from __future__ import annotations

import gzip
import json
import os
import stat
import zlib
from collections.abc import Iterator, Mapping
from itertools import chain
from typing import IO

from edgek.storage.offsite import layout
from edgek.storage.offsite.restic import Failure
from edgek.storage.worker import attributes, listing
from edgek.storage.worker.attributes import Extended
from edgek.storage.worker.transfer.skipped import Skipped

LINK_TARGET = b"link target"


def to_record(target: bytes, extended: Extended) -> Extended:
    """Return what the record needs of a file's attributes, and of its target if it is a symlink."""
    is_utf_8 = target.decode(errors="replace").encode() == target
    return extended if is_utf_8 else extended | {LINK_TARGET: target}


def write(by_path: Mapping[bytes, Extended]) -> None:
    """Write the record into the working directory."""
    with gzip.GzipFile(layout.ATTRIBUTES, "wb", compresslevel=1, mtime=0) as file:
        for path, extended in by_path.items():
            values = {os.fsdecode(n): v if v is None else v.hex() for n, v in extended.items()}
            file.write(json.dumps([os.fsdecode(path), values]).encode() + b"\n")


def read(record: IO[bytes] | bytes) -> Iterator[tuple[bytes, Extended]]:
    """Yield each file's path and attributes from an open record, or from one at this path.
    Raises Failure if it is damaged, as an empty one is."""
    try:
        with gzip.open(record) as lines:
            for path, values in map(json.loads, chain([lines.readline()], lines)):
                extended = {
                    os.fsencode(n): v if v is None else bytes.fromhex(v) for n, v in values.items()
                }
                yield os.fsencode(path), extended
    except gzip.BadGzipFile, zlib.error, EOFError, ValueError, TypeError, AttributeError:
        message = f"the backup's record of attributes, {layout.ATTRIBUTES}, is damaged"
        raise Failure(f"{message}; restore another backup", "Damaged") from None


def complete(top: bytes, skipped: Skipped) -> None:
    """Give the files that restic has restored in `top` the attributes that they still lack, and add
    those that are refused to `skipped`. A file without its ACL loses the rights that it denied."""
    top = os.path.realpath(top)
    without_acl = {path for path, names in skipped.items() if attributes.ACL in names}
    record = os.path.join(top, layout.ATTRIBUTES.encode())
    for path, wanted in read(record) if os.path.exists(record) else ():
        without_acl.discard(path)
        entry = _restored(top, path)
        target = wanted.pop(LINK_TARGET, None)
        if entry and target and stat.S_ISLNK(entry.mode):
            _mend_link(entry, target)
        if entry and attributes.extended(entry.path) != wanted:
            for name in attributes.apply(entry.path, entry, wanted):
                skipped.setdefault(path, set()).add(name)
    for entry in filter(None, (_restored(top, path) for path in without_acl)):
        if not stat.S_ISLNK(entry.mode):
            os.chmod(entry.path, attributes.without_acl(stat.S_IMODE(entry.mode), b""))


def _mend_link(link: listing.Entry, target: bytes) -> None:
    """Give a link its target, if restic has garbled that. One that differs in other ways was
    changed between the listing and the backup, and stays as restic read it."""

    def valid_part(text: bytes) -> str:
        return text.decode(errors="replace").replace("\ufffd", "")

    restored = os.readlink(link.path)
    if restored == target or valid_part(restored) != valid_part(target):
        return
    parent = os.path.dirname(link.path)
    times = os.lstat(parent)
    os.unlink(link.path)
    os.symlink(target, link.path)
    attributes.apply(link.path, link, {})
    os.utime(parent, ns=(times.st_atime_ns, times.st_mtime_ns))


def _restored(top: bytes, path: bytes) -> listing.Entry | None:
    """Return a restored file's entry, with its whole path. No symlink may lead out of `top`."""
    place = os.path.normpath(os.path.join(top, path))
    parent = os.path.dirname(place)
    is_inside = place.startswith(top + b"/") and os.path.realpath(parent) == parent
    status = listing.lstat(place) if is_inside else None
    return listing.entry(place, status) if status else None
