"""Sends and receives a tree with its ACLs and extended attributes, for `restore --file`.

A file's record has `extended`: each value in hexadecimal by its name, or null if it cannot be sent.
It also has its access ACL as `acl`, which is all that 2026.12.6 sends and reads.
"""

from __future__ import annotations

import os
import posixpath
import stat

from edgek.storage import refusals
from edgek.storage.files.owners import Owner
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import RECORD_BYTES_MAX, Record, Records
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.worker import attributes
from edgek.storage.worker.attributes import ACL, Extended

_VALUES_BYTES_MAX = RECORD_BYTES_MAX // 4  # of one file, so that its record fits
_USER = b"user."


def describe(fd: int, mode: int) -> Record:
    """Return a file's attributes, and the mode that it may have wherever its ACL is not set."""
    with opened(f"/proc/self/fd/{fd}", os.O_RDONLY | os.O_NONBLOCK) as file:  # O_PATH has none.
        found = attributes.extended(file)
    values = dict[str, str | None]()
    room = _VALUES_BYTES_MAX
    for name, value in sorted(found.items()):
        room -= len(value or b"")
        values[os.fsdecode(name)] = None if value is None or room < 0 else value.hex()
    about: Record = {"extended": values}
    if ACL in found:
        about["mode"] = refusals.without_acl(mode, found[ACL] or b"")
    if acl := found.get(ACL):
        about["acl"] = acl.hex()
    return about


def _wanted(record: Record) -> Extended:
    """Return the attributes in a record."""
    values = record.get("extended", {})
    found = {os.fsencode(n): v if v is None else bytes.fromhex(v) for n, v in values.items()}
    return found | {ACL: bytes.fromhex(record["acl"])} if "acl" in record else found


class WithUserAttributes(Receiver):
    """Gives new files the attributes that any user may set."""

    def __init__(self, records: Records, *, in_volume: bool, umask: int = 0) -> None:
        super().__init__(records, in_volume=in_volume, umask=umask)
        self.lost = dict[str, None]()  # the paths of the files that lack an attribute, in order

    def _complete(self, record: Record, fd: int, path: str, mode: int) -> None:
        wanted = _wanted(record).items()
        # They need the right to write, which the mode may take away.
        self._set(fd, path, {name: value for name, value in wanted if name.startswith(_USER)})
        super()._complete(record, fd, path, mode)

    def _set(self, fd: int, path: str, wanted: Extended) -> None:
        for name, value in wanted.items():
            if value is None or not attributes.try_set(fd, name, value):
                self.lost[posixpath.normpath(path)] = None


class Exact(WithUserAttributes):
    """Gives new files their own owners, modes, ACLs and attributes. It needs a volume's root."""

    def __init__(self, records: Records) -> None:
        super().__init__(records, in_volume=True)

    def _attributes(
        self, record: Record, parent: os.stat_result, old: os.stat_result | None
    ) -> tuple[Owner, int]:
        inherited = parent.st_mode & stat.S_ISGID if record["op"] == "directory" else 0
        return (record["uid"], record["gid"]), record["mode"] & 0o777 | inherited

    def _complete(self, record: Record, fd: int, path: str, mode: int) -> None:
        """An ACL also brings back the file's original mode. Without it, the narrower one stays."""
        wanted = _wanted(record)
        for name, inherited in attributes.extended(fd).items():
            if name not in wanted and not refusals.is_irreplaceable(name, inherited):
                attributes.try_set(fd, name, None)
        super()._complete(record, fd, path, mode)
        self._set(fd, path, {n: value for n, value in wanted.items() if not n.startswith(_USER)})
