"""Starts the parts of storage when they are first used, and answers the pod workers.

Until a claim, a volume or a class exists, it only reports the built-in StorageClasses.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from typing import TYPE_CHECKING

import trio

from edgek.api.container import Container
from edgek.api.kinds.node import Node, NodeStorage
from edgek.api.kinds.persistentvolume import STOPPED, UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.storageclass import BUILT_IN
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import RESTORE, WorkloadPolicy
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored import digests, point_requests
from edgek.api.stored.update_record import group_of, update_of
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims
from edgek.host.facts.disk import read_room
from edgek.host.mounts.model import Mount
from edgek.host.mounts.prepare import MountSource
from edgek.storage import obstacles
from edgek.storage.context import (
    DIRECTORY,
    INPUTS_DIRECTORY,
    KINDS,
    REPLICAS_FILE,
    VOLUMES_FILE,
    Context,
)
from edgek.storage.layout import rounding
from edgek.storage.obstacles import Obstacle
from edgek.util.classes import evolve
from edgek.util.tasks.on_demand import OnDemand

if TYPE_CHECKING:
    from edgek.host.mounts.protected import Protected
    from edgek.storage.attempts.group_work import Groups
    from edgek.storage.attempts.task import Updates
    from edgek.storage.inputs.node import NodeInputs
    from edgek.storage.local.host_disks import HostDisks
    from edgek.storage.replicas.task import Replicas
    from edgek.storage.volumes.volumes import NodeVolumes


class Storage:
    """This node's storage, which gives pods their persistent volumes."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.volumes = OnDemand(self._build_volumes)
        self.replicas = OnDemand(self._build_replicas)
        self.inputs = OnDemand(self._build_inputs)
        self._updates = OnDemand(self._build_updates)
        self._groups = OnDemand(self._build_groups)
        self._host_disks = OnDemand(self._build_host_disks)
        self._started = False

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run each part of storage from its first use. It has started once `obstacle` works."""
        context = self._context
        own = context.snapshot.indexed(PersistentVolume, "node", context.config.node_name)
        has_stop = any(STOPPED in volume.metadata.annotations for volume in own)
        if has_stop or self._has_state_file(REPLICAS_FILE) or context.snapshot.list(VolumeReplica):
            self.replicas.get()
        if self._has_state_file(INPUTS_DIRECTORY):
            self.inputs.get()
        self._started = True
        context.cache.observe(self._start_groups_if_due)
        kinds: tuple[type[Object], ...] = (*WORKLOADS.values(), ProjectHistory)
        for cls in kinds:
            for obj in context.snapshot.list(cls):
                self._start_groups_if_due(obj)
        if context.grants is not None:
            context.grants.listen(self._check_shares)
            self._check_shares()
            context.grants.listen(self._start_disk_watcher)
            self._start_disk_watcher()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_volumes)
            nursery.start_soon(self._run_host_disks)
            nursery.start_soon(self._run_updates)
            nursery.start_soon(self._run_groups)
            nursery.start_soon(self._run_inputs)
            task_status.started()
            replicas = await self.replicas.wait(context.cache.wait_for_any, (VolumeReplica,))
            await replicas.run()

    def obstacle(self, pod: Pod, rivals: Iterable[Pod]) -> Obstacle:
        """Return what keeps the pod from running: a claim, a replica, an update, or one of the
        `rivals`, which are the active pods that it might wait for."""
        context = self._context
        replicas = self.replicas.built
        obstacle = obstacles.find(pod, rivals, context.snapshot, context.config.node_name)
        if replicas is not None:
            obstacle = replicas.boot.obstacle(pod, obstacle)
        if self._is_stopped_for_point(pod) and not obstacle.stop:
            why = "a restore point is being taken"
            obstacle = evolve(obstacle, message=why, switching=True, stop=why)
        urgent = obstacle.stop
        if self._groups.built:
            obstacle = self._groups.built.obstacle(pod, self._topmost(pod), obstacle)
        if self._has_updates(pod):
            obstacle = self._updates.get().obstacle(pod, obstacle)
        # An update in replayed history stops nothing. A promotion does.
        return evolve(obstacle, stop=urgent) if context.snapshot.presence.behind else obstacle

    def _is_stopped_for_point(self, pod: Pod) -> bool:
        """Return whether the pod must stop for the restore point that this node is taking."""
        volumes = self.volumes.built
        stops = volumes.stopped_for_point.get(pod.key.namespace) if volumes else None
        return stops is not None and stops(pod)

    def _start_groups_if_due(self, obj: Object, _: Object | None = None) -> None:
        """Start the task for group updates if the object has the record of an attempt."""
        if self._groups.built:
            return
        if group_of(obj) or (isinstance(obj, ProjectHistory) and point_requests.attempt_of(obj)):
            self._groups.get()

    def _has_updates(self, pod: Pod) -> bool:
        """Return whether a snapshot or a restore might be due before the pod may run."""
        snapshot = self._context.snapshot
        pod_claims = [claim for claim in claims.claims_of(pod, snapshot).values() if claim]
        policies = snapshot.list(WorkloadPolicy, pod.key.namespace) if pod_claims else ()
        volumes = (volume for claim in pod_claims for volume in claims.volumes_of(claim, snapshot))
        asked = any(p.spec.rollback and p.spec.rollback.data == RESTORE for p in policies)
        if asked or (pod_claims and self._may_be_updated(pod)):
            return True
        return any(
            name.startswith(UPDATES_PREFIX) for v in volumes for name in v.metadata.annotations
        )

    def _may_be_updated(self, pod: Pod) -> bool:
        """Return whether the pod's workload may have an update of its images.

        An update of images needs no policy. A stamped pod can arrive before its record.
        """
        top = self._topmost(pod)
        is_tracked = update_of(top) is not None or digests.has_record(top)
        return is_tracked or digests.STAMP in pod.metadata.annotations

    async def sources(
        self, pod: Pod, protected: Callable[[], Awaitable[Protected]], *, first: bool
    ) -> Mapping[str, MountSource | str]:
        """Prepare the pod's claims and shares, and return each volume's source or problem. `first`
        means that it has no containers yet. Raises PathRefused if a static volume is protected."""
        by_name: dict[str, MountSource | str] = {}
        owner = self._topmost(pod)
        if first and RESTORED_WITHOUT in owner.metadata.annotations:
            from edgek.storage.local import restored

            await restored.check(pod, owner, self.volumes.get(), self._context.snapshot)
        if any(volume.nfs or volume.host_path for volume in pod.spec.volumes):
            from edgek.storage.local import shares

            granted = self._context.shares()
            by_name = await shares.sources(
                pod, granted, lambda: self.volumes.get().disks, self._host_disks.get()
            )
        if not pod.claim_names():
            return by_name
        from edgek.storage.local import mounting

        volumes = self.volumes.get()
        snapshot = self._context.snapshot
        if first:
            await mounting.check_static(pod, volumes, snapshot, protected)
        return by_name | await mounting.sources(pod, volumes, snapshot, first=first)

    async def features(
        self, pod: Pod, container: Container, mounts: Sequence[Mount], *, first: bool
    ) -> str:
        """Return the text of the file that tells a container what its volumes support."""
        from edgek.storage.local import container_features

        volumes, snapshot = self.volumes.get(), self._context.snapshot
        return await container_features.text(pod, container, mounts, volumes, snapshot, first=first)

    def _topmost(self, obj: Object) -> Object:
        """Return the object's topmost controller, such as a pod's Deployment, or the object."""
        for _ in range(2):  # A ReplicaSet and its Deployment, or a Job and its CronJob
            if ref := obj.metadata.controller_ref():
                key = ObjectKey(ref.kind, obj.key.namespace, ref.name)
                obj = self._context.snapshot.find(key) or obj
        return obj

    async def give(self, places: Iterable[Mount], uid: int) -> None:
        """Make `uid` the owner of the directories that nobody else has begun to fill, so that a
        container's user can change their mode."""
        for mount in places:
            await self.volumes.get().disks.change("give", str(mount.source), uid=uid)

    def starting(self, pod: Pod) -> AbstractAsyncContextManager[None]:
        """Return the context in which the pod's containers start. It waits while one of the pod's
        volumes is frozen."""
        kind = PersistentVolumeClaim.KIND
        namespace = pod.key.namespace
        return self._context.gates.passing(ObjectKey(kind, namespace, n) for n in pod.claim_names())

    def _check_shares(self) -> None:
        """Have the monitor check the granted shares. Its first look at a share mounts it."""
        if self._context.shares() or self.volumes.built is not None:
            self.volumes.get().recheck()

    def _start_disk_watcher(self) -> None:
        """Start watching the host's disks once a folder is granted, even if no pod uses it."""
        if self._context.grants is not None and self._context.grants.of("folder"):
            self._host_disks.get()

    async def _run_host_disks(self) -> None:
        """Follow the host's mounts, once a folder is granted or a pod has a hostPath."""
        host_disks = await self._host_disks.wait(trio.sleep_forever)
        await host_disks.watch()

    def _build_host_disks(self) -> HostDisks:
        from edgek.storage.local.host_disks import HostDisks

        return HostDisks(self._context, lambda: self.volumes.get().disks)

    async def _run_volumes(self) -> None:
        """Run the volume monitor, once volumes are used."""
        volumes = await self.volumes.wait(self._until_used)
        from edgek.storage.volumes.monitor import Monitor

        monitor = Monitor(self._context, volumes)
        await self._context.pods.adopted.wait()  # Podman's namespaces exist by then.
        await monitor.run()

    async def _run_updates(self) -> None:
        """Run the task that takes and restores the snapshots of updates, once it is needed."""
        updates = await self._updates.wait(trio.sleep_forever)
        await updates.run()

    async def _run_groups(self) -> None:
        """Run the task for group updates, once it is needed."""
        groups = await self._groups.wait(trio.sleep_forever)
        await groups.run()

    async def _run_inputs(self) -> None:
        """Run the task that removes the inputs of Jobs, once this host has or needs any."""
        inputs = await self.inputs.wait(trio.sleep_forever)
        await inputs.store.run()

    async def _until_used(self) -> None:
        """Wait until volumes are used. If they are not yet, report the built-in classes first."""
        context = self._context
        if not self._has_state_file(VOLUMES_FILE) and not any(map(context.snapshot.list, KINDS)):
            with suppress(OSError):
                context.health.report_storage(_built_in(context), ())
            await context.cache.wait_for_any(KINDS)

    def _has_state_file(self, name: str) -> bool:
        return os.access(self._context.config.state_dir / name, os.F_OK)

    def _build_volumes(self) -> NodeVolumes:
        from edgek.storage.volumes.volumes import NodeVolumes

        built = NodeVolumes(self._context)
        built.inputs = self.inputs.get
        return built

    def _build_inputs(self) -> NodeInputs:
        from edgek.storage.inputs.node import NodeInputs

        return NodeInputs(self._context, self.volumes.get().copies.workers.start_program)

    def _build_updates(self) -> Updates:
        from edgek.storage.attempts.task import Updates

        return Updates(self._context, self.volumes.get())

    def _build_groups(self) -> Groups:
        from edgek.storage.attempts.group_work import Groups

        return Groups(self._context, self.volumes.get)

    def _build_replicas(self) -> Replicas:
        from edgek.storage.replicas.task import Replicas

        built = Replicas(self._context, self.volumes.get(), at_start=not self._started)
        boot = built.boot
        self.volumes.get().is_withheld = lambda claim: (
            claim in boot.waiting or claim in boot.stopped
        )
        return built


def _built_in(context: Context) -> tuple[NodeStorage, ...]:
    """Return this node's reports of the built-in storage classes, with their free space."""
    path = context.config.state_dir / DIRECTORY
    existing = next(place for place in (path, *path.parents) if place.exists())
    node = context.snapshot.get(Node, "", context.config.node_name)
    reported = next((s.free_bytes for s in node.status.storage), None) if node else None
    free = rounding.free_bytes(read_room(existing).free, reported)
    device = existing.stat().st_dev
    file_system = f"{os.major(device)}:{os.minor(device)}"
    return tuple(
        NodeStorage(storage_class=name, path=str(path), file_system=file_system, free_bytes=free)
        for name in sorted(BUILT_IN)
    )
