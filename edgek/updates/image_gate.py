"""Decides whether an image may start on a Compose project's data. The functions are pure.

A group's update takes its restore point before the new pods exist. This check catches every other
way in which an image arrives: an added service, a Job or CronJob, or a bare pod on the claims.
`pods/updates/gate.py` makes it before each container is created.
"""

from __future__ import annotations

from shlex import quote

from edgek.api.groups import PROBATION
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory, RestorePoint
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.podspec import state as podstate
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.point_requests import DONE, REFUSED, open_requests, requests_of
from edgek.cache.snapshot import Snapshot
from edgek.classes import evolve, frozen
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit
from edgek.projects.project import compose_name
from edgek.store.api import Write
from edgek.updates import (
    coverage,
    groups,
    history,
    point_requests,
    project_attempts,
    pulled,
    versions,
)

ASK_AGAIN_S = 60.0  # after a point was refused
SHARED_S = 600.0  # Pods that came together share a point this long, since their pulls differ.


@frozen(kw_only=True)
class Decision:
    """Says whether the image starts. The writes are committed first, in either case."""

    writes: tuple[Write, ...] = ()
    reason: str = ""  # the container's waiting reason, or "" if it may start
    message: str = ""  # why it waits, or a warning about its start
    remedy: str = ""  # if a person must act


def guarding_history(pod: Pod, container: str, snapshot: Snapshot) -> ProjectHistory | None:
    """Return the project's history if the container can change a Compose project's data.

    A service without volumes can too, since it may migrate another service's database."""
    spec = next((c for c in pod.spec.every_container if c.name == container), None)
    if spec is None:
        return None
    written = {mount.name for mount in spec.volume_mounts if not mount.read_only}
    sources = (v.persistent_volume_claim for v in pod.spec.volumes if v.name in written)
    names = (source.claim_name for source in sources if source and not source.read_only)
    claims = (snapshot.get(PersistentVolumeClaim, pod.key.namespace, name) for name in names)
    is_service = (
        COMPOSE_SERVICE in pod.metadata.labels and spec not in pod.spec.ephemeral_containers
    )
    if is_service or any(claim and compose_name(claim) for claim in claims):
        return history.of(pod.key.namespace, snapshot)
    return None


def decide(
    pod: Pod, image: ImageVersion, project: ProjectHistory, snapshot: Snapshot, now: float
) -> Decision:
    """Return whether the pod may start the image, with the request or the record that is due."""
    namespace = pod.key.namespace
    if history.is_undone(project, image):
        # Under a new name, only the node can tell. The mark lets the controllers see it too.
        names = {other.image for other in history.undone(project)}
        marked = project if image.image in names else history.with_undone(project, [image])
        return Decision(
            writes=edit(project, marked),
            reason=podstate.IMAGE_UNDONE,
            message=f'the image "{image.image}" was undone, and stays off the data',
            remedy=f"name another image; `edgek project history {namespace}` shows what ran",
        )
    start = Decision(writes=history.record_start(project, image))
    if ImageVersion(image=image.image) in history.started(project):
        return start  # A new project's first start. Unrecorded, it would let the next image pass.
    if history.is_among(image, _known_to_data(project, snapshot)):
        return _unless_overtaken(image, project, snapshot)
    if _has_point(pod, image, project, snapshot, now):
        return start
    covered = coverage.of(namespace, snapshot)
    if not covered.claims:
        return start
    goes_ahead = _is_edited_file(image, project, snapshot)
    if covered.unanswered() and not goes_ahead:
        lack = covered.unanswered()[0]
        leave_out = f"edgek data -n {namespace} --leave-out {quote(lack.name)}"
        problem = f"it would lack {lack.sentence()}"
        return _wait(image, problem, f"to go on without that, run `{leave_out}`")
    return _await_point(pod, image, project, snapshot, now, goes_ahead=goes_ahead)


def stand_in(image: ImageVersion, project: ProjectHistory, *, is_job: bool) -> ImageVersion | None:
    """Return the data's own image of the same name, if the one that the name now means is undone.

    A Job may also get a service's image with another tag, as a migration must after a rollback."""
    if not history.is_undone(project, image):
        return None
    of_service = history.stand_in(project, image.image) if is_job else None
    namesakes = (other for other in _identified(project) if other.image == image.image)
    candidates = filter(None, (*namesakes, of_service))
    return next((other for other in candidates if not history.is_undone(project, other)), None)


def note_running(
    image: ImageVersion, project: ProjectHistory, snapshot: Snapshot
) -> tuple[Write, ...]:
    """Return the write that records a running image which started before the history began."""
    known = _identified(project)
    has_name = any(other.image == image.image for other in history.started(project) if other.ids)
    if has_name or history.is_among(image, known) or history.is_undone(project, image):
        return ()
    if project_attempts.under_way(project.key.namespace, snapshot):
        return ()  # A restore may just have taken it off the data.
    return history.record_start(project, image)


def _identified(project: ProjectHistory) -> list[ImageVersion]:
    """Return the images that have run on the data, without those of which only a name is known."""
    of_services = (image for entry in project.spec.workloads for image in entry.images)
    ran = (*history.started(project), *of_services)
    return [image for image in ran if image.digests or image.ids]


def _known_to_data(project: ProjectHistory, snapshot: Snapshot) -> list[ImageVersion]:
    """Return the identified images, without those that were only pulled for an added service.

    Such a service records its digest before its first start, and its image's id only after it."""

    def is_only_pulled(image: ImageVersion) -> bool:
        pull = None if image.ids else pulled.latest(project.key.namespace, image.image, snapshot)
        return pull is not None and history.is_same(pull, image)

    return [image for image in _identified(project) if not is_only_pulled(image)]


def _unless_overtaken(image: ImageVersion, project: ProjectHistory, snapshot: Snapshot) -> Decision:
    """Let an image that has run start again, unless a one-off container has run its pulled
    successor and no service has taken that yet. The successor may have migrated the data."""
    namespace = project.key.namespace
    last = next((other for other in history.started(project) if other.image == image.image), image)
    if history.is_same(last, image) or not pulled.latest(namespace, image.image, snapshot):
        return Decision()
    services = versions.present(namespace, snapshot).values()
    if any(history.is_among(last, service.images) for service in services):
        return Decision()
    for request in requests_of(project):
        if request.outcome == DONE and history.is_among(last, request.next_images):
            restore = f"edgek project restore {namespace} {request.point}"
            return Decision(
                reason=podstate.NO_POINT,
                message=f'a newer image of "{image.image}" has run on the data',
                remedy=f"finish the update with `edgek compose up -d`, or go back with `{restore}`",
            )
    return Decision()


def _has_point(
    pod: Pod, image: ImageVersion, project: ProjectHistory, snapshot: Snapshot, now: float
) -> bool:
    """Return whether a point was taken for this image, or for others that came with it."""
    namespace = pod.key.namespace
    if _is_in_update(image, namespace, snapshot):
        return True
    for request in requests_of(project):
        if request.outcome != DONE or not request.next_images:
            continue
        if request.id == _request_id(pod, image):
            return True
        point = snapshot.get(RestorePoint, namespace, request.point)
        created = pod.metadata.creation_timestamp
        if point and point.spec.taken_at and created and not groups.has_run(pod):
            is_fresh = now - times.to_epoch(point.spec.taken_at) < SHARED_S
            if is_fresh and created < point.spec.taken_at:
                return True
    return False


def _is_in_update(image: ImageVersion, namespace: str, snapshot: Snapshot) -> bool:
    """Return whether an update on probation brings this image, for a member or an awaited Job."""
    for attempt in project_attempts.open_updates(namespace, snapshot):
        templates = [part.new for part in attempt.changed()]
        templates += (job.template() for job in attempt.jobs(snapshot))
        names = {c.image for template in templates for c in template.spec.every_container}
        if attempt.group.phase == PROBATION and image.image in names:
            return True
    return False


def _is_edited_file(image: ImageVersion, project: ProjectHistory, snapshot: Snapshot) -> bool:
    """Return whether a person has newly named the image, in a project without a rollback policy.
    Such an image starts even if no point can be taken."""
    policies = snapshot.list(WorkloadPolicy, project.key.namespace)
    is_new_name = all(other.image != image.image for other in _known_to_data(project, snapshot))
    return is_new_name and not any(policy.spec.rollback for policy in policies)


def _await_point(
    pod: Pod,
    image: ImageVersion,
    project: ProjectHistory,
    snapshot: Snapshot,
    now: float,
    *,
    goes_ahead: bool,
) -> Decision:
    """Ask for a point or wait for it. With `goes_ahead`, the image starts if none can be taken."""
    own_id = _request_id(pod, image)
    awaited_id = next((r.id for r in open_requests(project) if r.next_images), own_id)
    state = point_requests.state_of(pod.key.namespace, awaited_id, snapshot)
    request = point_requests.ask_snapshot(project, own_id, now, [image])
    if state is None:
        return evolve(_wait(image), writes=request)
    is_refused = state.request.outcome == REFUSED
    if not (is_refused or state.remedy):
        return _wait(image, state.awaited)
    problem = state.request.problem if is_refused else state.awaited
    if goes_ahead:
        writes = history.record_start(project, image)
        if awaited_id == own_id and not is_refused:
            writes += point_requests.cancel(project, own_id)
        warning = f'The image "{image.image}" starts without a restore point: {problem}'
        return Decision(writes=writes, message=warning)
    remedy = state.remedy or state.request.remedy or "edgek tries again every minute"
    is_due = is_refused and abs(now - state.request.asked_at) >= ASK_AGAIN_S
    return evolve(_wait(image, problem, remedy), writes=request if is_due else ())


def _wait(image: ImageVersion, detail: str = "", remedy: str = "") -> Decision:
    """Return the decision that the image waits for its point."""
    message = f'the image "{image.image}" is new to the data, so a restore point comes first'
    return Decision(
        reason=podstate.NO_POINT if remedy else podstate.AWAITS_POINT,
        message=f"{message}: {detail}" if detail else message,
        remedy=remedy,
    )


def _request_id(pod: Pod, image: ImageVersion) -> str:
    """Return the id of the pod's request, which is the same after a restart of its agent."""
    return short_hash(pod.metadata.uid, image.ids, length=12)
