"""Keeps manifests and people who set `replicas` from fighting the workload's autoscaler."""

from __future__ import annotations

from attrs import evolve

from edgek.api.autoscalers import autoscalers_of, is_paused, obstacle
from edgek.api.kinds.horizontalpodautoscaler import HorizontalPodAutoscaler
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.api.workload import WORKLOADS
from edgek.controllers.admission.request import AdmissionRequest, View


def keep_scale(request: AdmissionRequest) -> AdmissionRequest:
    """An apply that omits `replicas` keeps the current scale. A new workload keeps the field."""
    if not request.apply or request.old is None or not _scales(request.doc["kind"]):
        return request
    spec = dict(request.doc["spec"])
    if (stated := spec.pop("replicas", None)) is None:
        return request
    warning = why_ignored(request.view, request.key)
    if not warning:
        return request
    doc = {**request.doc, "spec": spec}
    if stated == autoscalers_of(request.view, request.key)[0].spec.min_replicas:
        return evolve(request, doc=doc)  # The manifest only says where the workload starts.
    return evolve(request, doc=doc, warnings=(*request.warnings, warning))


def warn_of_undoing(request: AdmissionRequest) -> AdmissionRequest:
    """A number that is set by hand is written, but lasts only until the autoscaler's next step."""
    if request.apply or request.old is None or not _scales(request.doc["kind"]):
        return request
    replicas = request.doc["spec"].get("replicas")
    if request.subresource != "scale" and replicas in (None, request.old["spec"].get("replicas")):
        return request
    for scaler in autoscalers_of(request.view, request.key):
        turned_off = replicas == 0 and isinstance(scaler, HorizontalPodAutoscaler)
        if not (turned_off or is_paused(scaler) or obstacle(scaler, request.view)):
            warning = (
                f"{request.key}: {scaler.KIND} {scaler.metadata.name} sets its replicas and will "
                f"undo this; to keep them, first run: {command('rollout pause', scaler.key)}"
            )
            return evolve(request, warnings=(*request.warnings, warning))
    return request


def why_ignored(view: View, key: ObjectKey) -> str:
    """The warning for a manifest that states `replicas` if an autoscaler sets them, else ""."""
    found = autoscalers_of(view, key) if _scales(key.kind) else ()
    if not found:
        return ""
    return (
        f"{key}: spec.replicas is ignored, because {found[0].KIND} "
        f"{found[0].metadata.name} sets it; remove it from the manifest"
    )


def _scales(kind: str) -> bool:
    return kind in WORKLOADS and WORKLOADS[kind].SCALES
