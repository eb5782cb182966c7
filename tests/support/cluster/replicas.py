"""What must be the same in every store once all have heard of everything."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.replication.registers import Tombstone, decode
from edgek.cluster.store.layout import decode_key
from edgek.cluster.store.reading import ReadSide


def dump(store: ReadSide) -> list[tuple[bytes, bool, str]]:
    """Records with their vectors and losers, tombstones, and parked records."""
    items, cursor = store.replica.snapshot((0, b""), count_max=1 << 30, bytes_max=1 << 40)
    assert cursor is None
    return sorted((i.key, i.parked, canonical(i.body)) for i in items)


def canonical(body: bytes) -> str:
    state = decode(body)
    if isinstance(state, Tombstone):
        return repr(state)
    registers = [
        (name, r.value, r.stamp, sorted(r.replaced.items()), r.losers)
        for name, r in sorted(state.registers.items())
    ]
    generations = sorted(state.generations.items())
    return repr((state.uid, state.n, state.born, generations, registers, sorted(state.suspects)))


def false_alarms(store: ReadSide, peer: ReadSide, reported: Iterable[bytes]) -> list[ObjectKey]:
    """The objects that are reported to differ between two stores and do not."""
    keys = map(decode_key, reported)
    return [key for key in keys if store.replica.record(key) == peer.replica.record(key)]


def hand_over(source, target):
    """Have one store in memory adopt the other's own log."""
    origin = source.replica.origin
    rows = source.replica.entries(origin, 0, count_max=1000, bytes_max=1 << 30)
    target.commit_now([Adopt(origin, tuple(rows))])
