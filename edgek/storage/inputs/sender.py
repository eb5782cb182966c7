"""Sends a tree of inputs, in the frames of `worker/wire.py`. The receiver leads.

list    is answered with a run that has the digest of each page of the listing
pages   has a run of JSON with the numbers of some pages, and is answered with a run for each
fetch   has a run of JSON with the number and the sums of some entries, and is answered with a
        run of pieces for each: the blocks that differ from those sums
done    says that the tree is whole and synced. It comes first if the receiver has the tree.
error   has a message and a hint
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

from edgek.storage.inputs.listing import Entry, Listing
from edgek.storage.worker import blocks
from edgek.storage.worker.transfer import digest_file, pages
from edgek.storage.worker.wire import PIECE, Failed, Message, Wire

Opened = Callable[[Entry], AbstractContextManager[int]]  # yields a descriptor of the entry's file
Progress = Callable[[int, int], None]  # done and total bytes of the files that the receiver lacks

PROTOCOL = "edgek-inputs/1"
UPGRADE = ("connection", "Upgrade"), ("upgrade", PROTOCOL)  # of an upload's request and its answer
STALL_S = 60.0  # for which a sender may be silent. The namespace's other transfers wait meanwhile.

file_digest = digest_file.digest_of


class Refused(Failed):
    """The receiver has answered with an error."""


def send(wire: Wire, listing: Listing, opened: Opened, progress: Progress) -> None:
    """Return once the receiver has the whole tree on its disk. Raises Failed."""
    while True:
        request = wire.receive()
        match request["do"]:
            case "done":
                return
            case "error":
                raise Refused(request["message"], request["hint"])
            case "list":
                wire.write_run(b"".join(map(pages.digest, listing.pages)))
            case "pages":
                for number in _json_run(wire):
                    wire.write_run(listing.pages[number])
            case "fetch":
                _send_files(wire, listing, request, opened, progress)


def _send_files(
    wire: Wire, listing: Listing, request: Message, opened: Opened, progress: Progress
) -> None:
    done, total = request["done"], request["total"]
    for number, sums in _json_run(wire):
        entry = listing.entries[number]
        theirs = {int(offset): digests for offset, digests in sums.items()}
        with opened(entry) as fd:
            for piece in blocks.differences(fd, os.fstat(fd), theirs):
                wire.queue(PIECE.pack(piece.offset, piece.length) + piece.data)
                progress(done + min(piece.offset, entry.size), total)
        wire.queue(b"")
        done += entry.size
        progress(done, total)
    wire.flush()


def _json_run(wire: Wire) -> Any:
    return json.loads(b"".join(wire.chunks()))
