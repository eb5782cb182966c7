"""The worker that sends or receives a host's tree of inputs, with the stream on stdin and stdout.

Its first message is `send` with a tree's directory, or `receive` with the fields of an `Order`. It
reports a failure on stderr. A sender begins with `has` and the tree's size.
"""

from __future__ import annotations

import errno
import io
import json
import os
import select
import sys
from pathlib import Path
from typing import Any

from edgek.storage.inputs import on_disk, receiver, sender
from edgek.storage.inputs.basis import Place
from edgek.storage.inputs.listing import Listing
from edgek.storage.trees.errors import shortened
from edgek.storage.worker import host
from edgek.storage.worker.wire import CHUNK_BYTES, Failed, Wire

_SLOWEST_BYTES_PER_S = 2 << 20  # at which a sender compares its files


class Damaged(Failed):
    """The host's own tree differs from its digest."""


class _Stdin(io.RawIOBase):
    def __init__(self) -> None:
        self._limit_s: float | None = None

    def readable(self) -> bool:
        return True

    def expect(self, compared_bytes: int) -> None:
        """Limit the silence of a sender that may have to read this much first."""
        self._limit_s = sender.STALL_S + compared_bytes / _SLOWEST_BYTES_PER_S

    def readinto(self, buffer: Any) -> int:
        if not select.select([0], [], [], self._limit_s)[0]:
            problem = f"nothing has arrived for {self._limit_s:.0f} s"
            raise Failed(problem, "try again; the transfer then resumes")
        return os.readv(0, [buffer])


def main() -> None:
    host.widen(0)
    host.widen(1)
    stdin = _Stdin()
    wire = Wire(io.BufferedReader(stdin, CHUNK_BYTES))
    try:
        job = wire.receive()
        if job.pop("do") == "send":
            _send(wire, Path(job["tree"]))
        else:
            stdin.expect(0)
            receiver.receive(wire, receiver.Order(**job), stdin.expect)
            wire.send("done")
    except Failed as error:
        message, hint = error.args
        is_full, is_damaged = isinstance(error, receiver.Full), isinstance(error, Damaged)
        failure = {"message": message, "hint": hint, "full": is_full, "conflict": is_damaged}
        sys.exit(json.dumps(failure))
    except OSError as error:
        name = os.path.basename(os.fsdecode(error.filename or ""))
        message = f"{shortened(name)!r}: {error.strerror}" if name else str(error.strerror)
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        sys.exit(json.dumps({"message": message, "hint": "", "full": is_full}))


def _send(wire: Wire, tree: Path) -> None:
    """Raises Damaged if the transfer has failed because of this tree."""
    files = tree / on_disk.FILES
    try:
        listing = Listing.parse(on_disk.read_pages(tree))
    except Failed as error:
        raise Damaged(*error.args) from None
    wire.send("has", size=listing.size_bytes)
    try:
        sender.send(wire, listing, lambda it: Place(files, it.path).open(), lambda *_: None)
    except sender.Refused, OSError:
        damaged = [it for it in listing.entries if it.is_file and not Place(files, it.path).has(it)]
        for entry in damaged:
            Place(files, entry.path).distrust()
        if damaged:
            raise Damaged(f"{damaged[0].shown} is damaged", "send the inputs again") from None
        raise
