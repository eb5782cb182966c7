"""What is left of a Job after its retries. The functions are pure, and sets are bit masks.

`jobs` are those of the Job's namespace. A Job and its retries share one folder, whose name sets
them apart from an earlier Job of the same name. A retry that has been deleted no longer counts.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import count
from operator import or_

from attrs import evolve

from edgek.api import indexset
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, JobRetry, indexes_of
from edgek.api.machinery.rules import LABEL_CHARS_MAX
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.api.results import is_copying, job_folder
from edgek.controllers.jobs import pods as jobpods
from edgek.controllers.jobs.records import JobRecord

_NUMBER = re.compile(r".*-retry-([0-9]{1,9})")


def first_name(job: Job) -> str:
    """Return the name of the Job that this one retries, or else its own."""
    return job.spec.retry.of if job.spec.retry else job.metadata.name


def made_again(job: Job) -> str:
    """Say how a Job that was made by hand comes back with other settings once it is deleted."""
    return "repeat the retry" if job.spec.retry else "create or apply it again"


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
    """Return the indexes on which the Job has one of these pods that still runs or copies."""
    own = (p for p in pods if (ref := p.metadata.controller_ref()) and ref.uid == job.metadata.uid)
    busy = (pod for pod in own if podstate.is_active(pod) or is_copying(pod))
    slots = _union(1 << jobpods.slot_of(pod) for pod in busy)
    return min(slots, 1) if job.spec.completions is None else slots


def due(job: Job, jobs: Sequence[Job], pods: Sequence[Pod]) -> int:
    """Return the indexes that a new retry would run. `pods` are those of the namespace."""
    every = attempts(job, jobs)
    left = _union(map(failed, every)) & ~_union(map(succeeded, every))
    return left & ~unfinished(job, jobs) & ~_union(occupied(it, pods) for it in every)


def new_retry(job: Job, jobs: Sequence[Job], indexes: int) -> Job:
    """Return the Job that runs these indexes with the settings of `job`."""
    retry = JobRetry(of=first_name(job), indexes=indexset.to_text(indexes), folder=job_folder(job))
    spec = evolve(
        job.spec,
        retry=retry,
        parallelism=job.spec.parallelism or 1,
        suspend=False,
        selector=None,
        manual_selector=False,
    )
    meta = ObjectMeta(name=_next_name(job, jobs), namespace=job.metadata.namespace)
    return Job(metadata=meta, spec=spec)


def _next_name(job: Job, jobs: Sequence[Job]) -> str:
    """Two people who see the same retries choose the same name, so only one of them makes a Job."""
    first = first_name(job)
    names = (it.metadata.name for it in jobs if it.spec.retry and it.spec.retry.of == first)
    numbers = (int(found[1]) for found in map(_NUMBER.fullmatch, names) if found)
    taken = {it.metadata.name for it in jobs}
    room = LABEL_CHARS_MAX - len(f"-{job.spec.completions}")  # for its pods' host names
    ends = (f"-retry-{number}" for number in count(max(numbers, default=0) + 1))
    free = (first[: room - len(end)].rstrip("-.") + end for end in ends)
    return next(name for name in free if name not in taken)


def _union(masks: Iterable[int]) -> int:
    return reduce(or_, masks, 0)
