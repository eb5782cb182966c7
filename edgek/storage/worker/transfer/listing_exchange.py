"""Both ends of the request `list`, by which the receiver learns what the volume has now."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from edgek.storage.worker import listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import pages
from edgek.storage.worker.transfer.pages import DIGEST_BYTES, Page
from edgek.storage.worker.watch import Watch
from edgek.storage.worker.wire import Message, Wire

_KNOWN, _NEW = b"K", b"N"  # A page's frame has its digest, or else its compressed content.
GONE = Entry(b"", 0, 0, 0, 0, 0, 0, 0, False, False, 0)  # No file has the mode 0.


class Answer(NamedTuple):
    pages: list[Page]
    unwatched: str  # why the sender cannot watch the volume, if it knows that yet


def ask(wire: Wire, before: Sequence[Page], *, last: bool) -> Answer:
    """Return the sender's listing. After the first call, `before` must be the previous one."""
    known = {page.digest: page for page in before}
    wire.send("list", last=last, paged=True)  # A sender of 2026.12.6 needs `paged`.
    wire.write_run(b"".join(known))
    head = wire.receive()
    if head["do"] == "changes":
        changed = listing.unpack(wire.chunks())
        now = pages.updated(before, {each.path: each if each.mode else None for each in changed})
    else:
        now = [
            known[frame[1:]] if frame[:1] == _KNOWN else pages.make(pages.inflate(frame[1:]))
            for frame in wire.chunks()
        ]
    return Answer(now, head.get("unwatched", ""))


class Lister:
    """The sender's end. It walks and watches the volume once, and then sends only the changes."""

    def __init__(self, wire: Wire, only: bytes, left_out: Collection[bytes]) -> None:
        self._wire = wire
        self._only = only
        self._left_out = left_out
        self._watch = Watch()

    def answer(self, request: Message) -> None:
        wire = self._wire
        digests = b"".join(wire.chunks())
        changes = self._watch.advance()
        if changes is not None:
            changed = (entry or GONE._replace(path=path) for path, entry in changes.items())
            wire.send("changes")
            wire.write_run(b"".join(map(listing.pack, changed)))
        elif request["last"]:  # New watches would make the pause longer.
            self._send_pages(listing.walk(only=self._only, left_out=self._left_out), digests)
        else:
            self._watch.close()
            self._watch = Watch(only=self._only, left_out=self._left_out)
            expected = len(digests) // DIGEST_BYTES * pages.ENTRIES
            self._send_pages(self._watch.walk(expected), digests)

    @property
    def obstacle(self) -> str:
        """Why the volume cannot be watched, or ""."""
        return self._watch.obstacle

    @property
    def needs_walk(self) -> bool:
        """Whether events were lost, so that a listing ahead would save the last one a walk."""
        return self._watch.has_lost_track

    def stop_watching(self) -> None:
        """End the watches in the background, while the receiver completes its copy."""
        threading.Thread(target=self._watch.close, daemon=True).start()

    def _send_pages(self, entries: Iterator[Entry], digests: bytes) -> None:
        known = {digests[at : at + DIGEST_BYTES] for at in range(0, len(digests), DIGEST_BYTES)}
        self._wire.send("pages", unwatched=self.obstacle)
        for content in pages.split(entries):
            digest = pages.digest(content)
            self._wire.queue(_KNOWN + digest if digest in known else _NEW + pages.deflate(content))
        self._wire.flush()
        self._wire.end()
