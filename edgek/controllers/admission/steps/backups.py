"""Has a new BackupSchedule save folders, and leaves that choice of a stored one as it is."""

from __future__ import annotations

from edgek.api.kinds.backupschedule import FOLDERS, BackupSchedule
from edgek.api.stored.home import HOME
from edgek.controllers.admission.request import AdmissionRequest


def include_folders(request: AdmissionRequest) -> AdmissionRequest:
    """A schedule that arrives with a home node is not new: a restore or a join has brought it."""
    if request.doc["kind"] != BackupSchedule.KIND or request.delete or request.subresource:
        return request
    meta, value = request.doc["metadata"], None
    stated = meta.get("annotations") or {}
    if request.old is not None:
        value = (request.old["metadata"].get("annotations") or {}).get(FOLDERS)
    elif HOME not in stated and request.config is not None:
        value = "true"
    if value is None:
        return request
    return request.annotated({FOLDERS: value, **stated})
