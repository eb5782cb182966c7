"""Counts a Job's indexes, for `why`, `--follow` and the dashboard. The functions are pure."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api import results
from edgek.api.answers.jobs import JobProgress
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.jobs import job as controller
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.jobs.records import JobRecord
from edgek.status.explain import failed_indexes, failed_jobs


def of(job: Job, snapshot: Snapshot) -> JobProgress:
    progress = counted(job, controller.pods_of(job, snapshot))
    if progress["failure"]:
        progress["retry"] = failed_jobs.retry_command(job, snapshot).argv()
    return progress


def counted(job: Job, pods: Sequence[Pod]) -> JobProgress:
    """Return all that follows from the Job and its own pods."""
    record, spec = JobRecord.of(job), job.spec
    is_work_queue = spec.completions is None
    total = job.desired() if is_work_queue else indexes_of(spec).bit_count()
    succeeded = record.succeeded if is_work_queue else record.succeeded & indexes_of(spec)
    groups = failed_indexes.groups_of(job, pods)
    failed = sum(group.indexes for group in groups) & ~succeeded
    ended = succeeded | failed
    holders = {slot_of(pod): pod for pod in pods if _is_on_a_host(pod)}
    bound = [pod for slot, pod in holders.items() if not ended >> slot & 1]
    copying = sum(map(results.is_copying, bound))
    running = [p for p in bound if p.status.phase == podstate.RUNNING and not results.is_copying(p)]
    left = max(0, total - ended.bit_count() - len(bound))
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
        "queued": 0 if verdict else left,
        "failed": failed.bit_count(),
        "unfinished": left if verdict else 0,
        "hosts": sorted({pod.spec.node_name or "" for pod in running}),
        "failedIndexes": failed_indexes.named(failed) if spec.is_indexed and failed else "",
        "causes": list(failed_indexes.lines(job, groups)) if spec.is_indexed else [],
        "results": None,
        "retry": [],
    }
    if declared:
        progress["results"] = {"claim": declared.claim_name, "folder": results.job_folder(job)}
    return progress


def _is_on_a_host(pod: Pod) -> bool:
    """The index of a pod on an unreachable host counts as queued."""
    if not (podstate.is_active(pod) and pod.spec.node_name):
        return False
    ready = podstate.ready_condition(pod)
    return ready is None or ready.status != "Unknown"
