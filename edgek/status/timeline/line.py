"""One line of a story while it is put together."""

from __future__ import annotations

from attrs import define

from edgek.cluster.journal.occurrence import Occurrence


@define(eq=False)
class Line:
    first: Occurrence
    last: Occurrence
    host: str
    text: str
    count: int = 1
    others: int = 0  # the objects that the same command created or deleted too
    is_dropped: bool = False  # Something later has shown that it tells nothing.

    def add(self, other: Line) -> None:
        self.last = max(self.last, other.last, key=lambda it: it.last_stamp)
        self.count += other.count
        if other.host != self.host:
            self.host = ""
