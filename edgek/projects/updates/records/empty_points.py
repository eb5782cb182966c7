"""The command that restores a point, and the warning if it lacks data. It is pure."""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.remedies.steps import Command, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects import wording


def restore_command(namespace: str, name: str) -> Command:
    """The name may come from an edited record, and must not become an option."""
    return edgek("project", "restore", namespace, name.lstrip("-"))


def restore_warning(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return a warning about the claims that a restore of this point would empty or not bring
    back, or ""."""

    def titles(claims: list[str]) -> str:
        return ", ".join(wording.place_name(namespace, claim, snapshot) for claim in claims)

    point = snapshot.get(RestorePoint, namespace, name)
    if point is None:
        return ""
    warning = ""
    if empty := [claim.name for claim in point.spec.claims if claim.size_bytes == 0]:
        warning += f" (that empties {titles(empty)}, which had no data then)"
    lacking = [it for it in point.spec.lacks if snapshot.get(PersistentVolumeClaim, namespace, it)]
    if lacking:
        warning += f" (that does not bring back {titles(lacking)}, which was not saved)"
    return warning
