"""Tells a cause whose verdict has only its reason."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause, Explanation
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.util.humanize import counted


def for_project(cause: Cause, snapshot: Snapshot) -> Explanation:
    source = snapshot.find(cause.source)
    service = wording.service_of(source, snapshot) if source else ""
    title = _title(cause, service, snapshot)
    happened = f"{title}: {cause.reason}" if title else cause.reason
    return Explanation(happened[:1].upper() + happened[1:], service=service)


def for_manifests(cause: Cause, snapshot: Snapshot) -> Explanation:
    """The reason is in the words of manifests already."""
    told = cause.told or Explanation(f"{cause.source}: {cause.reason}")
    return Explanation(told.happened, told.now or _state(cause, snapshot), told.log)


def _state(cause: Cause, snapshot: Snapshot) -> str:
    """Say what is true now of the object that a person wrote."""
    match snapshot.find(cause.key):
        case Job() as job:
            if job.spec.is_indexed:
                total = indexes_of(job.spec).bit_count()
                return f"{job.status.succeeded or 0} of its {total} indexes have succeeded"
            done = counted(job.status.succeeded or 0, "pod")
            return f"The Job has {done} that succeeded, and {job.status.active or 0} active"
        case Node() if cause.key.name in snapshot.presence.away:
            return "Its pods cannot be reached from here, and it gets no new ones"
        case CronJob() as cron:
            return "The CronJob is suspended" if cron.spec.suspend else "Its schedule goes on"
        case Workload() as workload:
            ready = sum(map(podstate.is_ready, _pods(workload, snapshot)))
            return f"The {workload.KIND} has {counted(ready, 'ready pod')}"
    return ""


def _pods(workload: Workload, snapshot: Snapshot) -> Iterator[Pod]:
    """Yield the pods on hosts that can be reached."""
    pods = Project(workload.key.namespace, snapshot).pods(workload)
    return (pod for pod in pods if pod.spec.node_name not in snapshot.presence.away)


def _title(cause: Cause, service: str, snapshot: Snapshot) -> str:
    _, project, name = cause.source
    match snapshot.find(cause.source):
        case Node():
            return f"Host {name}"
        case BackupSchedule() as schedule:
            return f"The backup to {schedule.spec.repository}"
        case PersistentVolumeClaim():
            return f"{wording.claim_title(project, name, snapshot)} of {project}"
        case VolumeReplica() as replica:
            place = wording.claim_title(project, replica.spec.claim_name, snapshot)
            return f"The replica of {place} of {project}"
    if service:
        return f"Service {service} of {project}"
    return f"Project {project}" if project else ""
