"""Counts a Job's indexes, for `why`, `--follow` and the dashboard. The functions are pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from edgek.api import results
from edgek.api.answers.jobs import JobProgress
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.pod import Pod
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.jobs import job as controller
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.jobs.records import JobRecord
from edgek.status.explain import failed_indexes, failed_jobs


def of(job: Job, snapshot: Snapshot) -> JobProgress:
    progress = counted(job, controller.pods_of(job, snapshot), absences(snapshot))
    if progress["failure"]:
        progress["retry"] = failed_jobs.retry_command(job, snapshot).argv()
    return progress


def absences(snapshot: Snapshot) -> dict[str, str]:
    """Return a sentence for each host that does not answer."""
    off, away = part_time.absent(snapshot), snapshot.presence.away
    return {host: f"{host} is {'off' if host in off else 'unreachable'}" for host in away}


def counted(job: Job, pods: Sequence[Pod], absent: Mapping[str, str]) -> JobProgress:
    """Return all that follows from the Job, its own pods and the `absences`."""
    record, spec = JobRecord.of(job), job.spec
    is_work_queue = spec.completions is None
    total = job.desired() if is_work_queue else indexes_of(spec).bit_count()
    succeeded = record.succeeded if is_work_queue else record.succeeded & indexes_of(spec)
    groups = failed_indexes.groups_of(job, pods)
    failed = sum(group.indexes for group in groups) & ~succeeded
    ended = succeeded | failed
    active = [pod for pod in pods if podstate.is_active(pod) and not ended >> slot_of(pod) & 1]
    present = [pod for pod in active if pod.spec.node_name not in absent]
    bound = {slot_of(pod): pod for pod in present if _is_on_a_host(pod)}.values()
    held = set(map(slot_of, present))
    away = {slot_of(pod): pod.spec.node_name or "" for pod in active if slot_of(pod) not in held}
    waiting = {slot for slot in record.failures if not ended >> slot & 1} - held - away.keys()
    copying = sum(map(results.is_copying, bound))
    running = [p for p in bound if p.status.phase == podstate.RUNNING and not results.is_copying(p)]
    left = max(0, total - ended.bit_count() - len(bound))
    delayed = 0 if spec.suspend else min(len(waiting), max(0, left - len(away)))
    verdict, declared = record.verdict, spec.template.spec.results
    ends = (c.type for c in job.status.conditions if c.type in ("Complete", "Failed"))
    progress: JobProgress = {
        "uid": job.metadata.uid or "",
        "end": next(ends, ""),
        "failure": verdict.message if verdict and not verdict.succeeded else "",
        "total": total,
        "succeeded": succeeded.bit_count(),
        "running": len(running),
        "starting": len(bound) - len(running) - copying,
        "copying": copying,
        "queued": 0 if verdict else max(0, left - len(away) - delayed),
        "delayed": 0 if verdict else delayed,
        "away": 0 if verdict else len(away),
        "failed": failed.bit_count(),
        "unfinished": left if verdict else 0,
        "hosts": sorted({pod.spec.node_name or "" for pod in running}),
        "absences": [absent[host] for host in sorted(set(away.values()))],
        "lastTry": failed_indexes.last_try(job, pods, waiting) if delayed and not verdict else "",
        "failedIndexes": failed_indexes.named(failed) if spec.is_indexed and failed else "",
        "causes": list(failed_indexes.lines(job, groups)) if spec.is_indexed else [],
        "results": None,
        "retry": [],
    }
    if declared:
        progress["results"] = {"claim": declared.claim_name, "folder": results.job_folder(job)}
    return progress


def _is_on_a_host(pod: Pod) -> bool:
    """A client knows of an unreachable host only from its pods' condition."""
    if not pod.spec.node_name:
        return False
    ready = podstate.ready_condition(pod)
    return ready is None or ready.status != "Unknown"
