"""Writes one pod's status to the store when it changes.

Changes that controllers act on (the phase, readiness, a container starting or exiting) are
committed at once. Waiting reasons are delayed briefly, because a normal start passes through
several. Only a pod's end is synced to disk, so that a finished pod does not run again after a
restart.
"""

from __future__ import annotations

import logging

import trio

from edgek.api.codec import unstructure_part
from edgek.api.kinds.pod import HEALTHY, PORTS_FREE, PORTS_OPEN
from edgek.api.kinds.pod_state import EVICTED, LEASED
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.pod import ContainerState, PodStatus
from edgek.api.results import COPIED
from edgek.cluster.store.api import PutStatus, Store
from edgek.errors import Conflict, EdgekError, NotFound

log = logging.getLogger(__name__)

# How long a status that only says "starting" is delayed. A start takes 0.2 s, and ten at once about
# 2 s, so a pod that starts normally causes a single write and wakes the controllers once.
GATHER_S = 2.0
STARTING = frozenset({"ContainerCreating", "PodInitializing"})
RETRY_S = 1.0  # after a failed commit; the pod keeps running meanwhile


class StatusWriter:
    def __init__(self, key: ObjectKey, uid: str, store: Store) -> None:
        self._key = key
        self._uid = uid
        self._store = store
        self.latest: PodStatus | None = None
        self._committed: PodStatus | None = None
        self._due = float("inf")
        self._changed = trio.Event()
        self._has_committed = trio.lowlevel.ParkingLot()

    def publish(self, status: PodStatus) -> None:
        if status == self.latest:
            return
        urgent = self.latest is None or _matters(status) != _matters(self.latest)
        self.latest = status
        now = trio.current_time()
        self._due = min(self._due, now if urgent and _is_past_starting(status) else now + GATHER_S)
        self._changed.set()

    def compare(self, stored: PodStatus) -> None:
        """Schedule a rewrite if the stored status differs from the last one committed, as happens
        when a concurrent creation of the same pod is merged. If `stored` was only stale, the
        rewrite changes nothing."""
        if self._committed is not None and stored != self._committed == self.latest:
            self._committed = None
            self._due = min(self._due, trio.current_time() + GATHER_S)
            self._changed.set()

    async def wait_committed(self) -> None:
        """Wait until the latest status is stored."""
        while self.latest != self._committed:
            await self._has_committed.park()

    async def run(self) -> None:
        """Commit published statuses until cancelled."""
        while True:
            self._changed = trio.Event()
            with trio.move_on_at(self._due):
                await self._changed.wait()
            if self.latest is None or trio.current_time() < self._due:
                continue
            self._due = float("inf")
            if self.latest != self._committed:
                await self._commit(self.latest)
            self._has_committed.unpark_all()

    async def _commit(self, status: PodStatus) -> None:
        # An evicted pod's status is not synced, because the disk may be full.
        has_ended = status.phase in ("Succeeded", "Failed") and status.reason != EVICTED
        copied = get_condition(status.conditions, COPIED)
        is_recorded = bool(copied and copied.facts and copied.facts.get("reason") != EVICTED)
        durable = has_ended or is_recorded
        put = PutStatus(self._key, unstructure_part(status), uid=self._uid, durable=durable)
        try:
            await self._store.commit([put])
        except NotFound, Conflict:
            log.debug("podman.status_of_gone_pod pod=%s", self._key)
        except EdgekError as error:
            log.warning("podman.status_not_written pod=%s error=%s", self._key, error)
            self._due = trio.current_time() + RETRY_S
            return
        self._committed = status


def _matters(status: PodStatus) -> object:
    """Return the parts of the status that controllers and waiting clients act on."""
    ready = get_condition(status.conditions, "Ready")
    states = tuple(
        (c.name, _kind(c.state), c.restart_count, c.ready) for c in status.every_container
    )
    leased = get_condition(status.conditions, LEASED) is not None
    told = [get_condition(status.conditions, type_) for type_ in (PORTS_OPEN, PORTS_FREE, COPIED)]
    sick = get_condition(status.conditions, HEALTHY) is not None
    return status.phase, ready.status if ready is not None else "", leased, states, told, sick


def _is_past_starting(status: PodStatus) -> bool:
    """Return whether the status says more than that the pod is starting."""
    every = status.every_container
    return status.phase != "Pending" or any(
        c.state.waiting is None
        or c.last_state.terminated is not None
        or c.state.waiting.reason not in STARTING
        for c in every
    )


def _kind(state: ContainerState) -> str:
    if state.running is not None:
        return "running"
    if state.terminated is not None:
        return "terminated"
    return (state.waiting.reason or "") if state.waiting is not None else ""
