"""Finds the ConfigMaps and Secrets that a document of any kind names.

It goes by the form of a reference, and a test checks that against the fields of every kind. It
imports only the standard library, because the CLI uses it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from edgek.api.document import Document

CONFIG_MAP, SECRET = "ConfigMap", "Secret"
_WORKLOADS = ("CronJob", "Deployment", "StatefulSet", "DaemonSet", "Job", "ReplicaSet")
# The kinds that use what they name. Owners come before what they own.
# A role or a ReferenceGrant may name a Secret too, but does not keep it from being pruned.
USERS = (
    *_WORKLOADS,
    "ReplicationController",
    "Pod",
    "ServiceAccount",
    "Autoscaler",
    "Notifier",
    "GitSource",
    "BackupSchedule",
    "Ingress",
    "IngressRoute",
    "Middleware",
    "GatewayClass",
    "Gateway",
    "BackendTLSPolicy",
    "ClusterIssuer",
    "Issuer",
    "Certificate",
)
# These repeat constants of modules that need attrs. A test compares them.
IMPLIED, RELOADER = "-tls", "reloader.stakater.com/"
SECRET_NAMESPACES = {
    "GitSource": "kube-system",
    "BackupSchedule": "kube-system",
    "ClusterIssuer": "cert-manager",
}
ACROSS_NAMESPACES = ("Gateway", "GatewayClass", *SECRET_NAMESPACES)


class Named(NamedTuple):
    kind: str
    namespace: str
    name: str


def of_document(doc: Document) -> Iterator[Named]:
    """Yield what a valid object names in its fields and annotations, or implies."""
    namespace = SECRET_NAMESPACES.get(doc["kind"]) or doc["metadata"].get("namespace", "")
    for field in ("spec", "imagePullSecrets", "secrets"):
        yield from of_field(doc.get(field), namespace, field)
    if doc["kind"] in ("Ingress", "IngressRoute"):
        yield from _of_route(doc, namespace)
    if doc["kind"] in _WORKLOADS:
        yield from _watched(doc, namespace)


def of_field(value: Any, namespace: str, field: str = "") -> Iterator[Named]:
    """Yield what a part of a document names, such as a pod template."""
    if isinstance(value, str):
        if value and field in ("secret", "secretName"):
            yield Named(SECRET, namespace, value)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from of_field(item, namespace, field)
    elif isinstance(value, Mapping) and field not in ("metadata", "matchLabels"):
        kind = _kind_named(field, value)
        if kind in (CONFIG_MAP, SECRET) and value.get("name"):
            yield Named(kind, value.get("namespace") or namespace, value["name"])
        for name, item in value.items():
            yield from of_field(item, namespace, name)


def _kind_named(field: str, value: Document) -> str:
    if field.startswith("configMap"):
        return CONFIG_MAP
    if "secret" in field.lower() or "key" in value or field in ("variablesRef", "certificateRefs"):
        return SECRET
    return str(value.get("kind"))


def _of_route(doc: Document, namespace: str) -> Iterator[Named]:
    """Yield the Secret of an Ingress's login, and that of a `tls` entry which names none."""
    meta, tls = doc["metadata"], doc.get("spec", {}).get("tls", ())
    entries = [tls] if isinstance(tls, Mapping) else tls
    if any(not entry.get("secretName") for entry in entries):
        yield Named(SECRET, namespace, meta["name"] + IMPLIED)
    for key, text in _annotations(doc).items():
        if doc["kind"] == "Ingress" and key.endswith("/auth-secret"):
            yield Named(SECRET, namespace, text.rpartition("/")[2].strip())


def _watched(doc: Document, namespace: str) -> Iterator[Named]:
    """Yield what a workload lists in Reloader's annotations."""
    notes = {**_annotations(doc.get("spec", {}).get("template", {})), **_annotations(doc)}
    for kind in (CONFIG_MAP, SECRET):
        names = notes.get(f"{kind.lower()}.{RELOADER}reload", "").split(",")
        yield from (Named(kind, namespace, name.strip()) for name in names if name.strip())


def _annotations(doc: Document) -> Mapping[str, str]:
    return doc.get("metadata", {}).get("annotations") or {}
