"""Node affinity, pod affinity and topology spread constraints (v1).

`podspec/validation_affinity.py` validates them, and `scheduling/` evaluates them.
"""

from __future__ import annotations

from typing import Any, ClassVar

from edgek.api.meta import LabelSelector
from edgek.util.classes import field, frozen

# --- nodes ------------------------------------------------------------------------------------


@frozen(kw_only=True)
class NodeSelectorRequirement:
    key: str
    operator: str  # In, NotIn, Exists, DoesNotExist, Gt, Lt
    values: tuple[str, ...] = ()


@frozen(kw_only=True)
class NodeSelectorTerm:
    """Matches a node that meets all of its requirements. An empty term matches no node."""

    match_expressions: tuple[NodeSelectorRequirement, ...] = ()
    match_fields: tuple[NodeSelectorRequirement, ...] = ()  # Only metadata.name can be matched.


@frozen(kw_only=True)
class NodeSelector:
    node_selector_terms: tuple[NodeSelectorTerm, ...] = ()  # A node must match at least one term.


@frozen(kw_only=True)
class PreferredSchedulingTerm:
    weight: int
    preference: NodeSelectorTerm = field(factory=NodeSelectorTerm)


@frozen(kw_only=True)
class NodeAffinity:
    required_during_scheduling_ignored_during_execution: NodeSelector | None = None
    preferred_during_scheduling_ignored_during_execution: tuple[PreferredSchedulingTerm, ...] = ()


# --- pods -------------------------------------------------------------------------------------


@frozen(kw_only=True)
class PodAffinityTerm:
    """Selects pods, and names the node label that defines which nodes count as one place."""

    topology_key: str
    label_selector: LabelSelector | None = None  # If unset, it matches no pod.
    # Without this and namespaceSelector, the pod's namespace applies.
    namespaces: tuple[str, ...] = ()
    namespace_selector: LabelSelector | None = None  # {} selects every namespace.

    UNSUPPORTED = {"matchLabelKeys mismatchLabelKeys": "list the labels in labelSelector instead"}
    IGNORED: ClassVar[dict[str, Any]] = {"matchLabelKeys": ([],), "mismatchLabelKeys": ([],)}


@frozen(kw_only=True)
class WeightedPodAffinityTerm:
    weight: int
    pod_affinity_term: PodAffinityTerm


@frozen(kw_only=True)
class PodAffinity:
    required_during_scheduling_ignored_during_execution: tuple[PodAffinityTerm, ...] = ()
    preferred_during_scheduling_ignored_during_execution: tuple[WeightedPodAffinityTerm, ...] = ()


@frozen(kw_only=True)
class PodAntiAffinity:
    required_during_scheduling_ignored_during_execution: tuple[PodAffinityTerm, ...] = ()
    preferred_during_scheduling_ignored_during_execution: tuple[WeightedPodAffinityTerm, ...] = ()


@frozen(kw_only=True)
class Affinity:
    node_affinity: NodeAffinity | None = None
    pod_affinity: PodAffinity | None = None
    pod_anti_affinity: PodAntiAffinity | None = None


@frozen(kw_only=True)
class TopologySpreadConstraint:
    max_skew: int
    topology_key: str
    when_unsatisfiable: str  # DoNotSchedule, ScheduleAnyway
    label_selector: LabelSelector | None = None  # If unset, it matches no pod.
    min_domains: int | None = None

    UNSUPPORTED = {
        "matchLabelKeys": "list the labels in labelSelector instead",
        "nodeAffinityPolicy": "node affinity is always honoured",
        "nodeTaintsPolicy": "tainted nodes always count, and unreachable nodes never do",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "matchLabelKeys": ([],),
        "nodeAffinityPolicy": ("Honor",),
        "nodeTaintsPolicy": ("Ignore",),
    }
