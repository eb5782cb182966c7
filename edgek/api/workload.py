"""What all kinds that own pods have in common.

Code that needs to know something about the owner of a pod asks a `Workload` and names no kind.
This is part of the API types because validation, the cache and the pod workers need it too.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, ClassVar

from edgek.api.meta import LabelSelector, Object
from edgek.api.podspec.spec import PodTemplateSpec

REPLACES = "edgek.dev/stands-in-for"  # uid of the lost pod that this pod replaces
MOVED_FROM = "edgek.dev/moved-from"  # uid of the healthy pod that goes once this one is available
DRAINED = "edgek.dev/drained"  # A drain began this move, and an uncordon ends it.
NEXT_IMAGES = "edgek.dev/next-images"  # what a pod's node must fetch before the pod is replaced
FETCHED = "edgek.dev/next-images-result"  # that request's revision, and then the error, if any
GOOD_IMAGES = "record.edgek.dev/images-"  # on a workload, followed by an architecture


class OnNodeLost(Enum):
    """What happens to a pod whose node is unreachable."""

    REPLACE = "replace"  # its owner creates another pod, with another name, on another node
    STAY = "stay"  # its name is its identity, so it moves only under a fencing lease
    PER_NODE = "per-node"  # it belongs to its node and never moves


class Workload(Object):
    """The base class of kinds that own pods, directly or through another workload.

    A subclass sets ON_NODE_LOST and overrides the methods that do not fit its spec.
    """

    __slots__ = ()
    ON_NODE_LOST: ClassVar[OnNodeLost]
    # Pod labels that differ between the revisions or the pods of one workload.
    GENERATED_LABELS: ClassVar[tuple[str, ...]] = ()
    SCALES: ClassVar[bool] = False  # It has spec.replicas, which an autoscaler may set.
    REVISIONED: ClassVar[bool] = False  # It rolls out a new template, and can roll it back.
    spec: Any
    status: Any

    def __init_subclass__(cls) -> None:
        WORKLOADS[cls.KIND] = cls

    def template(self) -> PodTemplateSpec:
        template: PodTemplateSpec = self.spec.template
        return template

    def selector(self) -> LabelSelector | None:
        selector: LabelSelector | None = self.spec.selector
        return selector

    def desired(self) -> int:
        """Return the number of pods that should be active."""
        return 1 if self.spec.replicas is None else int(self.spec.replicas)

    def replaces_lost_pods(self) -> bool:
        """Return whether this object creates another pod for one on an unreachable node."""
        return self.ON_NODE_LOST is OnNodeLost.REPLACE

    def identity(self) -> str | None:
        """Return the prefix of its pods' fencing leases, such as "Deployment/shop/db".

        None leaves the choice to what it owns: a ReplicaSet, or a pod with a stable name.
        """
        return f"{self.KIND}/{self.metadata.namespace or ''}/{self.metadata.name}"


WORKLOADS: dict[str, type[Workload]] = {}  # by kind name; complete once the registry is imported


def scalable() -> dict[str, type[Workload]]:
    return {name: cls for name, cls in sorted(WORKLOADS.items()) if cls.SCALES}


def on_node_lost(pod: Object) -> OnNodeLost:
    """Return the rule of the pod's owner. Nothing moves a pod whose owner is no workload."""
    ref = pod.metadata.controller_ref()
    if ref is None:
        return OnNodeLost.STAY
    return WORKLOADS[ref.kind].ON_NODE_LOST if ref.kind in WORKLOADS else OnNodeLost.PER_NODE
