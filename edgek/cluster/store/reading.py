"""Serves get, list, watch and statistics from the published state, for both store implementations.

It runs in the trio thread. The writer passes it whole groups (`publish`), each with a snapshot of
the databases taken right after the group's commit, so the databases, the overlay and the revision
are always consistent.

The snapshot is a read transaction that is kept until the next group arrives. It pins only the
newest state, whose pages LMDB could not reuse anyway. Older snapshots are never read.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping, Sequence

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.registers import NO_STAMP, WriteStamp
from edgek.cluster.store import layout
from edgek.cluster.store.api import (
    Document,
    Event,
    EventType,
    Listing,
    Revision,
    StoreStatistics,
)
from edgek.cluster.store.core import Core, StoreLimits, decode_live
from edgek.cluster.store.documents import applied_keys
from edgek.cluster.store.edits.authors import client_edits
from edgek.cluster.store.group import Group, Pending, note_pending
from edgek.cluster.store.history import Meta, check_start
from edgek.cluster.store.layout import Reader
from edgek.cluster.store.replica import ReplicaSide
from edgek.cluster.store.watch import Hub, Replay, Watch
from edgek.errors import BadRequest
from edgek.util.tasks.sliced import Sliced

DOCUMENTS_CACHED = 1024  # decoded documents; about 4 kB each
EMPTY_LISTINGS_MAX = 1024


class ReadSide:
    """Base of LmdbStore and MemoryStore."""

    def __init__(self, core: Core, limits: StoreLimits, reader: Reader) -> None:
        self.limits = limits
        self._prefix = core.origin.prefix
        self._meta: Meta = core.meta
        self._revision = core.revision
        self._reader = reader
        self._overlay: dict[ObjectKey, Document | None] = {}
        self._pending: dict[bytes, Pending] = {}
        self._cache: OrderedDict[ObjectKey, Document] = OrderedDict()
        self._shown: dict[ObjectKey, Document] = {}  # objects with a provisional status on top
        # Kinds and namespaces without objects. Admission asks for the quotas at every write.
        self._empty: set[tuple[str, str]] = set()
        self._held = False  # whether one of those statuses is this node's and not yet persisted
        self.replica = ReplicaSide(core, self._present, self.get)
        self._hub = Hub(limits.watch_buffer_events_max, self.revision())

    # --- reads ---------------------------------------------------------------------------

    @property
    def level(self) -> int:
        return self._meta.level

    @property
    def node_id(self) -> str:
        return self.replica.node

    def revision(self) -> Revision:
        return Revision(self._prefix | self._revision)

    def get(self, key: ObjectKey) -> Document | None:
        if key in self._overlay:
            return self._overlay[key]
        if key in self._shown:
            return self._shown[key]
        doc = self._cache.get(key)
        if doc is not None:
            self._cache.move_to_end(key)
            return doc
        try:
            value = self._reader.get(layout.RECORDS, layout.encode_key(key))
        except BadRequest:
            return None  # no object can have an invalid name
        if value is None:
            return None
        doc = decode_live(key, value, self._prefix).doc
        self._remember(key, doc)
        return doc

    def list(
        self,
        kind: str,
        namespace: str = "",
        *,
        limit: int = 0,
        after: ObjectKey | None = None,
    ) -> Listing:
        if (kind, namespace) in self._empty:
            return Listing(self.revision(), (), None, 0)
        start, stop = layout.kind_range(kind, namespace)
        if after is not None:
            start = max(start, layout.after_key(after))
        docs: list[Document] = []
        last: ObjectKey | None = None
        remaining = 0
        for key, value in self._merged(kind, namespace, start, stop):
            if limit and len(docs) == limit:
                remaining += 1
                continue
            last = key
            docs.append(value if not isinstance(value, bytes) else self._decoded(key, value))
        if not docs and after is None:
            if len(self._empty) >= EMPTY_LISTINGS_MAX:
                self._empty.clear()
            self._empty.add((kind, namespace))
        return Listing(self.revision(), tuple(docs), last if remaining else None, remaining)

    def listing(self, kind: str, namespace: str) -> Sliced[Listing]:
        """Like `list`. The rows are read at once, and then decoded step by step."""
        if (kind, namespace) in self._empty:
            return self.list(kind, namespace)
        revision, prefix = self.revision(), self._prefix
        rows = self._merged(kind, namespace, *layout.kind_range(kind, namespace))
        found = [(k, self._cache.get(k, v) if isinstance(v, bytes) else v) for k, v in rows]
        docs = []
        for key, value in found:
            docs.append(decode_live(key, value, prefix).doc if isinstance(value, bytes) else value)
            yield
        return Listing(revision, tuple(docs))

    def tombstoned(self, uid: str) -> bool:
        return bool(uid) and self._reader.get(layout.TOMBSTONES, uid.encode()) is not None

    def is_deleted(self, key: ObjectKey) -> bool:
        """Whether an object of that name was deleted and none exists now."""
        dead = self._reader.get(layout.INCARNATIONS, layout.encode_key(key)) is not None
        return dead and self.get(key) is None

    def applied_keys(self, key: ObjectKey) -> Mapping[str, Sequence[str]]:
        value = self._reader.get(layout.RECORDS, layout.encode_key(key))
        return applied_keys(decode_live(key, value, self._prefix).record) if value else {}

    def last_write(self, key: ObjectKey) -> WriteStamp:
        value = self._reader.get(layout.RECORDS, layout.encode_key(key))
        spec = decode_live(key, value, self._prefix).record.registers.get("spec") if value else None
        return spec.stamp if spec else NO_STAMP

    def last_client_edit(self, key: ObjectKey) -> WriteStamp:
        value = self._reader.get(layout.RECORDS, layout.encode_key(key))
        stamps = client_edits(decode_live(key, value, self._prefix).record) if value else ()
        return max(stamps, default=NO_STAMP)

    def watch(self, kinds: Sequence[str] | None = None, since: Revision | None = None) -> Watch:
        if since is None:
            return self._hub.add(kinds, None, self.revision())
        start = check_start(self._meta, layout.local(since, self._prefix), self._revision)
        if start == self._revision:
            return self._hub.add(kinds, None, since)
        pending = sorted(self._pending.values(), key=lambda p: p.event.revision)
        past = Replay(
            self._present, self._prefix, start, start, self._meta.revision, tuple(pending)
        )
        return self._hub.add(kinds, past, since)

    async def changes_since(self, kind: str, since: Revision) -> Sequence[Event]:
        with self.watch([kind], since) as watch:
            return await watch.drain()

    def statistics(self) -> StoreStatistics:
        written, commits = self._written_today()
        return StoreStatistics(
            revision=self.revision(),
            objects=self._objects(),
            bytes_written_today=written,
            commits_today=commits,
            watchers=len(self._hub),
            map_bytes_used=self._bytes_used(),
            read_only_reason=self._read_only_reason(),
            clock_behind_s=max(0, int(self._stamped_s() - self._wall_s())),
        )

    # --- what the two stores know --------------------------------------------------------

    def _written_today(self) -> tuple[int, int]:
        """Bytes handed to the disk, commits."""
        raise NotImplementedError

    def _bytes_used(self) -> int:
        raise NotImplementedError

    def _stamped_s(self) -> float:
        """The newest stamp given, in seconds since the epoch."""
        raise NotImplementedError

    def _wall_s(self) -> float:
        raise NotImplementedError

    def _read_only_reason(self) -> str:
        raise NotImplementedError

    # --- publishing ----------------------------------------------------------------------

    def publish(self, group: Group, reader: Reader | None) -> None:
        """Make a committed (or volatile) group visible: state first, then events. `reader`: the
        databases right after a durable group's commit."""
        if group.durable:
            assert reader is not None
            assert group.meta is not None
            self._reader = reader
            self._meta = group.meta
            self._overlay.clear()
            self._pending.clear()
            self._note_shown(group)
        self._revision = group.revision
        events = group.events
        for event in events:
            self._empty.difference_update((event.key[:2], (event.key.kind, "")))
            if event.type is EventType.DELETED:
                self._cache.pop(event.key, None)
            elif event.key in self._cache:
                self._cache[event.key] = event.doc
        if not group.durable:
            for change in group.changes:
                key = change.event.key
                self._overlay[key] = None if change.new is None else change.new.doc
                note_pending(self._pending, change)
        self._hub.publish(events, self.revision())
        self.replica.note(group)

    # --- helpers -------------------------------------------------------------------------

    def _note_shown(self, group: Group) -> None:
        if self._shown:
            for key_bytes in group.stored:
                self._shown.pop(layout.decode_key(key_bytes), None)
        for key, live in group.borrowed.items():
            self._shown[key] = live.doc
        self._held = group.held
        if group.origin is not None:  # earlier revisions have another prefix
            self._prefix = group.origin.prefix
            self._cache.clear()
            self._empty.clear()
            self._shown.clear()
            self._hub.restart()

    def _present(self) -> tuple[Reader, Meta, Mapping[ObjectKey, Document]]:
        return self._reader, self._meta, self._shown

    def _decoded(self, key: ObjectKey, value: bytes) -> Document:
        doc = self._cache.get(key)
        return decode_live(key, value, self._prefix).doc if doc is None else doc

    def _remember(self, key: ObjectKey, doc: Document) -> None:
        self._cache[key] = doc
        if len(self._cache) > DOCUMENTS_CACHED:
            self._cache.popitem(last=False)

    def _merged(
        self, kind: str, namespace: str, start: bytes, stop: bytes
    ) -> Iterator[tuple[ObjectKey, Document | bytes]]:
        """Keys with their stored value, or their document where the overlay has one, in order."""
        over = sorted(
            (
                (layout.encode_key(k), k)
                for k in {**self._shown, **self._overlay}
                if k.kind == kind and (not namespace or k.namespace == namespace)
            ),
            reverse=True,
        )
        while over and over[-1][0] < start:
            over.pop()
        for key_bytes, value in self._reader.range(layout.RECORDS, start, stop):
            while over and over[-1][0] < key_bytes:
                yield from self._overlaid(over.pop()[1])
            if over and over[-1][0] == key_bytes:
                yield from self._overlaid(over.pop()[1])
            else:
                yield layout.decode_key(key_bytes), value
        while over:
            yield from self._overlaid(over.pop()[1])

    def _overlaid(self, key: ObjectKey) -> Iterator[tuple[ObjectKey, Document]]:
        doc = self._overlay[key] if key in self._overlay else self._shown[key]
        if doc is not None:
            yield key, doc

    def _objects(self) -> int:
        """Live objects, volatile ones included."""
        n = self._reader.count(layout.RECORDS)
        for key, doc in self._overlay.items():
            stored = self._reader.get(layout.RECORDS, layout.encode_key(key)) is not None
            n += (doc is not None) - stored
        return n
