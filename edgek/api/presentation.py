"""Adds to an answer what Kubernetes' clients expect, and removes it from what they send back.

Kubernetes stores many defaults that edgek leaves unset, writes required fields even when they are
empty, and respells quantities. Storing the same would change pod templates and restart pods, so
`present` adds it only to answers. `as_stored` undoes that for the parts that a client left alone.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, cast, get_args, get_origin

import attrs
import orjson

from edgek.api.container import ResourceRequirements
from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.meta import Object
from edgek.api.podspec.qos import qos_of
from edgek.api.quantity import Quantity, Resources
from edgek.api.registry import KINDS

Part = Mapping[str, Any]
Presenter = Callable[[Any], Any]


def _has_address(spec: Part) -> bool:
    return spec.get("type") != "ExternalName"


def _is_external(spec: Part) -> bool:
    return spec.get("type") in ("NodePort", "LoadBalancer") or "externalIPs" in spec


def _ip_families(spec: Part) -> list[str] | None:
    addresses = spec.get("clusterIPs") or [""]
    return ["IPv6" if ":" in ip else "IPv4" for ip in addresses] if _has_address(spec) else None


def _ip_family_policy(spec: Part) -> str | None:
    if not _has_address(spec):
        return None
    return "RequireDualStack" if len(spec["ipFamilies"]) > 1 else "SingleStack"


_SYSTEM_INFO = (
    "architecture bootID containerRuntimeVersion kernelVersion kubeProxyVersion kubeletVersion "
    "machineID operatingSystem osImage systemUUID"
)
_STRICT_CONDITION = {"reason": "", "message": ""}
# Class name, or "Class.field" for the value of one field -> the fields to add where they are unset.
# A function gets the part with the fields above it, and returns None to add nothing.
# Besides these, every status is present, and so is every number that is declared with `always`.
DEFAULTS: Mapping[str, Part] = {
    "Namespace": {"spec": {}, "status": {"phase": "Active"}},
    "NamespaceSpec": {"finalizers": ["kubernetes"]},
    "Node": {"spec": {}},
    "NodeStatus": {"nodeInfo": {}},
    "NodeStatus.conditions": {"lastHeartbeatTime": lambda c: c.get("lastTransitionTime")},
    "NodeSystemInfo": dict.fromkeys(_SYSTEM_INFO.split(), ""),
    "PodSpec": {"securityContext": {}},
    "PodStatus": {"phase": "Pending"},
    "Container": {"resources": {}},
    "Event": {
        "involvedObject": {},
        "source": {},
        "reportingComponent": "",
        "reportingInstance": "",
    },
    "PodTemplateSpec": {"metadata": {}},
    "JobTemplateSpec": {"metadata": {}},
    "StatefulSetSpec": {"serviceName": ""},
    "StatefulSetSpec.volumeClaimTemplates": {"apiVersion": "v1", "kind": "PersistentVolumeClaim"},
    "Endpoint": {"conditions": {}},
    "EndpointSlice.ports": {"name": ""},
    "PriorityClass": {"preemptionPolicy": "PreemptLowerPriority"},
    "PersistentVolumeStatus": {"phase": "Pending"},
    "PersistentVolumeClaimStatus": {"phase": "Pending"},
    "PodDisruptionBudgetStatus.conditions": _STRICT_CONDITION,
    "IngressStatus": {"loadBalancer": {}},
    "ServiceStatus": {"loadBalancer": {}},
    "ServiceStatus.conditions": _STRICT_CONDITION,
    "ServiceSpec": {
        "sessionAffinity": "None",
        "ipFamilies": _ip_families,
        "ipFamilyPolicy": _ip_family_policy,
        "internalTrafficPolicy": lambda s: "Cluster" if _has_address(s) else None,
        "externalTrafficPolicy": lambda s: "Cluster" if _is_external(s) else None,
        "allocateLoadBalancerNodePorts": lambda s: s.get("type") == "LoadBalancer" or None,
    },
}


def present(doc: Part) -> Part:
    """Returns a stored object as clients get it. It shares parts with `doc` and with DEFAULTS, so
    it must not be changed. Anything that is not an object of a known kind stays as it is."""
    kind = KINDS.get(doc.get("kind", ""))
    if kind is None or doc.get("apiVersion") != kind.api_version:
        return doc
    if kind.name == "Namespace" and "deletionTimestamp" in doc["metadata"]:
        doc = {**doc, "status": {**doc.get("status", {}), "phase": "Terminating"}}
    if kind.name == "Pod" and "spec" in doc and "qosClass" not in doc.get("status", ()):
        doc = {**doc, "status": {**doc.get("status", {}), "qosClass": qos_class(doc)}}
    presenter = _presenter(cast("Any", kind.cls), "")
    doc = doc if presenter is None else cast("Part", presenter(doc))
    if kind.name == "ControllerRevision" and "data" in doc:
        # kubectl recognises the current revision by comparing these bytes with its own encoding.
        return {**doc, "data": orjson.loads(orjson.dumps(doc["data"], option=orjson.OPT_SORT_KEYS))}
    return doc


def qos_class(pod: Part) -> str:
    """Returns the class that the pod's node will report."""

    def amounts(container: Part, side: str) -> Resources:
        stated = container.get("resources", {}).get(side, {})
        return {name: Quantity.parse(str(amount)) for name, amount in stated.items()}

    spec = pod.get("spec", {})
    return qos_of(
        ResourceRequirements(limits=amounts(each, "limits"), requests=amounts(each, "requests"))
        for each in (*spec.get("initContainers", ()), *spec.get("containers", ()))
    )


def as_stored(doc: Any, old: Part) -> Any:
    """Returns a client's version of `old`, with every part that still equals `present(old)` as it
    is in `old`. Writing back what was read therefore changes nothing."""
    return _restore(doc, present(old), old)


def _restore(sent: Any, shown: Any, stored: Any) -> Any:
    if shown is stored:
        return sent
    if isinstance(sent, dict) and isinstance(shown, dict):
        stored = stored or {}
        return {
            key: _restore(value, shown.get(key), stored.get(key))
            for key, value in sent.items()
            if key in stored or key not in shown or not _same(value, shown[key])
        }
    if isinstance(sent, list) and isinstance(shown, list) and isinstance(stored, list):
        before = {_identity(entry, n): (entry, stored[n]) for n, entry in enumerate(shown)}
        return [_restore(e, *before.get(_identity(e, n), (e, e))) for n, e in enumerate(sent)]
    return stored if stored is not None and _same(sent, shown) else sent


def _same(sent: Any, shown: Any) -> bool:
    return type(sent) is type(shown) and sent == shown  # 1 is not true.


def _identity(entry: Any, index: int) -> str | int:
    name = entry.get("name") if isinstance(entry, dict) else None
    return name if isinstance(name, str) else index


@cache
def _presenter(of: Any, place: str) -> Presenter | None:
    """Builds the function for values of a type, or returns None if they stay as they are."""
    if of is Quantity:
        return _canonical
    if get_origin(of) is tuple:
        item = _presenter(get_args(of)[0], place)
        return item and (lambda values: [item(value) for value in values])
    if get_origin(of) is Mapping:
        entry = _presenter(get_args(of)[1], place)
        return entry and (lambda values: {key: entry(value) for key, value in values.items()})
    return _class_presenter(of, place) if attrs.has(of) and of is not Duration else None


def _class_presenter(cls: type, place: str) -> Presenter | None:
    defaults: dict[str, Any] = {}
    inner: dict[str, Presenter] = {}
    for field in fields.table(cls):
        if field.wire == "status" and issubclass(cls, Object):
            defaults["status"] = {}
        elif field.always and not field.required and field.type is int:
            defaults[field.wire] = 0
        own = f"{cls.__name__}.{field.wire}"
        if presenter := _presenter(field.type, own if own in DEFAULTS else ""):
            inner[field.wire] = presenter
    for name in (*(base.__name__ for base in cls.__mro__), place):
        defaults |= DEFAULTS.get(name, {})

    # Only members read `facts`, and a strict client would refuse a field that Kubernetes lacks.
    has_facts = "facts" in fields.by_wire(cls)

    def present_part(part: Part) -> Part:
        out = {**part}
        if has_facts:
            out.pop("facts", None)
        for wire, default in defaults.items():
            if wire not in out:
                value = default(out) if callable(default) else default
                if value is not None:
                    out[wire] = value
        for wire in inner.keys() & out.keys():
            if out[wire] is not None:
                out[wire] = inner[wire](out[wire])
        return out

    return present_part if defaults or inner or has_facts else None


@lru_cache(maxsize=1024)
def _canonical(text: str | float) -> str:
    return Quantity.parse(str(text)).canonical()
