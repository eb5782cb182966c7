"""Says what a damaged RestorePoint is still good for, and what to do next. The functions are pure.

`edgek status` and `edgek project history` both show these words.
"""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import FROM_OTHER_CLUSTER, RestorePoint
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.storage import losses
from edgek.projects.updates.attempts import group_waits
from edgek.projects.updates.points import damage, timeline
from edgek.projects.updates.points.new_points import taken_at
from edgek.util.classes import evolve


def remaining_use(point: RestorePoint, snapshot: Snapshot) -> str:
    """Return a sentence without its full stop."""
    if _is_way_back(point, snapshot):
        return "It is the way back from the last update, and its other files can still be restored"
    return "A restore uses it only if you choose it, and its other files can still be restored"


def steps(point: RestorePoint, snapshot: Snapshot) -> Steps:
    """Return the steps that end the finding. Other points may share a damaged file."""
    _, project, name = point.key
    if lost := _lost_nodes(project, snapshot):  # No point can be taken or checked.
        first, *others = group_waits.unreachable(lost[0], project, snapshot).steps
        return (evolve(first, condition=f"since host {lost[0]} is unreachable"), *others)
    condition = "if you will not undo the last update" if _is_way_back(point, snapshot) else ""
    delete = edgek("project", "delete-point", project, name)
    remove = Step("give up this one with", delete, condition=condition)
    check = Step("run", edgek("protect", "--check"), condition="to check this and all others again")
    for newer in timeline.not_taken_back(project, snapshot):
        if _replaces(newer, point, snapshot):
            after = f", since the newer {newer.key.name} has no known damage"
            return (evolve(remove, after=after), check)
    take = Step("take a whole point with", edgek("project", "snapshot", project), then=remove)
    return (take, check)


def _is_way_back(point: RestorePoint, snapshot: Snapshot) -> bool:
    before = timeline.before_update(point.key.namespace, snapshot)
    return before is not None and before.key == point.key


def _lost_nodes(project: str, snapshot: Snapshot) -> list[str]:
    """Return the unreachable nodes that have the project's present data."""
    own = snapshot.list(PersistentVolumeClaim, project)
    nodes = {volume.node() for claim in own for volume in claims.volumes_of(claim, snapshot)}
    return sorted(node for node in nodes if node and replicas.is_lost(node, snapshot))


def _replaces(newer: RestorePoint, point: RestorePoint, snapshot: Snapshot) -> bool:
    """Return whether `newer` is a later whole point within reach, which has all that `point` has
    of the present claims, and is not from after an emptying."""
    if taken_at(newer) < taken_at(point) or newer.spec.reason == FROM_OTHER_CLUSTER:
        return False
    if damage.parts(newer, snapshot):
        return False
    parts = {part.uid: part for part in newer.spec.claims}
    for old in point.spec.claims:
        claim = snapshot.get(PersistentVolumeClaim, point.key.namespace, old.name)
        if claim is None or claim.metadata.uid != old.uid:
            continue
        part = parts.get(old.uid)
        if part is None or not set(part.left_out) <= set(old.left_out):
            return False
        is_emptied = any(it.noticed and it.until < taken_at(newer) for it in losses.of(claim))
        if is_emptied or replicas.is_lost(part.node, snapshot):
            return False
    return True
