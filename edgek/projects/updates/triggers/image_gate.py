"""Decides whether an image may start on a Compose project's data. The functions are pure.

A group's update takes its restore point before the new pods exist. This check catches every other
way in which an image arrives: an added service, a Job or CronJob, or a bare pod on the claims.
`pods/versions/gate.py` makes it before each container is created.

Such an image gets a point, but no probation. The project's first start, and an image that has run
there, need no point. Any other waits while its point would lack data that the owner has not left
out. In place of an undone image, the earlier one of that name runs if a host has it.
"""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.remedies.advice import RETRY_UP
from edgek.api.remedies.steps import remedy_of
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.point_requests import DONE, REFUSED, open_requests, requests_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit
from edgek.projects.project import compose_name
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, group_waits, groups, project_attempts
from edgek.projects.updates.points import point_requests
from edgek.projects.updates.records import overtaken, pulled
from edgek.util.classes import evolve, frozen

ASK_AGAIN_S = 60.0  # after a point was refused
SHARED_S = 600.0  # Pods that came together share a point this long, since their pulls differ.


@frozen(kw_only=True)
class Decision:
    """Says whether the image starts. The writes are committed first, in either case."""

    writes: tuple[Write, ...] = ()
    reason: str = ""  # the container's waiting reason, or "" if it may start
    message: str = ""  # why it waits
    remedy: str = ""  # if a person must act


def history_to_check(pod: Pod, container: str, snapshot: Snapshot) -> ProjectHistory | None:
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
    """Decide whether the pod may start the image, or a restore point must be requested first."""
    namespace = pod.key.namespace
    if history.is_undone(project, image):
        # Under a new name, only the node can tell. The mark lets the controllers see it too.
        names = {other.image for other in history.undone(project)}
        marked = project if image.image in names else history.with_undone(project, [image])
        return Decision(
            writes=edit(project, marked),
            reason=podstate.IMAGE_UNDONE,
            message=f'the image "{image.image}" was undone, and stays off the data',
            remedy=f"name another image, or try this one again: {RETRY_UP}",
        )
    for held in overtaken.pending(project, snapshot):
        if history.is_same(image, held.old):
            remedy = remedy_of(overtaken.steps(held, namespace, snapshot))
            return Decision(
                reason=podstate.OVERTAKEN, message=overtaken.problem(held), remedy=remedy
            )
    start = Decision(writes=history.record_start(project, image))
    mark = overtaken.caused_by(pod, image, project, snapshot)
    if mark is None:
        if ImageVersion(image=image.image) in history.started(project):
            return start  # A new project's first start. Unrecorded, it would let any image pass.
        if history.is_among(image, _known_images(project, snapshot)):
            return Decision()
    covered = coverage.of(namespace, snapshot)
    if not covered.claims:
        return start
    point = _point_for(pod, image, project, snapshot, now)
    marking = overtaken.record(project, mark, point or "") if mark else ()
    if point is not None:
        return Decision(writes=start.writes + marking)
    if covered.unanswered():
        wait = group_waits.lacking(namespace, snapshot)
        return _wait(image, wait.awaited, wait.remedy)
    return _await_point(pod, image, project, snapshot, now)


def substitute_for(
    image: ImageVersion, project: ProjectHistory, *, is_job: bool
) -> ImageVersion | None:
    """Return the image that last ran on the data under this name, if the name's image is undone.

    A Job may also get a service's image with another tag, as a migration must after a rollback."""
    if not history.is_undone(project, image):
        return None
    of_service = history.substitute_for(project, image.image) if is_job else None
    namesakes = (other for other in _identified_images(project) if other.image == image.image)
    candidates = filter(None, (*namesakes, of_service))
    return next((other for other in candidates if not history.is_undone(project, other)), None)


def record_running(
    image: ImageVersion, project: ProjectHistory, snapshot: Snapshot
) -> tuple[Write, ...]:
    """Return the write that records a running image which started before the history began."""
    known = _identified_images(project)
    has_name = any(other.image == image.image for other in history.started(project) if other.ids)
    if has_name or history.is_among(image, known) or history.is_undone(project, image):
        return ()
    if project_attempts.under_way(project.key.namespace, snapshot):
        return ()  # A restore may just have taken it off the data.
    return history.record_start(project, image)


def _identified_images(project: ProjectHistory) -> list[ImageVersion]:
    """Return the images that have run on the data, and whose digest or id is known."""
    of_services = (image for entry in project.spec.workloads for image in entry.images)
    ran = (*history.started(project), *of_services)
    return [image for image in ran if image.digests or image.ids]


def _known_images(project: ProjectHistory, snapshot: Snapshot) -> list[ImageVersion]:
    """Return the identified images, without those that were only pulled for an added service.

    Such a service records its digest before its first start, and its image's id only after it."""

    def is_only_pulled(image: ImageVersion) -> bool:
        pull = None if image.ids else pulled.latest(project.key.namespace, image.image, snapshot)
        return pull is not None and history.is_same(pull, image)

    return [image for image in _identified_images(project) if not is_only_pulled(image)]


def _point_for(
    pod: Pod, image: ImageVersion, project: ProjectHistory, snapshot: Snapshot, now: float
) -> str | None:
    """Return the name of the point taken for this image or for others that came with it."""
    namespace = pod.key.namespace
    if update := _update_with(image, namespace, snapshot):
        return update.group.snapshot
    for request in requests_of(project):
        if request.outcome != DONE or not request.next_images:
            continue
        if request.id == _request_id(pod, image):
            return request.point
        point = snapshot.get(RestorePoint, namespace, request.point)
        created = pod.metadata.creation_timestamp
        if point and point.spec.taken_at and created and not groups.has_run(pod):
            is_fresh = now - times.to_epoch(point.spec.taken_at) < SHARED_S
            if is_fresh and created < point.spec.taken_at:
                return request.point
    return None


def _update_with(image: ImageVersion, namespace: str, snapshot: Snapshot) -> groups.Attempt | None:
    """Return the update on probation that brings this image for a member or an awaited Job.

    A Job that was applied during the probation may belong to the next update."""
    for attempt in project_attempts.open_updates(namespace, snapshot):
        templates = [part.new for part in attempt.changed()]
        for job in attempt.jobs(snapshot):
            created = job.metadata.creation_timestamp
            if not created or times.to_epoch(created) <= attempt.since:
                templates.append(job.template())
        names = {c.image for template in templates for c in template.spec.every_container}
        if attempt.group.phase == PROBATION and image.image in names:
            return attempt
    return None


def _await_point(
    pod: Pod, image: ImageVersion, project: ProjectHistory, snapshot: Snapshot, now: float
) -> Decision:
    """Request a point or wait for it."""
    own_id = _request_id(pod, image)
    awaited_id = next((r.id for r in open_requests(project) if r.next_images), own_id)
    state = point_requests.state_of(pod.key.namespace, awaited_id, snapshot)
    request = point_requests.ask_snapshot(project, own_id, now, [image])
    if state is None:
        return evolve(_wait(image), writes=request)
    is_refused = state.request.outcome == REFUSED
    if not (is_refused or state.wait.steps):
        return _wait(image, state.wait.awaited)
    problem = state.request.problem if is_refused else state.wait.awaited
    remedy = state.wait.remedy or state.request.remedy or "edgek tries again every minute"
    is_due = is_refused and abs(now - state.request.asked_at) >= ASK_AGAIN_S
    return evolve(_wait(image, problem, remedy), writes=request if is_due else ())


def _wait(image: ImageVersion, detail: str = "", remedy: str = "") -> Decision:
    """Return the decision that the image waits until a restore point has been taken."""
    message = f'the image "{image.image}" is new to the data, so a restore point comes first'
    return Decision(
        reason=podstate.NO_POINT if remedy else podstate.AWAITS_POINT,
        message=f"{message}: {detail}" if detail else message,
        remedy=remedy,
    )


def _request_id(pod: Pod, image: ImageVersion) -> str:
    """Return the id of the pod's request, which is the same after a restart of its agent."""
    return short_hash(pod.metadata.uid, image.ids, length=12)
