"""Checks a request to accept or extend an update (`api/stored/decisions.py`), and makes it a
record."""

from __future__ import annotations

import re
from typing import NoReturn

from edgek.api.remedies.advice import command
from edgek.api.stored.decisions import ACCEPT, ACCEPTED, EXTEND, EXTENDED, extension_s
from edgek.api.stored.group_record import REVERTING, WAITING
from edgek.api.stored.update_record import Update, update_of
from edgek.api.workload import WORKLOADS
from edgek.controllers.access import powers
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError


def record(request: AdmissionRequest) -> AdmissionRequest:
    """Return the request with a record in place of each decision that it asks for."""
    stated = dict(request.doc["metadata"]["annotations"])
    if ACCEPT in stated:
        number = stated.pop(ACCEPT)
        _check(request, ACCEPT, number)
        stated[ACCEPTED] = number
    if EXTEND in stated:
        number, _, seconds = stated.pop(EXTEND).partition(" ")
        _check(request, EXTEND, number)
        if not re.fullmatch("[1-9][0-9]{0,5}", seconds):
            _deny(request, EXTEND, "an extension must be between 1 and 999999 seconds")
        stated[EXTENDED] = f"{number} {extension_s(stated, int(number)) + int(seconds)}"
    return request.annotated(stated)


def _check(request: AdmissionRequest, annotation: str, number: str) -> None:
    """Refuse unless the attempt with this number is open, and the client may decide about it."""
    if request.apply:
        _deny(request, annotation, "only `edgek rollout` can ask for that, and no manifest")
    update = update_of(request.typed())
    if update is None or not update.is_open:
        _deny(request, annotation, "it has no update on probation")
    if number != str(update.number):
        _deny(request, annotation, "another update has begun meanwhile")
    if update.group and update.group.phase == WAITING:
        _deny(request, annotation, "its update has not begun yet")
    if update.group and update.group.phase == REVERTING:
        _deny(request, annotation, "its update is already being rolled back")
    _require_members(request, update)


def _require_members(request: AdmissionRequest, update: Update) -> None:
    """Raise Forbidden unless the client may change every member, since it decides for them all."""
    if request.rights is None or update.group is None:
        return
    for cls in WORKLOADS.values():
        for member in request.view.list(cls, request.key.namespace):
            if member.metadata.uid in update.group.members:
                request.rights.require_to("patch", member.key)
                powers.refuse(member.key, request.rights)


def _deny(request: AdmissionRequest, annotation: str, why: str) -> NoReturn:
    hint = f"see `{command('why', request.key)}`"
    cause = FieldError(f"metadata.annotations[{annotation}]", why, hint)
    raise Denied(f"{annotation.partition('/')[2]} the update of {request.key}: {why}", cause)
