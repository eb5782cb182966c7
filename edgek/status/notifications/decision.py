"""Decides what one Notifier sends, and when. The module is pure.

Every node follows the cluster's causes, and only the Notifier's owner sends. There is no queue: the
only message that can be due is the one that brings the receiver up to date.

A new cause waits only for a short gap after the previous message. A cause that keeps coming back is
limited by the news of its end, which waits longer each time.

A message is recorded before it is sent and again when it is accepted. If the sender dies between
the two, the next owner repeats it, so a message can arrive twice but is never lost. Reminders are
not recorded, because nothing has changed: their times follow from that of the last message.
So a new or restarted owner may repeat a reminder.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Protocol

from edgek.api.kinds.notifier import Notifier, NotifierSpec
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.settled import SETTLING
from edgek.status.explain.causes import Cause
from edgek.status.notifications.messages import REASON_BYTES_MAX, Message, of_project
from edgek.status.notifications.record import (
    RESOLVED,
    UNSETTLED,
    UPDATED,
    WARNING,
    NotifiedCause,
    NotifierRecord,
    merge,
)
from edgek.util.backoff import backoff_s
from edgek.util.classes import define, evolve, field, frozen

GAP_S = 20.0  # between two messages
CALM_S = (5.0, 120.0, 900.0)  # before a cause counts as resolved, by the number of its relapses
RELAPSE_S = 3600.0  # To come back within this time is a relapse.
REMIND_S = 86400.0
# An agent that starts has no history. It cannot know yet that an oscillation goes on, and it does
# not know whether it has sent the last reminder.
RELEARN_S = 600.0
TIMEOUT_S = 10.0  # of one attempt
HANDOVER_S = TIMEOUT_S + 5.0  # A previous owner may still be sending for this long.
RETRY_S = 2.0  # It doubles with each failure.
RETRY_MAX_S = 300.0
RETRY_AFTER_MAX_S = 3600.0  # the longest pause that a receiver can ask for
# These bound the record. Further open causes keep only their id.
REASON_CHARS_MAX, DESCRIBED_MAX, RESOLVED_MAX = 200, 30, 100


class Random(Protocol):
    def random(self) -> float: ...


def remind_s(spec: NotifierSpec) -> float:
    """Return the time between reminders, or 0 if there are none."""
    return spec.remind_every.seconds if spec.remind_every else REMIND_S


@frozen
class Moment:
    now: float  # monotonic
    wall: float


@define
class Decider:
    """One node's view of one Notifier. Times are monotonic, unless they are called `wall`."""

    node: str
    uid: str
    started: float  # when this agent's history began
    record: NotifierRecord = field(
        factory=NotifierRecord
    )  # It is ahead of the store while that refuses writes.
    _seen: Moment = Moment(0.0, 0.0)
    _remind_s: float = 0.0
    _present: dict[str, Cause] = field(factory=dict)
    _waiting: dict[str, Cause] = field(factory=dict)  # They appeared since the last attempt.
    _calm_at: dict[str, float] = field(factory=dict)  # when each absent cause counts as resolved
    _observed: set[str] = field(factory=set)  # the open causes that this agent has seen itself
    _sending: tuple[float, int] = (0.0, 0)  # a record's `at`, and the reminder periods since then
    _reminded: tuple[float, int] = (0.0, 0)
    _failures: int = 0
    _news_at: float = -math.inf  # No new cause is sent before this time,
    _retry_at: float = -math.inf  # and nothing else before this one.
    _handover_at: float = -math.inf

    def see(
        self,
        spec: NotifierSpec,
        stored: NotifierRecord,
        causes: Sequence[Cause],
        at: Moment,
        owner: bool,
    ) -> None:
        """Take in the Notifier's stored record and the cluster's causes."""
        before, self.record = self.record, merge((self.record, stored))
        if self.record != before:
            sending = not self.record.delivered and self.record.node != self.node
            self._handover_at = at.now + HANDOVER_S if sending else -math.inf
        self._seen, self._remind_s, told = at, remind_s(spec), self.record.open
        # A cause that was sent stays selected, or a dead host would be resolved once its pods left.
        present = self._present = {
            cause.id: cause
            for cause in causes
            if cause.state not in (SETTLING, UPDATED) and cause.key.kind != Notifier.KIND
            if cause.id in told or _concerns(cause, spec.namespaces)
        }
        updates = {c.id: c for c in causes if c.state == UPDATED and _concerns(c, spec.namespaces)}
        waiting = self._waiting | present | updates if owner else {}
        self._waiting = {id_: c for id_, c in waiting.items() if id_ not in self.record.causes}
        self._observed = (self._observed & told.keys()) | present.keys()
        # Whether a problem has outlived its pods shows only when their replacements have started.
        changing = {tuple(k) for c in causes if c.state == SETTLING for k in (c.key, *c.affects)}
        self._calm_at = {
            id_: self._calm_at.get(id_) or self._calm_time(id_, was)
            for id_, was in told.items()
            if id_ not in present and (was.pending or was.key not in changing)
        }
        turned = {
            id_: evolve(was, recurring=True)
            for id_, was in told.items()
            if id_ in present and present[id_].recurring and not was.recurring
        }
        if owner and turned and self.record.delivered:
            self._update(causes={**self.record.causes, **turned})

    def awaits_a_change(self) -> bool:
        """Return whether a cause is gone, but stays open while its object is Settling."""
        return bool(self.record.open.keys() - self._present.keys() - self._calm_at.keys())

    def due(self) -> float:
        """Return when a message is to be sent, or infinity if the receiver knows all there is."""
        causes = self.record.causes
        if any(self._is_new(cause) for cause in self._present.values()):
            return max(self._news_at, self._handover_at)
        due = min((self._reminder_at(), *self._calm_at.values()))
        if self._waiting or not self.record.delivered:
            due = -math.inf
        if not any(causes[id_].pending for id_ in self._present):
            # The message would give the all-clear, so the last causes must have stayed away.
            states = {cause.state for cause in self._present.values()}
            for id_, calm_at in self._calm_at.items():
                if UNSETTLED not in states and not (states and causes[id_].warning):
                    due = max(due, calm_at)
        return max(due, self._retry_at, self._handover_at)

    def begin(self) -> Message:
        """Return the message that is due. Store `record` before sending it."""
        old, wall, causes = self.record, self._seen.wall, self._next_causes()
        self._waiting = {}
        news = {id_: told for id_, told in causes.items() if told.pending}
        resolved = {id_: told for id_, told in news.items() if not told.open}
        state = self._state(causes, resolved)
        if causes != old.causes:
            number, causes = old.number + 1, _bounded(causes, wall)
            self._update(number=number, state=state, causes=causes, delivered=False, at=wall)
        record = self.record
        period = int((wall - record.at) / self._remind_s) if self._remind_s else 0
        self._sending = (record.at, period)
        # The sides of a partition count alike, so the number alone would not tell theirs apart.
        mark = short_hash(*sorted(record.causes.keys() & news or [str(period)]), length=6)
        return Message(
            id=f"{self.uid}-{record.number}-{mark}",
            state=state,
            node=self.node,
            at=record.at if news else wall,
            causes=tuple(self._present.values()),
            new=frozenset(news.keys() - resolved.keys()),
            resolved={id_: told for id_, told in resolved.items() if not told.update},
            updated=[told for told in resolved.values() if told.update],
        )

    def delivered(self, now: float) -> None:
        if not self.record.delivered:
            causes = {
                id_: evolve(told, pending=False)
                if told.open
                else NotifiedCause(relapses=told.relapses, resolved_at=told.resolved_at)
                for id_, told in self.record.causes.items()
            }
            self._update(causes=causes, delivered=True, error="")
        self._update(check_error="")
        self._reminded, self._failures = self._sending, 0
        self._news_at = self._retry_at = now + GAP_S

    def failed(self, error: str, now: float, rng: Random, retry_after_s: float = 0.0) -> None:
        """Schedule a retry. `record` changes only if the error is another one than before.

        A new cause shortens a long pause, unless the receiver has asked for that pause."""
        self._update(error=error, delivered=False)
        self._failures += 1
        delay_s = backoff_s(self._failures, RETRY_S, RETRY_MAX_S) * (1 - rng.random() / 4)
        asked_s = min(retry_after_s, RETRY_AFTER_MAX_S)
        self._retry_at = now + max(delay_s, asked_s)
        self._news_at = now + max(min(delay_s, GAP_S), asked_s)

    def reset_backoff(self) -> None:
        """End the pause before the next attempt, because the Notifier or its Secret has changed."""
        self._failures, self._news_at, self._retry_at = 0, -math.inf, -math.inf

    def note_heartbeat(self, error: str) -> None:
        self._update(heartbeat_error=error)

    def note_check(self, fingerprint: str, error: str) -> None:
        self._update(checked=fingerprint, check_error=error)

    def _update(self, **changes: object) -> None:
        changed = evolve(self.record, **changes)  # type: ignore[arg-type]
        if changed != self.record:
            self.record = changed.written_by(self.node)

    def _calm_time(self, id_: str, told: NotifiedCause) -> float:
        unknown = told.recurring and id_ not in self._observed
        earliest = self.started + RELEARN_S if unknown else self.started
        return max(self._seen.now + CALM_S[told.relapses], earliest)

    def _is_new(self, cause: Cause) -> bool:
        told = self.record.causes.get(cause.id)
        return told is None or not told.open or told.warning != (cause.state == WARNING)

    def _reminder_at(self) -> float:
        if not (self._present and self._remind_s):
            return math.inf
        at, every_s = self.record.at, self._remind_s
        since_s = self._seen.wall - at  # It is negative if one of the clocks was wrong.
        reminded = self._reminded[1] if self._reminded[0] == at else 0
        wait_s = every_s - since_s % every_s if int(since_s / every_s) == reminded else 0.0
        return max(self._seen.now + wait_s, self.started + min(RELEARN_S, every_s))

    def _next_causes(self) -> dict[str, NotifiedCause]:
        """Return the record's causes, with the news marked as pending."""
        causes, wall = dict(self.record.causes), self._seen.wall
        for id_, calm_at in self._calm_at.items():
            # A pending one cannot wait, because this message would count as having told it.
            if calm_at <= self._seen.now or causes[id_].pending:
                causes[id_] = evolve(causes[id_], resolved_at=wall, pending=True)
        for id_, cause in (self._waiting | self._present).items():
            if self._is_new(cause):
                was, relapses = causes.pop(id_, None), 0
                if was and was.resolved_at is not None and abs(wall - was.resolved_at) < RELAPSE_S:
                    relapses = min(was.relapses + 1, len(CALM_S) - 1)
                size = REASON_BYTES_MAX if cause.state == UPDATED else REASON_CHARS_MAX
                happened = told["happened"] if (told := of_project(cause)) else ""
                causes[id_] = NotifiedCause(
                    warning=cause.state == WARNING,
                    update=cause.state == UPDATED,
                    key=tuple(cause.key),
                    reason=cause.reason[:size].encode(errors="replace").decode(),
                    happened=happened[:size].encode(errors="replace").decode(),
                    recurring=cause.recurring,
                    relapses=relapses,
                    resolved_at=None if id_ in self._present else wall,
                    pending=True,
                )
        return causes

    def _state(self, causes: dict[str, NotifiedCause], resolved: dict[str, NotifiedCause]) -> str:
        """A cause that is away but not yet resolved counts, because its return is no news."""
        if any(told.open and not told.warning for told in causes.values()):
            return UNSETTLED
        if {told.update for told in resolved.values()} == {True}:
            return UPDATED
        ended = any(not (told.warning or told.update) for told in resolved.values())
        return WARNING if self._present and not ended else RESOLVED


def _concerns(cause: Cause, namespaces: Sequence[str]) -> bool:
    keys = (cause.key, *cause.affects)
    places = (key.name if key.kind == "Namespace" else key.namespace for key in keys)
    return not namespaces or any(place in namespaces for place in places)


def _bounded(causes: dict[str, NotifiedCause], wall: float) -> dict[str, NotifiedCause]:
    """Forget the resolved causes that can no longer relapse, and describe only the newest."""
    kept: dict[str, NotifiedCause] = {}
    described = resolved = 0
    for id_, told in sorted(causes.items(), key=lambda item: item[1].pending)[::-1]:
        if told.resolved_at is not None:
            resolved += 1
            expired = not told.pending and abs(wall - told.resolved_at) >= RELAPSE_S
            if expired or (resolved > RESOLVED_MAX and told.resolved_at != wall):
                continue
        described += bool(told.key)
        bare = evolve(told, key=(), reason="", happened="")
        kept[id_] = told if described <= DESCRIBED_MAX else bare
    return {id_: kept[id_] for id_ in causes if id_ in kept}
