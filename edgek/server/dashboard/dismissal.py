"""Plans `edgek project dismiss` for the page, which sends the requests itself."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from edgek.api.apps import Deployment
from edgek.api.document import Doc
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.api.revisions import RESTORE_IMAGES
from edgek.api.stored.update_record import update_of
from edgek.controllers.access import powers
from edgek.controllers.storage import losses
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.projects.updates.records import undone
from edgek.server.context import Context
from edgek.server.dashboard.caller import path_of
from edgek.status.behaviours.registry import summary
from edgek.status.explain.rewinds import is_by_hand

_Step = tuple[ObjectKey, Doc, list[str]]  # an object, its patch, and what that accepts


def plan(context: Context, project: Project) -> Doc:
    """Return the requests and what they accept. Both are empty unless the client may send all."""
    steps = [*_reports(project, context.now()), *_failed_images(project)]
    if not all(_may_patch(context, key) for key, _, _ in steps):
        steps = []
    return {
        "lines": list(dict.fromkeys(line for _, _, lines in steps for line in lines)),
        "requests": [{"path": path_of(key), "patch": patch} for key, patch, _ in steps],
    }


def _reports(project: Project, now: float) -> Iterator[_Step]:
    snapshot = project.snapshot
    mark = {"annotations": {DISMISSED: datetime.fromtimestamp(now, UTC).isoformat()}}
    causes = summary(snapshot, now).causes
    reported = {
        it.key
        for it in causes
        if it.key.namespace == project.name and (it.recurring or it.successor)
    }
    for claim in snapshot.list(PersistentVolumeClaim, project.name):
        if claim.key in reported or losses.of(claim):
            reported.discard(claim.key)
            place = wording.place_name(project.name, claim.key.name, snapshot)
            lines = [f"{place} lacks any writes {_span(loss)}." for loss in losses.of(claim)]
            # With the version, the request fails if a loss is recorded after this plan.
            metadata = {**mark, "resourceVersion": claim.metadata.resource_version}
            yield claim.key, {"metadata": metadata}, lines or [f"{place} stays as it is."]
    for key in sorted(reported):
        yield key, {"metadata": mark}, [f"The problem of {key.name} is over, unless it recurs."]


def _failed_images(project: Project) -> Iterator[_Step]:
    """Let each service whose newer image was rolled back ask for the one that it runs."""
    for workload in project.snapshot.list(Deployment, project.name):
        service, update = wording.service_of(workload, project.snapshot), update_of(workload)
        stamp = undone.good_stamp(workload)
        if service and update and not is_by_hand(update) and stamp is not None:
            line = f"Service {service} stays on its version until a newer one appears."
            yield workload.key, {"metadata": {"annotations": {RESTORE_IMAGES: stamp}}}, [line]


def _span(loss: losses.Loss) -> str:
    until = times.epoch_to_wire(int(loss.until))
    if loss.since <= losses.BEGINNING:
        return f"until {until}"
    return f"from {times.epoch_to_wire(int(loss.since))} to {until}"


def _may_patch(context: Context, key: ObjectKey) -> bool:
    if context.rights is None or context.rights.is_administrator:
        return True
    is_allowed = context.may("get", key) and context.may("patch", key)
    return is_allowed and not powers.is_reserved(key, context.rights)
