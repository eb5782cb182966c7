"""Decides what the dismissal of a project ends, for the command and the dashboard. It is pure.

It reads only what the API answers: the project's objects, and the status's causes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from edgek.api.apps import Deployment
from edgek.api.document import Doc
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import DISMISSED, Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.relations.revisions import RESTORE_IMAGES
from edgek.api.stored.update_record import update_of
from edgek.controllers.storage import losses
from edgek.projects.updates.records import undone
from edgek.status.explain.updates.rewinds import is_by_hand

READS: tuple[type[Object], ...] = (PersistentVolumeClaim, Deployment, Pod)


class DismissalPatch(NamedTuple):
    """The merge patch of one object, and what it ends."""

    key: ObjectKey
    patch: Doc
    spans: Sequence[str] = ()  # the times of the lost writes that it accepts
    service: str = ""  # the one that gives up its failed image
    causes: Sequence[Doc] = ()  # oscillations, and warnings of unused data


def steps(
    project: str, objects: Sequence[Object], causes: Iterable[Doc], now: float
) -> Iterator[DismissalPatch]:
    """Yield the steps in their order. `objects` are the project's, of the kinds in READS."""
    mark = {DISMISSED: datetime.fromtimestamp(now, UTC).isoformat()}
    reported = _past_problems(project, objects, causes)
    for obj in objects:
        if isinstance(obj, PersistentVolumeClaim):
            spans = sorted(set(map(losses.span, losses.of(obj))))
            if spans or obj.key in reported:
                yield DismissalPatch(
                    obj.key, _patch(obj, mark), spans, causes=reported.pop(obj.key, ())
                )
        elif isinstance(obj, Deployment):
            yield from _failed_image(obj)
    for key, ended in reported.items():
        if key.kind != PersistentVolumeClaim.KIND:  # A claim that was not read may have losses.
            yield DismissalPatch(key, {"metadata": {"annotations": mark}}, causes=ended)


def _past_problems(
    project: str, objects: Iterable[Object], causes: Iterable[Doc]
) -> dict[ObjectKey, list[Doc]]:
    """Return the causes that a person may declare to be over. That of an unready pod is not."""
    unready = {obj.key for obj in objects if isinstance(obj, Pod) and not podstate.is_ready(obj)}
    found: dict[ObjectKey, list[Doc]] = {}
    for cause in causes:
        is_past = cause["recurring"] and key_of(cause["source"]) not in unready
        if cause["namespace"] == project and (is_past or cause.get("successor")):
            found.setdefault(key_of(cause), []).append(cause)
    return found


def key_of(cause: Doc) -> ObjectKey:
    return ObjectKey(cause["kind"], cause["namespace"], cause["name"])


def _failed_image(workload: Deployment) -> Iterator[DismissalPatch]:
    """Let a service whose newer image was rolled back ask for the one that it runs."""
    service, update = workload.metadata.labels.get(COMPOSE_SERVICE), update_of(workload)
    stamp = undone.good_stamp(workload)
    if service and update and not is_by_hand(update) and stamp is not None:
        yield DismissalPatch(
            workload.key, _patch(workload, {RESTORE_IMAGES: stamp}), service=service
        )


def _patch(obj: Object, annotations: dict[str, str]) -> Doc:
    """Return a patch that fails if the object has changed, as by a further loss."""
    version = obj.metadata.resource_version
    return {"metadata": {"annotations": annotations, "resourceVersion": version}}
