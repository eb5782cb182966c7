"""Plans the move of a whole project to another node or folder. The functions are pure.

Its volumes take the steps of `controllers/storage/move.py`, as one move. The commit that switches
them also has the writes of `projects/recovery/new_home.py` and `moved_workloads.py`.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator
from pathlib import PurePosixPath

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.podspec.spec import PodSpec
from edgek.api.stored.point_requests import open_requests
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.claims.space import report_on
from edgek.controllers.storage import move, move_checks
from edgek.controllers.storage.move import Move
from edgek.controllers.storage.places import WorkloadPlace
from edgek.errors import Conflict
from edgek.projects.project import Project, updatable
from edgek.projects.recovery import moved_workloads, new_home
from edgek.projects.recovery.new_home import Change
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.triggers import start_update
from edgek.util.classes import evolve, frozen


@frozen
class ClaimToMove:
    """One claim of the project."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume
    directory: str  # in the new home, for a claim on a folder; or else ""
    why_it_stays: str

    def is_at(self, node: str) -> bool:
        """Return whether its data is where the move would put it."""
        volume = self.volume
        is_in_place = not self.directory or (volume.is_folder() and volume.path() == self.directory)
        return volume.node() == node and is_in_place


@frozen
class ClaimsMovePlan:
    project: str
    change: Change
    parts: tuple[ClaimToMove, ...]  # without those on a file server, which any node reaches

    def moving(self) -> list[ClaimToMove]:
        """Return the parts whose data is copied."""
        return [p for p in self.parts if not p.why_it_stays and not p.is_at(self.change.node)]

    def leaving(self) -> set[str]:
        """Return the names of the claims that go to another node."""
        return {p.claim.key.name for p in self.moving() if p.volume.node() != self.change.node}

    def as_move(self, id_: str, now: float, bytes_per_s: int = 0) -> Move:
        return Move(
            id=id_,
            node=self.change.node,
            volumes=tuple(part.volume.key.name for part in self.moving()),
            bytes_per_s=bytes_per_s,
            asked_at=int(now),
            project=self.project,
            path=self.change.path,
            directories=tuple(part.directory for part in self.moving()),
        )

    def following(self, snapshot: Snapshot) -> list[Write]:
        """Return the writes for all but the volumes. They must precede those of the switch."""
        writes = list(new_home.move_record(self.project, self.change, snapshot))
        for part in self.parts:
            if part.directory and not part.why_it_stays:
                writes += new_home.move_claim(part.claim, self.change)
        writes += moved_workloads.follow(self.project, self.change, self.leaving(), snapshot)
        return writes

    def is_done(self, snapshot: Snapshot) -> bool:
        return not self.moving() and not self.following(snapshot)


def of(project: str, node: str, path: str, snapshot: Snapshot) -> ClaimsMovePlan:
    """Return the plan that moves the project to `node`, into `path` or else its present folder."""
    former_path = new_home.folder_of(project, snapshot)
    path = posixpath.normpath(path) if path else former_path
    change = Change(node=node, former_nodes=frozenset(), path=path, former_path=former_path)
    parts = tuple(_parts(project, change, snapshot))
    former_nodes = _former_nodes(project, parts, snapshot) - {node}
    return ClaimsMovePlan(project, evolve(change, former_nodes=frozenset(former_nodes)), parts)


def host_of(project: str, snapshot: Snapshot) -> str:
    """Return the node of the project's data, or else of its services. It is "" unless it is one."""
    plan = of(project, "", "", snapshot)
    nodes = {part.volume.node() for part in plan.parts} or set(plan.change.former_nodes)
    return nodes.pop() if len(nodes) == 1 else ""


def _parts(project: str, change: Change, snapshot: Snapshot) -> Iterator[ClaimToMove]:
    known = {p.name: p for p in Project(project, snapshot).places() if p.claim is not None}
    for claim in snapshot.list(PersistentVolumeClaim, project):
        volume = claims.volume_of(claim, snapshot)
        is_ephemeral = any(owner.kind == Pod.KIND for owner in claim.metadata.owner_references)
        if volume and volume.node() and not is_ephemeral and not claim.metadata.deletion_timestamp:
            directory = new_home.directory_for(claim, change) if claim.folder() else ""
            why = _why_it_stays(claim, volume, known.get(claim.key.name), snapshot)
            yield ClaimToMove(claim, volume, directory, why)


def _why_it_stays(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    place: WorkloadPlace | None,
    snapshot: Snapshot,
) -> str:
    if folders.is_abandoned(claim, snapshot):
        return "its folder is gone, and nothing mounts it"
    if volume.is_folder() and not claim.folder() and not (place and place.is_data()):
        return "it is a static volume that is not the project's data"
    return folders.why_fixed(volume, snapshot)


def _former_nodes(project: str, parts: tuple[ClaimToMove, ...], snapshot: Snapshot) -> set[str]:
    """Return the nodes on which the project has been. A service that is pinned to any other node
    stays there, unless such pins are all that the project has."""
    specs = [new_home.template_of(each).spec for each in Project(project, snapshot).workloads()]
    nodes = {part.volume.node() for part in parts}
    nodes |= {p.claim.metadata.annotations[pvc.FOLDER_NODE] for p in parts if p.directory}
    nodes |= set(map(new_home.preferred_node, specs))
    return nodes - {""} or set(map(new_home.pinned_node, specs)) - {""}


def moving_volumes(project: str, snapshot: Snapshot) -> list[PersistentVolume]:
    """Return the project's volumes that are being moved with it, or put in place."""
    own = snapshot.list(PersistentVolumeClaim, project)
    bound = (volume for claim in own for volume in claims.volumes_of(claim, snapshot))
    return [volume for volume in bound if pv.WITH_PROJECT in volume.metadata.annotations]


def check_start(plan: ClaimsMovePlan, snapshot: Snapshot, *, has_grants: bool) -> None:
    """Raise Conflict unless the move can begin. Before the target `has_grants`, it is unknown on
    which of its disks the folders will be."""
    node = plan.change.node
    moving = plan.moving()
    for name in (node, *(part.volume.node() for part in moving)):
        if name in snapshot.presence.away or (name != node and not snapshot.get(Node, "", name)):
            hint = f"bring it back, or if it is dead, run `edgek node failover {name}`"
            raise _refusal(plan, f"node {name} is unreachable", "" if name == node else hint)
    check(plan, snapshot)
    for part in moving:
        if pv.MOVE in part.volume.metadata.annotations:
            hint = f"wait for it, or run `edgek volume move --cancel {_name(part)}`"
            raise _refusal(plan, f"the claim {part.claim.key.name} is being moved", hint)
        source = snapshot.get(Node, "", part.volume.node())
        report = report_on(source, part.volume) if source else None
        if report and report.problem:
            raise _refusal(plan, f"the claim {part.claim.key.name} is unusable: {report.problem}")
    in_class = [
        part.volume
        for part in moving
        if not part.directory or (has_grants and not move.staging(part.directory, node, snapshot))
    ]
    problem = move_checks.why_no_room(in_class, node, snapshot) or _why_no_fit(plan, snapshot)
    if problem:
        raise _refusal(plan, problem)


def check(plan: ClaimsMovePlan, snapshot: Snapshot) -> None:
    """Raise Conflict unless the project could be switched to the target now."""
    volumes = [part.volume for part in plan.moving()]
    if problem := move_checks.why_no_storage(volumes, plan.change.node, snapshot):
        raise _refusal(plan, problem)
    if problem := _why_busy(plan.project, snapshot):
        raise _refusal(plan, problem, "try again when that has ended; see `edgek status`")
    for claim in snapshot.list(PersistentVolumeClaim, plan.project):
        if (claim.folder() or claim.is_decided()) and not claims.volume_of(claim, snapshot):
            hint = f"see `edgek why pvc/{claim.key.name} -n {plan.project}`"
            raise _refusal(plan, f"the claim {claim.key.name} has no usable volume", hint)
    for part in (part for part in plan.parts if not part.why_it_stays):
        if problem := move_checks.why_fixed(part.volume, snapshot):
            raise _refusal(plan, f"the claim {part.claim.key.name} {problem}")
    _check_one_source(plan)
    _check_paths(plan, snapshot)


def current(running: Move, snapshot: Snapshot) -> ClaimsMovePlan:
    """Return the plan of a move that is under way. Raises Conflict if it cannot end now."""
    plan = of(running.project, running.node, running.path, snapshot)
    if plan.as_move(running.id, running.asked_at, running.bytes_per_s) != running:
        raise _refusal(plan, "its claims have changed since the move began")
    check(plan, snapshot)
    return plan


def of_failover(
    project: str, node: str, names: Collection[str], snapshot: Snapshot
) -> ClaimsMovePlan | None:
    """Return the plan that puts the replicas of these claims into folders at the paths that they
    had. It is None unless they are all that would move, and those paths are free."""
    plan = of(project, node, "", snapshot)
    try:
        _check_paths(plan, snapshot)
    except Conflict:
        return None
    return plan if {part.claim.key.name for part in plan.moving()} == set(names) else None


def _why_busy(project: str, snapshot: Snapshot) -> str:
    past = history.of(project, snapshot)
    if project_attempts.under_way(project, snapshot) or (past and open_requests(past)):
        return "a snapshot or a restore of it is under way"
    states = (start_update.under_way(each, snapshot) for each in updatable(snapshot, project))
    if project_attempts.open_updates(project, snapshot) or any(states):
        return "an update of it is under way"
    return ""


def _check_one_source(plan: ClaimsMovePlan) -> None:
    """Raise Conflict if the data is on several nodes, since only one can decide the switch."""
    moving = plan.moving()
    sources = [part.volume.node() for part in moving]
    main = max(sorted(sources), key=sources.count, default="")
    if others := [part.volume for part in moving if part.volume.node() != main]:
        together = [volume for volume in others if volume.node() == others[0].node()]
        hint = f"first run `{move_checks.command(together, main)}`"
        raise _refusal(plan, f"its data is on both {main} and {others[0].node()}", hint)


def _check_paths(plan: ClaimsMovePlan, snapshot: Snapshot) -> None:
    change = plan.change
    record = Project(plan.project, snapshot).own_files()
    if change.path and not (change.former_path or (record and record.folder)):
        raise _refusal(plan, "it was not applied from a folder", "name only the node")
    for part in (part for part in plan.moving() if part.directory):
        target = PurePosixPath(change.relocated(part.claim.folder()))
        for other in snapshot.indexed(PersistentVolume, "node", change.node):
            claim = claims.claim_of(other, snapshot) if other.is_folder() else None
            inner, outer = sorted((target, PurePosixPath(other.data_path())), reverse=True)
            if claim and inner.is_relative_to(outer):
                whose = f"the folder of the claim {claim.key.namespace}/{claim.key.name}"
                raise _refusal(plan, f"{target} overlaps {whose}", "name another path")


def _why_no_fit(plan: ClaimsMovePlan, snapshot: Snapshot) -> str:
    """Explain why the target could not run the pods that go there. A service with a host path is
    not checked, because the plan says that it may have to wait."""
    change = plan.change
    leaving = plan.leaving()
    project = Project(plan.project, snapshot)
    pods = list[Pod]()
    for workload in project.workloads():
        spec = new_home.template_of(workload).spec
        is_pinned = new_home.pinned_node(spec) in change.former_nodes
        if not new_home.stranded_paths(workload, change, leaving):
            pods += (
                evolve(pod, spec=_with_placement_of(pod.spec, new_home.moved_spec(spec, change)))
                for pod in filter(podstate.is_active, project.pods(workload))
                if is_pinned or leaving.intersection(pod.claim_names())
            )
    return move_checks.why_unschedulable(pods, change.node, snapshot, with_grants=False)


def _with_placement_of(spec: PodSpec, template: PodSpec) -> PodSpec:
    """Return a pod's spec with the template's affinity and node selector."""
    return evolve(spec, affinity=template.affinity, node_selector=template.node_selector)


def _name(part: ClaimToMove) -> str:
    return f"{part.claim.key.namespace}/{part.claim.key.name}"


def _refusal(plan: ClaimsMovePlan, problem: str, hint: str = "") -> Conflict:
    return Conflict(f"cannot move {plan.project}: {problem}", hint=hint)
