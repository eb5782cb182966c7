"""Keeps a peer's writes in memory until they can be stored in one commit. The module is pure.

`backlog.py` decides what is staged. It belongs to one stream, and is discarded with it.
"""

from __future__ import annotations

from edgek.cluster.replication.foreign import Absorb, Adopt, ForeignWrite
from edgek.util.classes import define, field


@define
class Staged:
    """Writes that have arrived and are not stored, in the order of their arrival."""

    writes: list[ForeignWrite] = field(factory=list)
    seqs: dict[str, int] = field(factory=dict)  # the last entry, by origin
    size_bytes: int = 0
    has_whole_snapshot: bool = False

    def add(self, write: ForeignWrite) -> None:
        """Append a write."""
        self.writes.append(write)
        if isinstance(write, Adopt):
            last, _ = write.entries[-1]
            self.seqs[write.origin] = max(last, self.seqs.get(write.origin, 0))
            self.size_bytes += sum(len(entry) for _, entry in write.entries)
        elif isinstance(write, Absorb):
            self.size_bytes += sum(len(item.key) + len(item.body) for item in write.items)
            self.has_whole_snapshot = self.has_whole_snapshot or bool(write.positions)
