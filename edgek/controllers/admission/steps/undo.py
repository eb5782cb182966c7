"""Checks what `edgek rollout undo` asks for beside the template, and makes it a record."""

from __future__ import annotations

from typing import NoReturn

from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import ObjectKey
from edgek.api.relations.revisions import RESTORE_DATA, RESTORE_IMAGES
from edgek.api.remedies.advice import command
from edgek.api.stored import digests
from edgek.api.stored.group_record import REVERTING, ROLLED_BACK, UNDO, Group
from edgek.api.stored.update_record import OFF, failed_digests, group_of, update_of
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import update_marks
from edgek.controllers.access.authorizer import Access
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError

BY_HAND = "undo it without the data; `edgek volume snapshots` lists what you can restore by hand"


def record(request: AdmissionRequest) -> AdmissionRequest:
    """Refuse unless every claim that another revision has used can be restored."""
    stated = dict(request.doc["metadata"]["annotations"])
    revision, workload = stated.pop(RESTORE_DATA), request.typed()
    if not request.apply and (update := update_of(workload)) and update.group:
        _check_group(request, update.group, is_last=revision == str(update.number))
        return request.annotated({**stated, UNDO: revision})
    if request.apply or not isinstance(workload, Deployment | StatefulSet):
        _deny(request, "only `edgek rollout undo` of a Deployment or StatefulSet can ask for that")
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
    return request.annotated(stated)


def record_images(request: AdmissionRequest) -> AdmissionRequest:
    workload, stated = request.typed(), dict(request.doc["metadata"]["annotations"])
    stamp = stated.pop(RESTORE_IMAGES)
    if (
        isinstance(workload, Workload)
        and not group_of(workload)
        and _shares_data(request, workload)
    ):
        warning = f"{request.key}: the old version will run on the new version's data"
        request = evolve(request, warnings=(*request.warnings, warning))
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
    return request.annotated(stated)


def _shares_data(request: AdmissionRequest, workload: Workload) -> bool:
    """For a member with a group's record, `edgek rollout undo` has warned already."""
    namespace, labels = request.key.namespace, workload.template().metadata.labels
    together = (p for p in request.view.list(WorkloadPolicy, namespace) if p.spec.together)
    is_member = any(policy.selects(workload.KIND, labels) for policy in together)
    return is_member and bool(request.view.list(PersistentVolumeClaim, namespace))


def _check_group(request: AdmissionRequest, group: Group, *, is_last: bool) -> None:
    """The group's leader checks the snapshots (`projects/updates/leaders/group_undo.py`)."""
    namespace, see = request.key.namespace, f"see `{command('why', request.key)}`"
    if not (group.claims or group.is_led):
        _deny(request, "its group has no claim", "undo it without --with-data")
    if group.phase in (REVERTING, ROLLED_BACK) or not group.leader:
        _deny(request, "its group's last change is not an update that has passed", see)
    if not is_last or request.doc["spec"] != (request.old or {}).get("spec"):
        _deny(request, "a group can only undo its last update", "run it without --to-revision")
    if group.leader in request.view.presence.away:
        _deny(request, f"node {group.leader} is unreachable", "bring it back first")
    if request.rights is not None:
        if group.purpose:
            _require_restore(request, group)
        for each in (w for cls in WORKLOADS.values() for w in request.view.list(cls, namespace)):
            if each.metadata.uid in group.members:
                request.rights.require(Access.to("patch", each.key))
        for name in group.claims:
            key = ObjectKey(PersistentVolumeClaim.KIND, namespace, name)
            request.rights.require(Access.to("update", key, "files"))


def _require_restore(request: AdmissionRequest, group: Group) -> None:
    """Require the rights for restoring the update's point, which affects the whole project."""
    from edgek.controllers.access import project_rights

    point = request.view.find(ObjectKey(RestorePoint.KIND, request.key.namespace, group.snapshot))
    if isinstance(point, RestorePoint):
        project_rights.require_restore(point, request.rights)
    else:
        project_rights.require_snapshot(request.key.namespace, request.rights)


def _deny(request: AdmissionRequest, why: str, hint: str = BY_HAND) -> NoReturn:
    cause = FieldError(f"metadata.annotations[{RESTORE_DATA}]", why, hint)
    raise Denied(f"undo {request.key} with its data: {why}", cause)
