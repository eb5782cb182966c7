"""Reads and writes what checks have found damaged in a RestorePoint. The functions are pure.

Each claim has an annotation of its own, which only the node with its snapshot writes. It only
informs and ranks: whatever uses a snapshot checks it again.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.api import records
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePoint
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects import wording

DAMAGED = f"{records.PREFIX}damaged-"  # followed by a hash of the claim's uid
TEXT_MAX = 1000  # characters of a record


class DamagedPart(NamedTuple):
    claim: ClaimSnapshot
    files: str  # the first ones, each with what is wrong with it


def files_of(point: RestorePoint, claim_uid: str) -> str:
    """Return the damaged files of one claim's snapshot, or ""."""
    return point.metadata.annotations.get(_key(claim_uid), "")


def record(point: RestorePoint, claim_uid: str, files: str) -> tuple[Write, ...]:
    """Return the write that records a check's result. "" means that the snapshot is whole."""
    text = files if len(files) <= TEXT_MAX else f"{files[:TEXT_MAX]}..."
    return edit(point, with_annotations(point, {_key(claim_uid): text or None}))


def parts(point: RestorePoint, snapshot: Snapshot) -> list[DamagedPart]:
    """Return the damaged parts, except those of deleted claims, which no restore reads."""
    found = []
    for claim in point.spec.claims:
        if files := files_of(point, claim.uid):
            present = snapshot.get(PersistentVolumeClaim, point.key.namespace, claim.name)
            if present and present.metadata.uid == claim.uid:
                found.append(DamagedPart(claim, files))
    return found


def summary(point: RestorePoint, snapshot: Snapshot, noun: str = "node") -> str:
    """Return such as "in the volume db on node a: 'x' is missing", or "" if it has no damage."""
    return "; ".join(
        f"in {wording.claim_title(point.key.namespace, claim.name, snapshot)} "
        f"on {noun} {claim.node}: {files}"
        for claim, files in parts(point, snapshot)
    )


def _key(claim_uid: str) -> str:
    return DAMAGED + short_hash(claim_uid, length=12)
