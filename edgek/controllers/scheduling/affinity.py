"""Matches a pod's node selector and node affinity against a node's labels.

Source: Kubernetes' component-helpers/scheduling/corev1/nodeaffinity.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import cast

from edgek.api.affinity import NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from edgek.api.core import Node
from edgek.api.meta import LabelSelectorRequirement, StrMap
from edgek.api.pod import Pod
from edgek.api.selectors import requirement_holds


def admits(pod: Pod, node: Node) -> bool:
    """Whether nodeSelector and required node affinity hold."""
    labels = node.metadata.labels
    if any(labels.get(k) != v for k, v in pod.spec.node_selector.items()):
        return False
    spec = _node_affinity(pod)
    required = None if spec is None else spec.required_during_scheduling_ignored_during_execution
    return required is None or selects(required, node)


def selects(selector: NodeSelector, node: Node) -> bool:
    return any(_holds(term, node) for term in selector.node_selector_terms)


def preferred(pod: Pod, node: Node) -> int:
    """The weights of the preferred terms that hold, added up."""
    spec = _node_affinity(pod)
    if spec is None:
        return 0
    terms = spec.preferred_during_scheduling_ignored_during_execution
    return sum(term.weight for term in terms if _holds(term.preference, node))


def _node_affinity(pod: Pod) -> NodeAffinity | None:
    return pod.spec.affinity.node_affinity if pod.spec.affinity is not None else None


def _holds(term: NodeSelectorTerm, node: Node) -> bool:
    if not term.match_expressions and not term.match_fields:
        return False
    fields = {"metadata.name": node.metadata.name}
    return _all(term.match_expressions, node.metadata.labels) and _all(term.match_fields, fields)


def _all(requirements: Iterable[NodeSelectorRequirement], labels: StrMap) -> bool:
    # The requirements of node selectors and of label selectors have the same fields.
    return all(requirement_holds(cast("LabelSelectorRequirement", r), labels) for r in requirements)
