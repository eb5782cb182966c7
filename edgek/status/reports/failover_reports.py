"""Says what `edgek node failover` would do with each project, and how far it is. It is pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.api.answers.moves import AddressChange
from edgek.api.cluster import Member
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.gitsource import GitSource
from edgek.api.kinds.persistentvolume import FROM_COPY, INTO_FOLDER, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.kinds.restorepoint import RestorePoint, WorkloadVersion
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.machinery import times
from edgek.api.meta import Object
from edgek.api.podspec.devices import is_device
from edgek.api.stored import failovers
from edgek.api.stored.failovers import Order
from edgek.api.stored.home import HOME
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders, replicas
from edgek.controllers.storage import move, places, promotion, replica_points, rewinds
from edgek.projects import wording
from edgek.projects.project import AnyWorkload, Project
from edgek.projects.recovery import addresses, displaced, failover, new_home
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.records import versions
from edgek.status.reports import project_reports

_LED: tuple[type[Object], ...] = (BackupSchedule, CronJob, GitSource, Certificate)


def planned(
    lost: str, snapshot: Snapshot, now: float, keep: Collection[str] = ()
) -> Iterator[tuple[str, Order]]:
    """Yield the node and the order for each project that has copies of its claims on `lost`.

    `keep` has the claims, as NAMESPACE/NAME, that are to stay where they are."""
    for name in project_reports.names(snapshot):
        point = replica_points.best(name, snapshot, source=lost)
        if point is None or not point.is_usable:
            continue
        there = _volumes_on(lost, name, snapshot)
        parts = [p for p in point.parts if p.claim in there and f"{name}/{p.claim}" not in keep]
        if parts:
            order = Order(
                lost=lost,
                project=name,
                volumes={part.claim: there[part.claim].key.name for part in parts},
                at=now,
                taken_at=min(part.time for part in parts),
                is_final=all(promotion.is_final(p.replica, p.copy, snapshot) for p in parts),
            )
            yield point.node, order


def recorded(lost: str, snapshot: Snapshot) -> Iterator[tuple[str, Order]]:
    """Yield the node and the order for each project of `lost` that a person has asked for."""
    for member in snapshot.list(Member):
        yield from ((member.key.name, o) for o in failovers.orders_of(member) if o.lost == lost)


def document(lost: str, items: Sequence[ProjectFailover], snapshot: Snapshot) -> Failover:
    """Return the answer with these projects, and with those that only wait for the node."""
    listed = {item["project"] for item in items}
    others = (name for name in project_reports.names(snapshot) if name not in listed)
    staying = (_item(Project(name, snapshot), lost, ()) for name in others)
    led = (obj for cls in _LED for obj in snapshot.list(cls))
    return {
        "node": lost,
        "switchedOff": lost in snapshot.presence.off,
        "takesOver": [_title(obj) for obj in led if obj.metadata.annotations.get(HOME) == lost],
        "projects": sorted(
            (*items, *(item for item in staying if item["lines"])), key=lambda i: i["project"]
        ),
        "addresses": list(_address_changes(lost, items, snapshot)),
        "routesAt": _route_addresses(lost, snapshot),
        "displaced": displaced.projects(lost, snapshot),
        "hasReturned": displaced.has_returned(lost, snapshot),
    }


def _route_addresses(lost: str, snapshot: Snapshot) -> list[str]:
    """Return the addresses of the hosts that still serve the routes, if there are any routes."""
    if not any(snapshot.list(cls) for cls in project_reports.ROUTES):
        return []
    hosts = {member.key.name for member in snapshot.list(Member) if not member.spec.witness}
    live = hosts - {lost, *snapshot.presence.away}
    return [addresses.address_of(name, snapshot) for name in sorted(live)]


def _address_changes(
    lost: str, items: Sequence[ProjectFailover], snapshot: Snapshot
) -> Iterator[AddressChange]:
    """Yield the changes for the services that follow their data, and for those without any."""
    going = {item["project"]: item for item in items if item["state"] != "Stays"}
    for name in project_reports.names(snapshot):
        project, item = Project(name, snapshot), going.get(name)
        taken = {claim["name"] for claim in item["claims"]} if item else set()
        waiting = {workload.key for workload, _ in _waiting(project, lost, taken)}
        for workload in (each for each in project.workloads() if each.key not in waiting):
            spec = new_home.template_of(workload).spec
            home = new_home.pinned_node(spec) or new_home.preferred_node(spec)
            used = displaced.claims_in(spec)
            if item and (used & taken or (home == lost and not used)):
                yield from addresses.changes(workload, lost, item["node"], snapshot)
            elif home == lost and not used:
                pods = filter(podstate.is_active, project.pods(workload))
                nodes = {pod.spec.node_name or "" for pod in pods} - {lost}
                yield from addresses.changes(workload, lost, max(nodes, default=""), snapshot)


def claim_nodes(snapshot: Snapshot) -> dict[str, str]:
    """Return the node of each claim's volume, by NAMESPACE/NAME."""
    every = snapshot.list(PersistentVolumeClaim)
    volumes = ((claim.key, claims.volume_of(claim, snapshot)) for claim in every)
    return {f"{key.namespace}/{key.name}": volume.node() for key, volume in volumes if volume}


def plan_item(
    node: str, order: Order, ran: Sequence[WorkloadVersion], snapshot: Snapshot
) -> ProjectFailover:
    """Describe an order that is not recorded yet. `ran` has the versions of its copies."""
    item = _order_item(node, order, snapshot)
    lines = [*_version_lines(order, ran, snapshot), *_cautions(order, snapshot), *item["lines"]]
    lines += _point_lines(order, snapshot)
    point = replica_points.best(order.project, snapshot, source=order.lost)
    parts = (part for part in (point.parts if point else ()) if part.claim in order.volumes)
    return {
        **item,
        "state": "Stays" if order.problem else "Planned",
        "lines": lines,
        "sizeBytes": sum(part.copy.size_bytes for part in parts),
        "hasLaterBackup": _has_later_backup(order, snapshot),
    }


def _has_later_backup(order: Order, snapshot: Snapshot) -> bool:
    """Return whether a schedule that saves the order's claims has run after their copies were made.
    Only its repository knows when that run has saved this project."""
    own = places.of(snapshot, namespace=order.project)
    names = {name for place in own if place.name in order.volumes for name in place.schedules}
    runs = (
        s.status.last_success_time for s in snapshot.list(BackupSchedule) if s.key.name in names
    )
    return not order.is_final and any(run and times.to_epoch(run) > order.taken_at for run in runs)


def progress_item(node: str, order: Order, snapshot: Snapshot, now: float) -> ProjectFailover:
    """Describe how far a recorded order is."""
    item = _order_item(node, order, snapshot)
    project = Project(order.project, snapshot)
    if not order.is_done:
        if replicas.is_lost(node, snapshot):
            return {**item, "problem": f"node {node}, which has its copies, is unreachable"}
        left = _volumes_on(order.lost, order.project, snapshot).keys() & order.volumes.keys()
        is_tried = left and replicas.is_lost(order.lost, snapshot) and not order.problem
        return {**item, "state": "Switching" if is_tried else "Stays"}
    here = _volumes_on(node, order.project, snapshot)
    waiting = {
        f"{w.KIND.lower()}/{w.key.name}" for w, _ in _waiting(project, order.lost, order.volumes)
    }
    unready = [u for u in project_reports.unready(project, now) if u["workload"] not in waiting]
    for name, volume in here.items():
        doing, is_stalled = move.state(volume, snapshot)
        if is_stalled:
            unready.append({"workload": f"pvc/{name}", "reason": doing, "failing": True})
    is_arriving = any(FROM_COPY in volume.metadata.annotations for volume in here.values())
    has_left = any(c["folder"] for c in item["claims"]) and not any(
        volume.is_folder() or INTO_FOLDER in volume.metadata.annotations for volume in here.values()
    )
    return {
        **item,
        "state": "Starting" if unready or is_arriving or not order.has_followed else "Done",
        "unready": unready,
        "command": f"edgek project move {order.project} {node}" if has_left else item["command"],
    }


def _order_item(node: str, order: Order, snapshot: Snapshot) -> ProjectFailover:
    """Return what the plan and the progress of an order have in common."""
    project = Project(order.project, snapshot)
    taken = (place for place in project.places() if place.name in order.volumes)
    return {
        **_item(project, order.lost, order.volumes),
        "node": node,
        "takenAt": times.epoch_to_wire(order.taken_at),
        "final": order.is_final,
        "problem": order.problem,
        "claims": [
            {
                "name": place.name,
                "folder": _folder(place),
                "readOnly": failover.is_only_read(place, snapshot),
                "returns": _has_had_folder(place, node, snapshot),
            }
            for place in taken
        ],
    }


def _has_had_folder(place: places.WorkloadPlace, node: str, snapshot: Snapshot) -> bool:
    """Return whether the claim has left a stale folder at its path on the node."""
    left = folders.stale(place.claim, snapshot) if place.claim else ()
    return any((old.node(), old.data_path()) == (node, _folder(place)) for old in left)


def _folder(place: places.WorkloadPlace) -> str:
    """Return the path that a project's folder or file has or had on its host, or ""."""
    if not place.is_of_project():
        return ""
    return place.stale[-1].data_path() if place.stale and place.kind == places.CLAIM else place.path


def _item(project: Project, lost: str, taken: Collection[str]) -> ProjectFailover:
    """Return the item of a project that stays, with what cannot follow the claims `taken`."""
    left = [p for p in project.places() if p.node == lost and p.name not in taken]
    left = [place for place in left if place.kind != places.IMAGE]
    lines = [f"{place.title()} cannot follow: {_why_left(place)}" for place in left]
    for workload, need in _waiting(project, lost, taken):
        lines.append(f"{wording.title(workload, project.snapshot)} has to wait: {need}")
    has_backup = not taken and any(place.claim and place.schedules for place in left)
    return {
        "project": project.name,
        "state": "Stays",
        "node": "",
        "takenAt": None,
        "final": False,
        "claims": [],
        "lines": lines,
        "problem": "",
        "unready": [],
        "command": f"edgek project restore {project.name} --at now" if has_backup else "",
    }


def _why_left(place: places.WorkloadPlace) -> str:
    if place.claim is None:
        return "edgek keeps no replica of it"
    if place.replicated_at is None:
        return "it has no replica on a reachable host"
    return f"its replica is not taken; see `edgek volume recover {place.namespace}/{place.name}`"


def _waiting(
    project: Project, lost: str, taken: Collection[str]
) -> Iterator[tuple[AnyWorkload, str]]:
    """Yield each workload that cannot run without the node, with the reason."""
    staying = _volumes_on(lost, project.name, project.snapshot).keys() - set(taken)
    for workload in project.workloads():
        if isinstance(workload, DaemonSet | CronJob):
            continue
        spec = workload.template().spec
        pods = [p for p in project.pods(workload) if p.spec.node_name == lost]
        pods = list(filter(podstate.is_active, pods))
        used = {name for pod in pods for name in pod.claim_names()}
        sources = (volume.persistent_volume_claim for volume in spec.volumes)
        used.update(source.claim_name for source in sources if source)
        paths = [v.host_path.path for v in spec.volumes if v.host_path]
        paths = [path for path in paths if not places.is_system(path) or is_device(path)]
        is_tied = new_home.pinned_node(spec) == lost
        marks = workload.metadata.annotations
        if used & staying:
            yield workload, f"it needs the claim {min(used & staying)}"
        elif paths and (is_tied or not used.isdisjoint(taken) or RESTORED_WITHOUT in marks):
            yield workload, f"it needs {', '.join(paths)}"
        elif is_tied and (staying or not taken):
            yield workload, f"it is tied to {lost}"
        elif isinstance(workload, StatefulSet) and pods and used.isdisjoint(taken):
            yield workload, f"its pod {pods[0].key.name} stays bound to {lost}"


def _version_lines(
    order: Order, ran: Sequence[WorkloadVersion], snapshot: Snapshot
) -> Iterator[str]:
    """Say which update the failover ends, and which images come back."""
    if project_attempts.open_updates(order.project, snapshot):
        yield "its open update is given up"
    present = versions.present(order.project, snapshot)
    for key, older in failover.older_versions(order.project, order.volumes, ran, snapshot).items():
        names = ", ".join(image.image for image in older.images)
        is_same_tag = names == ", ".join(image.image for image in present[key].images)
        what = f"the earlier image of {names}" if is_same_tag else names
        yield f"{key.name} goes back to {what}, which ran on this data"


def _cautions(order: Order, snapshot: Snapshot) -> Iterator[str]:
    """Say if the copies are of different instants, or older than a restore."""
    point = replica_points.best(order.project, snapshot, source=order.lost)
    if point is None:
        return
    if not point.is_one_instant:
        yield "its copies are not of one instant"
    volumes = _volumes_on(order.lost, order.project, snapshot)
    parts = (part for part in point.parts if part.claim in order.volumes)
    if any(rewinds.why_outdated(volumes[part.claim], part.copy.epoch) for part in parts):
        yield "its copies were made before its last restore, which is therefore undone"


def _point_lines(order: Order, snapshot: Snapshot) -> Iterator[str]:
    """Say how many of the project's restore points the lost node has."""
    points = snapshot.list(RestorePoint, order.project)
    if count := sum(any(claim.node == order.lost for claim in p.spec.claims) for p in points):
        what = "its restore point stays" if count == 1 else f"its {count} restore points stay"
        yield f"{what} on {order.lost}, and cannot be used until the project has moved back"


def _volumes_on(node: str, namespace: str, snapshot: Snapshot) -> dict[str, PersistentVolume]:
    """Return the volumes that the namespace's claims have on the node, by claim."""
    own = snapshot.list(PersistentVolumeClaim, namespace)
    kept = (claim for claim in own if claim.metadata.deletion_timestamp is None)
    volumes = {claim.key.name: claims.volume_of(claim, snapshot) for claim in kept}
    return {name: volume for name, volume in volumes.items() if volume and volume.node() == node}


def _title(obj: Object) -> str:
    return f"{obj.KIND} {'/'.join(filter(None, obj.key[1:]))}"
