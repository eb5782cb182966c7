"""Says which Compose project a document belongs to, without importing the typed objects."""

from __future__ import annotations

from edgek.api.pruning import PROJECT
from edgek.document import Document


def compose_project(doc: Document) -> str:
    """Return the project of a namespaced object that a Compose file made, or "" for any other.

    That is its namespace. Its label has another value if an overlay has moved it."""
    meta = doc["metadata"]
    return str(meta["namespace"]) if PROJECT in (meta.get("labels") or {}) else ""
