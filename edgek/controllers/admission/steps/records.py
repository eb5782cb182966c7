"""Keeps users' writes away from the records of controllers (`api/records.py`)."""

from __future__ import annotations

from edgek.api.records import records_in
from edgek.api.stored import project_record, saved_config
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError


def keep(request: AdmissionRequest) -> AdmissionRequest:
    """A copy of an object starts without records, and an update keeps the stored ones.

    An apply leaves annotations that it does not name alone, so it needs none.
    """
    if request.by_controller or request.delete:
        return request
    if saved_config.is_copy(request.key) and not _has_its_values(request):
        message = (
            f"only the agent writes a Secret whose name begins with {saved_config.NAME_PREFIX}"
        )
        hint = "change the ConfigMap or Secret that the workload names, or use another name"
        raise Denied(f"write {request.key}: {message}", FieldError("metadata.name", message, hint))
    if project_record.is_record(request.key) and not _has_its_values(request):
        message = "only the agent writes the record of a project's files"
        hint = "apply the project, or use another name"
        raise Denied(f"write {request.key}: {message}", FieldError("metadata.name", message, hint))
    stated = request.doc["metadata"].get("annotations") or {}
    old = None if request.apply else request.old
    kept = records_in(old["metadata"].get("annotations")) if old is not None else {}
    if request.old is not None and project_record.is_record(request.key):
        # The agent applied the mark, so another apply without it would remove it.
        kept = records_in(request.old["metadata"].get("annotations"))
    dropped = records_in(stated)
    if dropped == kept:
        return request
    others = {key: value for key, value in stated.items() if key not in dropped}
    return request.annotated({**others, **kept})


def _has_its_values(request: AdmissionRequest) -> bool:
    return request.old is not None and request.old.get("data") == request.doc.get("data")
