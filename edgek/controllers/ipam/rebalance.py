"""Transfers address blocks to a member that has almost run out. The functions are pure.

Each member writes only its own Member and sends no requests. Each step is one commit and is safe to
see late or twice:

    receiver   sets wants: ["pods"]
    donor      (has the most free) moves half of its own to gifts: [{id, to, blocks}]
    receiver   adds the blocks, sets taken: [id] and clears wants
    donor      removes the entry from gifts; the receiver then drops the id

Blocks in transit have no owner. They stay so if the receiver is removed, because it may have taken
them. Two members that each believe they have the most both donate.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api.cluster import AddressBlocks, Gift, Member
from edgek.api.codec import unstructure_part
from edgek.cluster.store.api import Write
from edgek.controllers.ipam.delegation import is_leaving, set_blocks
from edgek.network.addresses import blocks

TRANSFERS_MAX = 8  # unacknowledged transfers per donor; a receiver may be down for long


def shared(
    own: Member, everyone: Mapping[str, Member], in_use: AddressBlocks, pod_prefix: int
) -> tuple[Write, ...]:
    """Return the writes of this member's next step, or () if there is none."""
    return (
        _take(own, everyone)
        or _settle(own, everyone)
        or _ask(own, everyone, in_use, pod_prefix)
        or _give(own, everyone, in_use, pod_prefix)
    )


def _take(own: Member, everyone: Mapping[str, Member]) -> tuple[Write, ...]:
    for transfer in _transfers_to(own, everyone):
        if transfer.id not in own.spec.taken:
            held = blocks.returned(own.spec.blocks, transfer.blocks)
            return set_blocks(own, held, taken=[*own.spec.taken, transfer.id], wants=[])
    return ()


def _settle(own: Member, everyone: Mapping[str, Member]) -> tuple[Write, ...]:
    """Forget our transfers that were acknowledged, and the ids of transfers that are gone."""
    transfers = [g for g in own.spec.gifts if not _was_taken(g, everyone)]
    waiting = {g.id for g in _transfers_to(own, everyone)}
    taken = [i for i in own.spec.taken if i in waiting]
    if len(transfers) == len(own.spec.gifts) and len(taken) == len(own.spec.taken):
        return ()
    return set_blocks(own, own.spec.blocks, gifts=_documents(transfers), taken=taken)


def _ask(
    own: Member, everyone: Mapping[str, Member], in_use: AddressBlocks, pod_prefix: int
) -> tuple[Write, ...]:
    """Request blocks of the kinds that are running out. A single node writes nothing."""
    if len(everyone) == 1:
        return ()
    short = blocks.short(own.spec.blocks, in_use=in_use, pod_prefix=pod_prefix)
    if own.spec.witness:
        short = tuple(kind for kind in short if kind != "pods")
    if short == own.spec.wants:
        return ()
    return set_blocks(own, own.spec.blocks, wants=list(short))


def _give(
    own: Member, everyone: Mapping[str, Member], in_use: AddressBlocks, pod_prefix: int
) -> tuple[Write, ...]:
    if len(own.spec.gifts) >= TRANSFERS_MAX:
        return ()
    served = {g.to for g in own.spec.gifts}
    for name, other in sorted(everyone.items()):
        if other.key == own.key or is_leaving(other) or name in served:
            continue
        kinds = [k for k in other.spec.wants if _donor(k, everyone.values()) == own.key.name]
        found = blocks.share(own.spec.blocks, kinds, in_use=in_use, pod_prefix=pod_prefix)
        if not blocks.is_empty(found):
            number = own.metadata.resource_version or ""
            transfer = Gift(id=f"{own.metadata.name}/{number}", to=name, blocks=found)
            left = blocks.minus(own.spec.blocks, found)
            return set_blocks(own, left, gifts=_documents([*own.spec.gifts, transfer]))
    return ()


def _donor(kind: str, everyone: Iterable[Member]) -> str | None:
    """Find the member that owns most of that kind. Used blocks count too: all nodes see them."""
    staying = [m for m in everyone if not is_leaving(m)]
    size = {m.metadata.name: blocks.size(m.spec.blocks, kind) for m in staying}
    return max(size, key=lambda name: (size[name], name), default=None)


def _transfers_to(own: Member, everyone: Mapping[str, Member]) -> list[Gift]:
    return [g for m in everyone.values() for g in m.spec.gifts if g.to == own.metadata.name]


def _was_taken(transfer: Gift, everyone: Mapping[str, Member]) -> bool:
    receiver = everyone.get(transfer.to)
    return receiver is None or transfer.id in receiver.spec.taken


def _documents(transfers: Iterable[Gift]) -> list[object]:
    return [unstructure_part(g) for g in transfers]
