"""Decides whether a node's pods may run while their group updates. The functions are pure."""

from __future__ import annotations

from typing import NamedTuple

from edgek.api.kinds.deployment import Deployment
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import HOLD
from edgek.api.kinds.pod_state import is_one_off
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON
from edgek.api.stored.group_record import (
    FETCHING,
    PASSED,
    PROBATION,
    RESTORE,
    REVERTING,
    STOPPING,
    SWITCHING,
    WAITING,
)
from edgek.api.stored.update_record import as_run, group_of, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import (
    group_state,
    groups,
    migrations,
    next_update,
    project_attempts,
)
from edgek.projects.updates.points import point_requests
from edgek.projects.updates.records import versions


class Hold(NamedTuple):
    why: str  # why the pod may not start, or ""
    stops: bool  # The pod must also stop if it runs.


def why_held(pod: Pod, top: Object, snapshot: Snapshot) -> Hold:
    """Return why the pod may not start, or "", and whether it must stop too.

    The leader leaves a phase only after it has heard from each volume's node. So such a node never
    acts on a phase that is older than its own data."""
    if why := _why_project_stops(pod, top, snapshot):
        return Hold(why, stops=True)
    if is_one_off(pod) and _is_data_reverting(pod.key.namespace, snapshot):
        return Hold("its project's data is being put back", stops=True)
    if _would_spoil_point(pod, top, snapshot):
        return Hold("its project is being saved", stops=True)
    if isinstance(top, Job):
        return Hold(_why_job_waits(top, snapshot), stops=False)
    group = group_of(top)
    if group is None and isinstance(top, Workload) and _has_stale_image(pod, top, snapshot):
        return Hold("its project's data belongs to another image", stops=False)
    if not (group and group.claims and isinstance(top, Workload)):
        return Hold("", stops=False)
    update = update_of(top)
    is_replaced = not group.freezes or bool(update and update.new)
    if group.phase == REVERTING or (group.phase == SWITCHING and is_replaced):
        what = "updated" if group.phase == SWITCHING else "rolled back"
        return Hold(f"its group is being {what}", stops=True)
    attempt = None
    if group.phase == STOPPING and is_replaced:
        attempt = groups.recorded(top.key.namespace, group.policy, snapshot)
    if attempt and _node_has_saved(pod, attempt, snapshot):
        return Hold("its group is being updated", stops=True)
    own, others = ({p.key for p in some} for some in probation.pods_of(as_run(top), snapshot))
    stops = pod.key in others and group.phase not in (WAITING, FETCHING, STOPPING)
    return Hold("" if pod.key in own else "its group's data is another revision's", stops=stops)


def _has_stale_image(pod: Pod, service: Workload, snapshot: Snapshot) -> bool:
    """Return whether the pod's revision has an image that the service's good template lacks.

    A host that has missed an update or a restore can create such a pod. It may arrive after an
    edit has replaced the record of that attempt."""
    update = update_of(service)
    if not (update and update.good and history.takes_points(service, snapshot)) or update.is_open:
        return False
    good = versions.images_of(service, update.good)
    for template, pods in probation.revisions(service, snapshot):
        if any(other.key == pod.key for other in pods):
            images = versions.images_of(service, template)
            return not all(history.is_among(image, good) for image in images)
    return False


def _why_project_stops(pod: Pod, top: Object, snapshot: Snapshot) -> str:
    """Return why a snapshot or a restore of the whole project keeps the pod stopped, or "".

    That holds for every pod on the claims, also one whose workload was applied meanwhile."""
    attempt = project_attempts.under_way(pod.key.namespace, snapshot)
    if attempt is None or attempt.group.freezes:
        return ""
    group = attempt.group
    if top.metadata.uid in group.members:
        return "its group is being rolled back"
    if set(group.claims).isdisjoint(pod.claim_names()):
        # The restore will stop it anyway, and a client has to stop before its database does.
        is_client = isinstance(top, Deployment) and DEPENDS_ON in pod.metadata.annotations
        if not (is_client and group.purpose == RESTORE):
            return ""
        volumes = attempt.volumes(snapshot).values()
        if any(HOLD in volume.metadata.annotations for volume in volumes):
            return "its project is being restored"
    if group.phase == REVERTING or _node_has_saved(pod, attempt, snapshot):
        return "its project is being " + ("restored" if group.purpose == RESTORE else "saved")
    return ""


def _is_data_reverting(namespace: str, snapshot: Snapshot) -> bool:
    """Return whether a restore or a rollback is replacing some of the project's data.

    A one-off pod must end then even without a claim, since it may be migrating a peer's
    database."""
    restore = project_attempts.under_way(namespace, snapshot)
    attempts = filter(None, (restore, *project_attempts.open_updates(namespace, snapshot)))
    return any(attempt.group.phase == REVERTING and attempt.group.claims for attempt in attempts)


def _would_spoil_point(pod: Pod, top: Object, snapshot: Snapshot) -> bool:
    """Return whether a pod outside the group would write between two hosts' snapshots of an
    update's restore point."""
    own = group_of(top)
    is_member = own is not None and own.phase == STOPPING
    if is_member or not (pod.claim_names() and snapshot.has(ProjectHistory, pod.key.namespace)):
        return False
    attempt = point_requests.blocking_update(pod.key.namespace, snapshot)
    if attempt is None or attempt.group.phase != STOPPING or attempt.group.freezes:
        return False
    uses_claims = not set(attempt.group.claims).isdisjoint(pod.claim_names())
    return uses_claims and _node_has_saved(pod, attempt, snapshot)


def _node_has_saved(pod: Pod, attempt: groups.Attempt, snapshot: Snapshot) -> bool:
    """Return whether the pod's node has taken its snapshots for the attempt."""
    here = (v for v in attempt.volumes(snapshot).values() if v.node() == pod.spec.node_name)
    return any(groups.is_saved(volume, attempt.group) for volume in here)


def _why_job_waits(job: Job, snapshot: Snapshot) -> str:
    """Return why a group's update keeps the Job from running, or "".

    A Job that a member waits for, such as a migration, belongs to the new templates."""
    is_copy = migrations.MADE_IN in job.metadata.annotations
    for workload in groups.workloads(job.key.namespace, snapshot):
        if not migrations.is_awaited(job, workload.template()):
            continue
        state = group_state.state_of(workload, snapshot)
        if state and migrations.is_newer_than_record(job, workload):
            return "its group is being updated"
        if state and state.phase == PROBATION:
            attempt = groups.recorded(job.key.namespace, state.policy, snapshot)
            if attempt and next_update.is_undecided(attempt):
                return "its group is being updated"
        if state and state.phase not in (PROBATION, PASSED):
            members = filter(None, map(snapshot.find, state.members))
            is_undone = not is_copy and any(u and u.fault for u in map(update_of, members))
            if not state.is_over or is_undone:
                return "it runs when its group is updated, after the snapshots"
    return ""
