"""An in-memory store for tests and simulation, which runs the same core over dictionaries.

It has the same semantics as `store/disk/lmdb.py`, and one contract suite tests both. A commit is
planned and applied immediately in the trio thread. Nothing is persisted, and `refuse` simulates a
disk that rejects writes.
"""

from __future__ import annotations

import time
from bisect import bisect_left, insort
from collections.abc import Callable, Iterator, Sequence

import trio
from attrs import define

from edgek.cluster.replication.hlc import Hlc
from edgek.cluster.store import layout
from edgek.cluster.store.api import AnyWrite, Written
from edgek.cluster.store.core import Core, StoreLimits
from edgek.cluster.store.edits.authors import WRITER
from edgek.cluster.store.group import Group
from edgek.cluster.store.history import open_meta
from edgek.cluster.store.reading import ReadSide
from edgek.config import Config
from edgek.errors import EdgekError, StoreUnavailable


class MemoryTxn:
    """All databases as dictionaries with sorted keys. Reads see writes at once."""

    def __init__(self) -> None:
        self._values: dict[str, dict[bytes, bytes]] = {db: {} for db in layout.DATABASES}
        self._keys: dict[str, list[bytes]] = {db: [] for db in layout.DATABASES}

    def get(self, db: str, key: bytes) -> bytes | None:
        return self._values[db].get(key)

    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        keys, values = self._keys[db], self._values[db]
        for key in keys[bisect_left(keys, start) : bisect_left(keys, stop)]:
            yield key, values[key]

    def count(self, db: str) -> int:
        return len(self._values[db])

    def put(self, db: str, key: bytes, value: bytes) -> None:
        if key not in self._values[db]:
            insort(self._keys[db], key)
        self._values[db][key] = value

    def put_many(self, db: str, items: list[tuple[bytes, bytes]]) -> None:
        for key, value in items:
            self.put(db, key, value)

    def delete(self, db: str, key: bytes) -> None:
        if self._values[db].pop(key, None) is not None:
            keys = self._keys[db]
            del keys[bisect_left(keys, key)]

    @property
    def bytes_used(self) -> int:
        return sum(len(k) + len(v) for db in self._values.values() for k, v in db.items())


@define
class _Request:
    writes: Sequence[AnyWrite]
    outcome: list[Written] | EdgekError | None = None
    writer: str = ""


class MemoryStore(ReadSide):
    """A `Store` in memory. `clock` gives seconds since the epoch; revisions and uids depend on
    nothing else but the writes and the ids, so a simulation repeats exactly."""

    def __init__(
        self,
        config: Config | None = None,
        *,
        cluster_id: str = "memory",
        node_key: str = "memory",
        clock: Callable[[], float] = time.time,
        limits: StoreLimits | None = None,
        epoch: int = 1,
        disk: MemoryTxn | None = None,
        mono: Callable[[], float] | None = None,
    ) -> None:
        """`disk` is another MemoryStore's `.disk`. If that store was not closed, it counts as
        crashed and loses its volatile state. `mono` is a monotonic clock in seconds, which is
        needed only if `clock` may jump."""
        self._clock = clock
        self._mono = mono or clock
        limits = limits or (StoreLimits() if config is None else StoreLimits.of(config))
        self._txn = MemoryTxn() if disk is None else disk
        self._commits = 0
        opened = open_meta(self._txn, cluster_id=cluster_id, node_key=node_key, new_epoch=epoch)
        now_ms = int(clock() * 1000)
        hlc = Hlc(opened.meta.hlc, now_ms, int(self._mono() * 1000))
        self._core = Core(opened, hlc, limits)
        self._refusal: StoreUnavailable | None = None
        self._listeners: list[Callable[[str], None]] = []
        super().__init__(self._core, limits, self._txn)

    async def commit(self, writes: Sequence[AnyWrite]) -> list[Written]:
        await trio.lowlevel.checkpoint()
        return self.commit_now(writes)

    def commit_now(self, writes: Sequence[AnyWrite]) -> list[Written]:
        """The same without a checkpoint, for tests that are not async."""
        now = self._clock()
        request = _Request(tuple(writes), writer=WRITER.get())
        mono_ms = int(self._mono() * 1000)
        group = self._core.plan(self._txn, [request], now, mono_ms, self._refusal)
        if group.durable:
            self._core.put(self._txn, group)
            self._commits += 1
        self._core.accept(group)
        self.publish(group, self._txn if group.durable else None)
        assert request.outcome is not None
        if isinstance(request.outcome, EdgekError):
            raise request.outcome
        return request.outcome

    def listen(self, listener: Callable[[str], None]) -> None:
        """Call `listener` now and on every change with the disk's error ("" if writable)."""
        self._listeners.append(listener)
        listener(self._read_only_reason())

    def refuse(self, why: str) -> None:
        """Simulate a disk that rejects writes with that reason. "" makes it writable again."""
        self._refusal = StoreUnavailable(f"commit: {why}") if why else None
        for listener in self._listeners:
            listener(self._read_only_reason())

    @property
    def disk(self) -> MemoryTxn:
        return self._txn

    def flush(self) -> None:
        """Persist volatile state now, as a flush or a durable commit would."""
        self._persist(closing=False)

    def close(self) -> None:
        """Persist volatile state and record a clean close."""
        self._persist(closing=True)
        self._hub.close()

    def _persist(self, *, closing: bool) -> None:
        if self._refusal is not None:
            raise self._refusal
        # A group without writes persists all volatile state.
        group = Group(
            self._core.revision, self._core.meta.seq, self._clock(), durable=True, own=True
        )
        self._core.put(self._txn, group, closing=closing)
        self._core.accept(group)
        self.publish(group, self._txn)

    def _written_today(self) -> tuple[int, int]:
        return 0, self._commits

    def _bytes_used(self) -> int:
        return self._txn.bytes_used

    def _stamped_s(self) -> float:
        return self._core.hlc.last.wall_ms / 1000

    def _wall_s(self) -> float:
        return self._clock()

    def _read_only_reason(self) -> str:
        return self._refusal.message if self._refusal is not None else ""
