"""Validates an object of any kind: its metadata here, and the rest by the rules of its `Kind`.

Every broken rule is returned, not only the first. No rule looks at another object: a reference to
a missing ConfigMap is a state of the running cluster, not a mistake in the manifest.

Source: k8s.io/apimachinery/pkg/api/validation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from edgek.api.kind import Kind
from edgek.api.machinery.rules import (
    MARKS_MAX,
    Findings,
    annotation_map,
    label_problem,
    labels,
    qualified_problem,
)
from edgek.api.meta import Object, ObjectMeta
from edgek.api.podspec.replicated import REPLICAS_MAX as REPLICAS_MAX
from edgek.api.records import records_in
from edgek.api.registry import KINDS
from edgek.errors import FieldError

GENERATED_SUFFIX_CHARS = 5
_WORKLOAD_KINDS = tuple(sorted(kind.name for kind in KINDS.kinds if kind.template))


def validate(obj: Object, found: Findings | None = None) -> list[FieldError]:
    """Returns every broken rule of a defaulted object."""
    found = found or Findings()
    found.workload_kinds = _WORKLOAD_KINDS
    kind = KINDS.of(type(obj))
    _metadata(found, obj.metadata, kind)
    if kind.validate:
        kind.validate(found, obj)
    return found.errors


def validate_update(old: Object, new: Object) -> list[FieldError]:
    """Returns the forbidden changes between two defaulted objects of one kind.

    Omitting a binding or an allocation is not a change, because the store keeps those."""
    found = Findings()
    if old.key != new.key:
        found.bad(
            "metadata.name",
            f"expected {old.key}, got {new.key}: a name cannot be changed",
            code="Immutable",
        )
    added = set(new.metadata.finalizers) - set(old.metadata.finalizers)
    if added and old.metadata.deletion_timestamp is not None:
        names = ", ".join(sorted(added))
        found.forbidden("metadata.finalizers", f"the object is being deleted: cannot add {names}")
    if rule := KINDS.of(type(new)).validate_update:
        rule(found, old, new)
    return found.errors


def accepts_update(old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
    """True if `validate_update` cannot fail, so that the stored document need not be decoded."""
    meta, kind = old.get("metadata") or {}, KINDS.by_name[new["kind"]]
    same_name = all(meta.get(part) == new["metadata"].get(part) for part in ("namespace", "name"))
    if not same_name or meta.get("deletionTimestamp"):
        return False
    shortcut = kind.accepts_update
    return kind.validate_update is None or (shortcut is not None and shortcut(old, new))


def warnings(doc: Mapping[str, Any]) -> Iterable[str]:
    """Returns the messages for the client that sent this valid document, each one ASCII line."""
    kind = KINDS.get(doc.get("kind", ""))
    return kind.warnings(doc) if kind and kind.warnings else ()


def replicas_max(old: Mapping[str, Any]) -> int:
    """The most replicas that a write over `old` may state.

    An object that an earlier version stored above the limit may keep or lower its count."""
    stored: int = (old.get("spec") or {}).get("replicas") or 0
    return max(stored, REPLICAS_MAX)


def _metadata(found: Findings, meta: ObjectMeta, kind: Kind) -> None:
    problem = kind.name_problem
    if meta.name:
        found.valid("metadata.name", meta.name, problem)
    elif meta.generate_name:
        stem = meta.generate_name + "x" * GENERATED_SUFFIX_CHARS
        found.check("metadata.generateName", problem(stem), meta.generate_name)
    else:
        found.missing("metadata.name")
    if kind.namespaced:
        found.required("metadata.namespace", meta.namespace, label_problem)
    elif meta.namespace:
        found.forbidden("metadata.namespace", f"a {kind.name} is not namespaced")
    if meta.labels or meta.annotations or meta.finalizers or meta.owner_references:
        _labels_and_owners(found, meta)


def _labels_and_owners(found: Findings, meta: ObjectMeta) -> None:
    for field, marks in (
        ("labels", meta.labels),
        ("annotations", meta.annotations),
        ("finalizers", meta.finalizers),
    ):
        if len(marks) > MARKS_MAX:
            found.bad(
                f"metadata.{field}",
                f"expected at most {MARKS_MAX}, got {len(marks)}",
                reason="FieldValueTooMany",
            )
            return
    labels(found, "metadata.labels", meta.labels)
    # Records do not count towards the size, or they could keep a user from changing the object.
    stated = {**meta.annotations, **dict.fromkeys(records_in(meta.annotations), "")}
    annotation_map(found, "metadata.annotations", stated)
    _finalizers_and_owners(found, meta)


def _finalizers_and_owners(found: Findings, meta: ObjectMeta) -> None:
    if not meta.finalizers and not meta.owner_references:
        return
    found.all_valid("metadata.finalizers", meta.finalizers, qualified_problem)
    found.unique(
        ((f"metadata.finalizers[{n}]", f) for n, f in enumerate(meta.finalizers)), "finalizer"
    )
    for n, owner in enumerate(meta.owner_references):
        for wire, value in (
            ("apiVersion", owner.api_version),
            ("kind", owner.kind),
            ("name", owner.name),
            ("uid", owner.uid),
        ):
            if not value:
                found.missing(f"metadata.ownerReferences[{n}].{wire}")
    if sum(bool(o.controller) for o in meta.owner_references) > 1:
        found.bad("metadata.ownerReferences", "expected at most one owner with controller: true")
