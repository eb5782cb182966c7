"""Converts between documents (dicts in wire format) and registers.

`api/registry.py` defines which fields belong to which register. `plan.py` decides whether a write
is allowed. This module creates no stamps.

    split(doc)            -> RegisterValues: payload, scale, labels, annotations, finalizers,
                             binding, allocation by path, status
    materialise(record)   -> the document, with metadata filled in and with allocation, binding
                             and replicas applied over the payload

Documents and register values are shared and never mutated: a change copies only the containers on
its path. Unknown fields stay in the payload, so a document written by a newer edgek is preserved.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cache, lru_cache
from typing import Any, NamedTuple, cast

from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.replication.registers import LOST, ObjectRecord
from edgek.cluster.store.api import MANAGERS, Document
from edgek.util.classes import field, frozen

_NO_PAYLOAD = frozenset({"apiVersion", "kind", "metadata", "status"})
_EMPTY: Mapping[str, Any] = {}
TIMESTAMPS_KEPT = 64  # cached, because every commit formats the current second
# What `rollout restart` writes into a template.
RESTARTED = ["spec", "template", "metadata", "annotations", "kubectl.kubernetes.io/restartedAt"]
OWNERS = "metadata.ownerReferences"  # payload keys that live in metadata on the wire
GENERATE_NAME = "metadata.generateName"
# The kinds that users do not write.
MACHINES = frozenset({"EndpointSlice", "Member", "Node", "ProjectHistory"})


@frozen
class Shape:
    """The properties of a kind that the store needs, computed once."""

    kind: str
    api_version: str
    namespaced: bool
    status: bool
    scale: bool
    volatile: bool
    binding: tuple[str, ...]  # path without its register: ("spec", "nodeName"), () if none
    allocation: tuple[tuple[str, ...], ...]
    spec_paths: tuple[tuple[str, ...], ...] = field(init=False)  # fields with own registers
    status_paths: tuple[tuple[str, ...], ...] = field(init=False)

    @spec_paths.default
    def _spec_paths(self) -> tuple[tuple[str, ...], ...]:
        paths = [p for p in self.allocation if p[0] != "status"]
        return (*paths, self.binding) if self.binding else tuple(paths)

    @status_paths.default
    def _status_paths(self) -> tuple[tuple[str, ...], ...]:
        return tuple(p for p in self.allocation if p[0] == "status")

    def allocates(self, path: str) -> bool:
        """Whether a concrete path ("spec.ports.0.nodePort") is one of this kind's allocations."""
        steps = path.split(".")
        return any(
            len(p) == len(steps)
            and all((s.isdigit() if w == "*" else w == s) for w, s in zip(p, steps, strict=True))
            for p in self.allocation
        )


@cache
def shape_of(kind: str) -> Shape | None:
    """The shape of a kind, or None if this edgek does not know it."""
    row = KINDS.get(kind)
    if row is None:
        return None
    return Shape(
        kind=row.name,
        api_version=row.api_version,
        namespaced=row.namespaced,
        status=row.status,
        scale=row.scale,
        volatile=row.volatile,
        binding=tuple(row.binding[0].split(".")) if row.binding else (),
        allocation=tuple(tuple(p.split(".")) for p in row.allocation),
    )


@cache
def _foreign(kind: str) -> Shape:
    """The shape of a kind from a newer edgek, whose payload is shown unchanged."""
    return Shape(kind, "", False, True, False, False, (), ())


class RegisterValues(NamedTuple):
    """A document split into registers. `scale` and `status` are None if it omits them."""

    payload: Mapping[str, Any]
    scale: int | None
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    finalizers: tuple[str, ...]
    binding: str
    allocation: Mapping[str, Any]
    status: Mapping[str, Any] | None


def is_user_object(kind: str, payload: Mapping[str, Any] | None) -> bool:
    """Whether users write that object. Controllers recreate their own objects, and concurrent
    creations by two controllers converge by themselves."""
    owners = (payload or _EMPTY).get(OWNERS) or ()
    return kind not in MACHINES and not any(o.get("controller") for o in owners)


def split(doc: Document, shape: Shape) -> RegisterValues:
    payload = {k: v for k, v in doc.items() if k not in _NO_PAYLOAD}
    meta = doc.get("metadata") or _EMPTY
    if owners := meta.get("ownerReferences"):
        payload[OWNERS] = owners
    if generate_name := meta.get("generateName"):
        payload[GENERATE_NAME] = generate_name
    scale = None
    spec = payload.get("spec")
    if shape.scale and spec and "replicas" in spec:
        scale = spec["replicas"]
        payload["spec"] = {k: v for k, v in spec.items() if k != "replicas"}
    lifted: dict[str, Any] = {}
    if shape.spec_paths:
        for path in shape.spec_paths:
            payload = lift(payload, path, lifted)
    binding = lifted.pop(".".join(shape.binding), "") if shape.binding else ""
    status = doc.get("status") if shape.status else None
    if status is not None and shape.status_paths:
        status = split_status(status, shape, lifted)
    return RegisterValues(
        payload,
        scale,
        meta.get("labels") or _EMPTY,
        meta.get("annotations") or _EMPTY,
        tuple(meta.get("finalizers") or ()),
        binding,
        lifted,
        status,
    )


def split_status(
    status: Mapping[str, Any], shape: Shape, lifted: dict[str, Any]
) -> Mapping[str, Any]:
    """A status without the fields that are allocations; those are added to `lifted`."""
    root: Mapping[str, Any] = {"status": status}
    for path in shape.status_paths:
        root = lift(root, path, lifted)
    return cast("Mapping[str, Any]", root["status"])


def lift(root: Any, path: tuple[str, ...], out: dict[str, Any], at: str = "") -> Any:
    """`root` without the value at `path` ("*" walks a list). The value goes into `out` under its
    concrete path. Only changed containers are copied, so the result may be `root` itself."""
    step, rest = path[0], path[1:]
    if step == "*":
        if not isinstance(root, list | tuple):
            return root
        items = [lift(item, rest, out, f"{at}{i}.") for i, item in enumerate(root)]
        return items if any(a is not b for a, b in zip(items, root, strict=True)) else root
    if not isinstance(root, Mapping) or step not in root:
        return root
    child = root[step]
    if not rest:
        if child not in (None, "", [], ()):
            out[at + step] = child
        return {k: v for k, v in root.items() if k != step}
    fresh = lift(child, rest, out, f"{at}{step}.")
    return root if fresh is child else {**root, step: fresh}


def lay(root: Any, path: list[str], value: Any) -> Any:
    """`root` with `value` at a concrete path; unchanged where a list has no such position."""
    step, rest = path[0], path[1:]
    if isinstance(root, list | tuple):
        i = int(step) if step.isdigit() else len(root)
        if i >= len(root):
            return root
        return [*root[:i], lay(root[i], rest, value) if rest else value, *root[i + 1 :]]
    if not rest:
        return {**root, step: value}
    child = root.get(step)
    if child is None:
        child = {}
    return {**root, step: lay(child, rest, value)}


def with_restart(new: Any, old: Any) -> Any:
    """`new` (a document or its payload) with the last restart time from `old`, unless it has its
    own. Manifests omit that time, and removing it would restart the pods again."""
    moment = _at(old, RESTARTED)
    if moment is None or _at(new, RESTARTED[:2]) is None or _at(new, RESTARTED) is not None:
        return new
    return lay(new, RESTARTED, moment)


def _at(root: Any, path: list[str]) -> Any:
    for step in path:
        root = root.get(step) if isinstance(root, Mapping) else None
    return root


def materialise(key: ObjectKey, record: ObjectRecord, resource_version: int) -> dict[str, Any]:
    """The record as a document on the wire. Registers keep their order; metadata comes filled."""
    shape = shape_of(key.kind) or _foreign(key.kind)
    meta: dict[str, Any] = {"name": key.name}
    doc: dict[str, Any] = {
        "apiVersion": shape.api_version,
        "kind": key.kind,
        "metadata": meta,
    }
    if key.namespace:
        meta["namespace"] = key.namespace
    meta["uid"] = record.uid
    meta["resourceVersion"] = str(resource_version)
    meta["generation"] = record.generation
    meta["creationTimestamp"] = record.born
    overlays: list[tuple[str, Any]] = []
    for name, register in record.registers.items():
        value = register[0]
        if value is None or name == LOST:
            continue
        if name == "spec":
            doc.update(value)
        elif name == "status":
            doc["status"] = value
        elif name in _WHOLE:
            _lay_whole(name, value, meta, shape, overlays)
        else:
            head, _, rest = name.partition("/")
            if head == "allocation":
                overlays.append((rest, value))
            elif head == "finalizers":
                meta.setdefault(head, []).append(rest)
            else:
                meta.setdefault(head, {})[rest] = value
    if shape.scale and "scale" not in record.registers:
        overlays.append(("spec.replicas", REPLICAS))
    if OWNERS in doc:
        meta["ownerReferences"] = doc.pop(OWNERS)
    if GENERATE_NAME in doc:
        meta["generateName"] = doc.pop(GENERATE_NAME)
    for path, value in overlays:
        doc = lay(doc, path.split("."), value)
    if has_managers(record):
        from edgek.cluster.store.managed_fields import managed_fields

        if entries := managed_fields(record, doc):
            doc["metadata"]["managedFields"] = entries
    return doc


def applied_keys(record: ObjectRecord) -> Mapping[str, list[str]]:
    """The keys of the labels, annotations and finalizers that the last manifest stated."""
    if not has_managers(record):
        return record.value("applied") or _EMPTY
    # Every write to such an object copies them, so a concurrent one may have older ones.
    versions = [value or _EMPTY for value, _ in record.registers["applied"].versions()]
    heads = ("labels", "annotations", "finalizers")
    keys = {head: sorted({key for v in versions for key in v.get(head, ())}) for head in heads}
    return {head: names for head, names in keys.items() if names}


def has_managers(record: ObjectRecord) -> bool:
    """Whether the object tracks who owns its fields (`ownership.py`)."""
    applied = record.registers.get("applied")
    if applied is None:
        return False
    return MANAGERS in (applied.value or ()) or any(MANAGERS in v for v, _ in applied.losers if v)


# The default number of replicas. It is never stored, because it could win over a user's value.
REPLICAS = 1
_WHOLE = frozenset({"scale", "binding", "deletion", "applied"})


def _lay_whole(
    name: str, value: Any, meta: dict[str, Any], shape: Shape, overlays: list[tuple[str, Any]]
) -> None:
    if name == "deletion":
        meta["deletionTimestamp"] = timestamp(value["at"] / 1000)
        meta["deletionGracePeriodSeconds"] = value["grace"]
    elif name == "scale":
        overlays.append(("spec.replicas", value))
    elif name == "binding":
        overlays.append((".".join(shape.binding), value))


def timestamp(now: float) -> str:
    """Seconds since the epoch as Kubernetes writes times."""
    return _timestamp(int(now))


@lru_cache(TIMESTAMPS_KEPT)
def _timestamp(second: int) -> str:
    return datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
