"""When a replica's copy goes to the trash, and when an entry leaves it. The functions are pure.

Only the node that has the data applies them. An object that is merely absent proves nothing.

An entry stays while its claim is missing but was not deleted, or its record is damaged. So does the
replica of a deleted claim's retained volume that is gone or out of reach, unless its project was
removed. Each stays for an hour after its reason has ended.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from enum import Enum

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import FOUND_AT, FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.claims.space import report_on
from edgek.controllers.storage import losses

KEEP_S = 24 * 3600.0  # of uptime, for which an entry stays in the trash
LEAST_S = 3600.0  # of uptime, for which it stays however full the disk is


class Fate(Enum):
    KEEP = "keep"
    TRASH = "trash"


def fate(name: str, claim_uid: str, copy: ReplicaCopy, snapshot: Snapshot) -> Fate:
    """Decide about a replica's copy on this node."""
    uid = name.removeprefix(replicas.PREFIX).rpartition("-")[0]
    if replicas.is_being_promoted(name, snapshot):
        return Fate.KEEP
    if snapshot.tombstoned(claim_uid) or snapshot.tombstoned(uid):
        return Fate.TRASH
    claim = claim_with(claim_uid, snapshot)
    volume = claims.volume_of(claim, snapshot) if claim is not None else None
    replica = next((r for r in snapshot.list(VolumeReplica) if r.metadata.uid == uid), None)
    if replica is None or volume is None or not replicas.is_intact(volume, snapshot):
        return Fate.KEEP
    other = replica.status.copy
    if replica.status.node == copy.node or other is None or other.node == copy.node:
        return Fate.KEEP
    is_better = replicas.is_newer(copy, other) or replicas.is_lost(other.node, snapshot)
    is_better = is_better or bool(replicas.disk_problem(replica, other.node, snapshot))
    return Fate.KEEP if is_better else Fate.TRASH


def is_due(seconds_left: float, *, short: bool) -> bool:
    """Return whether an entry's time is over, unless `why_kept` has a reason to keep it. `short`
    says that its disk is short of space."""
    return seconds_left <= (KEEP_S - LEAST_S if short else 0)


def why_kept(
    volume: PersistentVolume | None, snapshot: Snapshot, *, replica: bool = False, name: str = ""
) -> str:
    """Return why an entry must not expire, or "". `volume` is the one in the entry's record."""
    if volume is None or not volume.metadata.name:
        return "its claim is unknown"
    if (claim := claim_of(volume, snapshot)) is not None:
        if not has_intact_volume(claim, snapshot):
            return "its claim has no intact volume"
        # A loss that needs no decision keeps only the entry that it names.
        is_needed = losses.pending(claim) or (name and name in {it.copy for it in losses.of(claim)})
        return "its claim has a loss that is not dismissed" if is_needed else ""
    uid = volume.claim_uid()
    if uid and not snapshot.tombstoned(uid):
        return "its claim is missing, but was not deleted"
    retained = replica and volume.spec.persistent_volume_reclaim_policy == "Retain"
    if not retained or intact_of(uid, snapshot) or _is_of_removed_project(volume, snapshot):
        return ""
    return "its volume was to be retained"


def _is_of_removed_project(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume and its project's history were deleted, and its node is there."""
    key = volume.claim_key()
    if key is None or not snapshot.is_deleted(volume.key):
        return False
    history = ObjectKey(ProjectHistory.KIND, key.namespace, HISTORY)
    return snapshot.is_deleted(history) and not replicas.is_lost(volume.node(), snapshot)


def until(claim_uid: str, since: float | None, snapshot: Snapshot) -> str:
    """Say how long a folder's replaced files stay, or return "" if they have been dismissed."""
    claim = claim_with(claim_uid, snapshot)
    if claim is None:
        return "until you purge it"
    with suppress(KeyError, ValueError):
        at = datetime.fromisoformat(claim.metadata.annotations[DISMISSED])
        if at.timestamp() >= (since or 0):
            return ""
    return f"until `edgek dismiss pvc/{claim.key.name} -n {claim.key.namespace}`"


def until_after_move(claim_uid: str, taken_at: float, snapshot: Snapshot) -> str:
    """Say how long a former replica stays if its folder has since been moved by hand, or return "".

    That folder may be an older copy."""
    own = (volume for volume in snapshot.list(PersistentVolume) if volume.claim_uid() == claim_uid)
    found_at = max((volume.time(FOUND_AT) or 0 for volume in own), default=0)
    return until(claim_uid, found_at, snapshot) if 0 < int(taken_at) <= found_at else ""


def claim_of(volume: PersistentVolume, snapshot: Snapshot) -> PersistentVolumeClaim | None:
    """Return the claim whose data a recorded volume has. One that outlived its deletion on the
    other side of a partition has a new uid, and names a volume that it does not have."""
    key = volume.claim_key()
    claim = key and snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
    if not claim:
        return claim_with(volume.claim_uid(), snapshot)
    is_lost = claim.spec.volume_name and not claims.volumes_of(claim, snapshot)
    return claim if is_lost or claim.metadata.uid == volume.claim_uid() else None


def claim_with(uid: str, snapshot: Snapshot) -> PersistentVolumeClaim | None:
    return next((c for c in snapshot.list(PersistentVolumeClaim) if c.metadata.uid == uid), None)


def has_intact_volume(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    volume = claims.volume_of(claim, snapshot)
    return volume is not None and _is_intact(volume, snapshot)


def intact_of(claim_uid: str, snapshot: Snapshot) -> list[PersistentVolume]:
    """Return the intact volumes that are or were bound to a claim."""
    every = snapshot.list(PersistentVolume) if claim_uid else ()
    return [v for v in every if v.claim_uid() == claim_uid and _is_intact(v, snapshot)]


def _is_intact(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether a reachable node has looked at the volume's data and found nothing wrong."""
    if FROM_COPY in volume.metadata.annotations or snapshot.presence.unheard:
        return False
    return any(
        (report := report_on(node, volume)) is not None and not report.problem
        for node in snapshot.list(Node)
        if volume.node() in ("", node.key.name) and not replicas.is_lost(node.key.name, snapshot)
    )
