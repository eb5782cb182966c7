"""Says which Compose project a document belongs to, without importing the typed objects."""

from __future__ import annotations

from edgek.api.document import Document
from edgek.api.relations.pruning import PROJECT

SERVICE = "edgek.dev/compose-service"  # as in `api/podspec/options.py`
ONE_OFF = "edgek.dev/compose-run"  # a label of the pods of `compose run`, with their service
# These kinds are deleted after the pods, so that a service still finds its peers while it stops.
USED_BY_PODS = ("Service", "Middleware", "ConfigMap", "NetworkPolicy", "WorkloadPolicy")


def compose_project(doc: Document) -> str:
    """Return the project of a namespaced object that a Compose file made, or "" for any other.

    That is its namespace. Its label has another value if an overlay has moved it."""
    meta = doc["metadata"]
    return str(meta["namespace"]) if PROJECT in (meta.get("labels") or {}) else ""


def service_of(doc: Document) -> str:
    """Return the Compose service that alone has this object, or "". A pod of `run` has one too."""
    labels = doc["metadata"].get("labels") or {}
    return str(labels.get(ONE_OFF) or labels.get(SERVICE, ""))
