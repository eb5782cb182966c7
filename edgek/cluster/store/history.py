"""The store's history: the meta record (`Meta`), crash recovery, compaction and event replay.

A watch may start at any revision from `log_floor` on, except inside a gap. A gap is a range of
revisions that were issued to volatile changes and lost in a crash. Compaction removes a few entries
at a time inside durable commits, so it needs no sync of its own.

A restored node that writes before it meets its peers may give a field a second value, with no
conflict shown. The later value stays, unless the node never returns, its clock was behind, it has
made over REPLICATION_LOG_KEPT writes meanwhile, or somebody else has changed that field.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple
from uuid import NAMESPACE_URL, uuid5

from edgek.api.levels import LEVEL
from edgek.api.meta import ObjectKey
from edgek.cluster.replication import log as replication_log
from edgek.cluster.replication.hlc import ZERO, Stamp
from edgek.cluster.replication.log import Position
from edgek.cluster.replication.registers import Tombstone, WriteStamp, decode, decode_record
from edgek.cluster.store import layout
from edgek.cluster.store.api import Document, Event, EventType, Revision
from edgek.cluster.store.batch import WriterOrigin
from edgek.cluster.store.documents import materialise
from edgek.cluster.store.layout import LogEntry, Reader, Txn
from edgek.errors import Compacted, StoreUnavailable
from edgek.util.classes import frozen

REVISION_BLOCK = 1 << 20  # revisions a crash may skip; 524,288 crashes until 39 bits are used up
# Peers that were offline resume from these entries, or else take a snapshot. A single node needs
# none. At about 1.5 kB an entry, each busy origin takes 12 MB.
REPLICATION_LOG_KEPT = 8192
FOREIGN_LOGS_KEPT = 32_768  # of all foreign origins together: 50 MB
FOREIGN_LOG_KEPT_MIN = 256  # the minimum for each foreign origin
TOMBSTONES_KEPT = 100_000  # about 20 MB; the oldest are dropped, and their n raises the floor
TOMBSTONES_KEPT_MAX = 200_000  # the limit while a member lacks them; beyond it, that member reseeds
GAPS_KEPT = 32  # crashes remembered; older ones raise the compaction floor


class Meta(NamedTuple):
    """The counters that every durable commit persists."""

    revision: int = 0
    ceiling: int = 0
    seq: int = 0  # this origin's
    head: bytes = replication_log.GENESIS  # hash of entry `seq`
    base_seq: int = 0  # newest compacted entry of this origin's log
    base_hash: bytes = replication_log.GENESIS
    hlc: Stamp = ZERO
    log_floor: int = 0  # newest compacted revision
    gaps: tuple[tuple[int, int], ...] = ()  # revisions lost in crashes: (first, last)
    incarnation_floor: int = 0
    day: tuple[int, int, int] = (0, 0, 0)  # day number, bytes handed to the disk, commits
    collected: tuple[tuple[str, int], ...] = ()  # origin, its newest tombstone that was collected
    alone_from: int = -1  # `seq` at the first start after the last peer contact; -1: in contact
    level: int = 1  # the feature level that an agent needs to open this store

    @property
    def position(self) -> Position:
        """The position of this origin's own log."""
        return Position(self.seq, self.head, self.base_seq, self.base_hash)

    def dump(self) -> bytes:
        return layout.encode_json(
            {
                "revision": self.revision,
                "ceiling": self.ceiling,
                "seq": self.seq,
                "head": self.head.hex(),
                "baseSeq": self.base_seq,
                "baseHash": self.base_hash.hex(),
                "hlc": tuple(self.hlc),
                "logFloor": self.log_floor,
                "gaps": self.gaps,
                "incarnationFloor": self.incarnation_floor,
                "day": self.day,
                "collected": self.collected,
                "aloneFrom": self.alone_from,
            },
            self.level,
        )

    @classmethod
    def load(cls, data: bytes) -> Meta:
        doc = layout.decode_json(data, "the store's state", LEVEL)
        return cls(
            revision=doc["revision"],
            ceiling=doc["ceiling"],
            seq=doc["seq"],
            head=bytes.fromhex(doc["head"]),
            base_seq=doc["baseSeq"],
            base_hash=bytes.fromhex(doc["baseHash"]),
            hlc=Stamp(*doc["hlc"]),
            log_floor=doc["logFloor"],
            gaps=tuple((a, b) for a, b in doc["gaps"]),
            incarnation_floor=doc["incarnationFloor"],
            day=tuple(doc["day"]),
            collected=tuple((o, seq) for o, seq in doc.get("collected", ())),
            alone_from=doc.get("aloneFrom", -1),
            level=data[0],
        )


# --- opening ---------------------------------------------------------------------------------


@frozen
class Opened:
    origin: WriterOrigin
    meta: Meta
    ring: dict[ObjectKey, None]  # Event objects, oldest first
    positions: dict[str, Position]  # of foreign logs, by origin


def open_meta(txn: Txn, *, cluster_id: str, node_key: str, new_epoch: int) -> Opened:
    """Read or create the identity and counters, and record any crash. The caller commits. Raises
    StoreUnavailable for a store of another cluster or node, or of a newer format."""
    epoch = _open_identity(txn, cluster_id, node_key, new_epoch)
    node = layout.node_id(node_key)
    seed = uuid5(NAMESPACE_URL, f"edgek:{cluster_id}").bytes
    origin = WriterOrigin(node, epoch, layout.revision_prefix(node, epoch), seed)
    data = txn.get(layout.META, b"state")
    meta = Meta() if data is None else Meta.load(data)
    if meta.ceiling > meta.revision:  # after a crash, skip revisions that may have been issued
        gaps = (*meta.gaps, (meta.revision + 1, meta.ceiling - 1))
        floor = gaps[-GAPS_KEPT - 1][1] + 1 if len(gaps) > GAPS_KEPT else meta.log_floor
        meta = meta._replace(
            revision=meta.ceiling,
            gaps=gaps[-GAPS_KEPT:],
            log_floor=max(floor, meta.log_floor),
        )
    alone_from = meta.seq if meta.alone_from < 0 else meta.alone_from
    meta = meta._replace(ceiling=meta.revision + REVISION_BLOCK, alone_from=alone_from)
    txn.put(layout.META, b"state", meta.dump())
    return Opened(origin, meta, _ring(txn), _positions(txn))


def owner(reader: Reader) -> tuple[str, str] | None:
    """The cluster id and node key that a store belongs to, or None if it was never used."""
    data = reader.get(layout.META, b"identity")
    if data is None:
        return None
    identity = layout.decode_json(data, "the store")
    return identity["cluster"], identity["nodeKey"]


def _open_identity(txn: Txn, cluster_id: str, node_key: str, new_epoch: int) -> int:
    data = txn.get(layout.META, b"identity")
    if data is None:
        identity = {"cluster": cluster_id, "nodeKey": node_key, "epoch": new_epoch}
        txn.put(layout.META, b"identity", layout.encode_json(identity))
        return new_epoch
    identity = layout.decode_json(data, "the store")
    for what, field, ours in (("cluster", "cluster", cluster_id), ("node", "nodeKey", node_key)):
        if identity[field] != ours:
            raise StoreUnavailable(
                f"open store: it belongs to another {what} ({identity[field]}, not {ours})",
                hint="keep the store; restore identity.json, node.key and cluster/ from the same "
                "backup as the store. If they are missing, run `edgek help troubleshooting`",
            )
    return int(identity["epoch"])


def _ring(reader: Reader) -> dict[ObjectKey, None]:
    rows = []
    for key, value in reader.range(layout.RECORDS, *layout.kind_range("Event")):
        rows.append((layout.decode_record_value(value)[0], layout.decode_key(key)))
    return {key: None for _, key in sorted(rows)}


def put_epoch(txn: Txn, epoch: int) -> None:
    """Persist the epoch under which this store writes from now on."""
    data = txn.get(layout.META, b"identity")
    assert data is not None
    identity = {**layout.decode_json(data, "the store"), "epoch": epoch}
    txn.put(layout.META, b"identity", layout.encode_json(identity))


def origin_row(origin: str) -> bytes:
    return layout.ORIGIN_ROWS + layout.origin_prefix(origin)


def _positions(reader: Reader) -> dict[str, Position]:
    start = layout.ORIGIN_ROWS
    pairs = reader.range(layout.META, start, start + b"\xff" * (layout.ORIGIN_BYTES + 1))
    return {
        layout.origin_of(key[len(start) :]): layout.decode_position(data) for key, data in pairs
    }


# --- compaction ------------------------------------------------------------------------------


class Compaction(NamedTuple):
    """The result of a compaction."""

    meta: Meta
    positions: dict[str, Position]  # of foreign logs, those that changed
    log_from: int  # LOG has no entry at or below this revision


def compact(
    txn: Txn,
    meta: Meta,
    origin: WriterOrigin,
    positions: Mapping[str, Position],
    *,
    revisions_kept: int,
    budget: int,
    acknowledged: Mapping[str, int] | None = None,
    log_from: int = 0,
) -> Compaction:
    """Remove at most `budget` of the oldest entries of each log that is over its limit.
    `log_from`: the previous call's result, or 0 if unknown. Removed entries stay in the databases
    until a checkpoint, and scanning them again would add milliseconds to some commits.
    `acknowledged`: see `_collect_tombstones`."""
    surplus = min(budget, txn.count(layout.LOG) - revisions_kept)
    if surplus > 0:
        for key in _first_keys(txn, layout.LOG, surplus, layout.u64(log_from + 1)):
            txn.delete(layout.LOG, key)
            log_from = layout.from_u64(key)
        floor = max(meta.log_floor, log_from)
        gaps = tuple(g for g in meta.gaps if g[1] >= floor)
        meta = meta._replace(log_floor=floor, gaps=gaps)
    own = _compact_log(txn, origin.name, meta.position, REPLICATION_LOG_KEPT, budget)
    meta = meta._replace(base_seq=own.base_seq, base_hash=own.base_hash)
    kept = max(FOREIGN_LOG_KEPT_MIN, FOREIGN_LOGS_KEPT // max(1, len(positions)))
    changed: dict[str, Position] = {}
    for name, position in positions.items():
        after = _compact_log(txn, name, position, min(kept, REPLICATION_LOG_KEPT), budget)
        if after is not position:
            changed[name] = after
    meta = _collect_tombstones(txn, meta, budget, acknowledged)
    return Compaction(meta, changed, log_from)


def _first_keys(reader: Reader, db: str, n: int, start: bytes = b"") -> list[bytes]:
    pairs = reader.range(db, start, b"\xff" * 16)
    return [key for (key, _), _ in zip(pairs, range(n), strict=False)]


def _compact_log(txn: Txn, origin: str, position: Position, kept: int, budget: int) -> Position:
    """Drop old entries, whose effects are in the records. The last hash is kept for the chain."""
    last = min(position.seq - kept, position.base_seq + budget)
    if last <= position.base_seq:
        return position
    prefix = layout.origin_prefix(origin)
    data = txn.get(layout.REPLICATION, prefix + layout.u64(last))
    assert data is not None
    base_hash = replication_log.decode_entry(data).hash
    drop_entries(txn, origin, position.base_seq, last)
    return position._replace(base_seq=last, base_hash=base_hash)


def drop_entries(txn: Txn, origin: str, after: int, until: int) -> None:
    prefix = layout.origin_prefix(origin)
    for seq in range(after + 1, until + 1):
        txn.delete(layout.REPLICATION, prefix + layout.u64(seq))


def _collect_tombstones(
    txn: Txn, meta: Meta, budget: int, acknowledged: Mapping[str, int] | None
) -> Meta:
    """Drop the oldest tombstones beyond the limit. Their n raises a floor, so that no uid is
    reused. `acknowledged` is the position that all known members have reached in each log. A
    tombstone that a member lacks is kept, up to a higher limit. Beyond that the member must reseed,
    which it learns from `collected`."""
    surplus = min(budget, txn.count(layout.TOMBSTONE_INDEX) - TOMBSTONES_KEPT)
    if surplus <= 0:
        return meta
    must = min(budget, txn.count(layout.TOMBSTONE_INDEX) - TOMBSTONES_KEPT_MAX)
    floor, collected = meta.incarnation_floor, dict(meta.collected)
    for done, index_key in enumerate(_first_keys(txn, layout.TOMBSTONE_INDEX, surplus)):
        data = txn.get(layout.TOMBSTONE_INDEX, index_key)
        assert data is not None
        n, revision, tail = layout.decode_deletion(data)
        uid, _, key = tail.partition(b"\0")
        stamp = _tombstone_stamp(txn, uid)
        if stamp is not None:
            lacking = acknowledged is not None and acknowledged.get(stamp.origin, 0) < stamp.seq
            if lacking and done >= must:
                break  # a member may still show the deleted object
            collected[stamp.origin] = max(collected.get(stamp.origin, 0), stamp.seq)
        txn.delete(layout.TOMBSTONES, uid)
        if txn.get(layout.META, layout.DELETED_EDIT_ROWS + uid):
            txn.delete(layout.META, layout.DELETED_EDIT_ROWS + uid)
        newest = txn.get(layout.INCARNATIONS, key)
        if newest is not None and layout.decode_deletion(newest)[1] == revision:
            txn.delete(layout.INCARNATIONS, key)
            floor = max(floor, n + 1)
        txn.delete(layout.TOMBSTONE_INDEX, index_key)
    return meta._replace(incarnation_floor=floor, collected=tuple(sorted(collected.items())))


def _tombstone_stamp(reader: Reader, uid: bytes) -> WriteStamp | None:
    data = reader.get(layout.TOMBSTONES, uid)
    dead = None if data is None else decode(data[1:])
    return dead.stamp if isinstance(dead, Tombstone) and dead.stamp.seq else None


# --- replay ----------------------------------------------------------------------------------


def check_start(meta: Meta, since: int | None, newest: int) -> int:
    """The local revision a watch may start after. Raises Compacted."""
    if since is None or since < meta.log_floor or since > newest:
        raise Compacted("watch: that revision is not available on this node", hint="list again")
    if any(first <= since <= last for first, last in meta.gaps):
        raise Compacted("watch: that revision was lost in a crash", hint="list again")
    return since


def replay(
    reader: Reader,
    prefix: int,
    after: int,
    until: int,
    *,
    since: int,
    limit: int,
    covered: Collection[bytes],
    shown: Mapping[ObjectKey, Document],
) -> Iterator[tuple[int, Event | None]]:
    """Events with after < revision <= until, in order; at most `limit` entries are read.
    `since` is where the watch began (what it has seen decides ADDED or MODIFIED). A coalesced
    entry that a later one covers (in the log, or a key in `covered`: in memory) comes as None,
    so that the caller knows how far it got. `shown`: documents that show more than is stored."""
    pairs = reader.range(layout.LOG, layout.u64(after + 1), layout.u64(until + 1))
    for (key_bytes, data), _ in zip(pairs, range(limit), strict=False):
        revision = layout.from_u64(key_bytes)
        entry = layout.decode_log_entry(data)
        hidden = not entry.body and entry.key in covered
        yield revision, None if hidden else _event(reader, prefix, revision, entry, since, shown)


def _event(
    reader: Reader,
    prefix: int,
    revision: int,
    entry: LogEntry,
    since: int,
    shown: Mapping[ObjectKey, Document],
) -> Event | None:
    key = layout.decode_key(entry.key)
    full = Revision(prefix | revision)
    if entry.body:
        doc: Document | None = materialise(key, decode_record(entry.body), full)
    elif key in shown:
        doc = shown[key] if shown[key]["metadata"]["resourceVersion"] == str(full) else None
    else:
        doc = _stored_at(reader, entry.key, key, full, revision)
    if doc is None:
        return None
    type_ = seen_type(entry.type, entry.created, since)
    if type_ is None:
        return None
    prev = None if type_ is EventType.ADDED else _document_at(reader, prefix, entry.prev)
    return Event(full, type_, key, doc, prev)


def _stored_at(
    reader: Reader, key_bytes: bytes, key: ObjectKey, full: Revision, revision: int
) -> Document | None:
    """The record, if it still has that revision."""
    stored = reader.get(layout.RECORDS, key_bytes)
    if stored is None:
        return None
    at, _, body = layout.decode_record_value(stored)
    return materialise(key, decode_record(body), full) if at == revision else None


def seen_type(type_: EventType, created: int, since: int) -> EventType | None:
    """The event type of a coalesced change for a watcher that has seen everything up to `since`. If
    `created` is 0, the type is unchanged. None means that the watcher gets no event."""
    if created <= since:
        return EventType.MODIFIED if created and type_ is EventType.ADDED else type_
    return None if type_ is EventType.DELETED else EventType.ADDED


def _document_at(reader: Reader, prefix: int, revision: int) -> Document | None:
    data = reader.get(layout.LOG, layout.u64(revision)) if revision else None
    if data is None:
        return None
    entry = layout.decode_log_entry(data)
    if not entry.body:
        return None
    return materialise(layout.decode_key(entry.key), decode_record(entry.body), prefix | revision)
