"""What is left of a Job after its retries. The functions are pure, and sets are bit masks.

`jobs` are those of the Job's namespace. A Job and its retries share one folder, whose name sets
them apart from an earlier Job of the same name. A retry that has been deleted no longer counts.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce
from operator import or_

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.pod import Pod
from edgek.api.results import is_copying, job_folder
from edgek.controllers.jobs import pods as jobpods
from edgek.controllers.jobs.records import JobRecord


def first_name(job: Job) -> str:
    """Return the name of the Job that this one retries, or else its own."""
    return job.spec.retry.of if job.spec.retry else job.metadata.name


def attempts(job: Job, jobs: Iterable[Job]) -> list[Job]:
    """Return the first Job and its retries, as far as they exist. `job` is one of them."""
    name, folder = first_name(job), job_folder(job)
    others = (it for it in jobs if first_name(it) == name and it.key != job.key)
    return [job, *(it for it in others if job_folder(it) == folder)]


def succeeded(job: Job) -> int:
    """Return the indexes that need no retry. A successPolicy may ask for only some of them."""
    record = JobRecord.of(job)
    if record.verdict is not None:
        if record.verdict.succeeded:
            return indexes_of(job.spec)
        if job.spec.completions is None:  # A work queue succeeds or fails as a whole.
            return 0
    return record.succeeded & indexes_of(job.spec)


def failed(job: Job) -> int:
    """Return the indexes that this Job has given up, also those that it never started."""
    record = JobRecord.of(job)
    ended = record.abandoned if record.verdict is None else indexes_of(job.spec)
    return ended & indexes_of(job.spec) & ~succeeded(job)


def still_failed(job: Job, jobs: Iterable[Job]) -> int:
    """Return the Job's failed indexes that no retry has finished. Some may be `unfinished`."""
    return failed(job) & ~_union(map(succeeded, attempts(job, jobs)))


def unfinished(job: Job, jobs: Iterable[Job]) -> int:
    """Return the indexes that the first Job or one of its retries runs, or has yet to run."""
    return _union(indexes_of(it.spec) & ~succeeded(it) & ~failed(it) for it in attempts(job, jobs))


def occupied(job: Job, pods: Iterable[Pod]) -> int:
    """Return the indexes whose pods, which are this Job's, still run or copy."""
    busy = (pod for pod in pods if podstate.is_active(pod) or is_copying(pod))
    slots = _union(1 << jobpods.slot_of(pod) for pod in busy)
    return min(slots, 1) if job.spec.completions is None else slots


def _union(masks: Iterable[int]) -> int:
    return reduce(or_, masks, 0)
