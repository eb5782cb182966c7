"""What `edgek project` says about projects, points and requests. The functions are pure."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence

from edgek.api.answers import projects as answers
from edgek.api.copies import KnownCopy
from edgek.api.core import Service
from edgek.api.kinds import hostports
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import FROM_COPY, PLACED
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import (
    FROM_OTHER_CLUSTER,
    ImageVersion,
    ProjectHistory,
    RestorePoint,
    WorkloadVersion,
)
from edgek.api.kinds.service import held_addresses
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.registry import KINDS
from edgek.api.stored import group_record, holds, offers
from edgek.api.stored.point_requests import DONE, PointRequest, open_requests, requests_of
from edgek.api.stored.update_record import as_run
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.security.tokens import join_address
from edgek.controllers.admission.steps import host_names
from edgek.controllers.claims import replicas
from edgek.controllers.claims.folders import is_removed
from edgek.controllers.settled import SETTLED, UNSETTLED, at_rest, summarise
from edgek.controllers.storage import losses, move
from edgek.controllers.workloads.stopped_pods import can_be_kept
from edgek.projects import state, wording
from edgek.projects.project import AnyWorkload, Project, every_project, updatable
from edgek.projects.recovery.fetched_points import LOCAL, REPLICA, OtherPoint
from edgek.projects.start_report import Stage
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, group_waits, project_attempts
from edgek.projects.updates.attempts.group_waits import Wait
from edgek.projects.updates.points import damage, damage_advice, new_points, restore_plan, timeline
from edgek.projects.updates.points.point_requests import RequestState, state_of
from edgek.projects.updates.records import saved_config, versions
from edgek.status.behaviours.registry import behaviour_of, judging, remembering, settled
from edgek.status.reports import starts
from edgek.util.tasks.sliced import Sliced, at_once

DOWN = "Down"  # the state of a project that has data or a history, and no workload
UNREACHABLE = "Unreachable"  # the state of one that is meant to run, while all its hosts are away
# The state of a project that has a workload at this stage. The first one counts.
_NOT_RUNNING = {
    Stage.FAILED: "Failing",
    Stage.UNHEALTHY: "Failing",
    Stage.UPDATING: "Updating",
    Stage.STARTING: "Starting",
}
ROUTES: tuple[type[host_names.Named], ...] = (Ingress, HTTPRoute, IngressRoute)


def names(snapshot: Snapshot) -> list[str]:
    """Return the names of all projects, those that are down included."""
    kept = (*snapshot.list(ProjectHistory), *snapshot.list(PersistentVolumeClaim))
    running = {project.name for project in every_project(snapshot)}
    return sorted(running | {obj.key.namespace for obj in kept})


def overview(project: Project, now: float) -> answers.Overview:
    """Return a project's line in `edgek project list`."""
    snapshot = remembering(project.snapshot)
    project = Project(project.name, snapshot)
    workloads = project.workloads()
    claims = snapshot.list(PersistentVolumeClaim, project.name)
    pods = list(filter(podstate.is_active, snapshot.list(Pod, project.name)))
    of_workloads = [(workload.key, settled(workload, snapshot, now)) for workload in workloads]
    of_claims = [(claim.key, settled(claim, snapshot, now)) for claim in claims]
    points = points_of(project)
    return {
        "name": project.name,
        "state": at_once(state_of_project(project, now)),
        "settled": summarise([*of_workloads, *of_claims]).state,
        "workloadsSettled": summarise(of_workloads).state,
        "nodes": _hosts(project),
        "addresses": list(dict.fromkeys(_addresses(project, pods))),
        "newerImages": list(_newer_images(project)),
        "points": len(points),
        "lastPoint": _taken_at(points[-1]) if points else None,
        "rewound": any(loss.is_rollback() for claim in claims for loss in losses.pending(claim)),
        "stoppedServices": sorted(filter(None, _stopped_services(project))),
    }


def _stopped_services(project: Project) -> Iterator[str]:
    for workload in project.workloads():
        if state.of_workload(workload, project.pods(workload)) == state.STOPPED:
            yield wording.service_of(workload, project.snapshot)


def _hosts(project: Project) -> list[str]:
    """Return the hosts of the project's pods and data."""
    snapshot = project.snapshot
    pods = filter(podstate.is_active, snapshot.list(Pod, project.name))
    claims = snapshot.list(PersistentVolumeClaim, project.name)
    volumes = (update_marks.volume_named(project.name, c.key.name, snapshot.find) for c in claims)
    nodes = {pod.spec.node_name for pod in pods} | {volume.node() for volume in volumes if volume}
    return sorted(filter(None, nodes))


def state_of_project(project: Project, now: float) -> Sliced[str]:
    """Return the word for a project's state, such as Running or Failing.

    The project's snapshot comes from `remembering`."""
    states, stages = [], set[Stage]()
    for workload in project.workloads():
        pods = project.pods(workload)
        states.append(state.of_workload(workload, pods))
        if states[-1] == state.RUNNING and COMPOSE_SERVICE not in workload.metadata.labels:
            stages.add((yield from _stage_of_manifest(workload, pods, project.snapshot, now)))
        yield
    if not states:
        return DOWN
    intended = state.of_project(states)
    if intended != state.RUNNING:
        return intended
    if _are_all_hosts_away(project):
        return UNREACHABLE
    stages |= starts.stages(project.name, project.snapshot, now)
    return next((word for stage, word in _NOT_RUNNING.items() if stage in stages), intended)


def _are_all_hosts_away(project: Project) -> bool:
    away = project.snapshot.presence.away
    if not away:
        return False
    hosts = _hosts(project)
    return bool(hosts) and all(host in away for host in hosts)


def _stage_of_manifest(
    workload: AnyWorkload, pods: Sequence[Pod], snapshot: Snapshot, now: float
) -> Sliced[Stage]:
    """Return the stage of a workload that is meant to run and is no Compose service.

    As with a service, one whose earlier version still works is not failing. A pod that is ready
    between two crashes does not work."""
    verdict = yield from judging(workload, snapshot, now)
    if verdict.state == SETTLED:
        return Stage.HEALTHY
    is_failing = verdict.state == UNSETTLED
    if isinstance(workload, Job | CronJob):
        return Stage.FAILED if is_failing else Stage.HEALTHY
    ready = (pod for pod in pods if podstate.is_active(pod) and podstate.is_ready(pod))
    working = sum(settled(pod, snapshot, now).state != UNSETTLED for pod in ready)
    if working and working >= workload.desired():
        return Stage.HEALTHY
    if is_failing:
        return Stage.FAILED
    return Stage.STARTING if workload.desired() else Stage.HEALTHY


def _addresses(project: Project, pods: Iterable[Pod]) -> Iterator[str]:
    """Yield the project's host names, load balancers' addresses and published ports."""
    for cls in ROUTES:
        for route in project.snapshot.list(cls, project.name):
            yield from (name for _, name in host_names.names_of(route, project.snapshot) if name)
    for service in project.snapshot.list(Service, project.name):
        for address in held_addresses(service):
            yield from (join_address(address, port.port) for port in service.spec.ports)
    for pod in pods:
        for port in hostports.host_ports(pod):
            is_any = port.address == hostports.ANY
            yield join_address((pod.status.host_ip or "") if is_any else port.address, port.port)


def _newer_images(project: Project) -> Iterator[answers.WorkloadImage]:
    for workload in updatable(project.snapshot, project.name):
        for name, offer in offers.of(workload).items():
            image = ImageVersion(image=name, digests=(offer.digest,), version=offer.version)
            yield {"workload": _title(workload.key), **_image_item(image)}


def activity(project: Project) -> answers.Activity:
    """Say which hosts of the project's pods are unreachable, and what is replacing its data."""
    pods = project.snapshot.list(Pod, project.name)
    hosts = {pod.spec.node_name or "" for pod in pods if not podstate.is_stopped(pod)}
    kept = (pod for pod in pods if can_be_kept(pod, project.snapshot))
    waits = _data_changes(project)
    wait = min(waits, key=lambda wait: not wait.steps, default=group_waits.NOTHING)
    return {
        "unreachable": sorted(host for host in hosts if host in project.snapshot.presence.away),
        "agentStopped": sorted(hosts & project.snapshot.presence.restarting),
        "keptPods": {pod.key.name: podstate.kept_containers(pod) for pod in kept},
        "awaited": wait.awaited,
        "remedy": wait.remedy,
    }


def readiness(project: Project, now: float) -> answers.Readiness:
    return {**activity(project), "unready": list(unready(project, now))}


def _data_changes(project: Project) -> Iterator[Wait]:
    """Yield all that replaces the project's data or is about to, such as a restore or a move."""
    snapshot = project.snapshot
    attempt = project_attempts.under_way(project.name, snapshot)
    if attempt and attempt.group.purpose == group_record.RESTORE:
        waits = list(project_attempts.waits(attempt, snapshot))
        if attempt.group.phase != group_record.REVERTING and any(wait.steps for wait in waits):
            return  # The data is untouched until a person acts, who may first stop and copy it.
        yield Wait("a restore is under way")
        yield from waits
    elif request := open_request(project, group_record.RESTORE):
        queued = state_of(project.name, request.id, snapshot)
        if queued and not queued.wait.steps:
            yield Wait("a restore is about to begin")
    for update in project_attempts.open_updates(project.name, snapshot):
        if update.group.phase == group_record.REVERTING and update.group.claims:
            yield Wait("a rollback is under way")
            yield from group_waits.waits(update, snapshot)
    for claim in snapshot.list(PersistentVolumeClaim, project.name):
        name = claim.key.name
        volume = update_marks.volume_named(project.name, name, snapshot.find)
        if volume and FROM_COPY in volume.metadata.annotations:
            progress, is_stalled = move.state(volume, snapshot)
            steps = [group_waits.claim_step(project.name, name)] if is_stalled else []
            yield Wait(f"{wording.claim_title(project.name, name, snapshot)}: {progress}", steps)
        elif volume and holds.of(volume).cause is holds.Cause.RECOVERY:
            yield Wait(f"{wording.claim_title(project.name, name, snapshot)} is being recovered")


def points_of(project: Project) -> list[RestorePoint]:
    """Return the project's points, oldest first, except those whose claims are all gone."""
    uids = {c.metadata.uid for c in project.snapshot.list(PersistentVolumeClaim, project.name)}
    return [
        point
        for point in sorted(project.snapshot.list(RestorePoint, project.name), key=_taken_at)
        if not point.spec.claims or any(claim.uid in uids for claim in point.spec.claims)
    ]


def history_of(
    project: Project, now: float, others: Sequence[OtherPoint] = (), as_of: float = math.inf
) -> answers.History:
    """Return the local points and the `others`, with the standings that they had at `as_of`."""
    snapshot = project.snapshot
    points = points_of(project)
    items = [_point_item(point, snapshot) for point in points]
    other_items = [other_item(other, snapshot) for other in others]
    entries = [*map(_entry, points), *map(_entry, others)]
    standings = timeline.standings(project.name, entries, snapshot, now, as_of)
    for item, standing in zip((*items, *other_items), standings, strict=True):
        item["standing"] = standing
    for other, origin in zip(others, other_items, strict=True):
        for item in () if origin["problem"] else items:
            if (item["reason"], item["takenAt"]) == (other.reason, origin["takenAt"]):
                item.update({"copyOf": other.name, "standing": origin["standing"]})
                origin["versions"] = item["versions"]
    before_update = timeline.before_update(project.name, snapshot)
    restore = open_request(project, group_record.RESTORE)
    return {
        "project": project.name,
        "now": times.epoch_to_wire(now),
        "items": items,
        "otherItems": other_items,
        "beforeUpdate": before_update.key.name if before_update and before_update in points else "",
        "isUpdateUndone": before_update is not None and _is_restored(before_update, snapshot),
        "restoring": restore.target if restore else "",
        "restores": [
            {"at": times.epoch_to_wire(gap.until), "to": times.epoch_to_wire(gap.since)}
            for gap in timeline.restores(project.name, snapshot)
        ],
    }


def _entry(point: RestorePoint | OtherPoint) -> KnownCopy:
    if isinstance(point, OtherPoint):
        sizes = {claim: part.size_bytes for claim, part in point.parts.items()}
        kind, name, time = point.store, point.name, point.taken_at
    else:
        sizes = {claim.name: claim.size_bytes for claim in point.spec.claims}
        kind, name, time = LOCAL, point.key.name, new_points.taken_at(point)
    return KnownCopy(kind=kind, name=name, node="", time=time, epoch=0, sizes=sizes)


def images_of(project: str, workloads: Iterable[WorkloadVersion]) -> list[answers.WorkloadImage]:
    return [
        {"workload": _title(workload.key_in(project)), **_image_item(image)}
        for workload in workloads
        for image in workload.images
    ]


def _point_item(point: RestorePoint, snapshot: Snapshot) -> answers.Point:
    spec = point.spec
    nodes = sorted({claim.node for claim in spec.claims})
    sub_folders = [f"{claim.name}/{path}" for claim in spec.claims for path in claim.left_out]
    lacks = [*spec.lacks, *sub_folders]
    namespace = point.key.namespace
    item: answers.Point = {
        "name": point.key.name,
        "store": LOCAL,
        "foreign": spec.reason == FROM_OTHER_CLUSTER,
        "takenAt": _taken_at(point),
        "partial": _is_partial(point, snapshot),
        "reason": spec.reason,
        "versions": images_of(namespace, spec.workloads),
        "nextImages": list(map(_image_item, spec.next_images)),
        "claims": [claim.name for claim in spec.claims],
        "nodes": nodes,
        "spansHosts": len(nodes) > 1,
        "emptyClaims": [claim.name for claim in spec.claims if claim.size_bytes == 0],
        "sizeBytes": _total([claim.size_bytes for claim in spec.claims]),
        "writtenBytes": _total([claim.written_bytes for claim in spec.claims]),
        "lacks": lacks,
        "lacksAsInFile": [wording.place_name(namespace, name, snapshot) for name in lacks],
        "problem": restore_plan.of(point, snapshot).refusal,
    }
    if found := damage.summary(point, snapshot):
        item["damage"] = found
        step = damage_advice.steps(point, snapshot)[0]
        use = damage_advice.remaining_use(point, snapshot)
        item["damageAdvice"] = [f"{use}.", f"Next: {step.text()}."]
    return item


def _is_partial(point: RestorePoint, snapshot: Snapshot) -> bool:
    """Return whether a point lacks a claim that a new one would have, or whose folder is gone."""
    namespace = point.key.namespace
    wanted = {claim.name for claim in coverage.of(namespace, snapshot).claims}
    claims = snapshot.list(PersistentVolumeClaim, namespace)
    wanted.update(claim.key.name for claim in claims if is_removed(claim, snapshot))
    return not wanted.isdisjoint(point.spec.lacks)


def other_item(other: OtherPoint, snapshot: Snapshot) -> answers.Point:
    """Describe a point of a replica or a backup. Its versions are known only once it is read."""
    nodes = [other.node] if other.store == REPLICA else []
    away = [node for node in nodes if replicas.is_lost(node, snapshot)]
    part_times = {claim: times.epoch_to_wire(part.time) for claim, part in other.parts.items()}
    taken_at = times.epoch_to_wire(other.taken_at)
    item: answers.Point = {
        "name": other.name,
        "store": other.store,
        "foreign": other.is_foreign,
        "takenAt": taken_at,
        "newestPartAt": taken_at if other.is_one_instant else max(part_times.values()),
        "partTimes": {} if other.is_one_instant else part_times,
        "partial": not other.is_whole,
        "schedule": other.schedule,
        "reason": "",
        "versions": [],
        "nextImages": [],
        "claims": sorted(other.parts),
        "nodes": nodes,
        "spansHosts": False,
        "emptyClaims": [],
        "sizeBytes": _total([part.size_bytes for part in other.parts.values()]),
        "writtenBytes": None,
        "lacks": list(other.lacks),
        "problem": f"node {away[0]} is unreachable" if away else "",
    }
    if other.after_restore_of:
        item["startedByRestoreOf"] = list(other.after_restore_of)
    return item


def snapshot_plan(project: Project) -> answers.SnapshotPlan:
    """Say what a point would have and lack if it were taken now."""
    covered = coverage.of(project.name, project.snapshot)
    sub_folders = [f"{claim.name}/{path}" for claim in covered.claims for path in claim.left_out]
    return {
        "project": project.name,
        "claims": [claim.name for claim in covered.claims],
        "lacks": [*(lack.sentence() for lack in covered.lacks), *sub_folders],
    }


def described_plan(
    project: Project, point: RestorePoint, plan: restore_plan.PointRestorePlan
) -> answers.RewindPlan:
    """Say what a restore would rewind, and which request has already restored that point.

    The point may be one that is yet to be fetched."""
    snapshot = project.snapshot
    item = _point_item(point, snapshot)
    (item["standing"],) = timeline.standings(project.name, [_entry(point)], snapshot, math.inf)
    claims = snapshot.list(PersistentVolumeClaim, project.name)
    folders = {claim.key.name: claim.folder() for claim in claims}
    lacks = item["lacksAsInFile"]
    kept = (f"{place} is not in the point, and keeps its present data" for place in lacks)
    done = _restore_in_force(point, snapshot)
    backup = restore_plan.backup_notes(project.name, snapshot) if plan.claims else []
    return {
        "project": project.name,
        "point": item,
        "claims": [{"name": name, "folder": folders[name]} for name in plan.claims],
        "changes": list(_changes(point, plan, snapshot)),
        "notes": [*plan.notes, *kept, *_lacking_values(point, snapshot), *backup],
        "replaces": _replaced_restore(project),
        "doneRequest": done.id if done else "",
        "doneUndoPoint": done.point if done else "",
        "request": "",
    }


def _lacking_values(point: RestorePoint, snapshot: Snapshot) -> Iterator[str]:
    """Name the ConfigMaps and Secrets that the point lacks, as it does under a full quota."""
    present = versions.present(point.key.namespace, snapshot)
    for earlier in point.spec.workloads if snapshot.find(point.key) else ():
        key = earlier.key_in(point.key.namespace)
        if key not in present:
            continue
        for source in saved_config.not_in_point(key, earlier.template, point.key.name, snapshot):
            yield f"{_title(source)} is not in the point, so {_title(key)} may get later values"


def _replaced_restore(project: Project) -> answers.StuckRestore | None:
    """Describe the stuck restore whose place a new one would take, if there is one."""
    stuck = project_attempts.stuck_rewind(project.name, project.snapshot)
    if stuck is None:
        return None
    group = stuck.group
    return {"target": group.target, "undoPoint": "" if group.discards else group.snapshot}


def _restore_in_force(point: RestorePoint, snapshot: Snapshot) -> PointRequest | None:
    """Return the project's last finished restore, if it went to this point."""
    own = history.of(point.key.namespace, snapshot)
    requests = requests_of(own) if own else []
    done = [request for request in requests if request.target and request.outcome == DONE]
    return done[-1] if done and done[-1].target == point.key.name else None


def _is_restored(point: RestorePoint, snapshot: Snapshot) -> bool:
    done = _restore_in_force(point, snapshot)
    changes = _changes(point, restore_plan.of(point, snapshot), snapshot)
    return answers.is_restored(done.id if done else "", list(changes))


def _changes(
    point: RestorePoint, plan: restore_plan.PointRestorePlan, snapshot: Snapshot
) -> Iterator[answers.Change]:
    """Yield the present and the earlier images of each workload that a restore changes."""
    present = versions.present(point.key.namespace, snapshot)
    for earlier in point.spec.workloads:
        key = earlier.key_in(point.key.namespace)
        if key not in present:
            continue
        has_images = all(history.is_among(image, present[key].images) for image in earlier.images)
        if key in plan.workloads or not has_images:
            yield change(key, present[key], earlier)


def change(key: ObjectKey, present: WorkloadVersion, earlier: WorkloadVersion) -> answers.Change:
    """Describe how a restore changes a workload's images."""
    return {
        "workload": _title(key),
        "service": present.template.metadata.labels.get(COMPOSE_SERVICE, ""),
        "from": list(map(_image_item, present.images)),
        "to": list(map(_image_item, earlier.images)),
    }


def open_request(project: Project, purpose: str) -> PointRequest | None:
    """Return the project's oldest open request with this purpose, if there is one."""
    own = history.of(project.name, project.snapshot)
    requests = open_requests(own) if own else []
    return next((request for request in requests if request.purpose == purpose), None)


def request_item(project: Project, progress: RequestState, now: float) -> answers.RequestProgress:
    """Say how far a request is. After a restore, add what it spared and what is not ready yet."""
    request = progress.request
    is_restored = request.purpose == group_record.RESTORE and request.outcome == DONE
    notes = list[str]()
    if is_restored:
        notes = [*_removed_notes(project, request.point), *_spared_notes(project, request.target)]
    return {
        "request": request.id,
        "phase": progress.phase,
        "awaited": progress.wait.awaited,
        "copiedBytes": progress.copied_bytes,
        "outcome": request.outcome,
        "point": request.point,
        "confirmed": request.is_confirmed,
        "problem": request.problem,
        "remedy": request.remedy or progress.wait.remedy,
        "notes": notes,
        "unready": list(unready(project, now)) if is_restored else [],
    }


def _removed_notes(project: Project, undo_point: str) -> Iterator[str]:
    """Name the folders that the last restore has found removed, if it took this point."""
    last = project_attempts.last(project.name, project.snapshot)
    for name in last.group.without if last and last.group.snapshot == undo_point else ():
        place = wording.place_name(project.name, name, project.snapshot)
        yield f"{place} was gone, so {undo_point} lacks it, and an undo leaves it as it is."


def _spared_notes(project: Project, target: str) -> Iterator[str]:
    """Yield the nodes' notes on the differing files that the restore of a point has spared."""
    point = project.snapshot.get(RestorePoint, project.name, target)
    for claim in point.spec.claims if point else ():
        volume = update_marks.volume_named(project.name, claim.name, project.snapshot.find)
        if volume and PLACED in volume.metadata.annotations:
            yield volume.metadata.annotations[PLACED]


def unready(project: Project, now: float) -> Iterator[answers.Unready]:
    """Yield the services that lack ready pods of the template that they are to run."""
    for workload in updatable(project.snapshot, project.name):
        judge = behaviour_of(KINDS.of(type(workload))).settled or at_rest
        verdict = judge(as_run(workload), project.snapshot, now)
        if project.lacks_ready_pods(workload):
            service = wording.service_of(workload, project.snapshot)
            reason = "its pods are starting" if verdict.state == SETTLED else verdict.reason
            if service and verdict.state != UNSETTLED:
                reason = "its containers are starting"
            elif service and verdict.told:
                reason = " ".join((verdict.told.happened, *verdict.told.log[-1:]))
            yield {
                "workload": _title(workload.key),
                "service": service,
                "reason": reason,
                "failing": verdict.state == UNSETTLED,
            }


def _image_item(image: ImageVersion) -> answers.Image:
    digest = next(iter((*image.digests, *image.ids)), "")
    return {"image": image.image, "version": image.version or "", "digest": digest}


def _title(key: ObjectKey) -> str:
    return f"{key.kind.lower()}/{key.name}"


def _taken_at(point: RestorePoint) -> str:
    return times.epoch_to_wire(times.to_epoch(point.spec.taken_at) if point.spec.taken_at else 0)


def _total(sizes: list[int | None]) -> int | None:
    """Return the sum of the sizes, or None if one is unknown."""
    return None if None in sizes else sum(filter(None, sizes))
