"""Computes what objects use of a ResourceQuota, and refuses writes that would exceed it.

Usage is computed from the objects themselves. `status.used` is only a report, because another
node writes it. The messages are those of Kubernetes, because people search for them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from decimal import Decimal

from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.core import Event, Service
from edgek.api.kinds.persistentvolumeclaim import BOUND_CLASS, PersistentVolumeClaim
from edgek.api.kinds.pod_state import is_deleting, is_terminal
from edgek.api.kinds.resourcequota import ResourceQuota, ScopedResourceSelectorRequirement
from edgek.api.kinds.service import has_node_ports
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.priority import PriorityClass
from edgek.api.quantity import Quantity, Resources
from edgek.api.registry import KINDS, Kind
from edgek.api.results import is_copying
from edgek.cluster.cache.claims import default_among
from edgek.controllers.admission.request import AdmissionRequest, OverLimit, Tally, View
from edgek.controllers.admission.steps import amounts
from edgek.controllers.admission.steps.amounts import ZERO, added, canonical, spelled
from edgek.controllers.scheduling.demand import requests

ONE = Quantity.parse("1")
COUNTED = tuple(kind for kind in KINDS.kinds if kind.namespaced and kind.cls is not Event)
_OF_CLASS = ".storageclass.storage.k8s.io/"
_COUNTED_BY_PLURAL = (
    "services",
    "configmaps",
    "secrets",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
)
_HINT = "`edgek describe quota` shows what is used; delete something or raise the quota"


def enforce(request: AdmissionRequest, quotas: Sequence[ResourceQuota], tally: Tally) -> None:
    """Add the write to `tally`, or raise OverLimit and leave it as it is.

    Only an increase is refused, so objects can be changed in a namespace that is over its quota.
    """
    view, new = request.view, request.typed()
    old = None if request.old is None else structure_lenient(request.old)
    if isinstance(new, Pod) and isinstance(old, Pod) and not request.by_controller:
        new = evolve(new, status=old.status)
    after = {}
    for quota in quotas:
        had = {} if old is None else usage(old, quota, view)
        change = added(usage(new, quota, view), had, -1)
        if isinstance(new, Pod) and old is None and _in_scope(new, quota, view):
            _require_resources(new, quota)
        if not any(amount.value for amount in change.values()):
            continue
        before = tally.used.get(quota.key) or used(quota, view, tally)
        total = after[quota.key] = added(before, change)
        if over := [name for name in exceeded(quota, total) if change.get(name, ZERO) > ZERO]:
            figures = (("requested", change), ("used", before), ("limited", quota.spec.hard))
            text = ", ".join(f"{word}: {listed(values, over)}" for word, values in figures)
            reason = f"exceeded quota: {quota.key.name}, {text}"
            raise OverLimit(new.key, reason, _HINT).with_facts(quota=quota.key.name)
    tally.used.update(after)


def used(quota: ResourceQuota, view: View, tally: Tally | None = None) -> dict[str, Quantity]:
    """What the namespace uses of each of the quota's resources, after the writes in `tally`."""
    tally, namespace = tally or Tally(), quota.key.namespace
    total = dict.fromkeys(quota.spec.hard, ZERO)
    for kind in COUNTED:
        if not any(_concerns(kind, name) for name in total):
            continue
        objects = {obj.key: obj for obj in view.list(kind.cls, namespace)}
        for key, doc in tally.admitted.items():
            is_pod_update = key.kind == Pod.KIND and key in objects  # It lacks the pod's status.
            if key[:2] == (kind.name, namespace) and not is_pod_update:
                objects[key] = structure_lenient(doc)
        for obj in objects.values():
            if obj.metadata.uid not in tally.deleted and not _is_given_up(obj, view):
                total = added(total, usage(obj, quota, view))
    return total


def exceeded(quota: ResourceQuota, total: Resources) -> list[str]:
    return sorted(name for name, hard in quota.spec.hard.items() if total.get(name, ZERO) > hard)


def listed(values: Resources, names: Sequence[str]) -> str:
    return ",".join(f"{name}={canonical(values[name])}" for name in names)


def usage(obj: Object, quota: ResourceQuota, view: View) -> Resources:
    """What one object uses of the quota's resources."""
    if not _in_scope(obj, quota, view):
        return {}
    return {name: amount for name, amount in _usage(obj, view) if name in quota.spec.hard}


def _usage(obj: Object, view: View) -> Iterator[tuple[str, Quantity]]:
    if isinstance(obj, Pod) and is_copying(obj):
        return
    kind = KINDS.of(type(obj))
    yield _count_name(kind), ONE
    if kind.plural in _COUNTED_BY_PLURAL:
        yield kind.plural, ONE
    if isinstance(obj, Pod) and not is_terminal(obj):
        yield "pods", ONE
        for name, amount in amounts.of_pod(obj, requests).items():
            yield f"requests.{name}", amount
            if "/" not in name:
                yield name, amount
        for name, amount in amounts.of_pod(obj, amounts.limits).items():
            if "/" not in name:
                yield f"limits.{name}", amount
    elif isinstance(obj, Service) and obj.spec.type in ("NodePort", "LoadBalancer"):
        if has_node_ports(obj):
            yield "services.nodeports", spelled(Decimal(len(obj.spec.ports)))
        if obj.spec.type == "LoadBalancer":
            yield "services.loadbalancers", ONE
    elif isinstance(obj, PersistentVolumeClaim):
        size, prefix = obj.spec.resources.requests.get("storage", ZERO), _class(obj, view)
        yield "requests.storage", size
        yield f"{prefix}{_OF_CLASS}requests.storage", size
        yield f"{prefix}{_OF_CLASS}persistentvolumeclaims", ONE


def _count_name(kind: Kind) -> str:
    return f"count/{kind.plural}.{kind.group}".removesuffix(".")


def _concerns(kind: Kind, resource: str) -> bool:
    """Whether objects of this kind can use the resource."""
    if resource.startswith("count/"):
        return resource == _count_name(kind)
    if resource == "requests.storage" or _OF_CLASS in resource:
        return kind.cls is PersistentVolumeClaim
    plural = resource.partition(".")[0]
    return kind.plural == (plural if plural in _COUNTED_BY_PLURAL else "pods")


def _is_given_up(obj: Object, view: View) -> bool:
    """A pod on an unreachable node leaves its share to the pod that replaces it."""
    if not isinstance(obj, Pod) or obj.spec.node_name not in view.presence.away:
        return False
    return is_deleting(obj) or obj.metadata.controller_ref() is not None


def _class(claim: PersistentVolumeClaim, view: View) -> str:
    if claim.spec.storage_class_name is not None:
        return claim.spec.storage_class_name
    if claim.spec.volume_name and BOUND_CLASS in claim.metadata.annotations:
        return claim.metadata.annotations[BOUND_CLASS]
    return default_among(view.list(StorageClass))


def _require_resources(pod: Pod, quota: ResourceQuota) -> None:
    """With a quota on cpu or memory, a container that states no amount would escape it."""
    missing = []
    for name in sorted(quota.spec.hard):
        part, _, resource = name.rpartition(".")
        stated = amounts.limits if part == "limits" else requests
        containers = (*pod.spec.containers, *pod.spec.init_containers)
        lacking = sorted(c.name for c in containers if resource not in stated(c))
        if lacking and resource in ("cpu", "memory") and "/" not in name:
            missing.append(f"{name} for: {','.join(lacking)}")
    if missing:
        message = f"failed quota: {quota.metadata.name}: must specify {'; '.join(missing)}"
        raise OverLimit(pod.key, message, "set the containers' resources, or add a LimitRange")


def _in_scope(obj: Object, quota: ResourceQuota, view: View) -> bool:
    spec = quota.spec
    terms = (
        *(ScopedResourceSelectorRequirement(scope_name=s, operator="Exists") for s in spec.scopes),
        *(spec.scope_selector.match_expressions if spec.scope_selector else ()),
    )
    return all(isinstance(obj, Pod) and _matches(obj, term, view) for term in terms)


def _matches(pod: Pod, term: ScopedResourceSelectorRequirement, view: View) -> bool:
    spec, scope = pod.spec, term.scope_name
    if scope in ("Terminating", "NotTerminating"):
        return (spec.active_deadline_seconds is not None) == (scope == "Terminating")
    if scope in ("BestEffort", "NotBestEffort"):
        stated = (amounts.of_pod(pod, part) for part in (requests, amounts.limits))
        asks = any(part.get(name, ZERO).value for part in stated for name in ("cpu", "memory"))
        return asks == (scope == "NotBestEffort")
    if scope == "PriorityClass":
        defaults = ((c.value, c.key.name) for c in view.list(PriorityClass) if c.global_default)
        name = spec.priority_class_name or max(defaults, default=(0, ""))[1]
        found = name in term.values if term.values else bool(name)
        return found == (term.operator in ("In", "Exists"))
    return scope == "CrossNamespacePodAffinity" and _crosses_namespaces(pod)


def _crosses_namespaces(pod: Pod) -> bool:
    affinity = pod.spec.affinity
    both = (affinity.pod_affinity, affinity.pod_anti_affinity) if affinity else ()
    for rules in both:
        if rules is None:
            continue
        preferred = rules.preferred_during_scheduling_ignored_during_execution
        required = rules.required_during_scheduling_ignored_during_execution
        terms = (*required, *(weighted.pod_affinity_term for weighted in preferred))
        if any(term.namespaces or term.namespace_selector is not None for term in terms):
            return True
    return False
