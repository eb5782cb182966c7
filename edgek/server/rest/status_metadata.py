"""Finds the labels and annotations that a write to `status` changes too, as in Kubernetes.

That needs the right to patch or update the object itself. Without it, only the status is written,
with a warning. A PUT adds and changes keys, and only a patch removes them. Finalizers, owners, a
Deployment's labels, and all metadata of kinds that are not Kubernetes' own stay as they are.
"""

from __future__ import annotations

from edgek.api.registry import Kind
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest

# Kubernetes' own groups. The others are custom resources there, which ignore this metadata.
_GROUPS = ("", "apps", "autoscaling", "batch", "networking.k8s.io", "policy")
NOT_ALLOWED = "the labels and annotations are unchanged, because you may write only the status"


def changed(kind: Kind, old: Document, sent: Document, *, removes: bool) -> Document | None:
    """Return `old` with the labels and annotations of `sent`, or None if they are the same.

    Without `removes`, a key that `sent` lacks is kept. Raises BadRequest."""
    if kind.group not in _GROUPS:
        return None
    changes = {}
    for name in ("annotations",) if kind.name == "Deployment" else ("annotations", "labels"):
        had, stated = old["metadata"].get(name) or {}, sent.get("metadata", {}).get(name) or {}
        if not isinstance(stated, dict):
            raise BadRequest(f"read body: metadata.{name} must be an object")
        wanted = stated if removes else {**had, **stated}
        if wanted != had:
            changes[name] = wanted
    return {**old, "metadata": {**old["metadata"], **changes}} if changes else None
