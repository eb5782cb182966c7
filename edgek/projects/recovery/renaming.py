"""Points a project at the new path of its folder on the same node, without a copy. It is pure.

The volumes stay the same objects, so they keep their snapshots, replicas and backups. Root renames
the folder beforehand (`host/install/project_rename.py`), unless its owner already has.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import emptied, switch
from edgek.errors import Conflict
from edgek.projects.project import every_project
from edgek.projects.recovery import move_plan, moved_workloads, new_home
from edgek.projects.recovery.move_plan import ClaimsMovePlan, ClaimToMove
from edgek.util.classes import evolve


def is_possible(plan: ClaimsMovePlan, snapshot: Snapshot) -> bool:
    """Return whether the move changes nothing but the path of the project's folder."""
    change = plan.change
    outer, inner = sorted(map(PurePosixPath, (change.path, change.former_path)))
    if change.former_nodes or not change.former_path or inner.is_relative_to(outer):
        return False
    if move_plan.moving_volumes(plan.project, snapshot):
        return False
    here = snapshot.indexed(PersistentVolume, "node", change.node)
    if any(_is_in(volume.path(), change.path) for volume in here):
        return False  # Those are another project's files, or stale ones of this project.
    return all(p.volume.data_path() == p.claim.folder() for p in plan.parts if p.directory)


def parts_inside(plan: ClaimsMovePlan) -> list[ClaimToMove]:
    """Return the claims whose data is in the project's folder."""
    former_path = plan.change.former_path
    return [p for p in plan.parts if p.directory and _is_in(p.volume.path(), former_path)]


def folders_with_files(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[str]:
    """Yield the data folders that had files when they were last saved, except for inboxes."""
    points = [point.spec for point in snapshot.list(RestorePoint, plan.project)]
    for claim in (part.claim for part in parts_inside(plan)):
        copies = (each.status.copy for each in replicas.replicas_of(claim.key, snapshot))
        sizes = {copy.time: copy.size_bytes for copy in copies if copy}
        for point in points:
            own = (each for each in point.claims if each.uid == claim.metadata.uid)
            if point.taken_at:
                sizes[point.taken_at] = sum(each.size_bytes or 0 for each in own)
        if sizes and sizes[max(sizes)] and not emptied.is_inbox(claim):
            yield claim.folder()


def other_user(plan: ClaimsMovePlan, snapshot: Snapshot) -> str:
    """Name something that would lose its files if the folder were renamed, or return ""."""
    node, folder = plan.change.node, plan.change.former_path
    own = {part.volume.key for part in parts_inside(plan)}
    for volume in snapshot.indexed(PersistentVolume, "node", node):
        is_inside = volume.key not in own and _is_in(volume.path(), folder)
        if is_inside and (claim := claims.claim_of(volume, snapshot)):
            return f"the volume {claim.key.name} of {claim.key.namespace}"
    for project in (each for each in every_project(snapshot) if each.name != plan.project):
        specs = (new_home.template_of(workload).spec for workload in project.workloads())
        paths = [v.host_path.path for spec in specs for v in spec.volumes if v.host_path]
        paths.append(new_home.folder_of(project.name, snapshot))
        if any(_is_in(path, folder) for path in paths):
            return f"the project {project.name}"
    return ""


def check(plan: ClaimsMovePlan, snapshot: Snapshot) -> None:
    """Raise Conflict unless the path can change now."""
    if not is_possible(plan, snapshot):
        message = f"cannot move {plan.project}: its data would have to be copied"
        raise Conflict(message, hint="run the command again")
    move_plan.check(plan, snapshot)
    for part in parts_inside(plan):
        _refuse_busy(part)


def _refuse_busy(part: ClaimToMove) -> None:
    if part.volume.metadata.annotations.keys() & {pv.MOVE, pv.HOLD, pv.FROM_COPY, pv.PLACING}:
        message = f"cannot move {part.claim.key.namespace}: {part.claim.folder()} is being copied"
        raise Conflict(message, hint="try again when that has ended; see `edgek status`")


def follow_link(key: ObjectKey, target: str, snapshot: Snapshot, now: float) -> list[Write]:
    """Return the commit that points a claim at the target of the link which has replaced its
    folder. Raises Conflict."""
    claim = snapshot.get(pvc.PersistentVolumeClaim, key.namespace, key.name)
    volume = claims.volume_of(claim, snapshot) if claim else None
    if not (claim and volume and volume.is_folder() and volume.path() == claim.folder()):
        raise Conflict(f"the data of {key.name} is not in its folder", hint="see `edgek data`")
    for other in snapshot.indexed(PersistentVolume, "node", volume.node()):
        if other.key != volume.key and _is_in(other.path(), target):
            hint = "move the data into a folder of its own"
            raise Conflict(f"{target} holds the volume {other.key.name}", hint=hint)
    part = ClaimToMove(claim, volume, target, "")
    _refuse_busy(part)
    return [*_repoint(part, {pvc.FOLDER: target, pvc.LINKED: "true"}, snapshot, now, is_found=True)]


def writes(
    plan: ClaimsMovePlan, snapshot: Snapshot, now: float, *, is_found: bool
) -> Iterator[Write]:
    """Yield the one commit. A folder that `is_found` at the new path may be an older copy. So it
    begins an epoch, and each replica puts its previous copy into the trash until a dismissal."""
    change = evolve(plan.change, takes_all_files=True)
    yield from new_home.move_record(plan.project, change, snapshot)
    for part in parts_inside(plan):
        marks = new_home.folder_marks(part.claim, change.node, part.directory)
        yield from _repoint(part, marks, snapshot, now, is_found=is_found)
    yield from moved_workloads.follow(plan.project, change, (), snapshot)
    for point in snapshot.list(RestorePoint, plan.project):
        yield from moved_workloads.move_point(point, change)


def _repoint(
    part: ClaimToMove,
    marks: dict[str, str | None],
    snapshot: Snapshot,
    now: float,
    *,
    is_found: bool,
) -> Iterator[Write]:
    """Yield the writes that give a volume its new path, and its claim these annotations."""
    claim, volume = part.claim, part.volume
    moved = with_annotations(_at(volume, part.directory), {pv.GRANT_AT: None})
    if is_found:
        epoch = switch.next_epoch(volume, snapshot)
        moved = with_annotations(moved, {pv.EPOCH: str(epoch), pv.FOUND_AT: str(int(now))})
        marks = marks | switch.epoch_marks(claim, epoch)
    yield from edit(volume, moved, expected=True)
    yield from edit(claim, with_annotations(claim, marks))


def _at(volume: PersistentVolume, path: str) -> PersistentVolume:
    spec = volume.spec
    host_path = spec.host_path and evolve(spec.host_path, path=path)
    local = spec.local and evolve(spec.local, path=path)
    return evolve(volume, spec=evolve(spec, host_path=host_path, local=local))


def _is_in(path: str, top: str) -> bool:
    return PurePosixPath(path).is_relative_to(top)
