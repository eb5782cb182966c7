"""Runs each Notifier's decision, and sends what is due on the node that owns the Notifier.

It sleeps until a cause appears or ends, a Notifier or its Secret changes, or a message is due.
"""

from __future__ import annotations

import logging
import math
import random
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress

import trio
from attrs import define, field

from edgek.api.core import Secret
from edgek.api.kinds.notifier import Notifier, NotifierSpec
from edgek.api.meta import Object
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored import offers
from edgek.api.workload import Workload
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store
from edgek.controllers.settled import SETTLING, Summary
from edgek.errors import EdgekError
from edgek.status.explain.causes import Cause
from edgek.status.notifications import messages, record, sending, status
from edgek.status.notifications.decision import Decider, Moment
from edgek.status.notifications.receiver import (
    NotDelivered,
    Receiver,
    UnusableSecret,
    fingerprint,
    heartbeat_of,
    receiver_of,
)

log = logging.getLogger(__name__)

COLLECT_S = 0.1  # Changes are collected for this long, so a burst is judged once.
RECHECK_S = 2.0  # for what no event announces, such as a new owner while a message is due
REST_FACTOR = 100  # Such a check is followed by a pause at least this many times as long.
SPREAD_S = 30.0  # No event announces that a known cause has spread to a selected namespace.
CHANGE_S = 5.0  # Nor does one announce that an object is no longer Settling.
STORE_RETRY_S = 30.0
HEARTBEAT_S = 60.0
MISSED_MAX = 3  # After this many failed heartbeats in a row, the Notifier is Unsettled.
CHECK_AFTER_S = (0, 5, 30, 120, 600)  # A receiver may be installed together with its Notifier.


@define
class _Entry:
    decider: Decider
    route: tuple[NotifierSpec, Receiver] | None = None
    busy: bool = False
    store_at: float = -math.inf  # when a record that the store refused is tried again
    reached: tuple[str, set[str]] = ("", set())  # a message's id, and the mailboxes that have it
    checking: str = ""  # the fingerprint of the receiver that this node began to check last
    heartbeat: tuple[Receiver, float] | None = None  # with its interval
    beating: trio.CancelScope = field(factory=trio.CancelScope)


class Sender:
    """`summary` judges the cluster, and `started` is when this agent's history began."""

    def __init__(
        self,
        cache: Cache,
        store: Store,
        node: str,
        summary: Callable[[], Awaitable[Summary]],
        clock: Callable[[], float],
        started: float,
    ) -> None:
        self._cache, self._store, self._node = cache, store, node
        self._summary, self._clock, self._started = summary, clock, started
        self._entries: dict[str, _Entry] = {}  # by uid
        self._announced: set[str] = set()  # the causes that the monitor has named last
        self._overdue: list[Notifier] = []  # those whose owner, another node, should be sending
        self._wake = trio.Event()
        self._rng = random.Random()
        cache.observe(self._observe)

    def turned(self, summary: Summary) -> None:
        """Call this when a cause appears or ends."""
        self._announced = summary.alarms()
        self._wake.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(COLLECT_S)
                self._wake, self._overdue = trio.Event(), []
                try:
                    wake_at = await self._step(nursery)
                except Exception:  # A bug in one kind's verdict must not stop the agent.
                    log.exception("notifier.bug")
                    wake_at = trio.current_time() + STORE_RETRY_S
                with trio.move_on_at(wake_at):
                    await self._wait()

    async def _wait(self) -> None:
        """No event announces a new owner, so this looks for one while a message is overdue."""
        while not self._wake.is_set() and not any(map(self._cache.snapshot.owns, self._overdue)):
            with trio.move_on_after(RECHECK_S if self._overdue else math.inf):
                await self._wake.wait()

    def _observe(self, obj: Object, prev: Object | None) -> None:
        is_updated = isinstance(obj, Workload) and _updates(obj) > _updates(prev)
        if (
            is_updated
            or isinstance(obj, Notifier)
            or (isinstance(obj, Secret) and any(status.users(obj, self._cache.snapshot)))
        ):
            self._wake.set()

    async def _step(self, nursery: trio.Nursery) -> float:
        """Start what is due, and return when to look again."""
        began, is_needed = trio.current_time(), self._cache.snapshot.has(Notifier)
        summary = await self._summary() if is_needed else None
        now = trio.current_time()
        notifiers = {each.metadata.uid or "": each for each in self._cache.snapshot.list(Notifier)}
        for uid in self._entries.keys() - notifiers.keys():
            self._entries[uid].checking = ""
            self._entries.pop(uid).beating.cancel()
        if not notifiers or summary is None:
            return math.inf
        for uid, notifier in notifiers.items():
            entry = self._entries.setdefault(uid, _Entry(Decider(self._node, uid, self._started)))
            self._keep_beating(notifier, entry, nursery)
        rest_s = REST_FACTOR * (now - began)
        causes = [*map(self._for_sending, summary.causes), *self._news()]
        wake_at = min(
            self._attend(notifier, self._entries[uid], causes, nursery)
            for uid, notifier in notifiers.items()
        )
        if self._announced != summary.alarms():  # The monitor may never see what was seen here.
            return min(wake_at, now + max(RECHECK_S, min(rest_s, SPREAD_S)))
        if any(entry.decider.awaits_a_change() for entry in self._entries.values()):
            return min(wake_at, now + max(CHANGE_S, min(rest_s, SPREAD_S)))
        if self._announced and any(each.spec.namespaces for each in notifiers.values()):
            return min(wake_at, now + SPREAD_S)
        return wake_at

    def _for_sending(self, cause: Cause) -> Cause:
        if cause.state == SETTLING:  # It is never sent.
            return cause
        from edgek.status.words import outgoing  # Other agents do not need its memory.

        return outgoing.for_sending(cause, self._cache.snapshot, self._clock())

    def _news(self) -> Iterable[Cause]:
        if not any(each.follows_tags() for each in self._cache.snapshot.list(WorkloadPolicy)):
            return ()
        from edgek.status.notifications import updates

        return updates.news(self._cache.snapshot, self._clock())

    def _attend(
        self, notifier: Notifier, entry: _Entry, causes: Sequence[Cause], nursery: trio.Nursery
    ) -> float:
        snapshot, now = self._cache.snapshot, trio.current_time()
        if entry.busy:
            return math.inf
        decider, stored, owner = entry.decider, record.read(notifier), snapshot.owns(notifier)
        decider.see(notifier.spec, stored, causes, Moment(now, self._clock()), owner)
        try:
            route = notifier.spec, receiver_of(notifier, snapshot)
        except UnusableSecret:  # Its status says so.
            route = None
        if route != entry.route:
            entry.route = route
            decider.reset_backoff()
        mark = fingerprint(notifier, route[1], snapshot) if route and owner else ""
        if route and mark not in ("", entry.checking, decider.record.checked):
            entry.checking = mark
            if decider.record.number and not decider.record.checked:  # Its messages have tried it.
                decider.note_check(mark, "")
            else:
                nursery.start_soon(self._check, entry, mark, *route)
        due = decider.due() if route else math.inf
        store_at = math.inf if stored.includes(decider.record) else entry.store_at
        sends = owner and due <= now
        if sends or store_at <= now:
            entry.busy = True
            nursery.start_soon(self._work, notifier, entry, decider.begin() if sends else None)
            return math.inf
        if due <= now:
            self._overdue.append(notifier)
        return min(due if due > now else math.inf, store_at)

    async def _check(self, entry: _Entry, mark: str, spec: NotifierSpec, to: Receiver) -> None:
        """Try a new or changed receiver once, and a few times more if its server may be down."""
        for pause_s in CHECK_AFTER_S:
            await trio.sleep(pause_s)
            if entry.checking != mark or (pause_s and not entry.decider.record.check_error):
                return
            error, is_final = "", True
            try:
                await sending.check(spec, to)
            except NotDelivered as refusal:
                error, is_final = refusal.message, 0 < refusal.answer < 500
            if entry.checking == mark:
                entry.decider.note_check(mark, error)
                self._wake.set()
            if is_final:
                return

    def _keep_beating(self, notifier: Notifier, entry: _Entry, nursery: trio.Nursery) -> None:
        wanted, spec = None, notifier.spec.heartbeat
        with suppress(UnusableSecret):  # Its status says so.
            if spec and (receiver := heartbeat_of(notifier, self._cache.snapshot)):
                wanted = receiver, spec.interval.seconds if spec.interval else HEARTBEAT_S
        if wanted != entry.heartbeat:
            entry.beating.cancel()
            entry.heartbeat, entry.beating = wanted, trio.CancelScope()
            if wanted:
                nursery.start_soon(self._beat, notifier, entry.decider, entry.beating, *wanted)

    async def _beat(
        self,
        notifier: Notifier,
        decider: Decider,
        scope: trio.CancelScope,
        receiver: Receiver,
        interval_s: float,
    ) -> None:
        """A call is neither recorded nor logged. Only a lasting failure is, once, and its end."""
        failures = 0
        with scope:
            while True:
                next_at = trio.current_time() + interval_s
                if self._cache.snapshot.owns(notifier):
                    try:
                        await sending.beat(receiver)
                        failures, error = 0, ""
                    except NotDelivered as refusal:
                        failures, error = failures + 1, refusal.message
                    if failures in (0, MISSED_MAX) and error != decider.record.heartbeat_error:
                        decider.note_heartbeat(error)
                        self._wake.set()
                else:
                    failures = 0
                await trio.sleep_until(next_at)

    async def _work(
        self, notifier: Notifier, entry: _Entry, message: messages.Message | None
    ) -> None:
        await self._save(notifier, entry)
        if message is not None:
            await self._send(notifier, entry, message)
            await self._save(notifier, entry)
        entry.busy = False
        self._wake.set()

    async def _send(self, notifier: Notifier, entry: _Entry, message: messages.Message) -> None:
        assert entry.route is not None
        if entry.reached[0] != message.id:
            entry.reached = message.id, set()
        try:
            await sending.send(*entry.route, message, entry.reached[1])
        except NotDelivered as error:
            if error.message != entry.decider.record.error:
                log.warning("notifier.failed key=%s error=%s", notifier.key, error.message)
            entry.decider.failed(error.message, trio.current_time(), self._rng, error.retry_after_s)
        else:
            log.info("notifier.sent key=%s state=%s", notifier.key, message.state)
            entry.decider.delivered(trio.current_time())

    async def _save(self, notifier: Notifier, entry: _Entry) -> None:
        """A store that refuses the record does not hold the message back: a full disk is news.

        If the agent restarts before the record is stored, it sends that message again."""
        current, mine = self._cache.snapshot.find(notifier.key), entry.decider.record
        if not isinstance(current, Notifier) or current.metadata.uid != notifier.metadata.uid:
            return
        if record.read(current).includes(mine):
            return
        try:
            (written,) = await self._store.commit(record.write(current, mine, self._node))
        except EdgekError as error:
            log.warning("notifier.unrecorded key=%s error=%s", notifier.key, error)
            entry.store_at = trio.current_time() + STORE_RETRY_S
        else:
            await self._cache.wait_revision(written.revision)


def _updates(obj: Object | None) -> float:
    """Return when its images were last updated."""
    entries = offers.known(obj).values() if isinstance(obj, Workload) else ()
    return max((it.since for it in entries if it.state == offers.UPDATED), default=0.0)
