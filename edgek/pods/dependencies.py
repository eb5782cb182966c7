"""The services that all pod workers of this node share.

This includes the protocols that other packages implement, the pod address allocator and the Event
writer.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import trio

from edgek.api.container import Container
from edgek.api.core import ConfigMap, Node, Secret
from edgek.api.ingress import Ingress
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.pod_state import is_deleting, is_final
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.api.results import has_only_results
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate, PutEvent, Store
from edgek.config import Config
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import EdgekError, Unavailable
from edgek.host.facts.devices import Devices
from edgek.host.facts.grants import Grants
from edgek.host.mounts.rootwork import RootWork
from edgek.host.runtime.interface import Info, Runtime
from edgek.host.runtime.model import ProbeFacts
from edgek.images.manager import Images
from edgek.network.addresses.ipam import allocate, contains
from edgek.pods.hooks import HookRunner
from edgek.pods.kept_addresses import KeptAddresses
from edgek.pods.logs.rotation import LogKeeper
from edgek.pods.plan import RestartBackoff
from edgek.pods.termination import grace_s
from edgek.storage import context as storage_context
from edgek.storage.task import Storage
from edgek.util.classes import define, field, frozen

if TYPE_CHECKING:
    from edgek.network.links.lan_device import LanDevice

log = logging.getLogger(__name__)


EVENTS_WAITING_MAX = 256  # further Events are dropped, so that they never delay a pod
# Threads that write pods' files at once. More would compete with the event loop for the interpreter
# lock. With fewer, one blocked write would delay more pods.
WRITERS_MAX = 4
# The previous release applies the network policies of a pod that only copies to its address.
OFF_NETWORK_LEVEL = 8
HANDOVER_S = 15.0  # how long a pod waits for the address of its predecessor, after the grace period


class Network(Protocol):
    """Connects pods to the network. See `edgek.network.links.pods.PodNetwork`."""

    def addresses(self, address: str) -> tuple[str, ...]:
        """Return all addresses of the pod that has this IPv4 address."""

    async def attach(self, uid: str, pid: int, address: str, file: Path | None = ...) -> None: ...
    async def detach(self, uid: str) -> None: ...
    def attached(self) -> dict[str, str]: ...
    async def is_tunnelled(self, pid: int, to: str = ...) -> bool: ...
    def watch_routes(
        self, pid: int
    ) -> AbstractAsyncContextManager[Callable[[], Awaitable[None]]]: ...
    async def route_past_tunnel(self, pid: int, networks: Sequence[str]) -> None: ...
    async def kill_switch(
        self, pid: int, cgroup_id: int, address: str, resolvers: Sequence[str]
    ) -> str: ...
    def lan(self, uid: str) -> LanDevice: ...


class ServiceRouting(Protocol):
    """Reports what this node's nftables rules route and filter. `Dataplane` implements it."""

    refused: Mapping[ObjectKey, str]  # why a pod does not get a port of the host
    note_ipv4_only: Callable[[ObjectKey, frozenset[int]], None]  # a pod, and such published ports

    def reaches(self, service: ObjectKey, address: str) -> bool: ...
    def guards(self, uid: str, address: str) -> bool: ...
    def listen(self, moved: Callable[[], None]) -> None: ...


@frozen
class LeaseRequest:
    """A pod that needs the fencing lease of its identity."""

    uid: str
    identity: str
    grace_s: float
    groups: tuple[str, ...] = ()  # "libpod-<container id>": cgroups to kill if the lease is lost
    pids: tuple[int, ...] = ()  # main processes of the running containers


class Leases(storage_context.Leases, Protocol):
    """Decides which fenced pods may run here. See `edgek.agent.leases.Leases`."""

    def want(self, pod: LeaseRequest) -> None:
        """Acquire and renew the pod's lease until `drop` is called."""

    def drop(self, uid: str) -> None: ...

    def adopted(self) -> None:
        """Declare that `want` was called for every fenced pod that survived a restart."""

    def token(self, uid: str) -> int | None:
        """Return the pod's fencing token if it may be started right now."""

    def explain(self, uid: str) -> str: ...


class Probing(Protocol):
    """Runs the probes of one running container until cancelled."""

    def known(self, pod: Pod, container: Container, pid: int) -> ProbeFacts:
        """Return the state before the first probe. An adopted container keeps its state."""

    async def run(
        self,
        pod: Pod,
        container: Container,
        pid: int,
        address: Callable[[], str],
        report: Callable[[ProbeFacts], None],
        event: Callable[[str, str, str], None],
        unhealthy_s: float,
        started_at: float,
        quote: Callable[[str], str],
    ) -> None:
        """`address` is called for each probe, because a hostNetwork pod's address can change.
        `unhealthy_s` and `started_at` are as in `probes.schedule.Probes`. `quote` returns what may
        be stored of a probe's output."""


@frozen
class Dependencies:
    config: Config
    cluster: str
    store: Store
    cache: Cache
    runtime: Runtime
    network: Network | None
    probing: Probing | None
    devices: Devices
    grants: Grants
    hooks: HookRunner | None  # None: hooks are not run
    images: Images
    claims: Storage
    addresses: Addresses
    events: Events
    host_ip: Callable[[], str]
    backoff: RestartBackoff
    runtime_info: RuntimeInfo
    logs: LogKeeper
    # Held by the worker that is planning, so only one plans in each pass of the event loop.
    # Otherwise a change that wakes all workers would delay the API and probes until all are done
    # (with 200 crashing containers: 0.6 s instead of 40 ms).
    turn: trio.Lock
    routes: RouteChanges
    clear: Callable[[str], Awaitable[object]]  # removes the pod's directories, given its uid
    empty: Callable[[str], Awaitable[object]]  # removes the emptyDirs of a finished pod
    clear_run: Callable[[str], Awaitable[object]]  # removes what the pod has in the run directory
    unmount: Callable[[str], Awaitable[object]]  # removes the mounts of a stopped pod
    routing: ServiceRouting | None = None  # None: this agent has no dataplane
    root: RootWork | None = None  # None: this agent cannot mount or chown volumes
    routing_changed: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)
    writers: trio.CapacityLimiter = field(factory=lambda: trio.CapacityLimiter(WRITERS_MAX))
    # Held while a project's history is read and written, so that pods share a restore point.
    recording: trio.Lock = field(factory=trio.Lock)
    leases: Leases | None = None  # None: fenced pods are never started

    @property
    def snapshot(self) -> Snapshot:
        return self.cache.snapshot

    @property
    def allocatable(self) -> Mapping[str, Quantity]:
        node = self.snapshot.get(Node, "", self.config.node_name)
        return node.status.allocatable if node is not None else {}

    def configmap(self, namespace: str, name: str) -> ConfigMap | None:
        return self.snapshot.get(ConfigMap, namespace, name)

    def secret(self, namespace: str, name: str) -> Secret | None:
        return self.snapshot.get(Secret, namespace, name)


class RuntimeInfo:
    """Holds the runtime's `Info`, which is None until it first responds."""

    def __init__(self) -> None:
        self.info: Info | None = None
        # called when the health report must be updated
        self.changed: Callable[[], None] = lambda: None

    @property
    def controllers(self) -> frozenset[str]:
        return self.info.controllers if self.info is not None else frozenset()

    def shm_of(self, infra_id: str) -> Path | None:
        """Return where Podman has mounted a pod's /dev/shm, if that is the usual place."""
        place = Path(self.info.bundles, infra_id, "userdata/shm") if self.info else None
        return place if place and place.is_absolute() and place.is_dir() else None


class RouteChanges:
    """Notes when the proxy's routes change. A worker may see that before the manager does."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._routes = _routes(snapshot)
        self._changed_at = float("-inf")

    def changed_at(self, snapshot: Snapshot) -> float:
        """Return the monotonic time of the first call that saw the present routes."""
        routes = _routes(snapshot)
        if routes != self._routes:
            self._routes, self._changed_at = routes, trio.current_time()
        return self._changed_at


def _routes(snapshot: Snapshot) -> list[Object]:
    return [*snapshot.list(Ingress), *snapshot.list(HTTPRoute), *snapshot.list(IngressRoute)]


def addresses_of(pod: Pod) -> tuple[str, ...]:
    """Return the addresses in the pod's status."""
    return tuple(ip.ip for ip in pod.status.pod_ips) or tuple(filter(None, (pod.status.pod_ip,)))


@define(eq=False, slots=False)
class Addresses:
    """Allocates a unique address to each pod of this node.

    An address is reserved in memory before the commit, committed before it is used, and released
    only when the pod is removed or retired. The next pod of a Compose service gets it again.

    A finished pod's status still shows its address. Another pod may get it once the pod is
    retired, or if no other is left."""

    _config: Config
    _store: Store
    _cache: Cache
    _host_ip: Callable[[], str]
    _network: Network | None
    kept: KeptAddresses
    _held: dict[str, str] = field(factory=dict)  # uid -> address
    _next: int = 0

    def hold(self, uid: str, address: str) -> None:
        """Reserve the address that an adopted pod's containers already use."""
        if address:
            self._held[uid] = address

    def release(self, uid: str) -> None:
        self._held.pop(uid, None)

    def note_end(self, pod: Pod) -> None:
        """Keep the address of a pod that is removed for its service, if the pod still holds it."""
        self.kept.note(pod, self._held.get(pod.metadata.uid or "", ""), ends=True)

    def every(self, pod: Pod, address: str) -> tuple[str, ...]:
        """Return the IPv4 address and, on a dual-stack pod network, the matching IPv6 address."""
        if pod.spec.host_network or self._network is None:
            return (address,) if address else ()
        return self._network.addresses(address)

    async def allocate(self, pod: Pod) -> tuple[str, ...]:
        """Return the pod's addresses, IPv4 first, allocating and committing them if necessary.

        Raises Unavailable if the node has no address block, the block is full or the commit fails.
        """
        uid = pod.metadata.uid or ""
        held = self._held.get(uid) or pod.status.pod_ip
        if pod.spec.host_network:
            held = self._host_ip()
            if not held:
                raise Unavailable("allocate address: this host has no IP address yet")
        if not held:
            await self._await_predecessor(pod)
            held = self._pick(pod)
        self._held[uid] = held
        self.kept.note(pod, held)
        every = self.every(pod, held)
        if addresses_of(pod) == every:
            return every
        fields = {"status.podIP": held, "status.podIPs": [{"ip": ip} for ip in every]}
        try:
            await self._store.commit([Allocate(pod.key, fields, uid=uid)])
        except EdgekError:
            # If the commit did succeed, the next try finds the address in the pod's status.
            self.release(uid)
            raise
        return every

    async def _await_predecessor(self, pod: Pod) -> None:
        """Wait until one of the service's pods that are being deleted has let go of its address."""

        def leaving() -> set[str]:
            pods = self._cache.snapshot.on_node(self._config.node_name)
            staying = [p for p in pods if not is_deleting(p)]
            if all(p.key != pod.key for p in staying):
                return set()
            return (self._used() & {*self.kept.of(pod)}) - {p.status.pod_ip for p in staying}

        awaited = leaving() if self.kept.of(pod) else set()
        with trio.move_on_after(grace_s(pod) + HANDOVER_S):
            while awaited and awaited <= leaving():  # noqa: ASYNC110
                await trio.sleep(0.05)

    def _used(self, except_by: Set[str] = frozenset()) -> set[str]:
        pods = self._cache.snapshot.indexed(Pod, "nodeUnlessEnded", self._config.node_name)
        shown = ((pod.metadata.uid, pod.status.pod_ip or "") for pod in pods)
        return {address for uid, address in (*self._held.items(), *shown) if uid not in except_by}

    def _finished(self) -> set[str]:
        """Return the UIDs of the pods that have left the network and can never run again."""
        pods = self._cache.snapshot.on_node(self._config.node_name)
        may_reuse_while_copying = self._store.level >= OFF_NETWORK_LEVEL
        done = (p for p in pods if is_final(p) or (may_reuse_while_copying and has_only_results(p)))
        ended = {pod.metadata.uid or "" for pod in done}
        return ended - self._network.attached().keys() if self._network else ended

    def _pick(self, pod: Pod) -> str:
        snapshot = self._cache.snapshot
        node = snapshot.get(Node, "", self._config.node_name)
        if node is None or not node.spec.pod_cidr:
            raise Unavailable("allocate address: this node has no block of pod addresses yet")
        block, used = node.spec.pod_cidr, self._used()
        for address in self.kept.of(pod):
            if address not in used and contains(block, address):
                return address
        address = self._free(block, used)
        self._next += 1
        return address

    def _free(self, block: str, used: set[str]) -> str:
        """Take a finished pod's address only if none is unused, and a service's last of all."""
        kept = self.kept.owners.keys()
        with suppress(Unavailable):
            return allocate(block, used | kept, start=self._next)
        used = self._used(except_by=self._finished())
        with suppress(Unavailable):
            return allocate(block, used | kept, start=self._next)
        return allocate(block, used, start=self._next)


class Events:
    """Writes Events in the background at a limited rate."""

    def __init__(self, store: Store, host: str) -> None:
        self._store = store
        self._recorder = Recorder(host)
        self._send, self._receive = trio.open_memory_channel[PutEvent](EVENTS_WAITING_MAX)
        self.dropped = 0

    def emit(self, subject: Object, type_: str, reason: str, message: str) -> None:
        self.record(Notice(subject, type_, reason, message))

    def record(self, notice: Notice) -> None:
        put = self._recorder.record(notice, "edgek", time.time(), trio.current_time())
        if put is None:
            return
        try:
            self._send.send_nowait(put)
        except trio.WouldBlock:
            self.dropped += 1

    async def run(self) -> None:
        """Commit Events in batches until cancelled."""
        async for first in self._receive:
            batch = [first]
            with suppress(trio.WouldBlock):
                while True:
                    batch.append(self._receive.receive_nowait())
            try:
                await self._store.commit(batch)
            except EdgekError as error:
                self.dropped += len(batch)
                log.warning("podman.events_dropped count=%d error=%s", len(batch), error)
