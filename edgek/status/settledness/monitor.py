"""Follows the cluster's verdict, records Events about it, and tells listeners of its causes.

The task sleeps until an object changes or time alone can change a verdict. It then judges only the
objects whose verdicts read what has changed, and those that are Unsettled or have a warning.
The exception is what is Unsettled only because a pod fits nowhere, as there may be thousands.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Hashable
from typing import Any

import trio

from edgek.api.core import Event, Node
from edgek.api.kinds.node import is_placement_news
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Store
from edgek.controllers.runtime import events
from edgek.controllers.runtime.types import Notice
from edgek.controllers.settled import (
    PATIENCE_S,
    QUEUE,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Summary,
    Verdict,
)
from edgek.errors import EdgekError
from edgek.status.behaviours import registry as behaviours
from edgek.status.explain.causes import summarising, summary_of
from edgek.status.settledness.reads import ANYTHING, NOT_BATCH, Reads, Verdicts, is_batch, marks_of
from edgek.status.settledness.recorder import Recorder
from edgek.util.tasks.timeslice import TimeSlice, in_turns, pause_after

log = logging.getLogger(__name__)

OVER = "NoLongerUnsettled"  # the reason of an Event
COLLECT_S = 1.0  # Changes are collected for this long, so a burst is judged once.
REST_MAX_S = 5.0  # the longest pause after a costly pass
REVIEW_S = 60.0  # Waiting Jobs are judged this long after a change of other Jobs, not after each.
WAIT_MAX_S = 3600.0  # A longer wait is cut short, because the wall clock may be set meanwhile.
EVENTS_MAX = 20  # for one pass, so that a lost host does not displace all other Events
_ROUTING = behaviours.ROUTES | {"Certificate"}
_RANK = {kind: rank for rank, kind in enumerate(behaviours.BEHAVIOURS)}

Listener = Callable[[Summary], None]


class Monitor:
    """Create it once the cache has started. It records the history from then on."""

    def __init__(self, cache: Cache, store: Store, node: str, clock: Callable[[], float]) -> None:
        self.summary = summary_of((), cache.snapshot)  # that of the latest pass
        self._cache, self._snapshot = cache, cache.snapshot
        self._store, self._node, self._clock = store, node, clock
        self._recorder = Recorder(node, cache.snapshot)
        self._events = events.Recorder(node)
        self._listeners: list[Listener] = []
        self._wake = trio.Event()
        self._all_wanted = True
        self._changed: set[ObjectKey] = set()
        self._marks: set[Hashable] = set()  # of those changes
        self._placement_marks: set[Hashable] = set()  # of those that cannot unsettle a route
        self._routes_behind = False  # The open routes have not been judged since such a change.
        self._reads: dict[ObjectKey, tuple[Hashable, ...]] = {}  # the marks of each verdict
        self._open: dict[ObjectKey, Verdict] = {}  # not Settled, or with a warning
        self._unplaced: set[ObjectKey] = set()  # those of them that are about such a pod
        self._bad: dict[ObjectKey, Object] = {}  # the Unsettled objects
        self._due: dict[ObjectKey, float] = {}  # when time alone can change a verdict
        self._review_at = math.inf
        self._notices: list[Notice] = []
        cache.observe(self._observe)

    def listen(self, listener: Listener) -> None:
        """Call `listener` whenever an Unsettled cause or a warning begins or ends.

        It is called at once if there is one now. It must be quick and must not raise.
        """
        self._listeners.append(listener)
        if self.summary.alarms():
            listener(self.summary)

    async def run(self) -> None:
        with self._cache.attending(self._observe_liveness):
            await self._follow()

    async def _follow(self) -> None:
        while True:
            await trio.sleep(COLLECT_S)
            self._wake, began_s = trio.Event(), time.thread_time()
            try:
                await self._judge()
            except Exception:  # A bug must not stop the agent.
                log.exception("settledness.bug")
            rest_s = pause_after(began_s, COLLECT_S, REST_MAX_S)
            await self._record_events()
            await trio.sleep(rest_s - COLLECT_S)
            with trio.move_on_at(min([self._review_at, *self._due.values()])):
                await self._wake.wait()

    def _observe_liveness(self, _: frozenset[str]) -> None:
        self._recorder.absences.look(self._clock())
        self._all_wanted = True
        self._wake.set()

    def _observe(self, obj: Object, prev: Object | None) -> None:
        try:
            self._recorder.observe(obj, prev, self._cache.event, self._clock())
        except Exception:  # An observer must not raise.
            log.exception("settledness.bug key=%s", obj.key)
        if obj.KIND != Event.KIND:
            self._changed.add(obj.key)
            marks = self._placement_marks if is_placement_news(obj, prev) else self._marks
            marks.update(marks_of(obj, prev))
            if is_batch(obj):
                self._review_at = min(self._review_at, trio.current_time() + REVIEW_S)
            self._wake.set()

    async def _judge(self) -> None:
        now, turn = trio.current_time(), TimeSlice()
        for key in [key for key, at in self._due.items() if at <= now]:
            self._changed.add(key)
            if (obj := self._snapshot.find(key)) is not None:  # Other verdicts follow this one.
                self._marks.update(marks_of(obj, obj))
        if self._review_at <= now:
            self._review_at = math.inf
            self._marks.add(NOT_BATCH)
        # These also depend on the history, and their reasons state ages.
        alarming = (k for k, v in self._open.items() if v.state == UNSETTLED or v.warnings)
        stale = self._take_stale() | (set(alarming) - self._unplaced)
        # All verdicts are those of one moment. Later changes are for the next pass.
        moment, wall = self._snapshot.frozen(), self._clock()
        verdicts = self._known_verdicts(moment, wall, stale) if stale else {}
        for key in sorted(stale, key=lambda key: _RANK[key.kind]):  # Pods go before their owners.
            if key.kind == Pod.KIND and (pod := moment.find(key)) is not None:
                await in_turns(behaviours.preparing(pod, moment))
            self._judge_one(key, moment, wall, verdicts)
            await turn.rest()
        answers = sorted(self._open.items(), key=lambda item: (_RANK[item[0].kind], item[0]))
        before, self.summary = self.summary, await in_turns(summarising(answers, moment))
        if before.alarms() != self.summary.alarms():
            state, reason = self.summary.state, self.summary.reason
            log.info("settledness.changed state=%s reason=%r", state, reason)
            for listener in self._listeners:
                listener(self.summary)

    def _known_verdicts(self, moment: Snapshot, wall: float, stale: set[ObjectKey]) -> Verdicts:
        """Return those of the pods that still fit nowhere, for their owners' verdicts."""
        known: Verdicts = {}
        for key in self._unplaced - stale:
            if key.kind == Pod.KIND and (pod := moment.find(key)) is not None:
                known[id(pod), wall] = pod, self._open[key], self._reads.get(key, ())
        return known

    def _take_stale(self) -> set[ObjectKey]:
        """Return the objects whose verdicts may have changed since the last call."""
        keys, marks, self._changed, self._marks = self._changed, self._marks, set(), set()
        if self._all_wanted:
            self._all_wanted = False
            keys.update(obj.key for obj in behaviours.candidates(self._snapshot))
        elif marks:
            keys.update(key for key, read in self._reads.items() if not marks.isdisjoint(read))
        if self._placement_marks:
            marks, self._placement_marks = self._placement_marks, set()
            readers = (key for key, read in self._reads.items() if not marks.isdisjoint(read))
            keys.update(key for key in readers if key.kind not in _ROUTING)
            self._routes_behind = True
        if self._routes_behind and self._bad:  # Placement unsettles a route only through its pods.
            self._routes_behind = False
            keys.update(key for key in self._open if key.kind in _ROUTING)
        return keys

    def _judge_one(self, key: ObjectKey, moment: Snapshot, wall: float, verdicts: Verdicts) -> None:
        for table in (self._due, self._reads, self._open):
            table.pop(key, None)
        self._unplaced.discard(key)
        obj = moment.find(key)
        if obj is None:
            if key in self._bad:
                self._tell(self._bad.pop(key), "Normal", OVER, "it was deleted")
            return
        verdict = Verdict(SETTLED)
        if behaviours.can_be_unsettled(obj, moment):
            reads: Any = Reads(moment, verdicts)
            try:
                verdict = behaviours.settled(obj, reads, wall)
            except Exception:  # A bug in one kind's verdict must not hide the others.
                log.exception("settledness.bug key=%s", key)
            if self._is_about_unplaced_pod(obj, verdict):
                self._unplaced.add(key)
            can_wait = verdict.state == SETTLING or key in self._unplaced
            if can_wait and ANYTHING in reads.marks and is_batch(obj):
                reads.marks = reads.marks - {ANYTHING} | {NOT_BATCH}
            if reads.marks:
                self._reads[key] = tuple(reads.marks)
        self._note(obj, verdict)

    def _is_about_unplaced_pod(self, obj: Object, verdict: Verdict) -> bool:
        """Return whether the verdict only says that a pod fits nowhere, whichever Jobs end."""
        if verdict.state != UNSETTLED or verdict.findings or verdict.warnings:
            return False
        if isinstance(obj, Pod):
            return not obj.spec.node_name and verdict.topic != QUEUE
        return not self._unplaced.isdisjoint(verdict.quotes)

    def _note(self, obj: Object, verdict: Verdict) -> None:
        key = obj.key
        waits_s = [] if verdict.changes_in_s is None else [verdict.changes_in_s, WAIT_MAX_S]
        if verdict.state == SETTLING and verdict.since_s <= PATIENCE_S:
            waits_s.append(PATIENCE_S - verdict.since_s)
        if waits_s:
            self._due[key] = trio.current_time() + min(waits_s)
        if verdict.state != SETTLED or verdict.warnings:
            self._open[key] = verdict
        if (verdict.state == UNSETTLED) == (key in self._bad):
            return
        if verdict.state == UNSETTLED:
            self._bad[key] = obj
            self._tell(obj, "Warning", UNSETTLED, verdict.reason)
        else:
            del self._bad[key]
            self._tell(obj, "Normal", OVER, f"it is {verdict.state} now")

    def _tell(self, obj: Object, type_: str, reason: str, message: str) -> None:
        if obj.metadata.controller_ref() is None:  # An owner's verdict names its pod.
            self._notices.append(Notice(obj, type_, reason, message))

    async def _record_events(self) -> None:
        """Every node reaches the same verdicts, so only the first reachable one records them."""
        notices, self._notices = self._notices, []
        presence = self._snapshot.presence
        names = (node.metadata.name for node in self._snapshot.list(Node))
        present = (n for n in names if n not in presence.away and n not in presence.restarting)
        if not notices or next(present, None) != self._node:
            return
        notices.sort(key=lambda notice: not isinstance(notice.about, Node))  # Causes come first.
        now, mono = self._clock(), trio.current_time()
        made = (
            self._events.record(n, "edgek-settledness", now, mono) for n in notices[:EVENTS_MAX]
        )
        try:
            await self._store.commit([event for event in made if event is not None])
        except EdgekError as error:
            log.warning("event.lost controller=settledness error=%s", error)
