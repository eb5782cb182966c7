"""Maintains this host's Member: its address blocks and its WireGuard offer.

The rules are in `delegation.py`, and `grant.py` admits new members. The node that created the
cluster writes its own Member once, while no other exists. Every other Member is created by its
admitter.

A change to any Member makes this node check all of them. If it is the successor of a removed
member, it takes that member's blocks and removes its finalizer in one transaction. It gives up
blocks to which a newer member has a better claim.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.cluster import AddressBlocks, Member, WireGuard
from edgek.api.codec import unstructure_part
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate
from edgek.config import Config
from edgek.controllers.ipam.delegation import (
    BLOCKS_FINALIZER,
    RECOVERY_RETRY_S,
    MemberSelf,
    PendingAllocations,
    first_member,
    in_use,
    inherited,
    is_leaving,
    left_by,
    members,
    set_blocks,
    yielded,
)
from edgek.controllers.ipam.rebalance import shared
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, Wake
from edgek.controllers.runtime.writes import create, edit, with_finalizer
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.network.addresses import blocks


def make(
    config: Config,
    me: MemberSelf,
    pending: PendingAllocations,
    offered: AdvertisedKey | None = None,
) -> Controller:
    """Build the controller. `offered` gives the advertised WireGuard key, or is None if unused."""
    link = offered if offered is not None else AdvertisedKey()
    key = ObjectKey(Member.KIND, "", me.name)

    def reconcile(snapshot: Snapshot, asked: ObjectKey, now: float) -> Result:
        if asked != key:
            return DONE
        if pending.recovering():
            return Result(requeue_after_s=RECOVERY_RETRY_S)
        return reconcile_member(snapshot, config, me, pending, link)

    def wakes(wake: Wake) -> None:
        wake(key)
        pending.on_exhausted = lambda: wake(key)
        link.listen(lambda: wake(key))

    return Controller(
        name="member",
        reconcile=reconcile,
        watches={Member: lambda member, _: (key,)},
        wakes=wakes,
        local=True,
    )


def reconcile_member(
    snapshot: Snapshot,
    config: Config,
    me: MemberSelf,
    pending: PendingAllocations,
    offered: AdvertisedKey,
) -> Result:
    everyone = members(snapshot)
    own = everyone.get(me.name)
    if own is None:
        founds = me.first and not everyone
        return Result(writes=(create(first_member(config, me)),)) if founds else DONE
    if is_leaving(own) or own.spec.node_id != me.node_id:
        return DONE
    if offered.known and own.spec.wireguard != offered.value:
        return Result(writes=(_offer(own, offered.value),))
    gone = next(inherited(me.name, everyone), None)
    result = _yield(own, everyone)
    if result is None and gone is not None:
        result = _inherit(own, gone, left_by(gone, snapshot, pending))
    if result is None and not pending.given:
        writes = shared(own, everyone, in_use(snapshot, pending), config.node_pod_prefix)
        result = Result(writes=writes) if writes else None
    return result or DONE


def _offer(own: Member, value: WireGuard | None) -> Allocate:
    """Write the WireGuard offer. Its register has one writer, so it needs no precondition."""
    document = None if value is None else unstructure_part(value)
    return Allocate(own.key, {"spec.wireguard": document}, uid=own.metadata.uid)


def _yield(own: Member, everyone: Mapping[str, Member]) -> Result | None:
    lost = yielded(own, everyone)
    if blocks.is_empty(lost):
        return None
    ranges = ", ".join((*lost.pods, *lost.services, *lost.node_ports))
    notice = Notice(
        own, "Warning", "AddressesYielded", f"{ranges} belong to a member that was admitted later"
    )
    return Result(writes=set_blocks(own, blocks.minus(own.spec.blocks, lost)), notices=(notice,))


def _inherit(own: Member, gone: Member, left: AddressBlocks) -> Result:
    """Inherit from one member at a time, since each commit requires the state it was based on."""
    held = blocks.returned(own.spec.blocks, left)
    meta = gone.metadata
    ended = edit(gone, with_finalizer(gone, BLOCKS_FINALIZER, present=False))
    notice = Notice(
        own, "Normal", "AddressesInherited", f"took over the addresses of removed node {meta.name}"
    )
    # Finish the deletion first: a node that has only one write sees no owner, never two.
    return Result(writes=(*ended, *set_blocks(own, held)), notices=(notice,))
