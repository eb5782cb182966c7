"""Warns of a restore point that was taken while a claim was empty. The function is pure."""

from __future__ import annotations

from edgek.api.kinds.restorepoint import RestorePoint
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects import wording


def restore_warning(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return a warning about the claims that a restore of this point would empty, or ""."""
    point = snapshot.get(RestorePoint, namespace, name)
    empty = [claim.name for claim in point.spec.claims if claim.size_bytes == 0] if point else []
    names = ", ".join(wording.place_name(namespace, claim, snapshot) for claim in empty)
    return f" (that empties {names}, which had no data then)" if empty else ""
