"""Limits what finished pods hold on this node, however many of them there are.

The newest keep their containers, because a removal takes Podman as long as a creation, and most
pods are deleted soon. The others are retired: they lose all but their files on disk. Their workers
end too, once their results have arrived. Such a pod gets a worker again for its deletion.

Nothing is recorded. A retired pod is one whose status is final, and that Podman does not list.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import trio

from edgek.api.kinds.pod_state import ended_at, is_deleting, is_final
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.pods.dependencies import Dependencies
from edgek.pods.logs.origin import Origin, origin_of
from edgek.pods.reporting.status_writer import StatusWriter
from edgek.pods.worker import PodWorker

# Podman has 2,048 locks, and rewrites its list of containers at each creation. A pod counts as one
# container at least, for its worker.
CONTAINERS_MAX = 100
DELETIONS_MAX = 16  # at once, so that a deleted Job does not start thousands of workers


class _Kept(NamedTuple):
    ended_at: float
    containers: int


class _Retired(NamedTuple):
    pod: Pod
    origin: Origin | None  # Its owners may be gone when it is deleted.


class FinishedPods:
    def __init__(
        self, deps: Dependencies, nursery: trio.Nursery, begin: Callable[[Pod, Origin | None], None]
    ) -> None:
        """`begin` starts the worker of a retired pod."""
        self._deps = deps
        self._nursery = nursery
        self._begin = begin
        self._kept: dict[PodWorker, _Kept] = {}
        self._retired: dict[ObjectKey, _Retired] = {}
        self._awaiting_deletion: dict[str, _Retired] = {}  # by uid; each needs a worker
        self._deleting: set[str] = set()  # the uids of those that have got one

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
        self._deleting.discard(worker.state.uid)
        if worker.retirement.retired is not None:
            self.follow(worker.retirement.retired, worker.state.origin)
        self.begin_deletions()

    def follow(self, pod: Pod, origin: Origin | None = None) -> None:
        """Wait for the deletion of a finished pod that has no worker."""
        if pod.metadata.uid in self._awaiting_deletion:
            return
        known = self._retired.get(pod.key)
        if known is not None and known.pod.metadata.uid == pod.metadata.uid:
            origin = known.origin
        self._retired[pod.key] = _Retired(pod, origin or origin_of(pod, (), self._deps.snapshot))
        self.changed(pod.key)

    def changed(self, key: ObjectKey) -> None:
        retired = self._retired.get(key)
        if retired is None:
            return
        if self._must_go(retired.pod):
            self._awaiting_deletion[retired.pod.metadata.uid or ""] = self._retired.pop(key)
            self.begin_deletions()
            return
        found = self._deps.snapshot.find(key)
        if isinstance(found, Pod) and self.is_retired(found) and not is_final(found):
            self._nursery.start_soon(self._restore_status, retired.pod)

    def is_retired(self, pod: Pod) -> bool:
        """Return whether the pod has finished and has no worker, whatever its status says now."""
        known, uid = self._retired.get(pod.key), pod.metadata.uid
        return uid in self._awaiting_deletion or (
            known is not None and known.pod.metadata.uid == uid
        )

    async def _restore_status(self, pod: Pod) -> None:
        """Store the final status again, after a merge has undone it."""
        writer = StatusWriter(pod.key, pod.metadata.uid or "", self._deps.store)
        writer.publish(pod.status)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(writer.run)
            await writer.wait_committed()
            nursery.cancel_scope.cancel()

    def _must_go(self, pod: Pod) -> bool:
        found, uid = self._deps.snapshot.find(pod.key), pod.metadata.uid or ""
        if isinstance(found, Pod) and found.metadata.uid == uid:
            return is_deleting(found) or found.spec.node_name != self._deps.config.node_name
        return self._deps.store.tombstoned(uid)

    def begin_deletions(self) -> None:
        """The latest goes first, so that a pod whose name is needed does not wait for a Job's."""
        if self._deps.snapshot.presence.behind:
            return
        while self._awaiting_deletion and len(self._deleting) < DELETIONS_MAX:
            uid, retired = self._awaiting_deletion.popitem()
            self._deleting.add(uid)
            self._begin(retired.pod, retired.origin)
