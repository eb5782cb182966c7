"""Takes and restores the snapshots of a group's claims on this node, all of them in one commit.

It remembers nothing but its failures, so after a restart it repeats the step that is due.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import NamedTuple

import trio

from edgek.api import parsed_texts
from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Node
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.stored.group_record import FETCHING, PROBATION, PROJECT, REVERTING, STOPPING, Group
from edgek.api.stored.update_record import group_of
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import Taken
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit
from edgek.controllers.storage import switch
from edgek.controllers.storage.losses import ROLLBACK, Gap
from edgek.errors import Conflict, EdgekError, NoRoom, NotFound
from edgek.projects import wording
from edgek.projects.updates.attempts import groups, partial_points, project_attempts
from edgek.projects.updates.leaders import group_pods
from edgek.projects.updates.points import point_steps
from edgek.storage.attempts.point_work import PointWork
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle
from edgek.storage.volumes.mover import with_hint
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.backoff import backoff_s
from edgek.util.classes import evolve, field, frozen

log = logging.getLogger(__name__)

RETRY_S = 2.0
RETRY_MAX_S = 120.0
_KINDS = (
    Deployment,
    ReplicaSet,
    StatefulSet,
    DaemonSet,
    ControllerRevision,
    WorkloadPolicy,
    PersistentVolume,
    Node,
    ProjectHistory,
)


@frozen
class Step:
    """This node's part of a group's phase: take snapshots, remove surplus ones, or restore."""

    group: Group
    names: tuple[str, ...]  # of the volumes
    volumes: dict[str, PersistentVolume] = field(eq=False)  # by claim
    attempt: groups.Attempt = field(eq=False)

    @property
    def subject(self) -> Object:
        """The member that gets the Events of an update's step."""
        return (self.attempt.changed() or self.attempt.parts)[0].workload


class GroupKey(NamedTuple):
    namespace: str
    policy: str


def step_of(namespace: str, policy: str, node: str, snapshot: Snapshot) -> Step | None:
    """Return what this node must do to its volumes in the group's current phase, or None."""
    if policy == PROJECT:
        attempt = project_attempts.last(namespace, snapshot)
    else:
        attempt = groups.recorded(namespace, policy, snapshot)
    if attempt is None or not (attempt.is_whole and attempt.group.is_led):
        return None
    group = attempt.group

    def is_due(claim: str, volume: PersistentVolume) -> bool:
        """Return whether this phase has yet to take, remove or restore a snapshot of the volume."""
        if group.purpose and group.phase == FETCHING:
            return partial_points.awaits_space(attempt, volume, snapshot)
        if group.purpose:
            return point_steps.is_due(claim, volume, group)
        if group.phase == PROBATION:
            return len(groups.marks_of(volume, group).snapshots) > group.keep
        return group.phase == (REVERTING if groups.is_saved(volume, group) else STOPPING)

    due = {n: v for n, v in attempt.volumes(snapshot).items() if v.node() == node and is_due(n, v)}
    return Step(group, tuple(v.key.name for v in due.values()), due, attempt) if due else None


def _keys(snapshot: Snapshot) -> Iterator[GroupKey]:
    """Yield the keys of the groups and the projects that may have an open attempt."""
    for workload in groups.workloads(None, snapshot):
        group = group_of(workload)
        if group and group.is_led:
            yield GroupKey(workload.key.namespace, group.policy)
    for history in snapshot.list(ProjectHistory):
        yield GroupKey(history.key.namespace, PROJECT)


class Groups:
    def __init__(self, context: Context, volumes: Callable[[], NodeVolumes]) -> None:
        self._context = context
        self._volumes = volumes
        self._busy = set[GroupKey]()

    def obstacle(self, pod: Pod, top: Object, found: Obstacle) -> Obstacle:
        """Add to `found` why the update of the pod's group keeps the pod from running."""
        why, stops = group_pods.why_held(pod, top, self._context.snapshot)
        if not why:
            return found
        stop = found.stop
        if stops and not stop:
            stop = why
        return evolve(found, message=found.message or why, switching=True, stop=stop)

    async def run(self) -> None:
        """Start a worker for each group that has a step due on this node, until cancelled."""
        context = self._context
        await context.pods.adopted.wait()
        async with trio.open_nursery() as nursery:
            with context.cache.changes(_KINDS) as changes:
                while True:
                    context.pods.wake()
                    for key in _keys(context.snapshot):
                        if key not in self._busy and self._step(key):
                            self._busy.add(key)
                            nursery.start_soon(self._work, key)
                    await changes.wait()

    def _step(self, key: GroupKey) -> Step | None:
        """Return the group's step that is due on this node, or None."""
        return step_of(*key, self._context.config.node_name, self._context.snapshot)

    async def _next_step(self, key: GroupKey) -> Step | None:
        """Wait until this node's store has caught up, and return the step that is due."""
        await self._context.cache.wait_current()
        return self._step(key)

    async def _work(self, key: GroupKey) -> None:
        """Carry out the group's steps until none is due, with a back-off after each failure."""
        failures = count(1)
        last = None
        while step := await self._next_step(key):
            if step != last:
                failures = count(1)
            last = step
            work = self._point_work(key, step)
            try:
                if step.group.phase == REVERTING and _may_fail_over(
                    key.namespace, self._context.snapshot
                ):
                    await trio.sleep(RETRY_S)
                elif work:
                    await work.run()
                else:
                    await self._do(key, step)
            except (EdgekError, OSError) as error:
                failed = next(failures)
                # At first, another operation may have been in the way.
                if failed > 1 or isinstance(error, NoRoom):
                    await self._report(key, step, error, work)
                with trio.move_on_after(backoff_s(failed, RETRY_S, RETRY_MAX_S)):
                    with self._context.cache.changes(_KINDS) as changes:
                        while self._step(key) == step:
                            await changes.wait()
        self._busy.remove(key)

    def _point_work(self, key: GroupKey, step: Step) -> PointWork | None:
        """Return a new try at the step, if its attempt has a restore point."""
        if not step.group.purpose:
            return None
        return PointWork(
            self._context,
            self._volumes(),
            step.attempt,
            step.volumes,
            lambda: self._step(key) == step,
        )

    async def _do(self, key: GroupKey, step: Step) -> None:
        """Take the snapshots in Stopping, remove old ones in Probation, or restore in Reverting."""
        context = self._context
        group = step.group
        volumes = [*step.volumes.values()]
        snapshots = self._volumes().snapshots
        names = {volume.claim_uid(): group.snapshot for volume in volumes}
        what = f"the snapshot {group.snapshot} of {', '.join(step.volumes)}"

        def snapshotted() -> Sequence[Write]:
            """Return the commit that records the snapshots. Raises Conflict if they are not due."""
            latest = self._step(key)
            if latest is None or latest != step:
                raise Conflict("the update has changed meanwhile")
            pairs = ((v, _with_snapshot(v, group, time.time())) for v in latest.volumes.values())
            return [write for old, new in pairs for write in edit(old, new, expected=True)]

        if group.phase == STOPPING:
            await self._volumes().room.require_for_update(volumes, key.namespace)
            await snapshots.take_stopped(volumes, names, snapshotted)
            context.emit(step.subject, "Normal", "SnapshotTaken", f"Took {what}")
        elif group.phase == PROBATION:
            for volume in volumes:
                for taken in groups.marks_of(volume, group).snapshots[: -group.keep]:
                    with suppress(NotFound):
                        await snapshots.remove(volume.claim_uid(), taken.name)
            if self._step(key) == step:
                raise Conflict("an old snapshot is in use")
        else:
            await self._volumes().room.free_for_rollback(volumes)
            await self._volumes().replacement.restore_all(
                volumes, names, lambda new: _restored(step, new, context.snapshot, time.time())
            )
            message = f"Restored {what}; the data that it replaced is in the trash"
            context.emit(step.subject, "Normal", "DataRestored", message)

    async def _report(
        self, key: GroupKey, step: Step, error: EdgekError | OSError, work: PointWork | None
    ) -> None:
        """Log a failed step. A failed snapshot or restore is also noted on the volumes."""
        group = step.group
        if group.phase == FETCHING:  # The lack of room is noted already.
            return
        fits_without = await work.fits_without() if work and isinstance(error, NoRoom) else None
        verb = {STOPPING: "take", REVERTING: "restore"}.get(step.group.phase)
        if work and group.target and not work.is_saving_present:
            verb = "restore"
        snapshot = self._context.snapshot
        claims = ", ".join(wording.place_name(key.namespace, it, snapshot) for it in step.volumes)
        text = f"cannot {verb or 'remove'} a snapshot of {claims}: {with_hint(error)}"
        log.warning("volumes.group_step_failed policy=%s error=%s", "/".join(key), text)

        def writes() -> Sequence[Write]:
            """Return the writes that note the problem, if the step is still due."""
            latest = self._step(key)
            problem = f"{group.snapshot} {group.phase}: {text}"
            if not verb or latest is None or latest != step:
                return []
            edits = list[Write]()
            for volume in latest.volumes.values():
                marks = evolve(groups.marks_of(volume, group), problem=problem)
                if work:
                    lacks_room = isinstance(error, NoRoom)
                    marks = evolve(marks, lacks_room=lacks_room, is_unsaved=work.is_saving_present)
                    scope = work.scope if step.attempt.parts else None
                    marks = evolve(marks, scope=scope, fits_without=fits_without)
                edits += edit(volume, groups.with_marks(volume, group, marks), expected=True)
            return edits

        with suppress(EdgekError):  # The store's disk may be the full one.
            await commit(self._context, writes)


def _may_fail_over(namespace: str, snapshot: Snapshot) -> bool:
    """Return whether unreachable nodes may be promoting a replica, which a restore would race."""
    presence = snapshot.presence
    is_apart = hosts.is_isolated(presence) or hosts.may_lack_news(snapshot)
    return bool(is_apart and snapshot.list(VolumeReplica, namespace))


def _with_snapshot(volume: PersistentVolume, group: Group, now: float) -> PersistentVolume:
    """Return the volume with the attempt's snapshot added to its update annotation."""
    marks = groups.marks_of(volume, group)
    taken = Taken(name=group.snapshot, epoch=volume.epoch(), at=now, attempt=1)
    earlier = (each for each in marks.snapshots if each.name != taken.name)
    return groups.with_marks(volume, group, evolve(marks, snapshots=(*earlier, taken), problem=""))


def _restored(
    step: Step, successors: Sequence[PersistentVolume], snapshot: Snapshot, now: float
) -> Sequence[Write]:
    """Return the commit that switches the claims to the restored volumes.

    The members use each other's data, so the replaced data is kept until it is dismissed."""
    marked = []
    since = now
    for old, new in zip(step.volumes.values(), successors, strict=True):
        marks = groups.marks_of(old, step.group)
        taken = groups.snapshot_record(old, step.group)
        since = min(since, taken.at if taken else now)
        spent = tuple(evolve(each, attempt=0) for each in marks.snapshots)
        marks = evolve(marks, epoch=new.epoch(), snapshots=spent, problem="")
        marked.append(groups.with_marks(new, step.group, marks))
    gap = Gap(parsed_texts.ROLLED_BACK, since, now, reason=ROLLBACK)
    return switch.switch(marked, snapshot, keep=False, gap=gap)
