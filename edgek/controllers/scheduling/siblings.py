"""Finds which pods of a workload stay on a node and which are being replaced.

A pod is being replaced if it is terminating or has an older template. Its replacement prefers the
same node, which has the images, hostPath files and page cache. This also preserves an even spread.
"""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.meta import StrMap
from edgek.api.pod import Pod
from edgek.api.workload import WORKLOADS, Workload
from edgek.controllers.scheduling.demand import NodeUsage


def siblings(pod: Pod, room: NodeUsage) -> int:
    """Count the node's pods that have the same controller and are not terminating."""
    ref = pod.metadata.controller_ref()
    return 0 if ref is None else sum(_stays(other, ref.uid) for other in room.pods)


def vacated(pod: Pod, rooms: Sequence[NodeUsage], taken: Sequence[int]) -> list[int] | None:
    """Score 100 for nodes with a freed place of this workload that no newer pod took, else 0.

    `taken` counts the siblings on each node. The result is None if no node has such a place.
    """
    ref = pod.metadata.controller_ref()
    if ref is None:
        return None
    ignored = WORKLOADS.get(ref.kind, Workload).GENERATED_LABELS
    labels = {k: v for k, v in pod.metadata.labels.items() if k not in ignored}
    found = [
        sum(not _stays(p, ref.uid) and _same_workload(pod, labels, ignored, p) for p in room.pods)
        for room in rooms
    ]
    places = [100 if free > newer else 0 for free, newer in zip(found, taken, strict=True)]
    return places if any(places) else None


def _stays(other: Pod, set_uid: str) -> bool:
    ref = other.metadata.controller_ref()
    return ref is not None and ref.uid == set_uid and other.metadata.deletion_timestamp is None


def _same_workload(pod: Pod, labels: StrMap, ignored: Sequence[str], other: Pod) -> bool:
    """Return whether `other` has exactly the pod's `labels`, apart from the `ignored` ones."""
    theirs = other.metadata.labels
    return (
        other.metadata.namespace == pod.metadata.namespace
        and other.metadata.uid != pod.metadata.uid
        and all(theirs.get(name) == value for name, value in labels.items())
        and len(theirs) - sum(name in theirs for name in ignored) == len(labels)
        and other.metadata.controller_ref() is not None
    )
