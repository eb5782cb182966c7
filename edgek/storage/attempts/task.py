"""Carries out the steps of `updates/steps.py` for the pods that ask whether they may run.

It remembers nothing but its back-off. After a restart the pods ask again, and a step is repeated.
"""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

import trio
from attrs import evolve

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Service
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.pod import Pod
from edgek.cluster.store.api import Write
from edgek.controllers.policies import on_partition
from edgek.errors import Conflict, EdgekError, NotFound
from edgek.projects.updates import steps
from edgek.projects.updates.steps import Do, VolumeStep
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle
from edgek.storage.volumes.mover import with_hint
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.backoff import backoff_s

log = logging.getLogger(__name__)

RETRY_S, RETRY_MAX_S = 5.0, 300.0  # A snapshot that fails late has stopped the old pod each time.


class Updates:
    """Takes and restores the snapshots of this node's workloads that update outside a group."""

    def __init__(self, context: Context, volumes: NodeVolumes) -> None:
        self._context = context
        self._volumes = volumes
        self._send, self._due = trio.open_memory_channel[tuple[Pod, VolumeStep]](math.inf)
        self._busy = set[str]()  # names of volumes
        self._failures = Counter[tuple[str, Do]]()  # in a row, by the name of the first volume
        self._resting = set[tuple[str, Do]]()

    def obstacle(self, pod: Pod, found: Obstacle) -> Obstacle:
        """Add to `found` what keeps the pod from running, and queue the step that resolves it."""
        snapshot = self._context.snapshot
        if (step := steps.next_step(pod, snapshot)) is None:
            return found
        names = [item.volume.key.name for item in step.items]
        # Other nodes may have promoted a replica, which a restore here would compete with.
        is_apart = snapshot.presence.cut_off is not None and on_partition(pod, snapshot) != "run"
        is_free = names and self._busy.isdisjoint(names) and not snapshot.presence.behind
        is_due = is_free and (names[0], step.do) not in self._resting and self._refreshed(pod, step)
        if is_due and not (step.do is Do.RESTORE and (found.unheard or is_apart)):
            self._busy.update(names)
            self._send.send_nowait((pod, step))
        if not step.why or found.message:
            return found
        why = next((item.marks.problem for item in step.items if item.marks.problem), step.why)
        stop = found.stop
        if not stop and step.do is Do.RESTORE:
            stop = why
        return evolve(found, message=why, facts=step.facts, switching=True, stop=stop)

    async def run(self) -> None:
        """Carry out each step that `obstacle` queues, until cancelled."""
        await self._context.pods.adopted.wait()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_workloads)
            async for pod, step in self._due:
                nursery.start_soon(self._try, pod, step)

    async def _follow_workloads(self) -> None:
        """Wake the pods whenever a workload, a policy or a Service changes."""
        kinds = (Deployment, ReplicaSet, StatefulSet, ControllerRevision, WorkloadPolicy, Service)
        with self._context.cache.changes(kinds) as changes:
            while True:
                self._context.pods.wake()
                await changes.wait()

    async def _try(self, pod: Pod, step: VolumeStep) -> None:
        """Carry out the step and wake the pods. After a failure, report it and back off."""
        key = (step.items[0].volume.key.name, step.do)
        try:
            await self._do(pod, step)
            del self._failures[key]
        except (EdgekError, OSError) as error:
            self._failures[key] += 1
            self._resting.add(key)
            await self._report(pod, step, error)
        self._busy.difference_update(item.volume.key.name for item in step.items)
        self._context.pods.wake()
        if key in self._resting:
            await trio.sleep(backoff_s(self._failures[key], RETRY_S, RETRY_MAX_S))
            self._resting.remove(key)
            self._context.pods.wake()

    async def _do(self, pod: Pod, step: VolumeStep) -> None:
        """Annotate the volumes, or take, restore or remove their snapshots, as the step says."""
        snapshots = self._volumes.snapshots
        volumes = [item.volume for item in step.items]
        names = {i.volume.claim_uid(): i.taken.name for i in step.items if i.taken}
        what = f"the snapshot {', '.join(dict.fromkeys(names.values()))} of {_claims(step)}"

        def restored(successors: Sequence[PersistentVolume]) -> Sequence[Write]:
            return steps.record_restore(step, successors, self._context.snapshot, time.time())

        def snapshotted() -> Sequence[Write]:
            """Return the commit that records the snapshots. Raises Conflict if they are not due."""
            if (latest := self._refreshed(pod, step)) is None:
                raise Conflict("the update has changed meanwhile")
            return steps.record_snapshots(latest, pod, time.time())

        if step.do is Do.NOTE:
            await self._record(pod, step, "")
        elif step.do is Do.SNAPSHOT:
            await self._volumes.room.require_for_update(volumes)
            await snapshots.take_stopped(volumes, names, snapshotted)
            self._context.emit(step.workload or pod, "Normal", "SnapshotTaken", f"Took {what}")
        elif step.do is Do.RESTORE:
            await self._volumes.room.free_for_rollback(volumes)
            await self._volumes.replacement.restore_all(volumes, names, restored)
            message = f"Restored {what}; the data that it replaced is in the trash"
            self._context.emit(step.workload or pod, "Normal", "DataRestored", message)
        else:
            for item in step.items:
                assert item.taken is not None
                with suppress(NotFound):
                    await snapshots.remove(item.volume.claim_uid(), item.taken.name)

    def _refreshed(self, pod: Pod, step: VolumeStep) -> VolumeStep | None:
        """Return the step with the volumes as they are stored now, if it is still due."""
        stored = self._context.snapshot.find(pod.key)
        if not isinstance(stored, Pod) or stored.metadata.uid != pod.metadata.uid:
            return None
        latest = steps.next_step(stored, self._context.snapshot)
        return latest if latest is not None and _key(latest) == _key(step) else None

    async def _record(self, pod: Pod, step: VolumeStep, problem: str) -> None:
        """Annotate the volumes with the step's state and the problem, if the step is still due."""

        def writes() -> Sequence[Write]:
            latest = self._refreshed(pod, step)
            return steps.record_marks(latest, problem) if latest is not None else ()

        await commit(self._context, writes)

    async def _report(self, pod: Pod, step: VolumeStep, error: EdgekError | OSError) -> None:
        """Log a failed step. A failed snapshot or restore is also recorded and gets an Event."""
        text = f"cannot {step.do.value} of {_claims(step)}: {with_hint(error)}"
        log.warning("volumes.update_step_failed pod=%s error=%s", pod.key, text)
        if step.do in (Do.SNAPSHOT, Do.RESTORE) and self._refreshed(pod, step):
            self._context.emit(step.workload or pod, "Warning", "UpdateWaits", text)
            with suppress(EdgekError):  # The store's disk may be the full one.
                await self._record(pod, step, f"the update waits: {text}")


def _key(step: VolumeStep) -> object:
    """Return the action, volumes and snapshot names of a step, to compare it with another step."""
    return step.do, [(item.volume.key, item.taken and item.taken.name) for item in step.items]


def _claims(step: VolumeStep) -> str:
    """Name the step's claims for a message."""
    names = dict.fromkeys(item.claim for item in step.items)
    noun = "claims" if len(names) > 1 else "claim"
    return f"the {noun} {', '.join(names)}"
