"""Delivers every change, in order, to watchers with bounded buffers.

The store publishes one group of events at a time (`Hub.publish`). A watcher buffers the events that
it has not delivered yet. If a new group would take its buffer past `buffer_events_max`, the watcher
is closed and raises Compacted, and the client must list again. A watcher with an empty buffer
accepts a group of any size, so a bulk apply does not close watchers that keep up.

A watch that starts at a past revision first replays the log through `Replay`, whose reader the
store supplies. Each `batch()` reads one chunk inline and holds nothing afterwards. Live events are
buffered meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import trio
from attrs import Factory, define

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document, Event, EventType, Revision
from edgek.cluster.store.group import Pending
from edgek.cluster.store.history import Meta, replay, seen_type
from edgek.cluster.store.layout import Reader
from edgek.errors import Compacted, StoreUnavailable

REPLAY_CHUNK = 256  # log entries read inline for one batch: a few milliseconds


@define
class Replay:
    """The history that a watch replays: the log on disk up to `until`, then volatile changes."""

    present: Callable[[], tuple[Reader, Meta, Mapping[ObjectKey, Document]]]
    prefix: int
    since: int
    after: int
    until: int  # the last persisted revision when the watch began
    pending: tuple[Pending, ...]  # by revision, all above `until`

    def chunk(self) -> tuple[list[Event], bool]:
        """The next events, and whether the replay is complete. Raises Compacted."""
        events: list[Event] = []
        if self.after < self.until:
            reader, meta, shown = self.present()
            covered = {p.key_bytes for p in self.pending}
            if self.after < meta.log_floor:
                raise Compacted("watch: that history has been compacted", hint="list again")
            read = 0
            for revision, event in replay(
                reader,
                self.prefix,
                self.after,
                self.until,
                since=self.since,
                limit=REPLAY_CHUNK,
                covered=covered,
                shown=shown,
            ):
                read += 1
                self.after = revision
                if event is not None:
                    events.append(event)
            if read == REPLAY_CHUNK:
                return events, False
        for p in self.pending:
            type_ = seen_type(p.event.type, p.created, self.since)
            if type_ is not None and p.event.revision - self.prefix > self.since:
                e = p.event
                prev = None if type_ is EventType.ADDED else e.prev
                events.append(Event(e.revision, type_, e.key, e.doc, prev))
        return events, True


@define(eq=False, repr=False, slots=False)
class Watch:
    """One listener. See `store.api.Watcher`."""

    _hub: Hub
    _kinds: frozenset[str] | None
    _replay: Replay | None
    _delivered: Revision
    _buffer: list[Event] = Factory(list)
    _ready: list[Event] = Factory(list)  # events to return one by one, in reverse order
    _error: Exception | None = None
    _wake: trio.Event | None = None

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        self._hub.remove(self)
        self._buffer.clear()

    @property
    def revision(self) -> Revision:
        """The newest revision seen; the store's own when nothing is waiting."""
        if self._ready or self._buffer or self._replay or self._error:
            return self._delivered
        return max(self._delivered, self._hub.revision)

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Event:
        if not self._ready:
            self._ready = (await self._next())[::-1]
        event = self._ready.pop()
        self._delivered = event.revision
        return event

    async def batch(self) -> list[Event]:
        """Wait for an event, and return all that are ready, or one chunk of the replay."""
        events = self._ready[::-1] if self._ready else await self._next()
        self._ready = []
        self._delivered = events[-1].revision
        return events

    def batch_nowait(self) -> list[Event]:
        """The events that are ready, or the next chunk of the replay. It may be empty."""
        events = self._ready[::-1] or self._take()
        while not events and self._replay is not None:
            events = self._take()
        self._ready = []
        if events:
            self._delivered = events[-1].revision
        return events

    async def drain(self) -> list[Event]:
        """The whole replay and the events that came meanwhile. It does not wait for more."""
        events: list[Event] = []
        while self._replay is not None:
            events += self._take()
            await trio.lowlevel.checkpoint()
        return events + self._take()

    async def _next(self) -> list[Event]:
        await trio.lowlevel.checkpoint_if_cancelled()
        waited = False
        while True:
            past = self._replay is not None
            if past or (self._buffer and not waited):  # yield before taking any events
                await trio.lowlevel.cancel_shielded_checkpoint()
            events = self._take()
            if events:
                return events
            if not past:
                self._wake = trio.Event()
                await self._wake.wait()
                await trio.lowlevel.cancel_shielded_checkpoint()  # let the committer run first
                waited = True

    def _take(self) -> list[Event]:
        """Take the buffer, or one chunk of the replay, which may be empty although more follow."""
        if self._error is not None:
            raise self._error
        if self._replay is not None:
            return self._past(self._replay)
        events, self._buffer = self._buffer, []
        return events

    def _past(self, past: Replay) -> list[Event]:
        events, ended = past.chunk()
        if ended:
            self._replay = None
        return [e for e in events if self._wants(e.key)]

    def _wants(self, key: ObjectKey) -> bool:
        return self._kinds is None or key.kind in self._kinds

    # --- the hub's side ------------------------------------------------------------------

    def offer(self, events: Sequence[Event], buffer_events_max: int) -> None:
        if self._error is not None:
            return
        kinds = self._kinds
        wanted = events if kinds is None else [e for e in events if e.key.kind in kinds]
        if not wanted:
            return
        if self._buffer and len(self._buffer) + len(wanted) > buffer_events_max:
            self.fail(
                Compacted(
                    f"watch: {len(self._buffer)} changes are unread, the limit is "
                    f"{buffer_events_max}",
                    hint="list again, and read the events faster",
                )
            )
            return
        self._buffer.extend(wanted)
        self._wake_up()

    def fail(self, error: Exception) -> None:
        self._error = error
        self._buffer.clear()
        self._wake_up()

    def _wake_up(self) -> None:
        if self._wake is not None:
            self._wake.set()


class Hub:
    """All watchers of one store."""

    def __init__(self, buffer_events_max: int, revision: Revision) -> None:
        self.revision = revision
        self._buffer_events_max = buffer_events_max
        self._watches: dict[Watch, None] = {}

    def __len__(self) -> int:
        return len(self._watches)

    def add(self, kinds: Iterable[str] | None, replay: Replay | None, start: Revision) -> Watch:
        watch = Watch(self, None if kinds is None else frozenset(kinds), replay, start)
        self._watches[watch] = None
        return watch

    def remove(self, watch: Watch) -> None:
        self._watches.pop(watch, None)

    def publish(self, events: Sequence[Event], revision: Revision) -> None:
        self.revision = revision
        for watch in self._watches:
            watch.offer(events, self._buffer_events_max)

    def restart(self) -> None:
        """End every watcher, because revisions continue under a new prefix."""
        for watch in list(self._watches):
            watch.fail(Compacted("watch: this node reset its revisions", hint="list again"))

    def close(self) -> None:
        """End every watcher, because the store is closing."""
        for watch in list(self._watches):
            watch.fail(StoreUnavailable("watch: the store is closing"))
        self._watches.clear()
