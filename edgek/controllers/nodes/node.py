"""Creates this host's Node and maintains its podCIDR and status.

It writes only changes and no heartbeats, so an idle host causes no writes. Host facts are read once
at startup (`edgek/host/facts/facts.py`). Changes in the health registry
(`edgek/host/facts/health.py`) wake the controller. A condition is left unchanged until its
component has reported, so an agent restart does not make it flap.

The podCIDR is the first of this member's blocks (`ipam/delegation.py`) that no Node holds. It
changes only if it turns out to belong to another member.

If the Node is deleted while its agent runs, the agent registers it again and the pods stay, as with
a kubelet. The finalizer lets `lifecycle/podgc.py` first remove the pods of a host that is
permanently gone.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import attrs

from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Node, NodeAddress, NodeStatus, NodeSystemInfo
from edgek.api.grant import HOST_NETWORK, Grant
from edgek.api.kinds import hostports
from edgek.api.kinds.node import (
    AGENT_REACHES_PEERS,
    ANNOUNCING,
    API_PORT_OPEN,
    BACKED_UP,
    BACKENDS_REACHED,
    DATA_OUTLASTS_BOOT,
    DISKS_HAVE_ROOM,
    IMAGES_IMPORTED,
    MANIFESTS_APPLIED,
    MULTICAST_COPIED,
    NAMES_RESOLVE,
    OLD_CONTAINERS_STOPPED,
    ON_NETWORKS,
    PODS_REACH_PEERS,
    ROUTES_SERVED,
    STORES_EQUAL,
    NodeDevice,
    restored_mark,
)
from edgek.api.machinery import times
from edgek.api.machinery.dualstack import ipv6_block_of
from edgek.api.meta import Condition, ObjectKey, ObjectMeta, set_condition
from edgek.api.quantity import Resources
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate, Write
from edgek.config import Config
from edgek.controllers.ipam.delegation import (
    RECOVERY_RETRY_S,
    MemberSelf,
    PendingAllocations,
    own_blocks,
)
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, Wake
from edgek.controllers.runtime.writes import create, edit, put_status, with_finalizer
from edgek.host.facts.facts import NodeFacts
from edgek.host.facts.health import (
    BACKENDS,
    COMPARISON,
    DISK,
    DNS,
    DOCKER,
    INGRESS,
    LASTING,
    MEMORY,
    MULTICAST,
    NETWORK,
    PATHS,
    PIDS,
    PORTS,
    ROOM,
    RUNTIME,
    STORE,
    HealthRegistry,
    PartHealth,
)
from edgek.network.addresses import blocks

PODS_FINALIZER = "edgek.dev/pods"

# component -> condition type, whether "True" means healthy, and the reason and message if healthy
_CONDITIONS: Mapping[str, tuple[str, bool, str, str]] = {
    RUNTIME: ("RuntimeReady", True, "RuntimeAnswers", "Podman is responding"),
    STORE: ("StoreReady", True, "StoreWrites", "the store accepts writes"),
    NETWORK: ("NetworkUnavailable", False, "NetworkReady", "the pod network is ready"),
    ON_NETWORKS: (ON_NETWORKS, True, "NetworksListed", "it shares no network with other machines"),
    DISK: ("DiskPressure", False, "DiskHasRoom", "enough disk space is available"),
    MEMORY: ("MemoryPressure", False, "MemoryIsLeft", "enough memory is available"),
    PIDS: ("PIDPressure", False, "ProcessesAreFew", "enough process IDs are available"),
}


BLOCK_RETRY_S = 30.0  # retry while there is no block: no event reports that one became free


def make(
    config: Config,
    facts: NodeFacts,
    health: HealthRegistry,
    address: Callable[[], str],
    me: MemberSelf | None = None,
    allocations: PendingAllocations | None = None,
    devices: Callable[[], Resources] = dict,
    ipv6: Callable[[], str] = str,
    attached: Callable[[], tuple[NodeDevice, ...]] = tuple,
    grants: Callable[[], tuple[Grant, ...]] = tuple,
) -> Controller:
    """Build the controller for this host's Node.

    `address` and `ipv6` are the addresses at which pods and peers reach this host, or "" while it
    has none. `me` and `allocations` are shared with admission; without them this node owns every
    block. `devices` counts the attached devices of each class, and `attached` lists them.
    """
    pending = allocations if allocations is not None else PendingAllocations()
    key = ObjectKey(Node.KIND, "", config.node_name)
    mark = restored_mark(key.name)

    def keys_of_node(node: Node, _: Snapshot) -> tuple[ObjectKey, ...]:
        return (key,) if node.key == key or mark in node.metadata.annotations else ()

    def reconcile(snapshot: Snapshot, asked: ObjectKey, now: float) -> Result:
        if asked != key:
            return DONE
        own = own_blocks(snapshot, config, me, pending)
        result = reconcile_node(
            snapshot,
            config,
            _with_devices(facts, devices()),
            health,
            (address(), ipv6()),
            now,
            own,
            devices=attached(),
            grants=grants(),
        )
        if own is None and pending.recovering():
            return attrs.evolve(result, requeue_after_s=RECOVERY_RETRY_S)
        if result.requeue_after_s is not None and pending.on_exhausted is not None:
            pending.on_exhausted()
        return result

    def wakes(wake: Wake) -> None:
        wake(key)
        health.listen(lambda: wake(key))

    return Controller(
        name="node",
        reconcile=reconcile,
        watches={
            Node: keys_of_node,
            Member: lambda member, _: (key,) if member.metadata.name == key.name else (),
        },
        wakes=wakes,
        local=True,
        reports_host=True,
    )


def _with_devices(facts: NodeFacts, plugged: Resources) -> NodeFacts:
    """Add the attached devices of each class to a host's resources."""
    return attrs.evolve(
        facts,
        capacity={**facts.capacity, **plugged},
        allocatable={**facts.allocatable, **plugged},
    )


def reconcile_node(
    snapshot: Snapshot,
    config: Config,
    facts: NodeFacts,
    health: HealthRegistry,
    addresses: tuple[str, str],
    now: float,
    own: AddressBlocks | None,
    *,
    devices: tuple[NodeDevice, ...] = (),
    grants: tuple[Grant, ...] = (),
) -> Result:
    """Reconcile this host's Node.

    `own` holds the blocks to take the pod block from, or is None before the node is a member.
    Where `health` does not know something yet, the status keeps what it has.
    """
    node = snapshot.get(Node, "", config.node_name)
    labels = _labels(config, facts, grants)
    if node is None:
        meta = ObjectMeta(name=config.node_name, labels=labels, finalizers=(PODS_FINALIZER,))
        return Result(writes=(create(Node(metadata=meta)),))
    if node.metadata.deletion_timestamp is not None:
        return Result(writes=edit(node, with_finalizer(node, PODS_FINALIZER, present=False)))
    mark = restored_mark(config.node_name)
    if holder := next((n for n in snapshot.list(Node) if mark in n.metadata.annotations), None):
        from edgek.controllers.nodes import restored

        return Result(writes=restored.take(node, holder))
    status = _status(node, config, facts, health.parts, addresses, now)
    status = _with_reports(attrs.evolve(status, grants=grants, devices=devices), health, now)
    block, full = _block(node, config, snapshot, own)
    return Result(
        writes=(
            *edit(node, _marked(node, labels)),
            *block,
            *put_status(node, status),
        ),
        notices=full,
        requeue_after_s=BLOCK_RETRY_S if full else None,
    )


def _with_reports(status: NodeStatus, health: HealthRegistry, now: float) -> NodeStatus:
    """Show the images, the storage, the problems and the announced addresses that are known."""
    if health.images is not None:
        status = attrs.evolve(status, images=health.images)
    if health.image_store is not None or not health.shares_images:
        status = attrs.evolve(status, image_store=health.image_store)
    if health.storage is not None:
        status = attrs.evolve(status, storage=health.storage, volumes=health.volumes)
        status = attrs.evolve(status, share_problems=dict(health.share_problems))
    parts, conditions = health.parts, status.conditions
    multicast = parts.get(MULTICAST, PartHealth(ok=True))
    problems = {
        MANIFESTS_APPLIED: health.manifests,
        API_PORT_OPEN: health.api_port,
        BACKED_UP: health.backup,
        IMAGES_IMPORTED: health.image_archives,
        NAMES_RESOLVE: parts.get(DNS, PartHealth(ok=True)),
        ROUTES_SERVED: parts.get(INGRESS),
        BACKENDS_REACHED: parts.get(BACKENDS, PartHealth(ok=True)),
        MULTICAST_COPIED: attrs.evolve(multicast, ok=not multicast.message, reason="Limited"),
        DISKS_HAVE_ROOM: parts.get(ROOM),
        DATA_OUTLASTS_BOOT: parts.get(LASTING),
        OLD_CONTAINERS_STOPPED: parts.get(DOCKER, PartHealth(ok=True)),
        PODS_REACH_PEERS: parts.get(PATHS),
        AGENT_REACHES_PEERS: parts.get(PORTS),
        STORES_EQUAL: parts.get(COMPARISON, PartHealth(ok=True)),
    }
    for type_, report in problems.items():
        if report is not None:
            conditions = _with_problem(conditions, type_, report, now)
    if health.announced is not None:
        conditions = _with_announced(conditions, health.announced, now)
    return attrs.evolve(status, conditions=conditions)


def _marked(node: Node, labels: Mapping[str, str]) -> Node:
    """Add our labels and finalizer, keeping any others."""
    meta = with_finalizer(node, PODS_FINALIZER).metadata
    kept = {name: value for name, value in meta.labels.items() if name != hostports.ALLOWED}
    merged = {**kept, **labels}
    return attrs.evolve(node, metadata=attrs.evolve(meta, labels=merged))


def _labels(config: Config, facts: NodeFacts, grants: tuple[Grant, ...]) -> dict[str, str]:
    return {
        "kubernetes.io/hostname": config.node_name,
        "kubernetes.io/arch": facts.info.architecture,
        "kubernetes.io/os": facts.info.operating_system,
        **({hostports.ALLOWED: "true"} if any(g.type == HOST_NETWORK for g in grants) else {}),
    }


def _block(
    node: Node, config: Config, snapshot: Snapshot, own: AddressBlocks | None
) -> tuple[tuple[Write, ...], tuple[Notice, ...]]:
    """Return the writes that allocate a pod block, and a warning if no block is free."""
    have = node.spec.pod_cidr
    if own is None:
        return (), ()
    if have and blocks.contains(own, AddressBlocks(pods=(have,))):
        return _allocated(node, config, have), ()
    taken = [n.spec.pod_cidr for n in snapshot.list(Node) if n.spec.pod_cidr and n.key != node.key]
    member = snapshot.get(Member, "", node.metadata.name)
    if member is not None and member.spec.witness:
        return (), ()  # it runs no pods
    cidr = next(blocks.pod_blocks(own, config.node_pod_prefix, taken), None)
    if cidr is None:
        where = ", ".join(own.pods) or "this node's blocks"
        hint = "remove nodes that are gone (`edgek node remove NAME`)"
        message = f"no /{config.node_pod_prefix} is free in {where}: {hint}"
        return (), (Notice(node, "Warning", "PodBlockNotAllocated", message),)
    return _allocated(node, config, cidr), ()


def _allocated(node: Node, config: Config, cidr: str) -> tuple[Write, ...]:
    """Return the write that assigns the block and its IPv6 counterpart, or () if both are set."""
    cidrs = tuple(filter(None, (cidr, ipv6_block_of(config.ipv6_prefix, cidr))))
    if (node.spec.pod_cidr, node.spec.pod_cidrs) == (cidr, cidrs):
        return ()
    fields = {"spec.podCIDR": cidr, "spec.podCIDRs": [*cidrs]}
    return (Allocate(node.key, fields, uid=node.metadata.uid),)


# --- status ----------------------------------------------------------------------------------


def _status(
    node: Node,
    config: Config,
    facts: NodeFacts,
    parts: Mapping[str, PartHealth],
    addresses: tuple[str, str],
    now: float,
) -> NodeStatus:
    """Build the status. If `addresses` has no IPv4 address, the previous ones are kept."""
    known = node.status.addresses if not addresses[0] else ()
    internal = tuple(a for a in known if a.type == "InternalIP")
    if addresses[0]:
        internal = tuple(NodeAddress(type="InternalIP", address=a) for a in addresses if a)
    return attrs.evolve(
        node.status,
        capacity=facts.capacity,
        allocatable=facts.allocatable,
        node_info=_info(node, facts, parts),
        addresses=(*internal, NodeAddress(type="Hostname", address=config.node_name)),
        conditions=conditions(node.status.conditions, _required(config), parts, now),
    )


def _info(node: Node, facts: NodeFacts, parts: Mapping[str, PartHealth]) -> NodeSystemInfo:
    """Return the system info, with the last version that the runtime reported."""
    runtime = parts.get(RUNTIME)
    last = node.status.node_info
    version = runtime.version if runtime is not None else ""
    if not version and last is not None:
        version = last.container_runtime_version
    return attrs.evolve(facts.info, container_runtime_version=version)


def _required(config: Config) -> tuple[str, ...]:
    """Return the components that must report as healthy before a pod can run here."""
    return (RUNTIME, NETWORK) if config.network else (RUNTIME,)


def conditions(
    have: tuple[Condition, ...],
    required: tuple[str, ...],
    parts: Mapping[str, PartHealth],
    now: float,
) -> tuple[Condition, ...]:
    """The node's conditions: one per part that has reported, and Ready from the required ones."""
    at = times.from_epoch(now)
    for part, (type_, good, reason, message) in _CONDITIONS.items():
        health = parts.get(part)
        if health is None:
            continue
        healthy = health.ok or not health.blocking
        condition = Condition(
            type=type_,
            status=str(healthy is good),
            reason=health.reason or (reason if healthy else "NotReady"),
            message=health.message or (message if healthy else None),
            facts=health.facts or {},
        )
        have = set_condition(have, condition, at)
    ready = _ready(have, required, parts)
    return have if ready is None else set_condition(have, ready, at)


def is_healthy(condition: Condition) -> bool:
    """Return whether the condition reports neither a fault nor, by its reason, a warning."""
    if condition.type in ("Ready", ANNOUNCING):
        return condition.status == "True"
    return any(
        (condition.type, condition.status, condition.reason) == (type_, str(good), reason)
        for type_, good, reason, _ in _CONDITIONS.values()
    )


def _with_problem(
    have: tuple[Condition, ...], type_: str, health: PartHealth, now: float
) -> tuple[Condition, ...]:
    """Set a condition that exists only while it is False."""
    if health.ok:
        return tuple(c for c in have if c.type != type_)
    refused = Condition(
        type=type_,
        status="False",
        reason=health.reason,
        message=health.message,
        facts=health.facts or {},
    )
    return set_condition(have, refused, times.from_epoch(now))


def _with_announced(
    have: tuple[Condition, ...], epochs: Mapping[str, int], now: float
) -> tuple[Condition, ...]:
    if not epochs:
        return tuple(c for c in have if c.type != ANNOUNCING)
    facts = {address: str(epoch) for address, epoch in sorted(epochs.items())}
    text = ", ".join(f"{address} (epoch {epoch})" for address, epoch in facts.items())
    listed = Condition(
        type=ANNOUNCING, status="True", reason="LoadBalancers", message=text, facts=facts
    )
    return set_condition(have, listed, times.from_epoch(now))


def _ready(
    have: tuple[Condition, ...], required: tuple[str, ...], parts: Mapping[str, PartHealth]
) -> Condition | None:
    """Return the Ready condition, or None to keep the old one until all components report."""
    unhealthy = [parts[p] for p in (*required, STORE) if p in parts and not parts[p].ok]
    blocking = [health for health in unhealthy if health.blocking]
    if blocking:
        return Condition(
            type="Ready",
            status="False",
            reason=blocking[0].reason or "NotReady",
            message="; ".join(h.message for h in blocking if h.message) or None,
        )
    missing = [p for p in required if p not in parts]
    if not missing and unhealthy:
        message = "; ".join(h.message for h in unhealthy if h.message)
        return Condition(type="Ready", status="True", reason="AgentDegraded", message=message)
    if not missing:
        return Condition(
            type="Ready", status="True", reason="AgentReady", message="all components are ready"
        )
    if any(c.type == "Ready" for c in have):
        return None
    waiting = f"waiting for {', '.join(missing)}"
    return Condition(type="Ready", status="False", reason="AgentStarting", message=waiting)
