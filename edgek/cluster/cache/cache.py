"""Watches the store and keeps its objects typed and indexed in memory.

The cache never writes to the store and holds no Events. `run` opens the watch before it lists, so
no change is missed, and skips duplicates by revision. After Compacted, it reopens the watch and
compares a new listing with its contents, so readers see only the differences. Readers have three
interfaces:

    observe         Calls back at once with the new and previous object (for work queues).
    changes         Gives the keys changed since the last read. It coalesces and cannot overflow.
    wait_revision   Lets a writer wait until the cache shows its commit.

Nodes of unreachable hosts are marked as they enter the cache (`node_liveness.py`). When liveness
changes, `present` notifies readers as if the Nodes had been written.

While the store catches up with its peers, the cache shows history. `presence.behind` says so, and
every task that acts on what it reads waits in `wait_current` before it begins anything.

A document that cannot be decoded is reported in the statistics, and the object's last good state is
kept, so that a Service survives a bad write.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager

import trio

from edgek.api.codec import structure_lenient
from edgek.api.core import Event as CoreEvent
from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import NodeLiveness, present_node
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Document, Event, EventType, Listing, Revision, Store, Watcher
from edgek.cluster.store.layout import REVISION_BITS
from edgek.errors import Compacted
from edgek.util.classes import evolve, frozen
from edgek.util.tasks.timeslice import TimeSlice

log = logging.getLogger(__name__)

# How many undecodable documents the statistics name. This bounds memory; all are counted.
POISON_KEYS_MAX = 64
WHOLE_EVENTS_MAX = 64  # A longer batch would hold up the event loop if it were applied at once.

Observer = Callable[[Object, Object | None], None]
Ignores = Callable[[Object, Object | None], bool]
LivenessListener = Callable[[frozenset[str]], None]


@frozen
class CacheStatistics:
    revision: int
    objects: int
    relists: int  # times the watch fell behind and everything was listed again
    poison: tuple[tuple[ObjectKey, str], ...]  # documents that cannot be structured, and why
    poison_count: int


class Changes:
    """Keys that changed, for one reader. See `Cache.changes`."""

    def __init__(self, kinds: frozenset[str], ignores: Ignores | None = None) -> None:
        self._kinds = kinds
        self.ignores = ignores
        self._keys: set[ObjectKey] = set()
        self._ready = trio.Event()

    async def wait(self) -> set[ObjectKey]:
        """All keys that changed since the last wait; waits until there is one."""
        await self._ready.wait()
        keys, self._keys, self._ready = self._keys, set(), trio.Event()
        return keys

    def note(self, key: ObjectKey) -> None:
        if key.kind in self._kinds:
            self._keys.add(key)
            self._ready.set()


class Cache:
    def __init__(self) -> None:
        self._classes = tuple(k.cls for k in KINDS.kinds if k.cls is not CoreEvent)
        self._index = Index(self._classes)
        self._observers: list[Observer] = []
        self._changes: list[Changes] = []
        self._revision = Revision(0)
        self._idle: Watcher | None = None  # set while every received event has been applied
        self._listed: dict[str, Revision] = {}  # kind -> revision of its last listing
        self._moved: trio.Event | None = None  # while somebody waits for a revision
        self._has_stopped = False
        self._poison: dict[ObjectKey, str] = {}
        self._poison_count = 0
        self._listings = 0
        self._nodes: dict[ObjectKey, Document] = {}  # as stored, before liveness is applied
        self._liveness_listeners: list[LivenessListener] = []
        self._current = trio.Event()  # set and replaced when the store has caught up
        self.event: Event | None = None  # the one being applied, for observers

    @property
    def snapshot(self) -> Index:
        """The live index. It is consistent until the next await, and empty before `run`."""
        return self._index

    @property
    def revision(self) -> Revision:
        """The newest revision the snapshot holds."""
        return self._revision

    async def run(
        self,
        store: Store,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Follow the store until cancelled; started once everything has been listed."""
        self._has_stopped = False
        self._index.tombstoned = store.tombstoned
        self._index.is_deleted = store.is_deleted
        kinds = [cls.KIND for cls in self._classes]
        try:
            while True:
                with store.watch(kinds) as watcher:
                    await self._list(store, kinds)
                    self._listings += 1
                    if self._listings == 1:
                        task_status.started()
                    try:
                        while True:
                            await self._take_batch(watcher)
                    except Compacted:
                        self._idle = None
                        log.warning("cache.relist revision=%d", self._revision)
        finally:
            self._has_stopped = True
            if self._moved is not None:
                self._moved.set()
                self._moved = None

    def apply(self, events: Iterable[Event]) -> None:
        """Apply the events in order, skipping those that a listing already included."""
        for event in events:
            if event.revision <= self._listed.get(event.key.kind, 0):
                continue
            self.event = event
            if event.type is EventType.DELETED:
                self._remove(event.key)
            else:
                self._put(event.key, event.doc, event.prev)
            self.event = None
            self._advance(event.revision)

    def observe(self, observer: Observer) -> None:
        """Call `observer(obj, prev)` at every change, after the snapshot is updated.

        For an object that is gone, `obj` is its last state and `prev` is None. The observer must
        be quick and must not raise. It stays for the life of the cache."""
        self._observers.append(observer)

    @property
    def presence(self) -> NodeLiveness:
        return self._index.presence

    def present(self, presence: NodeLiveness) -> None:
        """Apply `presence` to the Nodes, and notify readers of those that changed."""
        last = self.presence
        self._present(
            evolve(presence, behind=last.behind, replaying=last.replaying, awaited=last.awaited)
        )

    def set_awaited(self, members: frozenset[str]) -> None:
        """Set the node ids of the members that have what this node's store still lacks."""
        if members != self.presence.awaited:
            self._index.presence = evolve(self.presence, awaited=members)

    def set_replaying(self, peers: frozenset[str]) -> None:
        """Set the node ids of the peers that are catching up with this node."""
        if peers != self.presence.replaying:
            self._index.presence = evolve(self.presence, replaying=peers)
            for listener in tuple(self._liveness_listeners):
                listener(frozenset())

    def set_behind(self, behind: Behind | None) -> None:
        """Say why the snapshot shows history, or with None that it shows the present again."""
        self._present(evolve(self.presence, behind=behind))
        if behind is None:
            self.remind((Node,))  # Verdicts have changed, although no object has.
            self._current.set()
            self._current = trio.Event()

    async def wait_current(self) -> None:
        """Return once the store is not catching up. That holds until the caller's next await."""
        while self.presence.behind:
            await self._current.wait()

    def is_joining(self) -> bool:
        """Return whether the store has never been complete, so that it shows history."""
        return self.presence.behind is Behind.JOINING

    async def wait_joined(self) -> None:
        """Return once the store has been complete, even if it is catching up again."""
        while self.is_joining():
            await self._current.wait()

    def _present(self, presence: NodeLiveness) -> None:
        before, self._index.presence = self._index.presence, presence
        changed = presence.differing(before)
        otherwise = presence.is_other_for_pods(before)
        affected = {*changed, *(presence.away if otherwise else ())}  # pod controllers re-check
        affected.update(name for name, _ in presence.bad_links.items() ^ before.bad_links.items())
        for key, doc in list(self._nodes.items()):
            if key.name in affected:
                self._put(key, doc)
        if changed or otherwise:
            for listener in self._liveness_listeners:
                listener(changed)

    @contextmanager
    def attending(self, listener: LivenessListener) -> Iterator[None]:
        """Call `listener(names)` when those nodes become unreachable or return.

        It is also called, possibly with no names, when this node becomes or stops being cut off
        from most others, and when its store or a peer's begins or ends catching up.
        """
        self._liveness_listeners.append(listener)
        try:
            yield
        finally:
            self._liveness_listeners.remove(listener)

    @contextmanager
    def changes(
        self, kinds: Iterable[type[Object]], ignores: Ignores | None = None
    ) -> Iterator[Changes]:
        """Follow these kinds. Only later changes are reported, so read the snapshot first.
        A change is left out if `ignores(obj, prev)` is true."""
        changes = Changes(frozenset(cls.KIND for cls in kinds), ignores)
        self._changes.append(changes)
        try:
            yield changes
        finally:
            self._changes.remove(changes)

    def remind(self, kinds: Iterable[type[Object]]) -> None:
        """Report all objects of these kinds to `changes`, since their owners may have changed."""
        for obj in (obj for cls in kinds for obj in self._index.list(cls)):
            for changes in self._changes:
                changes.note(obj.key)

    async def wait_for_any(self, kinds: Collection[type[Object]]) -> None:
        """Return once there is an object of one of these kinds."""
        if not any(map(self.snapshot.list, kinds)):
            with self.changes(kinds) as changes:
                await changes.wait()

    async def wait_revision(self, revision: int) -> None:
        """Return once the snapshot holds everything up to `revision` (0: at once), or the cache
        has stopped, so that a task which is shielded from cancellation cannot hang the agent."""
        if self._idle is not None:  # any later writes were to kinds that we do not watch
            self._advance(self._idle.revision)
        listings = self._listings
        while not self._holds(revision, listings) and not self._has_stopped:
            if self._moved is None:
                self._moved = trio.Event()
            await self._moved.wait()

    def _holds(self, revision: int, listings: int) -> bool:
        """Return whether the snapshot includes the revision.

        `listings` is the number of listings made when the revision was already known. Revisions of
        different epochs cannot be compared, but any later listing includes it.
        """
        if revision >> REVISION_BITS == self._revision >> REVISION_BITS:
            return revision <= self._revision
        return not revision or self._listings > listings

    def statistics(self) -> CacheStatistics:
        return CacheStatistics(
            revision=self._revision,
            objects=self._index.count(),
            relists=max(0, self._listings - 1),
            poison=tuple(self._poison.items()),
            poison_count=self._poison_count,
        )

    # --- helpers -----------------------------------------------------------------------------

    async def _take_batch(self, watcher: Watcher) -> None:
        """Apply a batch at once, so that no task acts on a part of a commit.

        Only a bulk lets other tasks run in between. Each event is released once it is applied."""
        self._idle = watcher
        events, turn = deque(await watcher.batch()), TimeSlice()
        self._idle = None
        is_bulk = len(events) > WHOLE_EVENTS_MAX
        while events:
            if is_bulk:
                await turn.rest()
            self.apply((events.popleft(),))
        self._advance(watcher.revision)

    async def _list(self, store: Store, kinds: Iterable[str]) -> None:
        for kind in kinds:
            listing = store.list(kind)
            await self._take_listing(kind, listing)
        self._advance(min(self._listed.values()), anew=True)

    async def _take_listing(self, kind: str, listing: Listing) -> None:
        """Make the snapshot of one kind equal to the listing, reporting only the differences."""
        gone = {obj.key for obj in self._index.list(KINDS.by_name[kind].cls)}
        turn = TimeSlice()
        for doc in listing.docs:
            meta = doc["metadata"]
            key = ObjectKey(kind, meta.get("namespace") or "", meta["name"])
            gone.discard(key)
            held = self._index.find(key)
            if held is None or held.metadata.resource_version != meta.get("resourceVersion"):
                self._put(key, doc)
            await turn.rest()
        for key in sorted(gone):
            self._remove(key)
        self._listed[kind] = listing.revision

    def _put(self, key: ObjectKey, doc: Document, before: Document | None = None) -> None:
        """Decode and index a document. `before` is its previous version, if known."""
        shown = doc
        if key.kind == Node.KIND:
            self._nodes[key] = doc
            shown, before = present_node(doc, self._index.presence), None
        known = None
        if before is not None and (held := self._index.find(key)) is not None:
            same = before["metadata"]["resourceVersion"] == held.metadata.resource_version
            known = (before, held) if same else None
        try:
            obj = structure_lenient(shown, known)
            prev = self._index.put(obj)
        except Exception as error:  # one bad document must not stop the cache
            self._poisoned(key, doc, error)
            return
        self._poison.pop(key, None)
        self._notify(obj, prev)

    def _poisoned(self, key: ObjectKey, doc: Document, error: Exception) -> None:
        self._poison_count += 1
        if key in self._poison or len(self._poison) < POISON_KEYS_MAX:
            self._poison[key] = f"{type(error).__name__}: {error}"
        log.error("cache.poison key=%s error=%r", key, error)
        held = self._index.find(key)
        if held is not None and held.metadata.uid != doc.get("metadata", {}).get("uid"):
            self._remove(key)  # the cached object was deleted, and this is a new one

    def _remove(self, key: ObjectKey) -> None:
        self._poison.pop(key, None)
        self._nodes.pop(key, None)
        prev = self._index.pop(key)
        if prev is not None:
            self._notify(prev, None)

    def _notify(self, obj: Object, prev: Object | None) -> None:
        for observer in self._observers:
            observer(obj, prev)
        key = obj.key
        for changes in self._changes:
            if not (changes.ignores and changes.ignores(obj, prev)):
                changes.note(key)

    def _advance(self, revision: int, *, anew: bool = False) -> None:
        if anew or revision > self._revision:
            self._revision = Revision(revision)
            if self._moved is not None:
                self._moved.set()
                self._moved = None
