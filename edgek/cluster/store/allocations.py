"""Preserves an object's allocations when a user's document replaces it. This module is pure.

Addresses and node ports have their own registers, because manifests usually omit them. Node ports
are stored by position and follow their port, which is matched by name or, after a rename, by
protocol and number. A value in the document takes precedence, except that an object's address never
changes. A Service gives up what its new type does not have, and an update may change or remove a
volume's claimRef.

Source: Kubernetes' `patchAllocatedValues` (pkg/registry/core/service/storage/alloc.go).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from edgek.api.document import Document
from edgek.cluster.store.documents import MACHINES, Shape, lift

CLAIM_REF = ("spec", "claimRef")


def allocated(
    shape: Shape, old: Document, new: Document, read: Document | None = None
) -> dict[str, Any]:
    """The allocations after `new` replaces `old`, by concrete path ("spec.ports.0.nodePort").

    `read` is the document that an update has edited. An applied manifest has none.
    """
    was, now = _type(read or old), _type(new)
    if now == "ExternalName" != was:
        return {}
    closes = was in ("NodePort", "LoadBalancer") and now in (None, "ClusterIP")
    had: dict[str, Any] = {}
    stated: dict[str, Any] = {}
    for path in shape.allocation:
        if "*" in path:
            stated |= _node_ports(() if closes else _ports(old), _ports(new))
            continue
        if path == CLAIM_REF:
            lift(new if _changes_claim_ref(old, new, read) else old, path, had)
            continue
        lift(old, path, had)
        if path[0] != "status" and shape.kind not in MACHINES:  # those only repeat allocations
            lift(new, path, stated)
    return stated | had


def _type(doc: Document) -> Any:
    return (doc.get("spec") or {}).get("type")


def _changes_claim_ref(old: Document, new: Document, read: Document | None) -> bool:
    """A manifest changes it only by naming another claim, because it never has the claim's uid."""
    had, wanted = ((doc.get("spec") or {}).get("claimRef") or {} for doc in (read or old, new))
    if read is not None:
        return bool(wanted != had)
    return bool(wanted) and any(wanted.get(k) != had.get(k) for k in ("namespace", "name"))


def _ports(doc: Document) -> Sequence[Document]:
    return (doc.get("spec") or {}).get("ports") or ()


def _node_ports(old: Sequence[Document], new: Sequence[Document]) -> dict[str, int]:
    names = {port.get("name") for port in new}
    had = Counter(port.get("name") for port in old)  # an older edgek allowed several unnamed ports
    by_name = {p.get("name"): p.get("nodePort") for p in old if had[p.get("name")] == 1}
    renamed = {
        _slot(p, "port"): p.get("nodePort")
        for p in old
        if p.get("name") not in names & by_name.keys()
    }
    taken = {_slot(port, "nodePort") for port in new}
    out = {}
    for i, port in enumerate(new):
        number = port.get("nodePort")
        if not number:
            number = by_name.get(port.get("name")) or renamed.get(_slot(port, "port"))
            if (port.get("protocol"), number) in taken:
                continue
            taken.add((port.get("protocol"), number))
        if number:
            out[f"spec.ports.{i}.nodePort"] = number
    return out


def _slot(port: Document, field: str) -> tuple[Any, Any]:
    return port.get("protocol"), port.get(field)
