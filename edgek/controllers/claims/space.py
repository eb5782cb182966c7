"""Computes how much disk space a node would have left if its volumes grew to their size.

A node's room is the free space of a file system, minus what the provisioned volumes on it have
requested but not used yet. Static volumes reserve nothing, because their capacity is only a label.
Sizes are not enforced, so room only ranks nodes. A copy needs free space for the data that exists.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.core import Node
from edgek.api.kinds.node import NodeStorage, NodeVolume
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cluster.cache.snapshot import Snapshot


def storage_on(node: Node, class_name: str | None) -> NodeStorage | None:
    return next((s for s in node.status.storage if s.storage_class == class_name), None)


def report_on(node: Node, volume: PersistentVolume) -> NodeVolume | None:
    return next((v for v in node.status.volumes if v.name == volume.metadata.name), None)


def data_bytes(volume: PersistentVolume, snapshot: Snapshot) -> int:
    """Return what a copy of the volume takes, which is its size until it has been measured."""
    node = snapshot.get(Node, "", volume.node())
    report = report_on(node, volume) if node is not None else None
    return volume.capacity_bytes() if not report or report.used_bytes is None else report.used_bytes


def is_size_awaited(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node can be expected to report its first measurement."""
    node = snapshot.get(Node, "", volume.node())
    if node is None or volume.node() in snapshot.presence.away or volume.is_shared():
        return False
    report = report_on(node, volume)
    return report is None or (report.used_bytes is None and not report.problem)


def room_bytes(
    node: Node, storage: NodeStorage, snapshot: Snapshot, planned: Iterable[PersistentVolume] = ()
) -> int:
    """Return the room, which may be negative. `planned` volumes are not in the snapshot yet."""
    name = node.metadata.name
    stored = (v for at in (name, "") for v in snapshot.indexed(PersistentVolume, "node", at))
    reports = {report.name: report for report in node.status.volumes}
    room = storage.free_bytes or 0
    for volume in (*stored, *(v for v in planned if v.node() in (name, ""))):
        if not volume.is_provisioned() or volume.status.phase == "Released":
            continue
        report = reports.get(volume.metadata.name) or NodeVolume(name="")
        of_class = storage_on(node, volume.spec.storage_class_name)
        if (report.file_system or (of_class and of_class.file_system)) == storage.file_system:
            room -= max(0, volume.capacity_bytes() - (report.used_bytes or 0))
    return room
