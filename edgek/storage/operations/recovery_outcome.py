"""Waits for the end of `edgek volume recover`, and describes its result for the client."""

from __future__ import annotations

from collections.abc import Sequence

import trio

from edgek.api.answers import copies as answers
from edgek.api.copies import (
    SNAPSHOT,
    KnownCopy,
)
from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import (
    FROM_COPY,
    PersistentVolume,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders, replicas, stale_folders
from edgek.controllers.storage import (
    losses,
    move,
    move_checks,
)
from edgek.projects.updates.points import timeline
from edgek.storage.operations.catalogue import claim_or_blank, described
from edgek.storage.operations.context import (
    Context,
)

SETTLE_S, POLL_S = 10.0, 0.2  # Nothing signals that a peer has acknowledged a write.


async def outcome_of(
    context: Context, key: ObjectKey, copy: KnownCopy, before: Sequence[PersistentVolume], risk: str
) -> answers.Recovery:
    """Describe the recovery for the client, once the data is in place or cannot be written, and
    after waiting a while for the members to acknowledge the switch."""
    snapshot = context.cache.snapshot
    with context.cache.changes((PersistentVolume, PersistentVolumeClaim, Node)) as changes:
        while any(
            _is_arriving(v, snapshot)
            for v in claims.volumes_of(claim_or_blank(context, key), snapshot)
        ):
            await changes.wait()
    has_majority = False
    with trio.move_on_after(SETTLE_S):
        while True:
            claim = claim_or_blank(context, key)
            peers = snapshot.copies(claim)
            bound = claims.volumes_of(claim, snapshot)
            has_majority = hosts.is_majority_with_me(peers.confirmed, snapshot)
            arriving = any(FROM_COPY in volume.metadata.annotations for volume in bound)
            if not arriving and (has_majority or not (peers.awaited or peers.unlinked)):
                break
            await trio.sleep(POLL_S)
    name = claim_or_blank(context, key).spec.volume_name
    stale = folders.stale(claim, snapshot)
    rewritten = [v for v in before if v.is_folder() and all(v.key != s.key for s in stale)]
    left = (v for v in before if v.key.name != name and v not in rewritten)
    kept = [_kept(volume, claim, snapshot) for volume in left]
    stalls = (text for text, is_stalled in (move.state(v, snapshot) for v in bound) if is_stalled)
    beside = move_checks.with_companions(bound, snapshot, anywhere=True)
    apart_keys = [volume.claim_key() for volume in beside if volume.node() != copy.node]
    apart = [other.name for other in apart_keys if other]
    return {
        "from": described(copy),
        "volume": name,
        "kept": kept,
        "risk": risk,
        "majority": has_majority,
        "changed": True,
        "folder": next((v.data_path() for v in rewritten), ""),
        "elsewhere": apart,
        "stalled": next(stalls, ""),
        "note": folders.placed_note(before[0], snapshot) if before else "",
    }


def earlier_gaps(project: str, copy: KnownCopy, snapshot: Snapshot) -> list[str]:
    """Return the earlier spans of time whose writes a snapshot lacks although the present data has
    them. That happens if it was taken between a restore and the undoing of that restore."""
    if copy.kind != SNAPSHOT or copy.time is None:
        return []
    present = timeline.gaps_at(project, snapshot)
    gaps = (gap for gap in timeline.gaps_at(project, snapshot, copy.time) if gap not in present)
    return [losses.span(losses.Gap("", gap.since, gap.until)) for gap in gaps]


def _kept(
    volume: PersistentVolume, claim: PersistentVolumeClaim, snapshot: Snapshot
) -> answers.KeptVolume:
    """Describe a former volume of the claim, with its folder if that is now stale."""
    kept: answers.KeptVolume = {"volume": volume.key.name, "node": volume.node()}
    stale = next((old for old in folders.stale(claim, snapshot) if old.key == volume.key), None)
    if stale is not None:
        kept["folder"] = volume.data_path()
        if present := claims.volume_of(claim, snapshot):
            kept["advisedNode"] = stale_folders.advised_node(present, stale, snapshot)
    return kept


def _is_arriving(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether a reachable node is putting the volume's data in place without a problem."""
    if FROM_COPY not in volume.metadata.annotations or replicas.is_lost(volume.node(), snapshot):
        return False
    _, is_stalled = move.state(volume, snapshot)
    return not is_stalled
