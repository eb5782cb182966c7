"""The command that restores a point, and the warning if a claim was empty then. It is pure."""

from __future__ import annotations

from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.steps import Command, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects import wording


def restore_command(namespace: str, name: str) -> Command:
    """The name may come from an edited record, and must not become an option."""
    return edgek("project", "restore", namespace, name.lstrip("-"))


def restore_warning(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return a warning about the claims that a restore of this point would empty, or ""."""
    point = snapshot.get(RestorePoint, namespace, name)
    empty = [claim.name for claim in point.spec.claims if claim.size_bytes == 0] if point else []
    names = ", ".join(wording.place_name(namespace, claim, snapshot) for claim in empty)
    return f" (that empties {names}, which had no data then)" if empty else ""
