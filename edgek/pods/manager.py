"""Starts a worker for each pod of this node and wakes it when relevant objects change.

At startup the manager reports itself started at once and lists Podman's containers in the
background, because Podman's service may not be running yet. Every pod found is adopted by a worker:
it keeps running if it is in the store, is removed if it has a tombstone, and is quarantined
otherwise. Cancelling the manager leaves all containers running.

While the store catches up, no further pod gets a worker (see also `catching_up.py`).
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

import trio

from edgek.api.core import ConfigMap, Node, Secret
from edgek.api.grant import LOGS
from edgek.api.ingress import Ingress, IngressClass
from edgek.api.kinds.gateway import Gateway, GatewayClass, ReferenceGrant
from edgek.api.kinds.hostports import taken
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.image import Image
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.job import Job
from edgek.api.kinds.node import is_placement_news
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod_state import is_final, is_terminal
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.kinds.service import Service
from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec import references
from edgek.api.policies import WorkloadPolicy
from edgek.api.results import is_copying, is_off_network
from edgek.api.stored import digests, saved_config
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache.cache import Cache
from edgek.cluster.security.pending import former_clusters
from edgek.cluster.store.api import PutStatus, Store
from edgek.config import Config
from edgek.controllers.policies import may_have_saved_values
from edgek.controllers.scheduling.demand import demand, room
from edgek.errors import EdgekError, RuntimeFailed, RuntimeUnavailable, Unavailable
from edgek.host.facts import pressure
from edgek.host.facts.devices import Devices
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import HealthRegistry, PartHealth
from edgek.host.facts.pressure import Left
from edgek.host.mounts.cleanup import UserNamespace, cleanup, clear_run, empty, pause_pid, unmount
from edgek.host.mounts.prepare import POD_VOLUMES
from edgek.host.mounts.rootwork import MountNamespace, RootWork
from edgek.host.runtime import image_names
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.host.runtime.interface import Listed, Runtime
from edgek.host.runtime.model import CheckImage, Phase, StoredImage
from edgek.host.runtime.podman import cleanups, early_start, payload, registry_config
from edgek.host.runtime.podman.client import Client
from edgek.host.runtime.podman.light import LightClient
from edgek.host.runtime.podman.service import PodmanService
from edgek.images.gc import ReasonToKeep
from edgek.images.gc_task import ImageCollector
from edgek.images.imported import Imported
from edgek.images.manager import Images, Peers
from edgek.images.rate_limits import RateLimits
from edgek.images.repair import Repair
from edgek.images.store import ImageStore
from edgek.pods import adopt, retired_record
from edgek.pods.dependencies import (
    Addresses,
    Dependencies,
    Events,
    Leases,
    Network,
    Probing,
    RouteChanges,
    RuntimeInfo,
    ServiceRouting,
)
from edgek.pods.eviction.evictor import Evictor
from edgek.pods.finished import FinishedPods
from edgek.pods.hooks import HookRunner
from edgek.pods.interface import Pods
from edgek.pods.kept_addresses import KeptAddresses
from edgek.pods.logs import origin
from edgek.pods.logs.rotation import LogKeeper
from edgek.pods.plan import RestartBackoff
from edgek.pods.reporting.usage import Gauge
from edgek.pods.state import PodState
from edgek.pods.volume_users import VolumeUsers
from edgek.pods.worker import PodWorker
from edgek.storage.context import Connect, Context
from edgek.storage.obstacles import may_conflict
from edgek.storage.task import Storage
from edgek.util import inotify
from edgek.util.classes import field, frozen
from edgek.util.tasks.on_demand import OnDemand

if TYPE_CHECKING:
    from edgek.images.sharing import Sharing
    from edgek.pods.logs.keeper import Keeper

log = logging.getLogger(__name__)

_REVISIONED = {kind: cls for kind, cls in WORKLOADS.items() if cls.REVISIONED}
ADOPT_RETRY_S = 5.0  # when Podman responds but fails to list containers


class Helper(UserNamespace, MountNamespace, Protocol):
    """Runs commands in Podman's namespaces, for volume work that the agent's user cannot do."""


# They decide what ports pods need.
ROUTING = (
    Service,
    Ingress,
    IngressClass,
    IngressRoute,
    HTTPRoute,
    Gateway,
    GatewayClass,
    ReferenceGrant,
)
ROUTING_KINDS = tuple(cls.KIND for cls in ROUTING)


@frozen(kw_only=True)
class Parts:
    """The agent's other parts that pods use. A test leaves out those that it does not need."""

    network: Network | None = None
    probing: Probing | None = None
    cluster: str = ""
    host_ip: Callable[[], str] = lambda: ""
    health_registry: HealthRegistry = field(factory=HealthRegistry)
    helper: Helper | None = None
    routing: ServiceRouting | None = None
    leases: Leases | None = None
    hooks: HookRunner | None = None
    # It reads the available memory and process IDs. Without it, no pod is evicted for them.
    left: Callable[[], Left] | None = None
    devices: Devices | None = None
    grants: Grants | None = None
    image_peers: Peers | None = None
    storage_peers: Connect | None = None


async def run(
    config: Config,
    store: Store,
    cache: Cache,
    parts: Parts,
    *,
    runtime: Runtime | None = None,
    task_status: trio.TaskStatus[Pods] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run this node's pods until cancelled. `cache` must have started.

    `runtime` replaces Podman in tests. The task reports `Pods` as started whether or not Podman
    responds."""
    async with AsyncExitStack() as stack:
        runtime = runtime or await _start_podman(config, parts.helper, stack)
        users = VolumeUsers()
        deps = _make_dependencies(config, store, cache, runtime, users, parts)
        pods = Pods(deps, parts.health_registry, deps.claims, users)
        with deps.logs:
            async with trio.open_nursery() as nursery:
                manager = _PodManager(deps, pods, nursery, parts.image_peers)
                await manager.start_parts(parts.left)
                task_status.started(pods)
                await manager.run()


def _make_dependencies(
    config: Config, store: Store, cache: Cache, runtime: Runtime, users: VolumeUsers, parts: Parts
) -> Dependencies:
    """Make what the workers share. No task is started."""
    events, helper = Events(store, config.node_name), parts.helper
    root = RootWork(helper, lambda: pause_pid(config)) if helper is not None else None
    images = _make_images(config, runtime)
    context = Context(
        config=config,
        store=store,
        cache=cache,
        health=parts.health_registry,
        emit=events.emit,
        pods=users,
        connect=parts.storage_peers,
        root=root,
        leases=parts.leases,
        helper=helper if isinstance(helper, Zygote) else None,
        grants=parts.grants,
        copy_images=images.copy_for,
    )
    kept = KeptAddresses(config.run_dir)
    return Dependencies(
        config=config,
        cluster=parts.cluster,
        store=store,
        cache=cache,
        runtime=runtime,
        network=parts.network,
        probing=parts.probing,
        hooks=parts.hooks,
        devices=parts.devices or Devices(),
        grants=parts.grants or Grants(config),
        images=images,
        addresses=Addresses(config, store, cache, parts.host_ip, parts.network, kept),
        claims=Storage(context),
        events=events,
        host_ip=parts.host_ip,
        backoff=RestartBackoff(config.restart_backoff_s, config.restart_backoff_max_s),
        runtime_info=RuntimeInfo(),
        logs=LogKeeper(config.container_log_files_max),
        turn=trio.Lock(),
        routes=RouteChanges(cache.snapshot),
        clear=lambda uid: cleanup(config, uid, helper, pause_pid(config)),
        empty=lambda uid: empty(config, uid, helper, pause_pid(config)),
        clear_run=lambda uid: clear_run(config, uid, helper, pause_pid(config)),
        unmount=lambda uid: unmount(config, uid, helper, pause_pid(config)),
        root=root,
        routing=parts.routing,
        leases=parts.leases,
    )


def _make_images(config: Config, runtime: Runtime) -> Images:
    images = Images(runtime, config.image_pulls_max, Imported(config.state_dir))
    images.rate_limits = RateLimits() if isinstance(runtime, Client) else None
    return images


async def _start_podman(config: Config, helper: Helper | None, stack: AsyncExitStack) -> Runtime:
    await trio.to_thread.run_sync(cleanups.wrap_conmon, config)
    await trio.to_thread.run_sync(registry_config.apply, config)
    service = stack.enter_context(PodmanService(config)) if config.podman_spawn else None
    client = LightClient(config, helper) if isinstance(helper, Zygote) else Client(config)
    stack.enter_context(client)
    nursery = await stack.enter_async_context(trio.open_nursery())
    if service is not None:
        await nursery.start(service.run)
        early_start.connect(config)
    await nursery.start(client.run)
    return client


class _PodManager:
    def __init__(
        self, deps: Dependencies, pods: Pods, nursery: trio.Nursery, peers: Peers | None = None
    ) -> None:
        self._deps = deps
        self._pods = pods
        self._nursery = nursery
        imported = deps.images.imported
        self._collector = ImageCollector(
            deps.config,
            deps.runtime,
            pods.health_registry,
            self._images_in_use,
            self._node_event,
            imported=imported,
            needs=self._image_needs,
        )
        self._image_peers = peers
        self._finished = FinishedPods(deps, self._begin_retired)
        self._node: Node | None = None  # this host's, as of its last change
        self._has_skipped = False  # A pod got no worker because the store was catching up.
        self._kept_images: Callable[[], Iterable[str]] = tuple  # the ids that rollbacks need
        pods.images = ImageStore(
            deps.runtime,
            imported,
            self._image_users,
            self._images_changed,
            deps.config.node_name,
            self._sharing,
            deps.images,
            deps.snapshot,
        )
        self._repair: Repair | None = None
        if isinstance(deps.runtime, Client) and deps.root is not None:
            self._repair = Repair(
                deps.runtime,
                deps.root,
                deps.images,
                pods.health_registry,
                self._images_changed,
                self._node_event,
            )
            self._collector.listed = self._repair.listed
            deps.images.guard = self._repair
        self._shared = OnDemand(self._start_sharing)
        self._ended_logs = OnDemand(self._start_ended_logs)
        deps.images.sharing = self._sharing
        self._collector.removed = deps.images.access.forget
        deps.images.pulled = partial(self._collector.changed, images=True)

    async def start_parts(self, left: Callable[[], Left] | None) -> None:
        """Start the tasks that work beside the workers."""
        deps, pods, nursery = self._deps, self._pods, self._nursery
        deps.runtime_info.changed = pods.report_health
        deps.devices.wake_pods = self.wake_all
        if deps.routing is not None:
            deps.routing.listen(pods.routing_changed)
        if deps.leases is not None:
            deps.leases.listen(pods.leases_changed)
        nursery.start_soon(deps.events.run)
        nursery.start_soon(deps.logs.run)
        await nursery.start(deps.images.run)
        nursery.start_soon(self.follow_health)
        await nursery.start(pods.storage.run)
        if left is not None:
            evictor = Evictor(deps, pods.workers, Gauge(pods.processes))
            least = deps.config.memory_available_min_bytes
            watch = partial(pressure.run, pods.health_registry, least, evictor, read=left)
            nursery.start_soon(watch)

    async def run(self) -> None:
        kinds: tuple[type, ...] = (
            Pod,
            ConfigMap,
            Secret,
            Node,
            WorkloadPolicy,
            PersistentVolume,
            PersistentVolumeClaim,
            ServiceAccount,
            Job,
            ProjectHistory,
            *ROUTING,
            *_REVISIONED.values(),
        )
        cache = self._deps.cache
        with cache.changes(kinds) as changes, cache.attending(self._presence_changed):
            self._adopt(await self._list_repaired())
            self._ensure_all()
            self._adopt_leases()
            self._deps.grants.listen(self._grants_changed)
            self._pods.adopted.set()
            if os.path.exists(self._deps.config.state_dir / origin.FOLDER):  # noqa: ASYNC240
                self._ended_logs.get()
            self._nursery.start_soon(self._collector.run)
            self._nursery.start_soon(self._await_sharing)
            self._nursery.start_soon(self._await_archives)
            self._nursery.start_soon(self._await_rollbacks)
            self._nursery.start_soon(self._link_logs)
            self._nursery.start_soon(self._sweep)  # removing a large volume is slow
            self._pods.report_health()
            while True:
                keys = await changes.wait()
                routing = {key for key in keys if key.kind in ROUTING_KINDS}
                pods = {key for key in keys if key.kind in (Pod.KIND, Job.KIND)}
                self._pods_changed(pods)
                for key in keys - routing - pods:
                    self._changed(key)
                if routing:
                    self._deps.routes.changed_at(self._deps.snapshot)
                for worker in self._pods.workers.values() if routing else ():
                    if worker.ports.is_outdated():
                        worker.wake()
                self._pods.report_health()

    def _grants_changed(self) -> None:
        for worker in self._pods.workers.values():
            worker.retry_granted()

    async def _link_logs(self) -> None:
        await self._deps.grants.wait_for(LOGS)
        from edgek.pods.logs import links

        await links.run(self._deps)

    def _start_ended_logs(self) -> Keeper:
        from edgek.pods.logs.keeper import Keeper

        keeper = Keeper(self._deps)
        self._collector.make_room = keeper.tidy
        self._nursery.start_soon(keeper.run)
        return keeper

    async def _keep_logs(self, state: PodState) -> None:
        if state.origin is not None:
            await self._ended_logs.get().keep(state, state.origin)

    async def follow_health(self) -> None:
        """Report Podman's health, and wake the workers when it recovers."""
        runtime = self._deps.runtime
        health = runtime.health
        while True:
            self._pods.report_health()
            health = await runtime.wait_health(health)
            if health.ok:
                for worker in tuple(self._pods.workers.values()):
                    worker.retry_blocked(volumes=False)

    # --- adoption ----------------------------------------------------------------------------

    async def _list_repaired(self) -> tuple[Listed, ...]:
        """List the containers. After a boot, first remove what a power cut may have ruined."""
        listed = await self._list()
        if self._repair is not None:
            await self._nursery.start(self._repair.run)
            if not any(container.phase is Phase.RUNNING for container in listed):
                await self._repair.wait_checked()
                return await self._list(has_info=True)
        return listed

    async def _list(self, *, has_info: bool = False) -> tuple[Listed, ...]:
        """List the containers, retrying until Podman responds."""
        runtime, runtime_info = self._deps.runtime, self._deps.runtime_info
        while True:
            health = runtime.health
            try:
                if health.ok:
                    if not has_info:
                        runtime_info.info = await runtime.info()
                    listed = await runtime.list()
                    self._pods.refused("")
                    return listed
                await runtime.wait_health(health)
            except RuntimeUnavailable as error:
                log.warning("podman.adoption_waits error=%s", error)
                if runtime.health.ok:
                    await runtime.wait_health(runtime.health)
            except RuntimeFailed as error:
                log.warning("podman.adoption_refused error=%s", error)
                self._pods.refused(f"Podman failed to {error.message}")
                await trio.sleep(ADOPT_RETRY_S)

    def _adopt(self, listed: tuple[Listed, ...]) -> None:
        cluster = self._deps.cluster
        ours = [c for c in listed if c.labels.get(payload.CLUSTER, "") == cluster]
        # Remove the pods of clusters that this host has left: the user imported or discarded their
        # objects when joining. The host may also have rejoined a former cluster.
        former = self._former_clusters()
        left = [c for c in listed if c.labels.get(payload.CLUSTER, "") in former]
        foreign = len(listed) - len(ours) - len(left)
        self._pods.foreign = foreign
        bound = {
            p.metadata.uid: p for p in self._deps.snapshot.on_node(self._deps.config.node_name)
        }
        for uid, containers in adopt.by_uid(ours).items():
            pod = bound.get(uid) or adopt.stub(uid, containers)
            self._begin(uid, self._finished.as_recorded(pod), containers)
        for uid, containers in adopt.by_uid(left).items():
            self._begin(uid, adopt.stub(uid, containers), containers, left=True)
        log.info("podman.adopted pods=%d foreign=%d", len(self._pods.workers), foreign)

    def _former_clusters(self) -> set[str]:
        return {*former_clusters(self._deps.config.state_dir)} - {self._deps.cluster}

    def _adopt_leases(self) -> None:
        """Request the leases of adopted pods first, because the fencer forgets all others."""
        leases = self._deps.leases
        if leases is not None:
            for worker in self._pods.workers.values():
                worker.sync_lease()
            leases.adopted()

    async def _sweep(self) -> None:
        """Deal with the directories of pods without containers. They go if the pod has a tombstone
        or belongs to a former cluster. A worker first keeps the logs of one that has a record."""
        deps, config = self._deps, self._deps.config
        former = self._former_clusters()
        bound = {pod.metadata.uid: pod for pod in deps.snapshot.on_node(config.node_name)}
        names: set[str] = set()
        for folder in ("pods", POD_VOLUMES):
            with suppress(FileNotFoundError):
                names.update(os.listdir(config.state_dir / folder))
        for uid in sorted(names - self._pods.workers.keys()):
            await trio.lowlevel.checkpoint()
            if uid in self._pods.workers:
                continue
            if uid in bound:
                if not retired_record.exists(config, uid):
                    await self._finished.add_record(bound[uid])
                continue
            record = retired_record.read(config, uid)
            if record is not None and record.cluster == deps.cluster:
                self._finished.take_over(record)
            elif deps.store.tombstoned(uid) or (record is not None and record.cluster in former):
                await deps.clear(uid)

    # --- changes -----------------------------------------------------------------------------

    def _pods_changed(self, keys: set[ObjectKey]) -> None:
        """`keys` are those of pods and Jobs."""
        for key in keys:
            self._finished.changed(key)
            pod = self._deps.snapshot.find(key)
            if isinstance(pod, Pod) and pod.spec.node_name == self._deps.config.node_name:
                self._ensure(pod)
        namespaces = {key.namespace for key in keys}
        for worker in self._pods.workers.values() if keys else ():
            # This includes an earlier pod of the same name. Any pod may free a LAN address.
            key = worker.state.key
            awaits = key.namespace in namespaces and worker.watches_others
            if key in keys or worker.lan is not None or awaits:
                worker.wake()

    def _changed(self, key: ObjectKey) -> None:
        if key.kind == Node.KIND:
            if key.name == self._deps.config.node_name:
                self._node_changed()
        elif key.kind in (PersistentVolume.KIND, PersistentVolumeClaim.KIND):
            for worker in self._pods.workers.values():
                if worker.state.pod.claim_names():
                    worker.wake()
        elif key.kind == ProjectHistory.KIND:
            for worker in self._pods.workers.values():
                if worker.state.key.namespace == key.namespace:
                    worker.retry_held_images()
        elif key.kind == WorkloadPolicy.KIND or saved_config.is_copy(key):
            self.wake_all()  # After a change of a saved copy, pods may need other values.
        elif key.kind in _REVISIONED:
            found = self._deps.snapshot.find(key)
            if found and may_have_saved_values(found, self._deps.snapshot):
                self.wake_all()
        else:
            for worker in self._pods.workers.values():
                if key in worker.state.objects:
                    worker.wake()  # It keeps the old values, and says so.
                elif _uses(worker.state.pod, key):
                    worker.retry_blocked(volumes=True)

    def _node_changed(self) -> None:
        old, self._node = self._node, self._deps.snapshot.get(Node, "", self._deps.config.node_name)
        concerns_all = not is_placement_news(self._node, old)
        has_reported = not (old and self._node and old.status == self._node.status)
        self._collector.changed()
        for worker in self._pods.workers.values():
            state = worker.state
            if concerns_all or state.blocked or (has_reported and state.pod.claim_names()):
                worker.retry_blocked(volumes=False)
            worker.retry_claims()

    def _presence_changed(self, _: frozenset[str]) -> None:
        if self._has_skipped:
            self._ensure_all()
        self._finished.begin_workers()
        self.wake_all()

    def wake_all(self) -> None:
        """Wake all workers: node liveness or a policy changed, which can stop or start pods."""
        for worker in self._pods.workers.values():
            worker.wake()

    def _ensure_all(self) -> None:
        self._has_skipped = False
        for pod in self._deps.snapshot.on_node(self._deps.config.node_name):
            self._ensure(pod)

    def _ensure(self, pod: Pod) -> None:
        uid = pod.metadata.uid or ""
        if not uid or uid in self._pods.workers:
            return
        pod = self._finished.as_recorded(pod)
        if is_final(pod):
            self._finished.follow(pod)  # Any remaining containers were adopted.
            return
        if self._finished.is_retired(pod):
            return  # A merge has undone its status.
        if self._deps.snapshot.presence.behind:
            self._has_skipped = True
            return
        ends = pod.metadata.deletion_timestamp is not None
        if not ends and is_terminal(pod):
            return  # it is stopped, and has no containers
        refusal = None if ends or is_copying(pod) else self._refusal(pod)
        if refusal is not None:
            self._nursery.start_soon(self._reject, pod, *refusal)
        else:
            self._begin(uid, pod, ())

    def _refusal(self, pod: Pod) -> tuple[str, str] | None:
        """Return (reason, message) if this node cannot admit the pod."""
        config = self._deps.config
        dead = self._deps.store.tombstoned  # a force-deleted pod is about to free its ports
        known = (
            self._latest(worker) for uid, worker in self._pods.workers.items() if not dead(uid)
        )
        running = [p for p in known if not (is_terminal(p) or is_copying(p))]
        limit = config.pods_max
        if len(running) >= limit:
            return (
                "OutOfpods",
                f"this node already runs its limit of {limit} pods (pods_max in agent.toml)",
            )
        if pod.status.start_time is None and (short := self._shortage(pod, running)):
            return short
        clash = taken(pod, running)
        if clash is not None:
            port, holder = clash
            message = f"host port {port} is already used by {holder.key}"
            return "NodePorts", f"Predicate NodePorts failed: {message}"
        return None

    def _latest(self, worker: PodWorker) -> Pod:
        """Return the pod from the cache, which may be newer than the worker's copy."""
        return worker.state.stored(self._deps.snapshot) or worker.state.pod

    def _shortage(self, pod: Pod, running: Sequence[Pod]) -> tuple[str, str] | None:
        """Check the pod's requests. Two schedulers may have assigned the same capacity."""
        node = self._deps.snapshot.get(Node, "", self._deps.config.node_name)
        if node is None or not node.status.allocatable:
            return None
        here = room(node, running)
        for resource, asked in demand(pod).items():
            left = here.left(resource)
            if asked > max(0, left):
                unit = "m" if resource == "cpu" else ""
                has = f"this node has {max(0, left)}{unit} left"
                message = f"the pod requests {asked}{unit} of {resource}, but {has}"
                return f"OutOf{resource}", message
        return None

    async def _reject(self, pod: Pod, reason: str, why: str) -> None:
        """Fail the pod, as kubelet does, so that its controller creates another."""
        message = f"Pod was rejected: {why}"
        status = {"phase": "Failed", "reason": reason, "message": message}
        put = PutStatus(pod.key, status, uid=pod.metadata.uid, durable=True)
        self._deps.events.emit(pod, "Warning", reason, message)
        try:
            await self._deps.store.commit([put])
        except EdgekError as error:
            log.warning("podman.pod_not_rejected pod=%s error=%s", pod.key, error)

    def _begin_retired(self, known: retired_record.Record) -> None:
        self._begin(known.pod.metadata.uid or "", known.pod, (), known=known)

    def _begin(
        self,
        uid: str,
        pod: Pod,
        listed: Iterable[Listed],
        *,
        left: bool = False,
        known: retired_record.Record | None = None,
    ) -> None:
        """`known` stands in for the record of a finished pod that has none on disk."""
        worker = self._pods.workers[uid] = PodWorker(uid, self._deps, pod)
        worker.left = left
        worker.retirement.on_finished = partial(self._finished.keep, worker)
        if self._pods.closing:
            worker.close(self._pods.closing, trio.current_time())
        if not is_off_network(pod):
            self._deps.addresses.kept.note(pod, pod.status.pod_ip or "")
        for other in self._pods.workers.values():
            if other is not worker and may_conflict(pod, other.state.pod):
                worker.rivals.add(other)
                other.rivals.add(worker)
        listed = tuple(listed)
        worker.state.origin = origin.origin_of(pod, listed, self._deps.snapshot)
        if record := self._finished.record_of(uid) or known:
            worker.retirement.resume(record)
        worker.keep_logs = None if left else self._keep_logs
        now = {"wall": time.time(), "mono": trio.current_time()}
        worker.state.observed = adopt.remembered(pod, listed, **now)
        worker.observe(listed)
        self._nursery.start_soon(self._drive, worker)

    async def _drive(self, worker: PodWorker) -> None:
        try:
            await worker.run()
        finally:
            del self._pods.workers[worker.state.uid]
            for rival in worker.rivals:
                rival.rivals.discard(worker)
                rival.wake()
            self._collector.changed()
        self._finished.worker_ended(worker)

    # --- images ------------------------------------------------------------------------------

    def _sharing(self) -> Sharing | None:
        """Start sharing images once there is another Node, an Image, or an import that a project
        with a history may use."""
        snapshot = self._deps.snapshot
        needed = len(snapshot.list(Node)) > 1 or bool(snapshot.list(Image))
        if not needed and snapshot.list(ProjectHistory):
            with suppress(Unavailable):  # The pods that need the list of imports report that.
                needed = bool(self._deps.images.imported.names)
        return self._shared.get() if needed and self._image_peers else self._shared.built

    def _start_sharing(self) -> Sharing:
        from edgek.images.sharing import Sharing

        deps, collector, peers = self._deps, self._collector, self._image_peers
        assert peers is not None
        collector.sharing = sharing = Sharing(
            deps.config,
            deps.store,
            deps.cache,
            deps.runtime,
            deps.images,
            collector,
            self._pods.health_registry,
            peers,
            self._images_changed,
            self._node_event,
        )
        self._nursery.start_soon(sharing.run)
        return sharing

    async def _await_sharing(self) -> None:
        with self._deps.cache.changes((Node, Image, ProjectHistory)) as changes:
            while self._sharing() is None:
                self._pods.health_registry.report_image_store(None)
                await changes.wait()

    async def _await_archives(self) -> None:
        """Import the archives in the folder images-import, once it exists."""
        path = self._deps.config.state_dir / "images-import"
        report = self._pods.health_registry.report_image_archives
        try:
            with inotify.Inotify() as watch:
                watch.add(path.parent, inotify.IN_CREATE | inotify.IN_MOVED_TO)
                while not os.path.lexists(path):  # noqa: ASYNC240
                    report(PartHealth(ok=True))
                    await watch.events()
                from edgek.images.folder import ImportFolder

                await ImportFolder(path, self._pods.images.load, report).run(watch)
        except OSError as error:
            log.warning("images.folder_not_watched path=%s error=%s", path, error)

    async def _await_rollbacks(self) -> None:
        """Keep the last good images, once a policy or an update asks for that."""
        deps, kinds = self._deps, _REVISIONED.values()
        with deps.cache.changes((WorkloadPolicy, ProjectHistory, *kinds)) as changes:
            while not (
                any(p.spec.rollback or p.spec.images for p in deps.snapshot.list(WorkloadPolicy))
                or any(digests.has_record(w) for cls in kinds for w in deps.snapshot.list(cls))
                or deps.snapshot.list(ProjectHistory)
            ):
                await changes.wait()
        from edgek.images import superseded
        from edgek.pods.versions import kept, pinned, ports

        def states() -> Iterator[PodState]:
            return (worker.state for worker in self._pods.workers.values())

        self._kept_images = lambda: (*kept.in_use(deps.snapshot), *superseded.in_use(deps.snapshot))
        self._nursery.start_soon(pinned.run, deps, self._collector, states)
        self._nursery.start_soon(ports.run, deps, self._pods.workers)
        await kept.run(deps, states)

    def _images_in_use(self) -> Iterator[str]:
        yield from self._kept_images()
        if self._deps.snapshot.has(ProjectHistory) or self._deps.snapshot.has(RestorePoint):
            from edgek.images import point_images

            yield from point_images.in_use(self._deps.snapshot, self._collector.images or ())
        yield from (id for id, _ in self._image_users())
        for worker in self._pods.workers.values():
            yield from worker.state.next_images

    def _image_needs(self, stored: Sequence[StoredImage]) -> Mapping[str, ReasonToKeep]:
        from edgek.images import needed  # Only a full disk or an update needs it.

        return needed.of(self._deps.snapshot, stored, self._deps.config.node_name)

    def _image_users(self) -> Iterator[tuple[str, str]]:
        """Yield (image id, pod) for each image that a container uses or is about to use."""
        for worker in self._pods.workers.values():
            pod = f"{worker.state.key.namespace}/{worker.state.key.name}"
            yield from ((image.id, pod) for image in worker.state.images.values())
            yield from (
                (c.image_id, pod) for c in worker.state.observed.containers if not c.removed
            )

    def _images_changed(self, names: Sequence[str]) -> None:
        """Make the pods that refer to these imported or removed images look them up again."""
        self._collector.changed(images=True)
        for worker in self._pods.workers.values():
            worker.retry_fetch()
            for reference in {c.image or "" for c in worker.state.pod.spec.every_container}:
                if not set(names).isdisjoint(image_names.meanings(reference)):
                    target = CheckImage(reference, "").target
                    worker.state.images.pop(reference, None)
                    worker.state.blocked.pop(target, None)
                    worker.state.failures.pop(target, None)
                    self._deps.images.look_again(reference)
                    worker.wake()

    def _node_event(self, type_: str, reason: str, message: str) -> None:
        node = self._deps.snapshot.get(Node, "", self._deps.config.node_name)
        if node is not None:
            self._deps.events.emit(node, type_, reason, message)


def _uses(pod: Pod, key: ObjectKey) -> bool:
    """Return whether it is the pod's ServiceAccount, or a ConfigMap or Secret that it refers to."""
    names = [(ref.kind, ref.name) for ref in references.of_pod(pod.spec)]
    names.append((ServiceAccount.KIND, pod.spec.account_name))
    return key.namespace == pod.key.namespace and (key.kind, key.name) in names
