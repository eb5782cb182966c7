"""What a failed Job still asks for after its retries, and of whom. The functions are pure."""

from __future__ import annotations

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import ConfigMap
from edgek.api.kinds.job import Job, order_in
from edgek.api.kinds.pod_state import created_at
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command
from edgek.api.results import job_folder
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, is_record
from edgek.controllers.jobs import retries
from edgek.projects import wording


def is_made_by_hand(job: Job, snapshot: Snapshot) -> bool:
    """Return False for the Job of a CronJob, a Compose project, the manifests folder or git."""
    if job.metadata.owner_references or wording.is_of_compose(job):
        return False
    records = (it for it in snapshot.list(ConfigMap, RECORDS_NAMESPACE) if is_record(it.key))
    return not any(f"\t{job.metadata.uid}\t" in it.data.get("objects", "") for it in records)


def taken_over(job: Job, snapshot: Snapshot) -> str:
    """Say how retries have dealt with all that the Job has left. Return "" if they have not."""
    if not retries.failed(job):
        return ""
    jobs = snapshot.list(Job, job.key.namespace)
    left = retries.still_failed(job, jobs)
    if not left:
        return "a retry has finished what was left"
    return "" if left & ~retries.unfinished(job, jobs) else "a retry runs what is left"


def topic_of(job: Job, snapshot: Snapshot) -> str:
    """A Job and its failed retries are one cause."""
    is_alone = len(retries.attempts(job, snapshot.list(Job, job.key.namespace))) == 1
    return "" if is_alone else f"retries {job_folder(job)}"


def retry_command(job: Job, snapshot: Snapshot) -> Command:
    """Return the command that runs what a failed Job has left, or none if no retry is due."""
    is_managed = job.metadata.owner_references or wording.is_of_compose(job)
    if is_managed or not retries.failed(job) or taken_over(job, snapshot):
        return Command()
    if levels.common(snapshot.list(Member), "") < levels.KIND_FIELDS["Job"]["spec.retry"]:
        return Command()
    attempts = retries.attempts(job, snapshot.list(Job, job.key.namespace))
    # A retry takes the settings of the Job that it names, and the newest has the corrections.
    newest = max(attempts, key=lambda it: (created_at(it), order_in(it.metadata.annotations)))
    return command("retry", newest.key)
