"""An in-memory overlay of the changes that are in the journal but not yet in the databases.

It merges the two for reads and keeps snapshots stable while later groups are applied. It does no
I/O and takes no locks.

Every change has its group's version, and a snapshot sees the versions up to its own. Older values
of a key are kept until the checkpoint, and the journal's size bounds them. One thread can apply
changes while another reads snapshots, because each shared step (a dict lookup, a copy of its keys)
is a single interpreter operation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple, Protocol

from edgek.cluster.store.disk.journal import Changes
from edgek.cluster.store.layout import COUNTED, DATABASES, KEY_BYTES_MAX, Reader


class Base(Reader, Protocol):
    """The databases as the last checkpoint left them."""

    def close(self) -> None: ...


class _State(NamedTuple):
    """One state of a key, and the one before it."""

    version: int
    value: bytes | None  # None: deleted
    older: _State | None


class Memtable:
    """The changes since one checkpoint. A checkpoint starts a new one."""

    def __init__(self) -> None:
        self._tables: dict[str, dict[bytes, _State]] = {db: {} for db in DATABASES}
        self._counts: Mapping[str, int] = {}  # by database: entries added since the checkpoint
        self._version = 0
        self.keys = 0

    def apply(self, changes: Changes, counts: Mapping[str, int]) -> None:
        """Make a group's changes the newest version. `counts`: by how much each database grew."""
        version = self._version + 1
        for db, items in changes.items():
            table = self._tables[db]
            before = len(table)
            for key, value in items.items():
                table[key] = _State(version, value, table.get(key))
            self.keys += len(table) - before
        if counts:
            grown = {db: self._counts.get(db, 0) + n for db, n in counts.items()}
            self._counts = {**self._counts, **grown}
        self._version = version

    def snapshot(self, base: Base) -> MemtableSnapshot:
        """A snapshot of the current version over `base`. Closing it closes `base`."""
        return MemtableSnapshot(self, base, self._version, self._counts)

    def changes(self) -> Changes:
        """The newest state of every key that was changed."""
        return {
            db: {key: state.value for key, state in table.items()}
            for db, table in self._tables.items()
            if table
        }

    def state(self, db: str, key: bytes, version: int) -> _State | None:
        """A key's state at `version`, or None if it must be read from the databases."""
        state = self._tables[db].get(key)
        while state is not None and state.version > version:
            state = state.older
        return state

    def between(self, db: str, start: bytes, stop: bytes) -> list[bytes]:
        """The changed keys in that range, in order."""
        return sorted(key for key in list(self._tables[db]) if start <= key < stop)


class MemtableSnapshot:
    """A `layout.Reader` of one version. Never changes until it is closed."""

    def __init__(
        self, memtable: Memtable, base: Base, version: int, counts: Mapping[str, int]
    ) -> None:
        self._memtable = memtable
        self._base = base
        self._version = version
        self._counts = counts

    def get(self, db: str, key: bytes) -> bytes | None:
        state = self._memtable.state(db, key, self._version)
        return self._base.get(db, key) if state is None else state.value

    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        below = self._base.range(db, start, stop)
        keys = self._memtable.between(db, start, stop)
        if not keys:
            return below
        states = ((key, self._memtable.state(db, key, self._version)) for key in keys)
        return merged(below, ((key, s.value) for key, s in states if s is not None))

    def count(self, db: str) -> int:
        if db not in COUNTED:
            return _count_each(self, db)
        return self._base.count(db) + self._counts.get(db, 0)

    def close(self) -> None:
        self._base.close()


class Staging:
    """A `layout.Txn`: the changes of one group over a snapshot."""

    def __init__(self, below: MemtableSnapshot) -> None:
        self._below = below
        self.changes: dict[str, dict[bytes, bytes | None]] = {}
        self.counts: dict[str, int] = {}
        self.record = b""  # of the changes, once they are complete

    def get(self, db: str, key: bytes) -> bytes | None:
        items = self.changes.get(db)
        if items is not None and key in items:
            return items[key]
        return self._below.get(db, key)

    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        below = self._below.range(db, start, stop)
        items = self.changes.get(db)
        if not items:
            return below
        keys = sorted(key for key in items if start <= key < stop)
        return merged(below, ((key, items[key]) for key in keys))

    def count(self, db: str) -> int:
        if db not in COUNTED:
            return _count_each(self, db)
        return self._below.count(db) + self.counts.get(db, 0)

    def put(self, db: str, key: bytes, value: bytes) -> None:
        if not 0 < len(key) <= KEY_BYTES_MAX:
            raise ValueError(f"put {db}: a key of {len(key)} bytes")  # LMDB would reject it
        if db in COUNTED and self.get(db, key) is None:
            self.counts[db] = self.counts.get(db, 0) + 1
        self.changes.setdefault(db, {})[key] = value

    def put_many(self, db: str, items: list[tuple[bytes, bytes]]) -> None:
        for key, value in items:
            self.put(db, key, value)

    def delete(self, db: str, key: bytes) -> None:
        if not 0 < len(key) <= KEY_BYTES_MAX:
            return  # such a key cannot exist, and LMDB would reject it at the checkpoint
        if db in COUNTED:
            if self.get(db, key) is None:
                return
            self.counts[db] = self.counts.get(db, 0) - 1
        self.changes.setdefault(db, {})[key] = None

    def close(self) -> None:
        """The snapshot stays open, because the next group shares its base."""


def _count_each(reader: Reader, db: str) -> int:
    """Count by scanning. A running count would need a read before every put and delete, which for
    the oldest log entries would go to the disk."""
    return sum(1 for _ in reader.range(db, b"", b"\xff" * (KEY_BYTES_MAX + 1)))


def merged(
    below: Iterator[tuple[bytes, bytes]], above: Iterator[tuple[bytes, bytes | None]]
) -> Iterator[tuple[bytes, bytes]]:
    """Merge two sorted runs. `above` wins, and a None value there hides the key."""
    over = next(above, None)
    for pair in below:
        while over is not None and over[0] < pair[0]:
            yield from _shown(over)
            over = next(above, None)
        if over is not None and over[0] == pair[0]:
            yield from _shown(over)
            over = next(above, None)
        else:
            yield pair
    while over is not None:
        yield from _shown(over)
        over = next(above, None)


def _shown(pair: tuple[bytes, bytes | None]) -> Iterator[tuple[bytes, bytes]]:
    key, value = pair
    if value is not None:
        yield key, value
