"""What a volume supports, under the names that the API, commands and containers see.

A size is enforced only for an emptyDir in memory. A hard link between two mounts always fails, and
another disk that is mounted below a mount's path may have other features.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api.kinds.node import Node, NodeVolume
from edgek.api.kinds.persistentvolume import PersistentVolume

Features = Mapping[str, bool | None]  # by name; None means that it is unknown

# Each name, and its field in a node's report.
FIELDS = {
    "atomicRename": "atomic_rename",
    "locks": "locks",
    "hardLinks": "hard_links",
    "reflinks": "reflinks",
    "sizeEnforced": "size_enforced",
    "shared": "shared",
}


def in_words(name: str) -> str:
    return FIELDS[name].replace("_", " ")


def as_word(has: bool | None) -> str:
    return {True: "yes", False: "no", None: "unknown"}[has]


def of_report(report: NodeVolume) -> Features:
    return {name: getattr(report, field) for name, field in FIELDS.items()}


def of_volume(volume: PersistentVolume, nodes: Iterable[Node]) -> Features:
    """Return what its node reports. A shared volume lacks what it lacks on any node."""
    reports = [
        of_report(report)
        for node in nodes
        if volume.is_shared() or node.metadata.name == volume.node()
        for report in node.status.volumes
        if report.name == volume.metadata.name
    ]
    features: dict[str, bool | None] = {}
    for name in FIELDS:
        known = [report[name] for report in reports if report[name] is not None]
        features[name] = all(known) if known else None
    return features | {"shared": volume.is_shared()}


def as_status(features: Features) -> dict[str, str]:
    """Return the features with the three values of a condition's status, or none while no node
    has reported any."""
    if all(has is None for name, has in features.items() if name != "shared"):
        return {}
    return {name: "Unknown" if has is None else str(has) for name, has in features.items()}
