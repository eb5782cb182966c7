"""Computes the result of an apply without writing it, for `edgek diff` and dry runs.

It mirrors the store's `Apply`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from edgek.api.registry import KINDS
from edgek.cluster.store.allocations import allocated
from edgek.cluster.store.api import Document
from edgek.cluster.store.documents import lay, lift, shape_of, with_restart


def applied(old: Document | None, doc: Document) -> Document:
    if old is None:
        return doc
    return {**with_restart(with_assigned(old, doc), old)}


def without_omitted(after: Document, doc: Document, keys: Mapping[str, Sequence[str]]) -> Document:
    """Removes the metadata that the last apply stated, given by `keys`, and that `doc` omits."""
    meta = dict(after["metadata"])
    for field, stated in keys.items():
        has = meta.pop(field, ())
        gone = set(stated).difference(doc["metadata"].get(field) or ())
        if kept := [name for name in has if name not in gone]:
            meta[field] = kept if field == "finalizers" else {name: has[name] for name in kept}
    return {**after, "metadata": meta}


def with_assigned(old: Document, doc: Document) -> Document:
    """`doc` with what it keeps of `old`: metadata, scale, allocations, binding and status."""
    kind = KINDS.by_name[doc["kind"]]
    after: Any = {k: v for k, v in doc.items() if k != "metadata"}
    after["metadata"] = _metadata(old["metadata"], doc["metadata"])
    if kind.scale and "replicas" not in after.get("spec", {}) and "spec" in old:
        after["spec"] = {"replicas": old["spec"].get("replicas", 1), **after.get("spec", {})}
    shape = shape_of(kind.name)
    assert shape is not None
    kept = allocated(shape, old, doc)
    for path in shape.spec_paths:
        after = lift(after, path, {})
    if shape.binding:
        lift(old, shape.binding, kept)
    for at, value in kept.items():
        after = lay(after, at.split("."), value)
    status = {"status": old["status"]} if "status" in old else {}
    return {**after, **status}


def _metadata(old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
    after = dict(old)
    for field in ("labels", "annotations"):
        if new.get(field):
            after[field] = {**old.get(field, {}), **new[field]}
    if new.get("finalizers"):
        after["finalizers"] = list(dict.fromkeys([*old.get("finalizers", ()), *new["finalizers"]]))
    return after
