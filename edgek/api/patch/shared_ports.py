"""Repairs client-side `kubectl apply` for ports that share a number, such as 53/UDP and 53/TCP.

kubectl matches ports by number alone, so its patch overwrites or deletes the wrong one. The
manifest is in an annotation, though, and such lists are merged again from it.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

import orjson

from edgek.api.document import Document
from edgek.api.patch import fieldsets, handover, managers
from edgek.api.patch.fieldsets import Path
from edgek.util import limits


def repair(old: Document, patched: dict[str, Any]) -> dict[str, Any]:
    """`patched` with those lists of ports as its manifest states them. Ports of others stay."""
    manifest = handover.last_applied(patched)
    if manifest is None or patched["kind"] != old["kind"] or limits.excess(patched):
        return patched
    lists = _ambiguous_lists(old) | _ambiguous_lists(manifest)
    if not lists:
        return patched
    kubectl, before = managers.Manager(handover.CLIENT_SIDE), handover.last_applied(old)
    owned = managers.Owned(frozenset(fieldsets.stated(before) if before else ()))
    exact = managers.merged({kubectl: owned}, old, manifest, kubectl)
    there = fieldsets.values(patched)
    lists = {path for path in lists if path[:-1] in there}  # Their container may be gone.
    ports = fieldsets.keep(exact, lambda p: any(p[: len(at)] == at[: len(p)] for at in lists))
    rest = fieldsets.keep(patched, lambda path: path not in lists)
    return fieldsets.merge(rest, {"spec": ports.get("spec", {})})


def _ambiguous_lists(doc: Document) -> set[Path]:
    entries = (p for p in fieldsets.values(doc) if p[-2:-1] == ("f:ports",) and p[-1][0] == "k")
    keys = ((path[:-1], orjson.loads(path[-1][2:])) for path in entries)
    numbers = Counter((at, str(key.get("port") or key.get("containerPort"))) for at, key in keys)
    return {at for (at, _), count in numbers.items() if count > 1}
