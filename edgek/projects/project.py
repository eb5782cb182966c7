"""Says what a project consists of."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import Pod
from edgek.api.meta import Object, ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.projects import stopping
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.api.stored.project_record import ProjectRecord
    from edgek.controllers.storage.places import WorkloadPlace

AnyWorkload = Workload | CronJob
_MADE_BY = {"ReplicaSet": "Deployment", "Job": "CronJob"}


@frozen
class Project:
    """A view of one project. Each method reads only the objects that it needs."""

    name: str  # It is also the name of its namespace.
    snapshot: Snapshot

    def workloads(self) -> list[AnyWorkload]:
        """Return the project's workloads and CronJobs, ordered by kind and name."""
        return sorted(_workloads(self.snapshot, self.name, _kinds()), key=lambda w: w.key)

    def stoppable(self) -> list[AnyWorkload]:
        """Return the workloads that stop and start with the whole project."""
        kinds = [WORKLOADS[kind] for kind in stopping.KINDS]
        found = _workloads(self.snapshot, self.name, kinds)
        return [workload for workload in found if not workload.metadata.owner_references]

    def pods(self, workload: AnyWorkload) -> list[Pod]:
        """Return the pods that a workload selects, or those of a CronJob's Jobs."""
        if isinstance(workload, CronJob):
            jobs = self.snapshot.owned(Job, workload.metadata.uid or "")
            return [pod for job in jobs for pod in self.pods(job)]
        selector = workload.selector()
        return list(self.snapshot.list(Pod, self.name, selector)) if selector else []

    def lacks_ready_pods(self, workload: Workload) -> bool:
        """Return whether fewer of a workload's pods are ready or completed than it asks for."""
        pods = filter(podstate.is_active, self.pods(workload))
        serving = [pod for pod in pods if podstate.is_ready(pod) or podstate.is_completed(pod)]
        return len(serving) < workload.desired()

    def places(self) -> list[WorkloadPlace]:
        """Return the places where the project keeps data, also those that no workload uses."""
        from edgek.controllers.storage import places

        return [place for place in places.of(self.snapshot) if place.namespace == self.name]

    def own_files(self) -> ProjectRecord | None:
        """Return the record of the Compose and env files of the last apply, if there is one.

        The record holds secrets, so only an administrator may be shown any part of it.
        """
        from edgek.api.stored import project_record

        return project_record.read(self.snapshot.find(project_record.key_of(self.name)))

    def affected_by_update(self, workload: Workload) -> list[Workload]:
        """Return the workload, the others of its Compose file, and the others of its group.

        Without a policy, an update of a plain manifest leaves the rest of the project alone.
        """
        origin = compose_name(workload)
        group = group_policy(workload, self.snapshot)

        def is_affected(other: Workload) -> bool:
            if other.key == workload.key or (origin and compose_name(other) == origin):
                return True
            return group is not None and group_policy(other, self.snapshot) == group

        return list(filter(is_affected, updatable(self.snapshot, self.name)))


def every_project(snapshot: Snapshot) -> list[Project]:
    """Return the projects that have a workload, ordered by name."""
    names = {workload.key.namespace for workload in _workloads(snapshot, None, _kinds())}
    return [Project(name, snapshot) for name in sorted(names)]


def updatable(snapshot: Snapshot, project: str | None = None) -> Iterator[Workload]:
    """Yield the workloads that can roll out a new template, of one project or of all."""
    return _workloads(snapshot, project, [cls for cls in WORKLOADS.values() if cls.REVISIONED])


def compose_name(obj: Object) -> str:
    """Return the name of the Compose project that made the object, or "" for a plain manifest."""
    return obj.metadata.labels.get(COMPOSE_PROJECT, "")


def group_policy(workload: Workload, snapshot: Snapshot) -> ObjectKey | None:
    """Return the key of the policy that makes the workload update together with others."""
    policy = policy_for(workload, "together", snapshot)
    return policy.key if policy and policy.spec.together else None


def _kinds() -> list[type[AnyWorkload]]:
    """Return the classes of all objects that run pods from a template."""
    return [*WORKLOADS.values(), CronJob]


def _workloads[T: Object](
    snapshot: Snapshot, project: str | None, kinds: Iterable[type[T]]
) -> Iterator[T]:
    """Yield the workloads of these kinds, of one project or of all.

    A Deployment's ReplicaSets, a CronJob's Jobs and whatever is being deleted do not count.
    """
    for cls in kinds:
        for workload in snapshot.list(cls, project):
            owner = workload.metadata.controller_ref()
            is_generated = owner is not None and owner.kind == _MADE_BY.get(workload.KIND)
            if not (is_generated or workload.metadata.deletion_timestamp):
                yield workload
