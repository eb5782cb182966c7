"""ResourceQuota (v1): limits what all objects of a namespace may use together.

The rules are those of k8s.io/kubernetes/pkg/apis/core/validation.
"""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.kind import Kind
from edgek.api.machinery.fields import did_you_mean
from edgek.api.machinery.rules import Findings, qualified_problem
from edgek.api.meta import Object
from edgek.api.quantity import Resources
from edgek.util.classes import field, frozen

CONTAINER_RESOURCES = ("cpu", "memory", "ephemeral-storage")
_PREFIXES = ("", "requests.", "limits.")
_COUNTS = (
    "pods",
    "services",
    "services.nodeports",
    "services.loadbalancers",
    "configmaps",
    "secrets",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
)
_QUOTA = (
    *(p + name for name in CONTAINER_RESOURCES for p in _PREFIXES),
    "requests.storage",
    *_COUNTS,
)
_SCOPED = ("pods", *(p + name for name in ("cpu", "memory") for p in _PREFIXES))
_OPPOSITES = (("Terminating", "NotTerminating"), ("BestEffort", "NotBestEffort"))
_SCOPES = (*_OPPOSITES[0], *_OPPOSITES[1], "PriorityClass", "CrossNamespacePodAffinity")
_REFUSED_SCOPES = {"VolumeAttributesClass": "edgek has no cloud or storage drivers"}


@frozen(kw_only=True)
class ScopedResourceSelectorRequirement:
    scope_name: str
    operator: str  # In, NotIn, Exists, DoesNotExist
    values: tuple[str, ...] = ()


@frozen(kw_only=True)
class ScopeSelector:
    match_expressions: tuple[ScopedResourceSelectorRequirement, ...] = ()


@frozen(kw_only=True)
class ResourceQuotaSpec:
    hard: Resources = field(factory=dict)
    scopes: tuple[str, ...] = ()
    scope_selector: ScopeSelector | None = None


@frozen(kw_only=True)
class ResourceQuotaStatus:
    hard: Resources = field(factory=dict)
    used: Resources = field(factory=dict)


@frozen(kw_only=True)
class ResourceQuota(Object):
    KIND = "ResourceQuota"
    spec: ResourceQuotaSpec = field(factory=ResourceQuotaSpec)
    status: ResourceQuotaStatus = field(factory=ResourceQuotaStatus)


def _validate(found: Findings, quota: ResourceQuota) -> None:
    spec = quota.spec
    check_resources(found, "spec.hard", spec.hard, _QUOTA)
    for name, amount in spec.hard.items():
        if name in ("count/events", "count/events.events.k8s.io"):
            found.forbidden(f"spec.hard[{name}]", "edgek keeps a bounded number of Events itself")
        elif (name in _COUNTS or name.startswith("count/")) and amount.value != int(amount):
            found.bad(f"spec.hard[{name}]", f"expected a whole number, got {amount}")
    scopes = {f"spec.scopes[{n}]": scope for n, scope in enumerate(spec.scopes)}
    for n, term in enumerate(spec.scope_selector.match_expressions if spec.scope_selector else ()):
        at = f"spec.scopeSelector.matchExpressions[{n}]"
        scopes[f"{at}.scopeName"] = term.scope_name
        others = ("In", "NotIn", "DoesNotExist") if term.scope_name == "PriorityClass" else ()
        found.one_of(f"{at}.operator", term.operator, ("Exists", *others))
        if bool(term.values) != (term.operator in ("In", "NotIn")):
            found.bad(f"{at}.values", "expected values with In and NotIn, and none otherwise")
    for at, scope in scopes.items():
        found.one_of(at, scope, _SCOPES, _REFUSED_SCOPES)
        allowed = ("pods",) if scope == "BestEffort" else _SCOPED
        wrong = [name for name in spec.hard if name in _QUOTA and name not in allowed]
        if wrong and scope in _SCOPES:
            found.bad(at, f"the scope {scope} cannot limit {', '.join(wrong)}", "use two quotas")
    for pair in _OPPOSITES:
        if set(pair) <= set(scopes.values()):
            found.bad("spec.scopes", f"expected only one of {' and '.join(pair)}")


def check_resources(found: Findings, at: str, amounts: Resources, known: Sequence[str]) -> None:
    for name, amount in amounts.items():
        path = f"{at}[{name}]"
        if "/" in name or name.removeprefix("requests.").startswith("hugepages-"):
            found.valid(path, name, qualified_problem)
        elif name not in known:
            hint = did_you_mean(name, known) or f"use {', '.join(known)}, or a name with a slash"
            found.bad(path, "unknown resource", hint)
        if amount.value < 0:
            found.bad(path, f"expected at least 0, got {amount}")


def _validate_update(found: Findings, old: ResourceQuota, new: ResourceQuota) -> None:
    hint = "delete the quota and create it again"
    found.unchanged("spec.scopes", set(old.spec.scopes), set(new.spec.scopes), hint)


KIND = Kind(
    ResourceQuota,
    short=("quota",),
    validate=_validate,
    validate_update=_validate_update,
)
