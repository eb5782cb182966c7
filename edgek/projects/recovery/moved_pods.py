"""Says which pods a project's move takes along, and moves those without data. It is pure.

Most pods follow their claim or their changed template. A stray pod has neither, as when it has
replaced one on a dead host, which its template still prefers.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.moves import AddressChange
from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import create, delete
from edgek.controllers.storage import move_checks
from edgek.controllers.workloads import replicaset
from edgek.controllers.workloads.moves import Move
from edgek.errors import Conflict
from edgek.projects.project import Project
from edgek.projects.recovery import addresses, displaced, new_home
from edgek.projects.recovery.move_plan import ClaimsMovePlan
from edgek.util.classes import evolve


def replace_strays(plan: ClaimsMovePlan, snapshot: Snapshot, now: float, me: str) -> list[Write]:
    """Return the writes that replace the stray pods with ones on the target. Raises Conflict."""
    node, pods = plan.change.node, list(_strays(plan, snapshot))
    if pods and (problem := move_checks.why_unschedulable(pods, node, snapshot)):
        raise Conflict(f"cannot move {plan.project}: {problem}")
    writes = list[Write]()
    for old in pods:
        if owner := workload_of(old, snapshot):
            new = replicaset.moved_pod(owner, Move(old, node), {}, snapshot, now, me)
            # Unlike the template, the old pod has what admission has added.
            spec = evolve(old.spec, node_name=node, ephemeral_containers=())
            writes += create(evolve(new, spec=spec)), delete(old)
    return writes


def _strays(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[Pod]:
    """A service that prefers no host counts only in a project without data."""
    node = plan.change.node
    for service in snapshot.list(Deployment, plan.project):
        preferred = new_home.preferred_node(service.template().spec)
        is_due = preferred == node or not (preferred or plan.parts)
        if is_due and (pod := displaced.stray_pod(service, node, snapshot)):
            yield pod


def address_changes(plan: ClaimsMovePlan, snapshot: Snapshot) -> Iterator[AddressChange]:
    """Yield the addresses of the running services that the move changes."""
    project, change = Project(plan.project, snapshot), plan.change
    strays = {pod.key for pod in _strays(plan, snapshot)}
    for workload in project.workloads():
        spec = new_home.template_of(workload).spec
        home = new_home.pinned_node(spec) or new_home.preferred_node(spec)
        used = displaced.claims_in(spec)
        follows = bool(used & plan.leaving()) if used else home in change.former_nodes
        pods = filter(podstate.is_active, project.pods(workload))
        nodes = {pod.spec.node_name for pod in pods if follows or pod.key in strays}
        for old in sorted(filter(None, nodes)):
            yield from addresses.changes(workload, old, change.node, snapshot)
