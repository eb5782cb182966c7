"""Keeps every client, administrators included, from writing restore points and their parts.

The agent runs the templates and values in them, and replaces data by what they say.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NoReturn

from edgek.api.document import Document
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.stored import update_record
from edgek.api.workload import WORKLOADS
from edgek.controllers.admission.request import AdmissionRequest, Denied, View
from edgek.errors import FieldError

_KINDS = (RestorePoint.KIND, ProjectHistory.KIND)


def protect(request: AdmissionRequest) -> AdmissionRequest:
    """Refuse a client's write of a point, a history or a Secret of theirs, and check a deletion."""
    key = request.key
    if request.by_controller:
        return request
    if key.kind in _KINDS and request.delete:
        _check_deletion(request)
    elif key.kind in _KINDS:
        hint = f"to take a restore point, run: edgek project snapshot {key.namespace}"
        _deny(request, f"only the agent writes a {key.kind}", hint)
    elif key.kind == "Secret":
        for owner in (*_owners(request.doc), *_owners(request.old or request.doc)):
            if not request.delete or request.view.find(owner):
                _deny(request, f"it is a part of {owner}", "only the agent writes and deletes it")
    return request


def _owners(secret: Document) -> Iterator[ObjectKey]:
    """Yield the points and histories that a Secret belongs to."""
    meta = secret["metadata"]
    for owner in meta.get("ownerReferences") or ():
        if owner["kind"] in _KINDS:
            yield ObjectKey(owner["kind"], meta.get("namespace", ""), owner["name"])


def _check_deletion(request: AdmissionRequest) -> None:
    """Raise Forbidden if the client may not delete the object, or work under way needs it."""
    project = request.key.namespace
    obj = request.typed()
    if request.rights is not None and isinstance(obj, RestorePoint):
        from edgek.controllers.access import powers, project_rights

        claims = (claim.name for claim in obj.spec.claims)
        project_rights.require_files(project, claims, request.rights)
        powers.refuse(obj.key, request.rights, obj)
    for point in filter(None, _points_in_use(project, request.view)):
        if isinstance(obj, ProjectHistory) or point == obj.key.name:
            why = f"an update or a restore that is under way needs the point {point}"
            _deny(request, why, "try again when `edgek status` shows that it has ended")
    # A listing may still show a point that has just been deleted.
    points = (request.view.find(point.key) for point in request.view.list(RestorePoint, project))
    if isinstance(obj, ProjectHistory) and any(points):
        hint = f"delete them first: edgek delete restorepoints --all -n {project}"
        _deny(request, "it has the saved settings of the project's restore points", hint)


def _points_in_use(project: str, view: View) -> Iterator[str]:
    """Yield the points that an open request or attempt takes or may go back to."""
    from edgek.api.stored import point_requests

    history = view.find(ObjectKey(ProjectHistory.KIND, project, HISTORY))
    if not isinstance(history, ProjectHistory):
        return
    yield from (request.target for request in point_requests.open_requests(history))
    attempts = [point_requests.attempt_of(history)]
    for cls in WORKLOADS.values():
        attempts += map(update_record.update_of, view.list(cls, project))
    for attempt in attempts:
        if attempt and attempt.group and attempt.group.is_led:
            yield attempt.group.snapshot
            yield attempt.group.target


def _deny(request: AdmissionRequest, why: str, hint: str) -> NoReturn:
    cause = FieldError("metadata.name", why, hint)
    raise Denied(f"{request.operation} {request.key}: {why}", cause)
