"""Turns a stored object back into a manifest, without what edgek and its controllers added.

It loses its status, uid, finalizers, owners, `managedFields` and edgek's annotations. A claim also
loses a binding that edgek chose.

A pod's `nodeName` and a bound volume's `claimRef` are kept only if `kubectl apply` or a server-side
apply stated them. `enableServiceLinks` keeps edgek's default, false.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Iterator
from contextlib import suppress

from edgek.api.document import Doc
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.job import NAME_LABELS, UID_LABELS
from edgek.api.kinds.limitrange import DEFAULTED
from edgek.api.kinds.service import STATED_NODE_PORTS
from edgek.client.kinds import LAST_APPLIED

_ADDED_ANNOTATIONS = (
    LAST_APPLIED,
    DEFAULTED,
    "deployment.kubernetes.io/",
    "deprecated.daemonset.",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
)
# Kubernetes has the same defaults, so they would only make the manifests longer.
_POD_DEFAULTS = {
    "dnsPolicy": "ClusterFirst",
    "restartPolicy": "Always",
    "schedulerName": "default-scheduler",
    "terminationGracePeriodSeconds": 30,
    "securityContext": {},
}
_CONTAINER_DEFAULTS = {
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
    "resources": {},
}


def manifest_of(stored: Doc) -> Doc:
    doc = copy.deepcopy({key: value for key, value in stored.items() if key != "status"})
    doc = {"apiVersion": doc["apiVersion"], "kind": doc["kind"], "metadata": {}} | doc
    spec = doc.get("spec") or {}
    match doc["kind"]:
        case "Namespace":
            doc.pop("spec", None)
            labels_of(doc).pop("kubernetes.io/metadata.name", None)
        case "Service":
            _service(stored, spec)
        case "Pod":
            spec.pop("ephemeralContainers", None)
            if not _is_stated(stored, "nodeName"):
                spec.pop("nodeName", None)
        case "Job" if not spec.get("manualSelector"):
            spec.pop("selector", None)
            for name in (*NAME_LABELS, *UID_LABELS):
                labels_of(doc).pop(name, None)
                labels_of(spec["template"]).pop(name, None)
        case "PersistentVolumeClaim" if pvc.BOUND_BY_CONTROLLER in annotations_of(stored):
            spec.pop("volumeName", None)
        case "PersistentVolume":
            claim = spec.pop("claimRef", None)
            if claim and (not claim.get("uid") or _is_stated(stored, "claimRef")):
                spec["claimRef"] = {k: claim[k] for k in ("namespace", "name") if k in claim}
    for template in spec.get("volumeClaimTemplates", ()):
        template.pop("status", None)
    for field in ("each", "retry"):
        job_spec_of(doc).pop(field, None)
    if pod := pod_of(doc):
        _without_defaults(pod["spec"], _POD_DEFAULTS)
        pod["spec"].pop("priority", None)
        pod["spec"].pop("results", None)
        for volume in pod["spec"].get("volumes", ()):
            if volume.pop("inputs", None):
                volume["emptyDir"] = {}
        for container in containers(doc):
            _without_defaults(container, _CONTAINER_DEFAULTS)
        if "metadata" in pod:
            pod["metadata"] = metadata_of(pod)
    doc["metadata"] = metadata_of(doc)
    return doc


def metadata_of(doc: Doc) -> Doc:
    meta = doc["metadata"]
    kept = {
        "name": meta.get("name"),
        "namespace": meta.get("namespace"),
        "labels": labels_of(doc),
        "annotations": {k: v for k, v in annotations_of(doc).items() if not _is_added(k)},
    }
    return {key: value for key, value in kept.items() if value}


def labels_of(doc: Doc) -> dict[str, str]:
    return (doc.get("metadata") or {}).get("labels") or {}


def annotations_of(doc: Doc) -> dict[str, str]:
    return (doc.get("metadata") or {}).get("annotations") or {}


def pod_of(doc: Doc) -> Doc | None:
    """The pod or pod template in an object, if it has one."""
    spec = doc.get("spec") or {}
    if "containers" in spec:
        return doc
    inner = spec.get("jobTemplate") or spec.get("template")
    return pod_of(inner) if inner else None


def job_spec_of(doc: Doc) -> Doc:
    """The spec of a Job or of a CronJob's Jobs. For other kinds it is empty."""
    job = doc["spec"]["jobTemplate"] if doc["kind"] == "CronJob" else doc
    spec: Doc = job["spec"] if doc["kind"] in ("Job", "CronJob") else {}
    return spec


def containers(doc: Doc) -> Iterator[Doc]:
    if pod := pod_of(doc):
        yield from (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])


def _is_added(annotation: str) -> bool:
    domain = "." + annotation.rpartition("/")[0]
    return domain.endswith(".edgek.dev") or annotation.startswith(_ADDED_ANNOTATIONS)


def _without_defaults(part: Doc, defaults: Doc) -> None:
    for name, value in defaults.items():
        if part.get(name) == value:
            del part[name]


def _service(stored: Doc, spec: Doc) -> None:
    """A cluster IP is dropped even if it was stated, because the new cluster's range differs."""
    spec.pop("clusterIPs", None)
    if spec.get("clusterIP") != "None":
        spec.pop("clusterIP", None)
    if spec.get("ipFamilies", ["IPv4"])[0] == "IPv4":
        spec.pop("ipFamilies", None)
    if spec.get("ipFamilyPolicy") == "RequireDualStack":  # A single-stack cluster refuses it.
        spec["ipFamilyPolicy"] = "PreferDualStack"
    stated = annotations_of(stored).get(STATED_NODE_PORTS, "").split(",")
    with suppress(AttributeError, TypeError):  # Anybody can write the annotation.
        stated += [str(port.get("nodePort")) for port in _last_applied(stored).get("ports", ())]
    for port in spec.get("ports", ()):
        if str(port.get("nodePort")) not in stated:
            port.pop("nodePort", None)


def _last_applied(stored: Doc) -> Doc:
    """The spec that kubectl last applied, if it did."""
    with suppress(LookupError, TypeError, ValueError):
        return dict(json.loads(annotations_of(stored)[LAST_APPLIED])["spec"])
    return {}


def _is_stated(stored: Doc, field: str) -> bool:
    """Whether kubectl or a server-side apply has recorded that a person set this field of spec."""
    applies = (m for m in stored["metadata"].get("managedFields", ()) if m["operation"] == "Apply")
    owned = any(f"f:{field}" in m.get("fieldsV1", {}).get("f:spec", {}) for m in applies)
    return owned or field in _last_applied(stored)
