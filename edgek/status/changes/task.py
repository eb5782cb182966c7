"""Follows the cache and the clock, and writes the Events that the other modules here build.

An edit is reported by the host that accepted it, a move by the new host, a shortage by the host
that has it, and an absence by every other host. The task wakes only when one of them happens.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

import trio

from edgek.api.kinds.node import Node
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.workload import DRAINED, MOVED_FROM, Workload
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Event, EventType, PutEvent, Store
from edgek.cluster.store.edits.authors import CLIENT, FILE
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import EdgekError
from edgek.status.changes import hosts
from edgek.util.tasks import clock_jump

if TYPE_CHECKING:
    from edgek.status.changes.moves import Moves

log = logging.getLogger(__name__)

COMPONENT = "edgek"
WAITING_MAX = 1024  # Events that are not written yet; the oldest is dropped
BATCH_MAX = 100
RETRY_S = 10.0  # after the store has refused them, as it may on a full disk
EVICTIONS_MAX = 256  # that were asked for and are not in the cache yet


class ChangeReporter:
    """Create it once the cache has started."""

    def __init__(self, cache: Cache, store: Store, me: str, clock: Callable[[], float]) -> None:
        self._cache, self._snapshot = cache, cache.snapshot
        self._store, self._me, self._clock = store, me, clock
        self._recorder = Recorder(me)
        self._waiting: deque[PutEvent] = deque(maxlen=WAITING_MAX)
        self._wake = trio.Event()
        self._presence = cache.presence
        self._offset_s = self._clock_offset_s()
        self._evictions: deque[str] = deque(maxlen=EVICTIONS_MAX)  # uids
        self._draining: set[str] = set()
        self._moves: Moves | None = None
        cache.observe(self._observe)

    def started(self, boot_id: str, *, was_clean: bool) -> None:
        """Report this agent's start. Call it before the Node's status is written again."""
        if node := self._snapshot.get(Node, "", self._me):
            self._emit(hosts.started(node, boot_id, was_clean=was_clean))

    def evicting(self, uid: str) -> None:
        """Say that the coming deletion of this pod is an eviction."""
        self._evictions.append(uid)

    async def run(self) -> None:
        """Run until cancelled."""
        with self._cache.attending(self._observe_liveness):
            while True:
                await self._wake.wait()
                self._wake = trio.Event()
                while self._waiting:
                    await self._write()

    async def follow_clock(self) -> None:
        """Run until cancelled."""
        await clock_jump.run(self.clock_was_set)

    def clock_was_set(self) -> None:
        before, self._offset_s = self._offset_s, self._clock_offset_s()
        if node := self._snapshot.get(Node, "", self._me):
            self._emit(hosts.clock_jumped(node, self._offset_s - before))

    def _clock_offset_s(self) -> float:
        """The time since the boot includes a suspension, so that is no jump."""
        return self._clock() - time.clock_gettime(time.CLOCK_BOOTTIME)

    async def _write(self) -> None:
        batch = [self._waiting.popleft() for _ in range(min(BATCH_MAX, len(self._waiting)))]
        try:
            await self._store.commit(batch)
        except EdgekError as error:
            log.debug("changes.events_delayed count=%d error=%s", len(batch), error)
            self._waiting = deque((*batch, *self._waiting), maxlen=WAITING_MAX)
            await trio.sleep(RETRY_S)

    def _emit(self, notice: Notice | None) -> None:
        if notice is None:
            return
        if put := self._recorder.record(notice, COMPONENT, self._clock(), trio.current_time()):
            self._waiting.append(put)
            self._wake.set()

    def _observe_liveness(self, names: frozenset[str]) -> None:
        before, self._presence = self._presence, self._cache.presence
        for name in sorted(names):
            if node := self._snapshot.get(Node, "", name):
                self._emit(hosts.gone_or_back(node, before, self._presence))

    def _observe(self, obj: Object, prev: Object | None) -> None:
        try:
            for notice in self._notices(obj, prev, self._cache.event):
                self._emit(notice)
        except Exception:  # An observer must not raise.
            log.exception("changes.bug key=%s", obj.key)

    def _notices(
        self, obj: Object, prev: Object | None, event: Event | None
    ) -> Iterator[Notice | None]:
        if event is not None and event.writer.startswith((CLIENT, FILE)):
            yield from self._of_edit(obj, prev, event)
        if isinstance(obj, Node) and isinstance(prev, Node) and obj.key.name == self._me:
            yield from hosts.shortages(obj, prev)
        if isinstance(obj, Pod):
            yield self._of_pod(obj, prev if isinstance(prev, Pod) else None)
        if self._draining and isinstance(obj, Pod | Node):
            from edgek.status.changes import drains

            yield from drains.ends(self._draining, self._snapshot)

    def _of_pod(self, pod: Pod, prev: Pod | None) -> Notice | None:
        if self._snapshot.presence.behind:  # The cache shows history.
            return None
        if self._moves is None:
            if len(self._snapshot.list(Node)) < 2:
                return None
            from edgek.status.changes.moves import Moves  # A single host never needs it.

            self._moves = Moves(self._me, self._snapshot)
        gone = prev is None and self._snapshot.find(pod.key) is None
        return self._moves.observe(pod, prev, trio.current_time(), gone=gone)

    def _of_edit(self, obj: Object, prev: Object | None, event: Event) -> Iterator[Notice | None]:
        from edgek.status.changes import drains, edits  # Many hosts never accept an edit.

        by, snapshot = edits.writer_of(event.writer), self._snapshot
        is_new = event.type is EventType.ADDED
        if isinstance(obj, Node):
            was = prev.spec if isinstance(prev, Node) else obj.spec
            if bool(was.unschedulable) != bool(obj.spec.unschedulable):
                yield drains.cordon(obj, by)
        elif isinstance(obj, Pod) and is_new and DRAINED in obj.metadata.annotations:
            yield from drains.begin(self._host_left_by(obj), self._draining, snapshot, by)
        elif isinstance(obj, Pod) and obj.metadata.uid in self._evictions:
            if edits.is_deletion(event):
                yield from drains.begin(obj.spec.node_name or "", self._draining, snapshot, by)
                yield drains.eviction(obj, snapshot, by)
        elif isinstance(obj, Pod) and is_new and obj.metadata.controller_ref():
            return  # A command has begun a move, which is reported when it ends.
        elif _affects_what_runs(obj, is_new=is_new):
            yield edits.changed(obj, event)

    def _host_left_by(self, pod: Pod) -> str:
        """Return the host of the pod that this one replaces."""
        uid, owner = pod.metadata.annotations.get(MOVED_FROM), pod.metadata.controller_ref()
        siblings = self._snapshot.owned(Pod, owner.uid) if owner else ()
        return next((p.spec.node_name or "" for p in siblings if p.metadata.uid == uid), "")


def _affects_what_runs(obj: Object, *, is_new: bool) -> bool:
    if obj.KIND in ("ConfigMap", "Secret", "Namespace"):
        return not is_new and obj.key.namespace != RECORDS_NAMESPACE
    return isinstance(obj, Workload | Pod) or obj.KIND == "CronJob"
