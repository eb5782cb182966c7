"""Removes this node's snapshots of deleted restore points, and of attempts that made no point.

A point that is merely absent proves nothing. There must be its tombstone, or this node's own record
that it took the snapshot for an attempt and has never seen the point.

The removal would take the disk from a service that is starting, so it waits for the project's
services, unless the room is needed.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import trio

from edgek.api.core import Namespace
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.errors import Conflict, NotFound
from edgek.projects.project import Project, updatable
from edgek.projects.updates.points import point_requests
from edgek.storage.context import Context
from edgek.storage.copies.interface import copy_name
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.local.state import VolumeState

GRACE_S = 50.0  # for a point to arrive after the end of its attempt
START_S = 1800.0  # for a project's services to become ready, which they may never do


class Leftovers:
    def __init__(self, context: Context, state: VolumeState, snapshots: Snapshots) -> None:
        self._context = context
        self._state = state
        self._snapshots = snapshots
        self._given_up_at: dict[str, float] = {}  # by the name of the copy
        self._postponed_at: dict[str, float] = {}  # likewise
        self.removing = trio.Lock()  # is held from a point's deletion until its room is free

    def expect_point(self, volumes: Iterable[PersistentVolume], name: str) -> None:
        """Record that the next snapshots must be removed unless they become part of a point."""
        self._state.attempted &= self._state.snapshots.keys()
        self._state.attempted |= {copy_name(volume.claim_uid(), name) for volume in volumes}

    def has_postponed(self) -> bool:
        """Return whether a snapshot stays only because a service is starting."""
        return bool(self._postponed_at)

    async def sweep(self, *, needs_room: bool = False) -> None:
        """Remove the snapshots that are left over. Those of a claim or a namespace that is being
        deleted go to the trash instead."""
        async with self.removing:
            for copy in self._postponed_at.keys() - self._state.snapshots.keys():
                del self._postponed_at[copy]
            for claim in self._context.snapshot.list(PersistentVolumeClaim):
                for name in self._snapshots.names(claim.metadata.uid or ""):
                    await self._remove_if_left_over(claim, name, needs_room=needs_room)
        await self._state.save()

    async def _remove_if_left_over(
        self, claim: PersistentVolumeClaim, name: str, *, needs_room: bool
    ) -> None:
        snapshot = self._context.snapshot
        uid = claim.metadata.uid or ""
        copy = copy_name(uid, name)
        point = ObjectKey(RestorePoint.KIND, claim.key.namespace, name)
        given_up_at = self._given_up_at.pop(copy, trio.current_time())
        if snapshot.find(point):
            self._state.attempted.discard(copy)
            return
        is_deleted = snapshot.is_deleted(point)
        is_given_up = copy in self._state.attempted and self._hears_all_members()
        if not (is_deleted or is_given_up) or self._is_being_deleted(claim):
            return
        if name in point_requests.points_in_use(point.namespace, snapshot):
            return
        if not is_deleted and trio.current_time() < given_up_at + GRACE_S:
            self._given_up_at[copy] = given_up_at
            return
        postponed_at = self._postponed_at.pop(copy, trio.current_time())
        may_wait = not needs_room and trio.current_time() < postponed_at + START_S
        if may_wait and self._is_starting(point.namespace):
            self._postponed_at[copy] = postponed_at
            self._given_up_at[copy] = given_up_at
            return
        with suppress(Conflict, NotFound):  # It is being read, or its disk is away.
            await self._snapshots.remove(uid, name)

    def _is_starting(self, namespace: str) -> bool:
        """Return whether a service of the project should run, but is not ready."""
        project = Project(namespace, self._context.snapshot)
        return any(map(project.lacks_ready_pods, updatable(project.snapshot, namespace)))

    def _hears_all_members(self) -> bool:
        """Return whether this node is in contact with all others, and so knows of every point."""
        presence = self._context.snapshot.presence
        return not (presence.behind or presence.away or presence.unheard)

    def _is_being_deleted(self, claim: PersistentVolumeClaim) -> bool:
        """Return whether the claim or its namespace is being deleted."""
        namespace = self._context.snapshot.get(Namespace, "", claim.key.namespace)
        return namespace is None or any(it.metadata.deletion_timestamp for it in (namespace, claim))
