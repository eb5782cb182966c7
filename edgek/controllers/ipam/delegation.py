"""The rules for which member may allocate which addresses, as pure functions.

`edgek/network/addresses/blocks.py` does the arithmetic, `member.py` applies the rules, and
`grant.py` commits admissions.

Uniqueness: the admitting member writes a new member's first blocks, and shrinks its own in the same
transaction. Afterwards only the member itself changes them. Within one process,
`PendingAllocations` keeps uncommitted grants and allocations from overlapping. A node that lost its
disk may learn what it received before it learns what it gave away, so it allocates nothing while it
recovers its own log (`recovering`).

Inheritance: a removed member stays Terminating until its successor takes its blocks and completes
the deletion in one transaction. The successor is the first remaining member in its chain of
admitters. That chain never changes, so every node finds the same successor. If none remains, the
successor is the one that the removing node recorded. The successor may not have seen all writes of
the removed member, so it takes only what the removing node recorded as released: blocks not known
to be given away or in use. Service addresses in use at that time are not allocated again.

If the successor is removed concurrently, the member stays Terminating until its removal is
requested again.

Conflicts: if the removing node missed an admission by the removed member, the successor and the new
member claim the same block. The older member (the successor) then gives up the whole block.
`networking/service.py` resolves duplicate Service addresses, and a node that lost its pod block
takes another.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from edgek.api.cluster import AddressBlocks, Member, MemberSpec
from edgek.api.codec import unstructure
from edgek.api.core import Node, Service
from edgek.api.kinds.persistentvolume import CREATED, PersistentVolume
from edgek.api.machinery.dualstack import ipv4_of
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.registry import KINDS
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate, Delete, Replace, Write
from edgek.config import Config
from edgek.controllers.partition import home
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.writes import create, edit, revision, with_annotations
from edgek.errors import AlreadyExists, Conflict, NotFound, Unavailable
from edgek.network.addresses import blocks
from edgek.util.classes import define, evolve, field, frozen

BLOCKS_FINALIZER = "edgek.dev/blocks"  # holds a Member until its successor takes its blocks
LINEAGE_MAX = 64  # admitters recorded per member; earlier ones cannot become its successor
RECOVERY_RETRY_S = 1.0  # polled, because the end of log recovery may trigger no watch

# Service -> the addresses and ports that its last reconcile chose, until the snapshot shows them.
# There is at most one entry per worker.
InFlight = dict[ObjectKey, frozenset[object]]


@frozen(kw_only=True)
class MemberSelf:
    """What this process knows of its own membership before it has read any object."""

    name: str  # node name
    node_id: str  # 16 hex digits
    public_key: str = ""  # base64
    first: bool = False  # it created the cluster, so it writes its own Member with all blocks


@define
class PendingAllocations:
    """Allocations chosen but not yet in the snapshot. All components share one instance."""

    chosen: InFlight = field(factory=dict)
    given: dict[str, AddressBlocks] = field(factory=dict)  # newcomer -> its blocks
    on_exhausted: Callable[[], None] | None = None  # called when an allocator finds nothing free
    recovering: Callable[[], bool] = lambda: False  # peers have writes of ours that we lack


def own_blocks(
    snapshot: Snapshot, config: Config, me: MemberSelf | None, pending: PendingAllocations
) -> AddressBlocks | None:
    """Return the blocks that this node may allocate from.

    The result is None while it is not a member or is recovering its own log. An agent outside any
    cluster (`me` is None) owns everything.
    """
    if me is None:
        return blocks.whole(config)
    if pending.recovering():
        return None
    member = snapshot.get(Member, "", me.name)
    if member is None or is_leaving(member) or member.spec.node_id != me.node_id:
        return None
    held = member.spec.blocks
    for granted in pending.given.values():
        held = blocks.minus(held, granted)
    return held


def in_use(snapshot: Snapshot, pending: PendingAllocations, *, but: str = "") -> AddressBlocks:
    """Return all known used or pending addresses, except the pod block of the node `but`."""
    addresses: set[str] = set()
    ports: set[int] = set()
    for service in snapshot.list(Service):
        addresses.add(ipv4_of(service.spec.cluster_ip or ""))
        ports.update(p.node_port for p in service.spec.ports if p.node_port)
    for values in pending.chosen.values():
        addresses.update(v for v in values if isinstance(v, str))
        ports.update(v for v in values if isinstance(v, int))
    return AddressBlocks(
        pods=tuple(
            n.spec.pod_cidr
            for n in snapshot.list(Node)
            if n.spec.pod_cidr and n.metadata.name != but
        ),
        services=tuple(f"{a}/32" for a in sorted(addresses - {"", "None"})),
        node_ports=tuple(f"{n}-{n}" for n in sorted(ports)),
    )


# --- admission --------------------------------------------------------------------------------


def first_member(config: Config, me: MemberSelf) -> Member:
    """Return the Member of the node that creates the cluster."""
    spec = MemberSpec(node_id=me.node_id, public_key=me.public_key, blocks=blocks.whole(config))
    return Member(metadata=ObjectMeta(name=me.name, finalizers=(BLOCKS_FINALIZER,)), spec=spec)


def admission(
    snapshot: Snapshot,
    config: Config,
    me: MemberSelf,
    pending: PendingAllocations,
    *,
    name: str,
    node_id: str,
    public_key: str,
    witness: bool = False,
) -> tuple[AddressBlocks, tuple[Write, ...]]:
    """Return the blocks for the new member `name` and the writes that admit it in one commit.

    The commit fails with Conflict if our own Member changed since the snapshot. Raises
    AlreadyExists if a Member has that name, and Unavailable if this node is not a member or has no
    blocks to split (the error says which).
    """
    refuse_known(snapshot, name)
    if pending.recovering():
        raise Unavailable(
            f"admit node {name}: this node is still recovering its data from other members",
            hint="join again when its `edgek status` says that all stores are in step",
        )
    own = snapshot.get(Member, "", me.name)
    held = own_blocks(snapshot, config, me, pending)
    if own is None or held is None:
        raise Unavailable(
            f"admit node {name}: this node is not a member of the cluster",
            hint="create the token on a node that `edgek members` lists",
        )
    if pending.given:
        raise Unavailable(
            f"admit node {name}: the admission of {', '.join(pending.given)} is not on disk yet",
            hint="check the agent's log for store errors, then restart the agent",
        )
    kept, given = blocks.grant(
        held,
        in_use=in_use(snapshot, pending),
        pod_prefix=config.node_pod_prefix,
        pods=not witness,
    )
    spec = MemberSpec(
        node_id=node_id,
        public_key=public_key,
        admitted_by=me.name,
        lineage=(me.name, *own.spec.lineage)[:LINEAGE_MAX],
        witness=witness or None,
        blocks=given,
    )
    meta = ObjectMeta(name=name, finalizers=(BLOCKS_FINALIZER,))
    member = create(Member(metadata=meta, spec=spec))
    former = _after_former_member(snapshot, name, me.name)
    return given, (*former, *set_blocks(own, kept), member)


def _after_former_member(snapshot: Snapshot, name: str, me: str) -> Iterator[Write]:
    """Keep a new host from inheriting what a removed member of that name has left."""
    if not snapshot.is_deleted(ObjectKey(Member.KIND, "", name)):
        return
    for pod in snapshot.on_node(name):  # The new host would run them.
        yield from disrupt(pod, "DeletionByPodGC", Delete(pod.key, uid=pod.metadata.uid))
    for kind in KINDS.kinds:
        for obj in snapshot.list(kind.cls) if kind.home else ():
            if home.holder_of(obj, snapshot) is obj and home.home_of(obj, snapshot) == name:
                yield from home.take_over(obj, me)
    for volume in snapshot.indexed(PersistentVolume, "node", name):
        if volume.is_folder() and volume.claim_uid():  # It would create it empty, and start pods.
            yield from edit(volume, with_annotations(volume, {CREATED: "true"}))


def refuse_known(snapshot: Snapshot, name: str) -> None:
    member = snapshot.get(Member, "", name)
    if member is None:
        return
    if is_leaving(member):
        who = successor(member, members(snapshot))
        waits = f"node {who} has not taken over its addresses" if who else "it has no successor"
        raise Conflict(
            f"admit node {name}: it is still being removed ({waits})",
            hint=f"wait until `edgek get member {name}` finds nothing, then join again",
        )
    raise AlreadyExists(
        f"admit node {name}: a member with that name already exists",
        hint=f"join with another --name, or run `edgek node remove {name}` if that host is gone",
    )


def set_blocks(own: Member, held: AddressBlocks, **more: object) -> tuple[Write, ...]:
    """Set our Member's blocks and the fields in `more` (wants, gifts, taken).

    The write fails with Conflict if the Member changed since it was read, so the later of two
    concurrent changes is recomputed.
    """
    doc = unstructure(own)
    guard = Replace(own.key, doc, expected=revision(own), uid=own.metadata.uid, base=doc)
    fields = {
        "spec.blocks.pods": list(held.pods),
        "spec.blocks.services": list(held.services),
        "spec.blocks.nodePorts": list(held.node_ports),
        **{f"spec.{name}": value for name, value in more.items()},
    }
    return guard, Allocate(own.key, fields, uid=own.metadata.uid)


# --- removal and inheritance ------------------------------------------------------------------


def removal(
    snapshot: Snapshot, name: str, by: str, pending: PendingAllocations
) -> tuple[Write, ...]:
    """Return the writes that remove a member in one commit. Repeating it changes nothing.

    Removed members that wait for this one get another successor. Raises NotFound.
    """
    everyone = members(snapshot)
    member = everyone.get(name)
    if member is None:
        raise NotFound(f"remove node {name}: there is no member of that name")
    spec = member.spec
    if spec.released is None:
        used = in_use(snapshot, pending, but=name)
        spec = evolve(spec, released=blocks.minus(spec.blocks, used))
    staying = {m.metadata.name: m for m in _staying(everyone) if m.metadata.name != name}
    oldest = min(staying.values(), key=_age, default=None)
    last = by if by in staying else oldest.metadata.name if oldest is not None else None
    if spec.heir not in staying:
        spec = evolve(spec, heir=last)
    writes = [*edit(member, evolve(member, spec=spec))]
    for other in everyone.values():
        if is_leaving(other) and other.key != member.key and successor(other, staying) is None:
            writes += edit(other, evolve(other, spec=evolve(other.spec, heir=last)))
    return (*writes, Delete(member.key, uid=member.metadata.uid))


def successor(member: Member, everyone: Mapping[str, Member]) -> str | None:
    """Return the successor that takes a removed member's blocks, or None if there is none yet."""
    for name in (*member.spec.lineage, member.spec.heir):
        found = everyone.get(name) if name else None
        if found is not None and found.key != member.key and not is_leaving(found):
            return name
    return None


def inherited(me: str, everyone: Mapping[str, Member]) -> Iterator[Member]:
    """Yield the removed members whose successor is this node."""
    for member in everyone.values():
        waits = is_leaving(member) and BLOCKS_FINALIZER in member.metadata.finalizers
        if waits and successor(member, everyone) == me:
            yield member


def left_by(member: Member, snapshot: Snapshot, pending: PendingAllocations) -> AddressBlocks:
    """Return the blocks that a removed member's successor takes."""
    released = member.spec.released
    if released is None:  # deleted directly, not by `removal`: use this node's view
        return blocks.minus(member.spec.blocks, in_use(snapshot, pending))
    return blocks.common(member.spec.blocks, released)


def yielded(own: Member, everyone: Mapping[str, Member]) -> AddressBlocks:
    """Return the part of our blocks that we must give up because a newer member claims it."""
    lost = AddressBlocks()
    for other in _staying(everyone):
        if other.key != own.key and _age(other) > _age(own):
            lost = blocks.returned(lost, blocks.common(own.spec.blocks, other.spec.blocks))
    return lost


def members(snapshot: Snapshot) -> dict[str, Member]:
    return {m.metadata.name: m for m in snapshot.list(Member)}


def is_leaving(member: Member) -> bool:
    """Return whether the member was removed, so that it is not contacted and allocates nothing."""
    return member.metadata.deletion_timestamp is not None


def _staying(everyone: Mapping[str, Member]) -> Iterator[Member]:
    return (m for m in everyone.values() if not is_leaving(m))


def _age(member: Member) -> tuple[str, str]:
    """Sort older members first. Any order that all nodes agree on would work."""
    at = member.metadata.creation_timestamp
    return (at.isoformat() if at is not None else "", member.metadata.name)
