"""Refuses the `inputs` volumes that are valid in a manifest, but that cannot be stored."""

from __future__ import annotations

from edgek.api.decoding import decode
from edgek.api.podspec.validation import ONLY_IN_JOBS
from edgek.controllers.admission.request import AdmissionRequest
from edgek.errors import FieldError

_POD_SPECS = {
    "Pod": "spec",
    "Job": "spec.template.spec",
    "CronJob": "spec.jobTemplate.spec.template.spec",
}


def check(request: AdmissionRequest) -> AdmissionRequest:
    """Refuses a folder that nobody has uploaded, and inputs in a pod that no Job has made."""
    at = _POD_SPECS.get(request.doc["kind"])
    if at is None or request.by_controller or request.subresource or request.delete:
        return request
    spec = request.doc
    for part in at.split("."):
        spec = spec.get(part) or {}
    is_bare_pod = at == "spec" and request.old is None and not request.was_stored
    errors = []
    for n, volume in enumerate(spec.get("volumes") or ()):
        here = f"{at}.volumes[{n}].inputs"
        if "inputs" in volume and is_bare_pod:
            errors.append(FieldError(here, ONLY_IN_JOBS, "run the pod as a Job"))
        elif "path" in volume.get("inputs", ()):
            message = "names a folder that has not been uploaded"
            hint = (
                "use `edgek apply`, which uploads the folder and puts its digest here. In the "
                "manifests folder and in git, keep the files in a ConfigMap or an image instead"
            )
            errors.append(FieldError(f"{here}.path", message, hint))
    if errors:
        raise decode.invalid(request.doc, errors)
    return request
