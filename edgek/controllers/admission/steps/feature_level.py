"""Refuses a kind, field or annotation until every member of the cluster understands it.

An older agent could be chosen to own an object that it cannot see, or run a pod without a field
that it does not know. Members that are away count too, with the level recorded on their Member.
So does this host, whose record stays that of its previous version while an upgrade can be undone.
"""

from __future__ import annotations

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError


def check(request: AdmissionRequest) -> AdmissionRequest:
    """Only what a write adds is checked, so a stored object can always be changed or deleted.

    Controllers copy from templates that have passed this check.
    """
    config, kind = request.config, request.doc["kind"]
    if request.by_controller or config is None:
        return request
    added = set(levels.features(kind, request.doc))
    if added and request.old is not None:
        added -= set(levels.features(kind, request.old))
    if not added:
        return request
    level, path = max((level, path) for path, level in added)
    members = {member.metadata.name: member for member in request.view.list(Member)}
    own = members.get(config.node_name)
    is_recorded = own is not None and levels.ANNOTATION in own.metadata.annotations
    older = levels.lacking(level, members.values(), "" if is_recorded else config.node_name)
    message = f"needs feature level {level} on every member: "
    if older:
        message += f"upgrade edgek on {', '.join(older)}"
        hint = "`edgek members -o wide` shows the levels; `edgek node remove` removes a lost host"
    elif config.joined and config.node_name not in members:
        message += "this host has not received the list of members yet"
        hint = "try again when `edgek get members` lists this host"
    else:
        return request
    what = f"the kind {kind}" if path == "kind" else path
    cause = FieldError(path, f"{kind if path == 'kind' else 'this field'} {message}", hint)
    raise Denied(f"{request.operation} {request.key}: {what} {message}", cause)
