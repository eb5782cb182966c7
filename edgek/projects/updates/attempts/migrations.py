"""Reruns migrations: Jobs that a workload waits for, and that share an image tag with it. Pure.

Its pods run the digest that the workload runs. When a group's update changes that digest, the
leader replaces the Job with a copy, and a rollback does so again. The copy keeps the name and the
spec, so an apply finds it unchanged.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api import records
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, JobStatus
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.api.remedies.advice import command
from edgek.api.stored import digests
from edgek.api.stored.group_record import PHASES, REVERTING
from edgek.api.stored.update_record import as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import controller_of, create, delete, edit
from edgek.projects.updates.attempts import groups

MADE_IN = "edgek.dev/made-in-update"  # on a copy: "NUMBER PHASE" of the attempt
ONE_APPLY_S = 30.0


def is_awaited(job: Job, template: PodTemplateSpec) -> bool:
    """Return whether the template's pods wait for the Job to complete."""
    needs = entries(template.metadata.annotations, DEPENDS_ON)
    names = groups.container_names(job.template().spec)
    return any(other in names and goal == "completed" for _, other, goal in needs)


def shared_tags(job: Job, template: PodTemplateSpec) -> set[str]:
    """Return the tags that the Job has in common with a template that waits for it."""
    both = digests.keys_of(job.template()).keys() & digests.keys_of(template).keys()
    return both if is_awaited(job, template) else set()


def digest_source(job: Job, image: str, snapshot: Snapshot) -> Workload | None:
    """Return the workload whose digest the Job runs: one in an update, or the most updated."""

    def rank(workload: Workload) -> tuple[bool, int]:
        """Order workloads by whether they are being updated, and then by their count of updates."""
        update = update_of(workload)
        return bool(update and update.new), digests.record_of(workload).count

    every = groups.workloads(job.key.namespace, snapshot)
    return max(
        (w for w in every if image in shared_tags(job, as_run(w).template())),
        key=rank,
        default=None,
    )


def established(attempt: groups.Attempt, snapshot: Snapshot) -> Iterator[Job]:
    """Yield the migrations that have already run for the good templates, not those just added.

    One whose tag has moved counts too, because `edgek compose up` creates it anew each time."""
    moved = {job.key for job in outdated(attempt, snapshot)}
    for job in attempt.jobs(snapshot):
        pods = snapshot.owned(Pod, job.metadata.uid or "")
        has_run = job.status.conditions or any(map(groups.has_run, pods))
        is_shared = any(shared_tags(job, part.good) for part in attempt.parts)
        if is_shared and (has_run or MADE_IN in job.metadata.annotations or job.key in moved):
            yield job


def outdated(attempt: groups.Attempt, snapshot: Snapshot) -> Iterator[Job]:
    """Yield the migrations whose digest the attempt changes."""
    for job in (job for job in attempt.jobs(snapshot) if not job.metadata.finalizers):
        for part in attempt.changed():
            record = digests.record_of(part.workload)
            old, new = (digests.run_by(each, record) for each in (part.good, part.new))
            if any(old.get(image) != new.get(image) for image in shared_tags(job, part.new)):
                yield job
                break


def rerun(job: Job, number: int, phase: str) -> tuple[Write, ...]:
    """Return the writes that replace the Job with a copy that has not run."""
    kept = {k: v for k, v in job.metadata.annotations.items() if not k.startswith(records.PREFIX)}
    meta = evolve(
        job.metadata,
        uid=None,
        resource_version=None,
        creation_timestamp=None,
        generation=None,
        annotations={**kept, MADE_IN: f"{number} {phase}"},
    )
    return delete(job), create(evolve(job, metadata=meta, status=JobStatus()))


def came_with(job: Job, workload: Workload | None) -> bool:
    """Return whether the Job was created with the workload, which never ran without it."""
    made = job.metadata.creation_timestamp
    since = workload.metadata.creation_timestamp if workload else None
    if made is None or since is None:
        return False
    is_early = (made - since).total_seconds() < ONE_APPLY_S
    return is_early and MADE_IN not in job.metadata.annotations


def is_rollback_rerun(job: Workload | None) -> bool:
    """Return whether a rollback created the Job."""
    return bool(job and job.metadata.annotations.get(MADE_IN, "").endswith(REVERTING))


def keep_failed_pod(job: Job, policy: str, snapshot: Snapshot) -> tuple[str, tuple[Write, ...]]:
    """Return how the Job's last pod failed, and the writes that keep the pod for its log.

    The policy becomes its owner, so it ends with the project. Without labels nothing selects it."""
    owner = snapshot.get(WorkloadPolicy, job.key.namespace, policy)
    pods = filter(podstate.is_terminal, snapshot.owned(Pod, job.metadata.uid or ""))
    for pod in sorted(pods, key=podstate.ended_at, reverse=True):
        for c in podstate.container_statuses(pod):
            end = c.state.terminated
            if owner and end and end.exit_code:
                refs = (evolve(controller_of(owner), controller=None, block_owner_deletion=None),)
                kept = evolve(pod, metadata=evolve(pod.metadata, labels={}, owner_references=refs))
                logs = command("logs", pod.key, "-c", c.name)
                return f"exit code {end.exit_code} (see `{logs}`)", edit(pod, kept)
    return "", ()


def delete_failed_pods(attempt: groups.Attempt, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the deletions of the pods that `keep_failed_pod` has kept for their logs."""
    if owner := snapshot.get(WorkloadPolicy, attempt.namespace, attempt.group.policy):
        yield from map(delete, snapshot.owned(Pod, owner.metadata.uid or ""))


def is_newer_than_record(job: Job, workload: Workload) -> bool:
    """Return whether this node has the recreated Job, but not yet the update record behind it."""
    number, _, phase = job.metadata.annotations.get(MADE_IN, "").partition(" ")
    update = update_of(workload)
    if not (update and number.isdecimal() and phase in PHASES):
        return False
    return (update.number, update.progress()[1]) < (int(number), PHASES.index(phase))
