"""Namespace (v1): a scope for the names of other objects."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.rules import label_problem
from edgek.api.meta import Condition, Object
from edgek.util.classes import evolve, field, frozen

NAMESPACE_LABEL = "kubernetes.io/metadata.name"
POD_SECURITY = "pod-security.kubernetes.io/enforce"  # a label, with one of the levels
POD_SECURITY_LEVELS = ("privileged", "baseline", "restricted")


@frozen(kw_only=True)
class NamespaceSpec:
    finalizers: tuple[str, ...] = ()


@frozen(kw_only=True)
class NamespaceStatus:
    phase: str | None = None  # Active, Terminating
    conditions: tuple[Condition, ...] = ()


@frozen(kw_only=True)
class Namespace(Object):
    KIND = "Namespace"
    spec: NamespaceSpec = field(factory=NamespaceSpec)
    status: NamespaceStatus = field(factory=NamespaceStatus)


def _default(n: Namespace) -> Namespace:
    if label_problem(n.metadata.name) or NAMESPACE_LABEL in n.metadata.labels:
        return n  # an invalid name is reported once, as metadata.name
    labels = {**n.metadata.labels, NAMESPACE_LABEL: n.metadata.name}
    return evolve(n, metadata=evolve(n.metadata, labels=labels))


KIND = Kind(
    Namespace,
    short=("ns",),
    namespaced=False,
    default=_default,
    name_problem=label_problem,
)
