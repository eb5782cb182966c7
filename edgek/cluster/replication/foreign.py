"""Types for applying other nodes' writes to the store, and for what replication reads from it.

They pass between the protocol (`exchange.py`) and the store (`store/adopt.py`, `store/replica.py`),
so that neither depends on the other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Protocol

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import Position
from edgek.util.classes import field, frozen


@frozen
class Adopt:
    """Consecutive entries of one foreign log, from a peer's `ReplicationSource.entries`. They are
    stored and merged, and known entries are skipped. A missing entry or a wrong hash raises
    Diverged, and nothing is adopted."""

    origin: str  # "node.epoch"
    entries: tuple[tuple[int, bytes], ...]  # seq, bytes


@frozen
class Absorb:
    """A batch of a peer's snapshot, whose full states are merged. `positions` comes with the last
    batch and says what the snapshot covers (origin -> seq, hash of that entry). `doubtful` lists
    logs that differ on the peer, so their seqs prove nothing. `reach` is a lower bound on the
    peer's position in each log when it read these items."""

    items: tuple[SnapshotItem, ...]
    positions: Mapping[str, tuple[int, bytes]] = field(factory=dict)
    doubtful: frozenset[str] = frozenset()
    reach: Mapping[str, int] = field(factory=dict)


@frozen
class SnapshotItem:
    """`body` is an encoded record or tombstone. `parked`: it is not visible on the peer."""

    key: bytes
    body: bytes
    parked: bool = False


@frozen
class Purge:
    """Clean up after this node was offline for longer than tombstones are kept. Removes each of
    `keys` (encoded) that the peer has fully seen (`covered`) and no longer has. Changes that the
    peer has not seen are parked, and an object whose creation it has not seen stays."""

    keys: tuple[bytes, ...]
    covered: Mapping[str, int]  # origin -> seq


@frozen
class Repeat:
    """Objects that a peer's snapshot lacked. Those that it should have had, according to `covered`,
    are written whole to this node's log, because no other log will deliver them
    (`orphaned_writes.py`). Objects whose tombstone the peer may have dropped are skipped."""

    objects: tuple[tuple[bytes, str], ...]  # encoded key, uid
    covered: Mapping[str, int]  # origin -> seq


@frozen
class Reconcile:
    """A peer's visible records that differ from the local ones although the logs are equal. Each
    is merged, and the result is written whole to this node's log."""

    items: tuple[SnapshotItem, ...]


@frozen
class ShowStatus:
    """Shows a status that is not in its writer's log yet. Only its writer stores it, who may have
    lost it in a crash. It is ignored unless it is newer than the current status."""

    key: ObjectKey
    status: ForeignStatus


@frozen
class ForeignStatus:
    uid: str
    value: Any
    stamp: tuple[int, int, str, int]  # wall_ms, counter, node, epoch
    replaced: Mapping[str, int]  # origin -> seq


@frozen
class Flag:
    """Flags stamps that came from a clock far in the future. They rank below trusted siblings
    on every node, because the flag is replicated."""

    key: ObjectKey
    uid: str
    stamps: tuple[tuple[int, int, str, int, int], ...]


@frozen
class Reopen:
    """Starts a new epoch, because peers have another branch of this node's log (after a restore or
    a clone). Local writes after entry `common` are written again."""

    epoch: int
    common: int
    origin: str = ""  # the origin to end, if it is still the current one; "": any


@frozen
class Forget:
    """A peer has dropped old tombstones, whose incarnation numbers were below `floor`. Nodes that
    never saw them must not reuse those numbers."""

    floor: int


ForeignWrite = Adopt | Absorb | Purge | Repeat | Reconcile | ShowStatus | Flag | Reopen | Forget


class AdoptOutcome(Protocol):
    """The result of an Adopt or Absorb (store.api.Adopted)."""

    @property
    def conflicts(self) -> tuple[ObjectKey, ...]: ...
    @property
    def skewed(self) -> tuple[Flag, ...]: ...


@frozen
class Progress:
    """The changes in a published commit that peers need: new log entries and in-memory statuses."""

    origins: tuple[str, ...]
    statuses: Mapping[ObjectKey, ForeignStatus] = field(factory=dict)
    reopened: bool = False


Cursor = tuple[int, bytes]  # where a snapshot continues
START: Cursor = (0, b"")


class ReplicationSource(Protocol):
    """The part of a store that replication uses (`store.replica`). Reads are inline and hold
    nothing. What replication reports to it is saved with the next commit."""

    @property
    def origin(self) -> str:
        """This node's origin in the current epoch."""
        ...

    def positions(self) -> dict[str, Position]:
        """The position in every origin's log, including this node's own."""
        ...

    def position(self, origin: str) -> Position: ...
    def entries(
        self, origin: str, after: int, *, count_max: int, bytes_max: int
    ) -> list[tuple[int, bytes]]:
        """A log's entries after seq `after`: at least one if any exist, none if compacted."""
        ...

    def hash_at(self, origin: str, seq: int) -> bytes | None:
        """The chain's hash after entry `seq`, if it is known here."""
        ...

    def snapshot(
        self, cursor: Cursor, *, count_max: int, bytes_max: int
    ) -> tuple[list[SnapshotItem], Cursor | None]:
        """One snapshot batch from `cursor`, and the next cursor, which is None at the end."""
        ...

    def records(
        self, start: bytes, *, count_max: int, bytes_max: int
    ) -> tuple[dict[bytes, bytes], bool]:
        """Visible, replicated records by key from `start` on, and whether more follow."""
        ...

    def replicated(self) -> Iterator[bytes]:
        """The encoded keys of all visible, replicated objects."""
        ...

    def collected(self) -> dict[str, int]:
        """For each origin, the seq of its newest tombstone that this node has dropped."""
        ...

    def alone_from(self) -> int:
        """A lower bound on how much of this node's log other nodes had before this run."""
        ...

    def note_met(self) -> None:
        """Record contact with a peer whose copy of this node's log matches."""
        ...

    def is_edit(self, entry: bytes) -> bool:
        """Whether a log entry changes what users ask for, unlike a controller's routine work."""
        ...

    def replaces_volume(self, write: ForeignWrite) -> bool:
        """Whether the write gives a claim that is here a new volume, as a promotion does."""
        ...

    def floor(self) -> int:
        """All dropped tombstones had incarnation numbers below this."""
        ...

    def uid(self, key: ObjectKey) -> str:
        """The uid of the object with that key, or "" if there is none."""
        ...

    def status(self, key: ObjectKey) -> ForeignStatus | None:
        """The object's status, if it is in no log yet."""
        ...

    def statuses(self) -> dict[ObjectKey, ForeignStatus]:
        """Statuses that are in no log yet, both this node's own and those received from peers."""
        ...
