"""Takes and restores the snapshots of a group's claims on this node, all of them in one commit.

It remembers nothing but its failures, so after a restart it repeats the step that is due.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count

import trio

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Node
from edgek.api.groups import PROBATION, REVERTING, STOPPING, Group
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.updates import group_of
from edgek.cache.snapshot import Snapshot
from edgek.cache.update_marks import Marks, Taken
from edgek.classes import evolve, field, frozen
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import switch
from edgek.controllers.storage.losses import Gap
from edgek.errors import Conflict, EdgekError, NotFound
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle
from edgek.storage.volumes.mover import with_hint
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.store.api import Write
from edgek.updates import group_pods, groups
from edgek.util.backoff import backoff_s

log = logging.getLogger(__name__)

RETRY_S, RETRY_MAX_S = 2.0, 120.0
_KINDS = (
    Deployment,
    ReplicaSet,
    StatefulSet,
    DaemonSet,
    ControllerRevision,
    WorkloadPolicy,
    PersistentVolume,
    Node,
)


@frozen
class Step:
    """Its phase says what to do: take snapshots, remove surplus ones, or restore."""

    group: Group
    names: tuple[str, ...]  # of the volumes
    volumes: dict[str, PersistentVolume] = field(eq=False)  # by claim
    subject: Object = field(eq=False)  # of its Events


def step_of(namespace: str, policy: str, node: str, snapshot: Snapshot) -> Step | None:
    attempt = groups.recorded(namespace, policy, snapshot)
    if attempt is None or not (attempt.is_whole and attempt.group.is_led):
        return None
    group = attempt.group

    def is_due(volume: PersistentVolume) -> bool:
        if group.phase == PROBATION:
            return len(groups.marks_of(volume, group).snapshots) > group.keep
        return group.phase == (REVERTING if groups.is_saved(volume, group) else STOPPING)

    due = {n: v for n, v in attempt.volumes(snapshot).items() if v.node() == node and is_due(v)}
    subject = (attempt.changed() or attempt.parts)[0].workload
    return Step(group, tuple(v.key.name for v in due.values()), due, subject) if due else None


class Groups:
    def __init__(self, context: Context, volumes: Callable[[], NodeVolumes]) -> None:
        self._context, self._volumes = context, volumes
        self._busy = set[tuple[str, str]]()  # namespaces and policies

    def obstacle(self, pod: Pod, top: Object, found: Obstacle) -> Obstacle:
        why, stops = group_pods.why_held(pod, top, self._context.snapshot)
        stop = found.stop or why * stops
        return (
            evolve(found, message=found.message or why, switching=True, stop=stop) if why else found
        )

    async def run(self) -> None:
        context = self._context
        await context.pods.adopted.wait()
        async with trio.open_nursery() as nursery:
            with context.cache.changes(_KINDS) as changes:
                while True:
                    context.pods.wake()
                    for each in groups.workloads(None, context.snapshot):
                        group = group_of(each)
                        key = each.key.namespace, group.policy if group else ""
                        if group and group.is_led and key not in self._busy and self._step(key):
                            self._busy.add(key)
                            nursery.start_soon(self._work, key)
                    await changes.wait()

    def _step(self, key: tuple[str, str]) -> Step | None:
        return step_of(*key, self._context.config.node_name, self._context.snapshot)

    async def _next_step(self, key: tuple[str, str]) -> Step | None:
        await self._context.cache.wait_current()
        return self._step(key)

    async def _work(self, key: tuple[str, str]) -> None:
        failures, last = count(1), None
        while step := await self._next_step(key):
            failures, last = failures if step == last else count(1), step
            try:
                await self._do(key, step)
            except (EdgekError, OSError) as error:
                if (failed := next(failures)) > 1:  # Another operation may have been in the way.
                    await self._report(key, step, error)
                with trio.move_on_after(backoff_s(failed, RETRY_S, RETRY_MAX_S)):
                    with self._context.cache.changes(_KINDS) as changes:
                        while self._step(key) == step:
                            await changes.wait()
        self._busy.remove(key)

    async def _do(self, key: tuple[str, str], step: Step) -> None:
        context, group, volumes = self._context, step.group, [*step.volumes.values()]
        snapshots, copies = self._volumes().snapshots, self._volumes().copies
        told = f"the snapshot {group.snapshot} of {', '.join(step.volumes)}"

        def snapshotted() -> Sequence[Write]:
            if (latest := self._step(key)) is None or latest != step:
                raise Conflict("the update has changed meanwhile")
            pairs = ((v, _with_snapshot(v, group, time.time())) for v in latest.volumes.values())
            return [write for old, new in pairs for write in edit(old, new, expected=True)]

        async def fill(new: PersistentVolume) -> None:
            async with snapshots.opened(new.claim_uid(), group.snapshot) as copy:
                await copies.activate(copy.name, new, keep=True, trashes=True)

        if group.phase == STOPPING:
            names = {volume.claim_uid(): group.snapshot for volume in volumes}
            await snapshots.take_stopped(volumes, names, snapshotted)
            context.emit(step.subject, "Normal", "SnapshotTaken", f"Took {told}")
        elif group.phase == PROBATION:
            for volume in volumes:
                for taken in groups.marks_of(volume, group).snapshots[: -group.keep]:
                    with suppress(NotFound):
                        await snapshots.remove(volume.claim_uid(), taken.name)
            if self._step(key) == step:
                raise Conflict("an old snapshot is in use")
        elif _may_be_promoted(key[0], context.snapshot):
            await trio.sleep(RETRY_S)
        else:
            await snapshots.replace_all(
                volumes, fill, lambda new: _restored(step, new, context.snapshot, time.time())
            )
            message = f"Restored {told}; the data that it replaced is in the trash"
            context.emit(step.subject, "Normal", "DataRestored", message)

    async def _report(self, key: tuple[str, str], step: Step, error: EdgekError | OSError) -> None:
        group, verb = step.group, {STOPPING: "take", REVERTING: "restore"}.get(step.group.phase)
        text = (
            f"cannot {verb or 'remove'} a snapshot of {', '.join(step.volumes)}: {with_hint(error)}"
        )
        log.warning("volumes.group_step_failed policy=%s error=%s", "/".join(key), text)

        def writes() -> Sequence[Write]:
            latest, problem = self._step(key), f"{group.snapshot} {group.phase}: {text}"
            found = latest.volumes.values() if verb and latest and latest == step else ()
            pairs = ((v, evolve(groups.marks_of(v, group), problem=problem)) for v in found)
            return [
                w for v, marks in pairs for w in edit(v, _marked(v, group, marks), expected=True)
            ]

        with suppress(EdgekError):  # The store's disk may be the full one.
            await self._volumes().snapshots.commit(writes)


def _may_be_promoted(namespace: str, snapshot: Snapshot) -> bool:
    """Return whether unheard nodes may use a replica, which a restore would compete with."""
    presence = snapshot.presence
    is_apart = presence.cut_off or presence.unheard or presence.starting or presence.back
    return bool(is_apart and snapshot.list(VolumeReplica, namespace))


def _with_snapshot(volume: PersistentVolume, group: Group, now: float) -> PersistentVolume:
    marks, taken = (
        groups.marks_of(volume, group),
        Taken(name=group.snapshot, epoch=volume.epoch(), at=now, attempt=1),
    )
    earlier = (each for each in marks.snapshots if each.name != taken.name)
    return _marked(volume, group, evolve(marks, snapshots=(*earlier, taken), problem=""))


def _restored(
    step: Step, successors: Sequence[PersistentVolume], snapshot: Snapshot, now: float
) -> Sequence[Write]:
    """The members are each other's clients, so what is replaced stays until it is dismissed."""
    marked, since = [], now
    for old, new in zip(step.volumes.values(), successors, strict=True):
        marks, taken = groups.marks_of(old, step.group), groups.taken_of(old, step.group)
        since = min(since, taken.at if taken else now)
        spent = tuple(evolve(each, attempt=0) for each in marks.snapshots)
        marks = evolve(marks, epoch=new.epoch(), snapshots=spent, problem="")
        marked.append(_marked(new, step.group, marks))
    gap = Gap(groups.LOSS, since, now)
    return switch.switch(marked, snapshot, keep=False, gap=gap)


def _marked(volume: PersistentVolume, group: Group, marks: Marks) -> PersistentVolume:
    key = UPDATES_PREFIX + groups.marks_id(group)
    marked: PersistentVolume = with_annotations(volume, {key: marks.encoded()})
    return marked
