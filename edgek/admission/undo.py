"""Checks what `edgek rollout undo` asks for beside the template, and makes it a record."""

from __future__ import annotations

from typing import NoReturn

from attrs import evolve

from edgek.access.authorizer import Access
from edgek.admission.request import Denied, Request
from edgek.api import digests
from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import ObjectKey
from edgek.api.updates import OFF, failed_digests, group_of, update_of
from edgek.api.workload import Workload
from edgek.cache import update_marks
from edgek.errors import FieldError
from edgek.util.revisions import RESTORE_DATA, RESTORE_IMAGES


def record(request: Request) -> Request:
    """Refuse unless every claim that another revision has used can be restored."""
    stated = dict(request.doc["metadata"]["annotations"])
    revision, workload = stated.pop(RESTORE_DATA), request.typed()
    if request.apply or not isinstance(workload, Deployment | StatefulSet):
        _deny(request, "only `edgek rollout undo` of a Deployment or StatefulSet can ask for that")
    if group := group_of(workload):
        _deny(request, f"it updates together with the others of WorkloadPolicy {group.policy}")
    if (update := update_of(workload)) is None or update.state == OFF:
        _deny(request, "it has no snapshots from its updates")
    volumes = dict(update_marks.volumes_of(workload, workload.template().spec, request.view.find))
    if not volumes or not revision or " " in revision:
        _deny(request, "that revision writes to no claim")
    names = set[str]()
    for name, volume in volumes.items():
        if request.rights is not None:
            key = ObjectKey(PersistentVolumeClaim.KIND, request.key.namespace, name)
            request.rights.require(Access.to("update", key, "files"))
        marks = update_marks.marks_of(volume, workload.metadata.uid or "")
        taken = next((each for each in marks.snapshots if each.revision == revision), None)
        why = update_marks.why_not_restorable(name, volume, taken)
        if why and marks.revision != revision:
            _deny(request, why)
        names |= {taken.name} if taken else set()
    stated[update_marks.RESTORE_RECORD] = " ".join((revision, str(update.number), *sorted(names)))
    doc = {**request.doc, "metadata": {**request.doc["metadata"], "annotations": stated}}
    return evolve(request, doc=doc, validated=None)


def record_images(request: Request) -> Request:
    workload, stated = request.typed(), dict(request.doc["metadata"]["annotations"])
    stamp = stated.pop(RESTORE_IMAGES)
    if (
        request.config
        and not request.apply
        and isinstance(workload, Workload)
        and digests.has_record(workload)
    ):
        old = structure_lenient(request.old or request.doc)
        failed = failed_digests(old) if isinstance(old, Workload) else {}
        new = digests.undone(workload, stamp, request.config.node_name, failed)
        said = new.metadata.annotations
        stated |= {key: text for key, text in said.items() if key.startswith(digests.PREFIX)}
    doc = {**request.doc, "metadata": {**request.doc["metadata"], "annotations": stated}}
    return evolve(request, doc=doc, validated=None)


def _deny(request: Request, why: str) -> NoReturn:
    hint = "undo it without the data; `edgek volume snapshots` lists what you can restore by hand"
    cause = FieldError(f"metadata.annotations[{RESTORE_DATA}]", why, hint)
    raise Denied(f"undo {request.key} with its data: {why}", cause)
