"""Hands an object over to server-side apply from client-side apply, or from unrecorded writers.

An object has managers only from its first server-side apply on. That apply has no conflicts if the
label app.kubernetes.io/managed-by names the manager, or if the manager is kubectl and client-side
apply was not used.
"""

from __future__ import annotations

from typing import Any

import orjson

from edgek.api import codec
from edgek.api.decoding.decode import examine, tidy
from edgek.api.document import Document
from edgek.api.kinds.job import ORDER
from edgek.api.patch import fieldsets, managers
from edgek.api.patch.fieldsets import Path
from edgek.api.patch.managers import Manager, Owned, Owners
from edgek.api.stored.home import HOME_KEYS
from edgek.util import limits

KUBECTL, CLIENT_SIDE = "kubectl", "kubectl-client-side-apply"  # kubectl's managers
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
LAST_APPLIED_CHARS_MAX = 200_000  # All annotations together may have 256 kB.
_ANNOTATIONS = ("f:metadata", "f:annotations")
_LAST_APPLIED = (*_ANNOTATIONS, f"f:{LAST_APPLIED}")


def first_owners(live: Document, config: Document, applier: str) -> Owners:
    """The owners of an object that has no managedFields yet.

    kubectl later moves the fields of the manager that owns its annotation to itself, and so removes
    those that its manifest lacks. That manager therefore gets only what kubectl has applied.
    """
    values = fieldsets.values(live)
    rest = managers.unassigned(values, live["kind"])
    rest -= {(*_ANNOTATIONS, f"f:{key}") for key in (*HOME_KEYS, ORDER)}
    client_side = rest & _last_applied_fields(live)
    tool = (live["metadata"].get("labels") or {}).get("app.kubernetes.io/managed-by", "")
    if applier.lower() == tool.lower() or (applier == KUBECTL and not client_side):
        # Probably its own object, which it applied through an edgek without field managers.
        rest -= fieldsets.values(config).keys() | fieldsets.values(_as_stored(config)).keys()
    return {
        Manager(CLIENT_SIDE): Owned(client_side),
        Manager("before-first-apply"): Owned(rest - client_side),
    }


def without_conflict(live: Document, applier: str) -> set[Path]:
    """The fields that an apply takes without force: kubectl's own from client-side apply."""
    return _last_applied_fields(live) if applier == KUBECTL else set()


def with_last_applied(doc: dict[str, Any], config: Document, applier: str) -> dict[str, Any]:
    """Keeps kubectl's annotation up to date if there is one, so client-side apply still works."""
    annotations = doc["metadata"].get("annotations")
    if applier != KUBECTL or not isinstance(annotations, dict) or LAST_APPLIED not in annotations:
        return doc
    manifest = fieldsets.keep(config, lambda path: path != _LAST_APPLIED)
    text = orjson.dumps(manifest, option=orjson.OPT_SORT_KEYS | orjson.OPT_APPEND_NEWLINE).decode()
    annotations = {**annotations, LAST_APPLIED: text}
    if len(text) > LAST_APPLIED_CHARS_MAX:
        del annotations[LAST_APPLIED]
    return {**doc, "metadata": {**doc["metadata"], "annotations": annotations}}


def last_applied(doc: Document) -> Document | None:
    """The manifest in kubectl's annotation, if it is one of this kind."""
    try:
        last = orjson.loads(doc["metadata"]["annotations"][LAST_APPLIED])
        is_manifest = last["kind"] == doc["kind"] and isinstance(last["metadata"], dict)
    except KeyError, TypeError, orjson.JSONDecodeError:
        return None
    return last if is_manifest and not limits.excess(last) else None


def _last_applied_fields(live: Document) -> set[Path]:
    """The annotation, and the fields that still are as it says, with their defaults."""
    last = last_applied(live)
    if last is None:
        return set()
    now, then = fieldsets.values(live), fieldsets.values(_as_stored(last))
    return {_LAST_APPLIED, *(path for path in then if managers.same(then[path], now.get(path)))}


def _as_stored(manifest: Document) -> Document:
    obj, errors = examine(tidy(manifest), replicas=False)
    return manifest if obj is None or errors else codec.unstructure(obj)
