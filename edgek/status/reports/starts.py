"""Says how far the start of a service has come, for the commands that wait for it. Pure.

Unlike a verdict, it counts only the pods of the template that is to run, and tells a container that
cannot start from one that has started and then failed.
"""

from __future__ import annotations

from edgek.api import parsed_texts
from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import HEALTHY, PORTS_FREE
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.machinery import times
from edgek.api.meta import Object, get_condition
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.podspec.hooks import POST_START_ERROR
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, entries
from edgek.api.remedies.advice import command
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.api.stored.update_record import ROLLED_BACK, as_run, group_of, update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import start_errors
from edgek.controllers.policies import is_lost
from edgek.controllers.settled import PATIENCE_S, UNSETTLED, Verdict
from edgek.controllers.start_errors import last_exit
from edgek.controllers.storage import losses
from edgek.projects.start_report import Stage, Start, StartReport
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import group_state, migrations, next_update, rewind_limits
from edgek.projects.updates.points import new_points, timeline
from edgek.projects.updates.records import empty_points, versions
from edgek.status.behaviours.owned_pods import all_ready_s, awaited_images
from edgek.status.behaviours.registry import settled
from edgek.status.explain import remedies
from edgek.status.explain.updates import open_updates, rollback_words

_CHECK_HOOK = "check its `post_start`"
# By the condition of `depends_on`, the stages in which a dependency does not come to meet it.
_BLOCKING_STAGES = {
    "started": (Stage.FAILED, Stage.STOPPED),
    "completed": (Stage.FAILED, Stage.STOPPED, Stage.UNHEALTHY),
    "healthy": (Stage.FAILED, Stage.STOPPED, Stage.UNHEALTHY, Stage.EXITED),
}


def reports(project: str, snapshot: Snapshot, now: float) -> list[StartReport]:
    """Return a report on each workload of a Compose project."""
    return [_report(workload, snapshot, now) for workload in _services(project, snapshot)]


def stages(project: str, snapshot: Snapshot, now: float) -> set[Stage]:
    """Return the stages of a Compose project's services, as their users find them."""
    found = set()
    for workload in _services(project, snapshot):
        stage = start_of(workload, snapshot, now).stage
        is_served = stage == Stage.FAILED and _earlier_version_works(workload, snapshot, now)
        found.add(Stage.HEALTHY if is_served else stage)
    return found


def _earlier_version_works(workload: Workload, snapshot: Snapshot, now: float) -> bool:
    if isinstance(workload, Job):
        return False
    pods = filter(podstate.is_active, probation.pods_of(workload, snapshot).old)
    reached = {start.stage for pod in pods for start in _of_pod(pod, snapshot, now)}
    return reached == {Stage.HEALTHY}


def has_failed_for_good(obj: Object | None, snapshot: Snapshot, now: float) -> bool:
    """Return whether an Unsettled object stays so until a person acts."""
    if isinstance(obj, PersistentVolumeClaim):
        return bool(losses.pending(obj))
    if isinstance(obj, Deployment | Job) and COMPOSE_SERVICE in obj.metadata.labels:
        return start_of(obj, snapshot, now).is_final
    return isinstance(obj, Job) and "Failed" in _outcomes(obj)


def start_of(workload: Workload, snapshot: Snapshot, now: float) -> Start:
    """Return how far the workload is from running what was last applied."""
    own = _of_pods(workload, snapshot, now)
    if own.dependency and _is_being_updated(own.dependency, workload.key.namespace, snapshot):
        own = Start(Stage.STARTING, f"it waits for the update of {own.dependency}")
    if isinstance(workload, Job):
        return _of_awaited_job(workload, own, snapshot)
    if _is_updating(workload):
        return _of_update(workload, own, snapshot, now)
    return Start(Stage.STARTING) if _has_pending_edit(workload) else own


def _report(workload: Workload, snapshot: Snapshot, now: float) -> StartReport:
    pods = _current_pods(workload, snapshot, now)
    report = StartReport(
        kind=workload.KIND,
        name=workload.key.name,
        containers=_containers(workload),
        start=start_of(workload, snapshot, now),
        idle_pods=[pod.key.name for pod in pods if _is_idle(pod, snapshot, now)],
    )
    verdict = settled(workload, snapshot, now)
    if verdict.is_rolled_back:
        return report._replace(
            undone=verdict.reason,
            undone_remedy=verdict.remedy,
            differs_from_file=_differs_from_spec(workload),
        )
    update = update_of(workload)
    if not (update and _is_updating(workload)):
        return report
    group = update.group
    report = report._replace(phase=group.phase if group else PROBATION)
    if group and not update.new:
        return report
    project = workload.key.namespace
    if group:
        report = report._replace(unsaved=rollback_words.unsaved(project, group, snapshot))
    point = snapshot.get(RestorePoint, project, group.snapshot) if group else None
    if point:
        restore = timeline.undo_command(project, point.key.name, snapshot)
        age_s = int(now - new_points.taken_at(point))
        report = report._replace(
            caveat=empty_points.restore_warning(project, point.key.name, snapshot),
            point_taken_at=times.epoch_to_wire(new_points.taken_at(point)),
            returns_to=_returns_to(workload, snapshot, now),
        )
        return report._replace(point=point.key.name, point_age_s=age_s, way_back=str(restore))
    has_snapshots = group.claims if group else update.data
    if not has_snapshots and (tags := rollback_words.replaced_tags([workload])):
        return report._replace(way_back=rollback_words.put_back(tags.values(), workload).text())
    undo = command("rollout undo", workload.key)
    return report._replace(way_back=f"{undo} --with-data" if has_snapshots else str(undo))


def _services(project: str, snapshot: Snapshot) -> list[Workload]:
    """Return the Deployments and Jobs of a project's services."""
    every: list[Workload] = [*snapshot.list(Deployment, project), *snapshot.list(Job, project)]
    return [
        workload
        for workload in every
        if COMPOSE_SERVICE in workload.metadata.labels and not workload.metadata.deletion_timestamp
    ]


def _containers(workload: Workload) -> list[str]:
    return [container.name for container in workload.template().spec.containers]


def _failed(verdict: Verdict) -> Start:
    """Return the failed start that an Unsettled verdict describes."""
    return Start(Stage.FAILED, verdict.reason, verdict.remedy)


# --- updates -----------------------------------------------------------------------------------


def _is_updating(workload: Workload) -> bool:
    """Return whether the workload is part of an open update that can be undone."""
    update = update_of(workload)
    if update and update.group:
        return not update.group.is_over
    return bool(update and update.is_open and update.good)


def _returns_to(workload: Workload, snapshot: Snapshot, now: float) -> str:
    """Return the versions that a failure would bring back with their data, or "" if none would."""
    attempt = rewind_limits.attempt_of(workload, snapshot)
    if not (attempt and attempt.group.claims) or next_update.is_undecided(attempt):
        return ""
    if rewind_limits.why_forbidden(attempt, snapshot, now):
        return ""
    titles = set[str]()
    for part in attempt.changed():
        for image in versions.images_of(part.workload, part.good):
            detail = image.version or "".join(image.digests[:1])[:19]
            is_ambiguous = detail and image.image in digests.names_in(part.new)
            titles.add(f"{image.image} ({detail})" if is_ambiguous else image.image)
    return ", ".join(sorted(titles))


def _is_being_updated(container: str, project: str, snapshot: Snapshot) -> bool:
    """Return whether an update or its rollback may yet replace a service's containers."""
    services = (it for it in _services(project, snapshot) if container in _containers(it))
    return any(it.desired() and (_is_updating(it) or _has_pending_edit(it)) for it in services)


def _is_rolled_back(workload: Workload) -> bool:
    update = update_of(workload)
    return bool(update and update.state == ROLLED_BACK and probation.is_current(update, workload))


def _has_pending_edit(workload: Workload) -> bool:
    """Return whether the workload asks for a template that it may not run yet."""
    is_run = probation.is_same(as_run(workload).template(), wanted(workload))
    return not (is_run or _is_rolled_back(workload))


def _differs_from_spec(workload: Workload) -> bool:
    """Return whether the workload runs other tags or settings than its spec has."""
    asked = workload.template()
    run = as_run(workload).template()
    hashes = {template.metadata.annotations.get(CONFIG_HASH) for template in (asked, run)}
    return asked.spec != run.spec or len(hashes) > 1


def _of_update(workload: Workload, own: Start, snapshot: Snapshot, now: float) -> Start:
    """Return the start of a workload in an open update. `own` is that of its pods alone."""
    state = group_state.state_of(workload, snapshot)
    is_pending = _has_pending_edit(workload)
    if state is None or (state.phase == PROBATION and not is_pending):
        return _on_probation(workload, own, snapshot, now)
    if group_state.stuck_in_s(workload, snapshot, now) == 0:
        return Start(Stage.FAILED, group_state.STUCK.awaited, group_state.STUCK.remedy)
    if not state.wait.steps:
        return Start(Stage.UPDATING, state.wait.awaited)
    if not is_pending:
        return own
    # The update may only be waiting for a dependency that is on its way.
    members = (it for it in _services(workload.key.namespace, snapshot) if it.key in state.members)
    others = (_of_pods(it, snapshot, now) for it in members if not _has_pending_edit(it))
    if any(other.stage in (Stage.STARTING, Stage.STARTED) for other in others):
        return Start(Stage.UPDATING, state.wait.awaited)
    return Start(Stage.FAILED, f"its update waits: {state.wait.awaited}", state.wait.remedy)


def _on_probation(workload: Workload, own: Start, snapshot: Snapshot, now: float) -> Start:
    """Return Updating until the new version works, or has failed and will not be undone."""
    group = group_of(workload)
    is_judged = group is None or workload.metadata.uid in group.judged
    if not is_judged or own.stage in (Stage.STOPPED, Stage.EXITED):
        return own
    pods = _current_pods(workload, snapshot, now)
    attempt = rewind_limits.attempt_of(workload, snapshot)
    if own.stage == Stage.HEALTHY and all_ready_s(pods, now) >= probation.READY_S:
        lacks_port = attempt and any(port_check.fault(workload, pod, snapshot) for pod in pods)
        if not lacks_port:
            return own
    if attempt and open_updates.is_left_to_owner(attempt, snapshot, now):
        may_be_undone = own.exit_code is not None
        if rewind_limits.why_forbidden(attempt, snapshot, now):
            may_be_undone = False
        verdict = settled(workload, snapshot, now)
        if verdict.state == UNSETTLED and not may_be_undone:
            return _failed(verdict)._replace(pod=own.pod, container=own.container)
    return own._replace(stage=Stage.UPDATING, is_final=False)


def _of_awaited_job(job: Job, own: Start, snapshot: Snapshot) -> Start:
    """Return the start of a Job, which shares the update of the services that wait for it."""
    if own.stage == Stage.EXITED:
        return own
    for service in _services(job.key.namespace, snapshot):
        if not migrations.is_awaited(job, service.template()):
            continue
        if _is_updating(service) and own.stage != Stage.FAILED:
            return Start(Stage.STARTING)
        if _is_rolled_back(service):
            return Start(Stage.STOPPED)
    return own


# --- pods --------------------------------------------------------------------------------------


def _current_pods(workload: Workload, snapshot: Snapshot, now: float) -> list[Pod]:
    """Return the active pods of the template that the workload is to run."""
    if isinstance(workload, Job):
        pods = list(snapshot.owned(Pod, workload.metadata.uid or ""))
    else:
        pods = probation.pods_of(as_run(workload), snapshot).new
    return [pod for pod in pods if podstate.is_active(pod) and not is_lost(pod, snapshot, now)]


def _of_pods(workload: Workload, snapshot: Snapshot, now: float) -> Start:
    """Return the start of the workload's least advanced container, whatever an update does."""
    start = _of_containers(workload, snapshot, now)
    if start.stage != Stage.STARTING:
        return start
    pods = _current_pods(workload, snapshot, now)
    return next(filter(None, (_blocked(pod, snapshot, now) for pod in pods)), start)


def _of_containers(workload: Workload, snapshot: Snapshot, now: float) -> Start:
    """Return the same as `_of_pods`, but without looking at dependencies."""
    pods = _current_pods(workload, snapshot, now)
    starts = [start for pod in pods for start in _of_pod(pod, snapshot, now)]
    if isinstance(workload, Job):
        return _of_job(workload, starts, snapshot, now)
    new, old = probation.pods_of(as_run(workload), snapshot)
    present = [pod for pod in (*new, *old) if not podstate.is_terminal(pod)]
    fetching = awaited_images(workload, present, snapshot)
    if fetching and fetching.state == UNSETTLED:
        return _failed(fetching)
    if isinstance(workload, Deployment):
        refusal = get_condition(workload.status.conditions, "ReplicaFailure")
        if refusal and refusal.status == "True":
            return _failed(settled(workload, snapshot, now))
        if workload.spec.paused and len(pods) < workload.desired():
            return Start(Stage.FAILED, "it is paused", str(command("rollout resume", workload.key)))
    least = _least_advanced(starts) if starts else Start(Stage.STOPPED)
    if least.stage in (Stage.FAILED, Stage.UNHEALTHY, Stage.STARTING):
        return least
    reachable = [pod for pod in present if pod.spec.node_name not in snapshot.presence.away]
    is_whole = len(pods) == len(reachable) == workload.desired()
    return least if is_whole else Start(Stage.STARTING)


def _least_advanced(starts: list[Start]) -> Start:
    return min(starts, key=lambda start: list(Stage).index(start.stage))


def _outcomes(job: Job) -> set[str]:
    """Return the types of the Job's true conditions."""
    return {condition.type for condition in job.status.conditions if condition.status == "True"}


def _of_job(job: Job, starts: list[Start], snapshot: Snapshot, now: float) -> Start:
    """Return the start of a Job whose active pods have these `starts`."""
    outcomes = _outcomes(job)
    if "Complete" in outcomes:
        return Start(Stage.EXITED, exit_code=0)
    if "Failed" in outcomes:
        pods = sorted(snapshot.owned(Pod, job.metadata.uid or ""), key=podstate.created_at)
        ends = _of_pod(pods[-1], snapshot, now) if pods else []
        unknown = Start(Stage.UNHEALTHY, settled(job, snapshot, now).reason)
        return next((end for end in ends if end.exit_code), unknown)._replace(is_final=True)
    if job.spec.suspend:
        return Start(Stage.STOPPED)
    if not starts:
        verdict = settled(job, snapshot, now)
        return _failed(verdict) if verdict.state == UNSETTLED else Start(Stage.STARTING)
    least = _least_advanced(starts)
    return least if least.stage in (Stage.FAILED, Stage.STARTING) else Start(Stage.STARTED)


def _of_pod(pod: Pod, snapshot: Snapshot, now: float) -> list[Start]:
    """Return the start of each of the pod's containers."""
    statuses = pod.status.container_statuses
    if not statuses or pod.spec.node_name in snapshot.presence.away:
        return [_not_started(pod, snapshot, now)]
    starts = [
        _of_container(pod, status, snapshot, now)._replace(pod=pod.key.name, container=status.name)
        for status in statuses
    ]
    owner = next((it for it in starts if it.container == pod.spec.containers[0].name), None)
    if owner is None or not (owner.is_final or owner.stage == Stage.EXITED):
        return starts
    # The others share the first one's network, so those that wait will not start in this pod.
    waits = (status.state.waiting for status in statuses)
    return [
        owner if wait and wait.reason == podstate.AWAITS else start
        for wait, start in zip(waits, starts, strict=True)
    ]


def _of_container(pod: Pod, status: ContainerStatus, snapshot: Snapshot, now: float) -> Start:
    end = status.state.terminated or status.last_state.terminated
    if end is not None and end.reason == podstate.STOPPED:
        end = None  # A person has started it anew.
    if status.state.running:
        code = end.exit_code if end else None
        if status.ready:
            return Start(Stage.HEALTHY, exit_code=code)
        if sickness := get_condition(pod.status.conditions, HEALTHY):
            remedy = "check its `healthcheck`; a slow start needs a `start_period`"
            return Start(Stage.UNHEALTHY, sickness.message or "it is unhealthy", remedy)
        return Start(Stage.STARTED, exit_code=code)
    waiting = status.state.waiting
    if waiting and waiting.reason == podstate.AWAITS:
        return Start(Stage.STARTING, waiting.message or "")
    if waiting and waiting.reason == POST_START_ERROR:
        return Start(Stage.FAILED, waiting.message or "", _CHECK_HOOK)
    if end is None:
        return _not_started(pod, snapshot, now)
    if waiting and waiting.reason != "CrashLoopBackOff":
        return _not_started(pod, snapshot, now)._replace(exit_code=end.exit_code)
    is_final = podstate.has_ended(pod, status)
    ended = Start(Stage.UNHEALTHY, f"it exited ({end.exit_code})", exit_code=end.exit_code)
    if end.started_at is None:
        remedy = "check its `command`, `entrypoint` and `volumes`"
        ended = ended._replace(stage=Stage.FAILED, reason=last_exit(status), remedy=remedy)
    elif end.facts.get("cause") == POST_START_ERROR:
        ended = ended._replace(stage=Stage.FAILED, reason=end.message or "", remedy=_CHECK_HOOK)
    elif end.reason == "OOMKilled":
        ended = ended._replace(remedy="it ran out of memory, so raise its limit")
    elif is_final and not end.exit_code:
        return ended._replace(stage=Stage.EXITED)
    return ended._replace(is_final=is_final)


def _not_started(pod: Pod, snapshot: Snapshot, now: float) -> Start:
    """Return the start of a pod with a container that does not run yet."""
    verdict = settled(pod, snapshot, now)
    if verdict.awaited_hosts:
        reason = f"it is {verdict.reason}"
        if pod.spec.node_name and not any(v.persistent_volume_claim for v in pod.spec.volumes):
            return Start(Stage.STARTING, reason)  # Another host may take it over.
        remedy = f"switch on {', '.join(verdict.awaited_hosts)}; it then starts by itself"
        return Start(Stage.FAILED, reason, remedy)
    if verdict.since_s >= remedies.GRACE_S:  # A volume's report may be older than its cure.
        for claim in filter(None, map(snapshot.find, remedies.unmountable(pod, snapshot))):
            if (its := settled(claim, snapshot, now)).state == UNSETTLED:
                return Start(Stage.FAILED, its.reason, its.remedy)
    waits = list(filter(None, (status.state.waiting for status in pod.status.container_statuses)))
    message = next((wait.message for wait in waits if wait.message), "")
    lacks_port = get_condition(pod.status.conditions, PORTS_FREE) is not None
    if not pod.spec.node_name:  # It may get the port or the memory of a pod that is stopping.
        is_on_its_way = any(_is_leaving(other, snapshot) for other in snapshot.list(Pod))
    elif lacks_port or pod.spec.node_name in snapshot.presence.away:
        is_on_its_way = False
    else:  # A large image may take longer than a verdict's patience.
        is_created = any(wait.reason == "ContainerCreating" for wait in waits)
        is_on_its_way = is_created and verdict.since_s > PATIENCE_S
    needs_person = any(map(start_errors.waits_for_a_person, waits))
    if not needs_person and (is_on_its_way or verdict.state != UNSETTLED):
        return Start(Stage.STARTING, message or "its container is being created")
    reason = verdict.reason
    if any(wait.reason in start_errors.NO_IMAGE for wait in waits):
        reason = f"its image could not be pulled: {parsed_texts.split_hint(message)[0]}"
    # It is not final, since the image may yet come, or the port be freed.
    return Start(Stage.FAILED, reason, verdict.remedy)


def _is_leaving(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a reachable node is stopping the pod."""
    is_reachable = pod.spec.node_name not in snapshot.presence.away
    return not podstate.is_active(pod) and not podstate.is_terminal(pod) and is_reachable


def _blocked(pod: Pod, snapshot: Snapshot, now: float) -> Start | None:
    """Return a failed start if the pod waits in vain for another service, or else None."""
    waits = {status.name: status.state.waiting for status in pod.status.container_statuses}
    services = _services(pod.key.namespace, snapshot)
    for name, other, goal in entries(pod.metadata.annotations, DEPENDS_ON):
        wait = waits.get(name)
        if wait is None or wait.reason != podstate.AWAITS:
            continue
        peers = [_of_containers(it, snapshot, now) for it in services if other in _containers(it)]
        peer = _least_advanced(peers) if peers else Start(Stage.STOPPED)
        if peer.stage in _BLOCKING_STAGES[goal]:
            return peer._replace(
                stage=Stage.FAILED,
                reason=peer.reason or "it does not run",
                dependency=other,
                blocked_pod=pod.key.name,
            )
    return None


def _is_idle(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    """Return whether each of the pod's containers has ended for good or cannot start."""
    if not pod.spec.node_name or pod.spec.node_name in snapshot.presence.away:
        return False
    starts = _of_pod(pod, snapshot, now)
    return all(it.is_final or it.stage in (Stage.FAILED, Stage.EXITED) for it in starts)
