"""Validates a pod's affinity and topology spread constraints.

Source: k8s.io/kubernetes/pkg/apis/core/validation (ValidateAffinity).
"""

from __future__ import annotations

import re

from edgek.api.affinity import (
    Affinity,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    PodAffinity,
    PodAffinityTerm,
    PodAntiAffinity,
    TopologySpreadConstraint,
)
from edgek.api.machinery.rules import Findings, label_problem, qualified_problem, selector, show

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
FIELD = "metadata.name"  # the only one a term may match


def affinity(found: Findings, path: str, value: Affinity) -> None:
    if value.node_affinity is not None:
        _node_affinity(found, f"{path}.nodeAffinity", value.node_affinity)
    if value.pod_affinity is not None:
        _pod_affinity(found, f"{path}.podAffinity", value.pod_affinity)
    if value.pod_anti_affinity is not None:
        _pod_affinity(found, f"{path}.podAntiAffinity", value.pod_anti_affinity)


def spread_constraints(
    found: Findings, path: str, value: tuple[TopologySpreadConstraint, ...]
) -> None:
    keys = ((f"{path}[{n}]", (c.topology_key, c.when_unsatisfiable)) for n, c in enumerate(value))
    found.unique(keys, "topologyKey with this whenUnsatisfiable")
    for n, constraint in enumerate(value):
        _spread(found, f"{path}[{n}]", constraint)


def _spread(found: Findings, at: str, c: TopologySpreadConstraint) -> None:
    found.at_least(f"{at}.maxSkew", c.max_skew, 1)
    found.valid(f"{at}.topologyKey", c.topology_key, qualified_problem)
    found.one_of(
        f"{at}.whenUnsatisfiable", c.when_unsatisfiable, ("DoNotSchedule", "ScheduleAnyway")
    )
    found.at_least(f"{at}.minDomains", c.min_domains, 1)
    if c.min_domains is not None and c.when_unsatisfiable == "ScheduleAnyway":
        found.forbidden(f"{at}.minDomains", "is allowed only with DoNotSchedule")
    selector(found, f"{at}.labelSelector", c.label_selector)


# --- nodes ------------------------------------------------------------------------------------


def node_selector(found: Findings, path: str, value: NodeSelector) -> None:
    at = f"{path}.nodeSelectorTerms"
    if not value.node_selector_terms:
        found.missing(at, "at least one term is required")
    for n, term in enumerate(value.node_selector_terms):
        _term(found, f"{at}[{n}]", term)


def _node_affinity(found: Findings, path: str, value: NodeAffinity) -> None:
    required = value.required_during_scheduling_ignored_during_execution
    if required is not None:
        node_selector(found, f"{path}.{REQUIRED}", required)
    for n, preferred in enumerate(value.preferred_during_scheduling_ignored_during_execution):
        at = f"{path}.{PREFERRED}[{n}]"
        found.at_least(f"{at}.weight", preferred.weight, 1, 100)
        _term(found, f"{at}.preference", preferred.preference)


def _term(found: Findings, at: str, term: NodeSelectorTerm) -> None:
    for n, r in enumerate(term.match_expressions):
        found.valid(f"{at}.matchExpressions[{n}].key", r.key, qualified_problem)
        _requirement(found, f"{at}.matchExpressions[{n}]", r, OPERATORS)
    for n, r in enumerate(term.match_fields):
        where = f"{at}.matchFields[{n}]"
        found.one_of(f"{where}.key", r.key, (FIELD,))
        _requirement(found, where, r, ("In", "NotIn"))
        if len(r.values) > 1:
            found.bad(f"{where}.values", "expected exactly one value")


def _requirement(
    found: Findings, at: str, r: NodeSelectorRequirement, operators: tuple[str, ...]
) -> None:
    found.one_of(f"{at}.operator", r.operator, operators)
    if r.operator in ("In", "NotIn") and not r.values:
        found.missing(f"{at}.values", f"required with operator {r.operator}")
    if r.operator in ("Exists", "DoesNotExist") and r.values:
        found.forbidden(f"{at}.values", f"must be empty with operator {r.operator}")
    if r.operator in ("Gt", "Lt") and not (
        len(r.values) == 1 and re.fullmatch(r"-?[0-9]{1,18}", r.values[0], re.ASCII)
    ):
        values = show(list(r.values))
        found.bad(f"{at}.values", f"expected one integer with operator {r.operator}, got {values}")


# --- pods -------------------------------------------------------------------------------------


def _pod_affinity(found: Findings, path: str, value: PodAffinity | PodAntiAffinity) -> None:
    for n, term in enumerate(value.required_during_scheduling_ignored_during_execution):
        _pod_term(found, f"{path}.{REQUIRED}[{n}]", term)
    for n, weighted in enumerate(value.preferred_during_scheduling_ignored_during_execution):
        at = f"{path}.{PREFERRED}[{n}]"
        found.at_least(f"{at}.weight", weighted.weight, 1, 100)
        _pod_term(found, f"{at}.podAffinityTerm", weighted.pod_affinity_term)


def _pod_term(found: Findings, at: str, term: PodAffinityTerm) -> None:
    found.valid(f"{at}.topologyKey", term.topology_key, qualified_problem)
    selector(found, f"{at}.labelSelector", term.label_selector)
    selector(found, f"{at}.namespaceSelector", term.namespace_selector)
    found.all_valid(f"{at}.namespaces", term.namespaces, label_problem)
