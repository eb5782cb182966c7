"""Limits what finished pods hold on this node, however many of them there are.

The newest keep their containers, because a removal takes Podman as long as a creation, and most
pods are deleted soon. The others are retired: they lose all but their files on disk. Their workers
end too, once their results have arrived. Such a pod gets a worker again for its deletion, and when
a merge has undone its status. The next agent knows it by its record (`retired_record.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import trio

from edgek.api.kinds.pod_state import ended_at, is_deleting, is_final
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.pods import retired_record
from edgek.pods.dependencies import Dependencies
from edgek.pods.logs.origin import Origin, origin_of
from edgek.pods.retired_record import Record
from edgek.pods.worker import PodWorker

# Podman has 2,048 locks, and rewrites its list of containers at each creation. A pod counts as one
# container at least, for its worker.
CONTAINERS_MAX = 100
DELETIONS_MAX = 16  # at once, so that a deleted Job does not start thousands of workers


class _Kept(NamedTuple):
    ended_at: float
    containers: int


class FinishedPods:
    def __init__(self, deps: Dependencies, begin: Callable[[Record], None]) -> None:
        """`begin` starts the worker of a retired pod."""
        self._deps = deps
        self._begin = begin
        self._kept: dict[PodWorker, _Kept] = {}
        self._retired: dict[ObjectKey, Record] = {}  # Their pods are the cache's objects.
        self._awaiting_worker: dict[str, Record] = {}  # by uid
        self._with_worker: set[str] = set()  # the uids of those that have got one

    def keep(self, worker: PodWorker) -> None:
        """Count a pod that has finished, and retire the oldest beyond the limit."""
        state, kept = worker.state, self._kept
        containers = sum(not c.removed for c in state.observed.containers)
        kept[worker] = _Kept(ended_at(state.pod), max(1, containers))
        while sum(each.containers for each in kept.values()) > CONTAINERS_MAX:
            oldest = min(kept, key=lambda each: kept[each].ended_at)
            del kept[oldest]
            oldest.retire()

    def worker_ended(self, worker: PodWorker) -> None:
        self._kept.pop(worker, None)
        self._with_worker.discard(worker.state.uid)
        if worker.retirement.retired is not None:
            self.follow(worker.retirement.retired, worker.state.origin)
        self.begin_workers()

    def follow(self, pod: Pod, origin: Origin | None = None) -> None:
        """Wait for the deletion of a finished pod that has no worker."""
        if pod.metadata.uid in self._awaiting_worker:
            return
        if known := self._find(pod):
            origin = known.origin
        origin = origin or origin_of(pod, (), self._deps.snapshot)
        self._retired[pod.key] = Record(self._deps.cluster, origin, pod)
        self.changed(pod.key)

    def changed(self, key: ObjectKey) -> None:
        retired = self._retired.get(key)
        if retired is not None and self._needs_worker(retired):
            self._queue(self._retired.pop(key))

    def is_retired(self, pod: Pod) -> bool:
        """Return whether the pod has finished and has no worker, whatever its status says now."""
        return self._find(pod) is not None or pod.metadata.uid in self._awaiting_worker

    def record_of(self, uid: str) -> Record | None:
        record = retired_record.read(self._deps.config, uid)
        return record if record is not None and record.cluster == self._deps.cluster else None

    def as_recorded(self, pod: Pod) -> Pod:
        """Return the stored pod with its recorded status, if a merge has undone that."""
        record = None if is_final(pod) else self.record_of(pod.metadata.uid or "")
        return pod if record is None else record.applied_to(pod)

    def take_over(self, record: Record) -> None:
        """Delete a pod whose containers an earlier agent removed, if it is not this node's now."""
        if self._is_gone(record.pod):
            self._queue(record)

    async def add_record(self, pod: Pod) -> None:
        """Record a finished pod that has lost its containers in another way, such as eviction."""
        if record := self._find(pod):
            with suppress(OSError):  # The next agent tries again.
                await trio.to_thread.run_sync(retired_record.write, self._deps.config, record)

    def _find(self, pod: Pod) -> Record | None:
        known = self._retired.get(pod.key)
        return known if known is not None and known.pod.metadata.uid == pod.metadata.uid else None

    def _stored(self, pod: Pod) -> Pod | None:
        found = self._deps.snapshot.find(pod.key)
        return found if isinstance(found, Pod) and found.metadata.uid == pod.metadata.uid else None

    def _is_gone(self, pod: Pod) -> bool:
        if (stored := self._stored(pod)) is not None:
            return stored.spec.node_name not in (None, "", self._deps.config.node_name)
        return self._deps.store.tombstoned(pod.metadata.uid or "")

    def _needs_worker(self, retired: Record) -> bool:
        stored = self._stored(retired.pod)
        has_changed = stored is not None and (is_deleting(stored) or retired.is_undone(stored))
        return has_changed or self._is_gone(retired.pod)

    def _queue(self, retired: Record) -> None:
        self._awaiting_worker[retired.pod.metadata.uid or ""] = retired
        self.begin_workers()

    def begin_workers(self) -> None:
        """The latest goes first, so that a pod whose name is needed does not wait for a Job's."""
        if self._deps.snapshot.presence.behind:
            return
        while self._awaiting_worker and len(self._with_worker) < DELETIONS_MAX:
            uid, retired = self._awaiting_worker.popitem()
            self._with_worker.add(uid)
            self._begin(retired)
