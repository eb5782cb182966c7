"""Listings of real folders, and transfers of inputs to the real receiving worker."""

import json
import os
import stat
import subprocess
from contextlib import suppress
from pathlib import Path

from edgek.storage.inputs import on_disk, sender
from edgek.storage.inputs.basis import Place
from edgek.storage.inputs.listing import Entry, Kind, Listing
from edgek.storage.programs import python_module
from edgek.storage.worker.wire import Failed, Wire

PROGRAM = python_module("edgek.storage.inputs.program")


def listing_of(folder: Path) -> Listing:
    def entry(path: Path) -> Entry:
        name, status = os.fsencode(path.relative_to(folder)), path.lstat()
        if path.is_symlink():
            return Entry(name, Kind.LINK, 0, os.fsencode(os.readlink(path)))
        if path.is_dir():
            return Entry(name, Kind.DIRECTORY)
        kind = Kind.EXECUTABLE if status.st_mode & stat.S_IXUSR else Kind.FILE
        with path.open("rb") as file:
            return Entry(name, kind, status.st_size, sender.file_digest(file.fileno()))

    return Listing.of(map(entry, folder.rglob("*")))


def rot(file: Path, text: str) -> None:
    """Write a file, and give it its old mtime again."""
    status = file.stat()
    file.write_text(text)
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))


def opener(folder: Path) -> sender.Opened:
    return lambda entry: Place(folder, entry.path).open()


class Transfer:
    """One run of the receiver. It is killed once `cut_at` bytes are sent."""

    def __init__(self, owner, folder, listing=None, *, cut_at=None, alter=None, **order):
        listing = listing or listing_of(folder)
        self.tree = on_disk.tree_path(owner, listing.digest)
        self.files = self.tree / on_disk.FILES
        self.sent = 0
        pipe = subprocess.PIPE
        with subprocess.Popen(PROGRAM, stdin=pipe, stdout=pipe, stderr=pipe) as worker:

            def write(data):
                if cut_at is not None and self.sent >= cut_at:
                    worker.kill()
                    raise BrokenPipeError
                count = os.write(worker.stdin.fileno(), (alter or bytes)(data))
                self.sent += count
                return count

            wire = Wire(worker.stdout, write)
            with suppress(Failed, BrokenPipeError):
                wire.send("receive", **{"owner": str(owner), "digest": listing.digest, **order})
                sender.send(wire, listing, opener(folder), lambda *_: None)
            _, errors = worker.communicate()
        self.failure = json.loads(errors) if errors else None
