"""A Job's pods: how one is built, whether it has succeeded, and what its failure means.

DisruptionTarget matches a pod that was drained, evicted, preempted or removed by a taint, or whose
host was shut down, lost power or was removed, even if the pod lacks that condition. A power cut
just before a container starts can leave ContainerStatusUnknown, which is an ordinary failure.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api import arguments, results
from edgek.api.container import Container, EnvVar
from edgek.api.indexset import INDEXES_MAX
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import COMPLETION_INDEX, SLOT, UID_LABELS, Job, PodFailurePolicyRule
from edgek.api.meta import ObjectMeta
from edgek.api.pod import ContainerStateTerminated, Pod, PodStatus
from edgek.api.podspec.pinning import pinned
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.partition import lease_slots
from edgek.controllers.runtime.creator_grace import MADE_BY
from edgek.controllers.runtime.disruptions import DISRUPTED, TRACKING
from edgek.controllers.runtime.naming import NAME_CHARS_MAX, child_name
from edgek.controllers.runtime.writes import controller_of, edit, number_in, with_finalizer
from edgek.host.mounts.variables.expansion import literal

FAILURES = "batch.kubernetes.io/job-index-failure-count"  # earlier failures in its slot
INDEX_VARIABLE = "JOB_COMPLETION_INDEX"
_SUFFIX_CHARS = 6  # a dash and a hash


def new_pod(job: Job, slot: int, failures: int, number: int, me: str, snapshot: Snapshot) -> Pod:
    """Build the pod with this serial `number`. A replacement shares its slot's fencing lease."""
    template, stem, uid = job.template(), job.metadata.name, job.metadata.uid or ""
    spec, labels = pinned(template.spec), dict(template.metadata.labels)
    annotations = {
        **template.metadata.annotations,
        SLOT: str(slot),
        FAILURES: str(failures),
        MADE_BY: me,
        lease_slots.SLOT: f"{job.identity()}/{slot}",
    }
    if not job.spec.manual_selector:
        labels |= dict.fromkeys(UID_LABELS, uid)
    if job.spec.is_indexed:
        labels[COMPLETION_INDEX] = annotations[COMPLETION_INDEX] = str(slot)
        spec = evolve(
            spec,
            hostname=f"{stem}-{slot}",
            containers=tuple(_with_index(c, slot) for c in spec.containers),
            init_containers=tuple(_with_index(c, slot) for c in spec.init_containers),
        )
        stem = stem[: NAME_CHARS_MAX - _SUFFIX_CHARS - len(f"-{slot}")] + f"-{slot}"
    if job.spec.each:
        first, *others = spec.containers
        own = map(literal, arguments.split(job.spec.each[slot]))
        spec = evolve(spec, containers=(evolve(first, args=(*first.args, *own)), *others))
    name = child_name(stem, uid, number, me)
    if spec.results is not None:
        folder = f"{results.job_folder(job)}/{slot if job.spec.is_indexed else name}"
        spec = evolve(spec, results=evolve(spec.results, folder=folder))
    meta = ObjectMeta(
        name=name,
        namespace=job.metadata.namespace,
        labels=labels,
        annotations=annotations,
        finalizers=(*template.metadata.finalizers, TRACKING),
        owner_references=(controller_of(job),),
    )
    pod = Pod(metadata=meta, spec=spec, status=PodStatus(phase=podstate.PENDING))
    return lease_slots.marked(pod, snapshot)


def _with_index(container: Container, index: int) -> Container:
    if any(variable.name == INDEX_VARIABLE for variable in container.env):
        return container
    return evolve(container, env=(*container.env, EnvVar(name=INDEX_VARIABLE, value=str(index))))


def slot_of(pod: Pod) -> int:
    return (number_in(pod, SLOT) or 0) % INDEXES_MAX  # users can edit the annotation


def earlier_failures(pod: Pod) -> int:
    return number_in(pod, FAILURES) or 0


def is_tracked(pod: Pod) -> bool:
    """Return whether the pod's result has yet to be recorded."""
    return TRACKING in pod.metadata.finalizers


def release(pod: Pod) -> tuple[Write, ...]:
    """Return the write that allows the pod to be removed."""
    return edit(pod, with_finalizer(pod, TRACKING, present=False))


def is_working(pod: Pod) -> bool:
    """Return whether the pod holds its slot. One whose work has succeeded does until its results
    have arrived, even if it is deleted. One that was evicted does not wait for them."""
    if not results.is_copying(pod):
        return podstate.is_active(pod)
    if not podstate.is_deleting(pod):
        return not results.is_evicted(pod)
    has_failed = results.recorded_end(pod).get("phase") == podstate.FAILED
    return not has_failed and bool(pod.metadata.deletion_grace_period_seconds)


def has_stopped(pod: Pod) -> bool:
    """A node reports that a deleted pod has stopped by ending its grace period."""
    ended = podstate.is_deleting(pod) and not pod.metadata.deletion_grace_period_seconds
    return ended or podstate.is_terminal(pod) or results.is_copying(pod)


def has_succeeded(pod: Pod) -> bool:
    """A pod whose results were discarded has not."""
    return has_worked(pod) and (pod.spec.results is None or bool(results.copied_to(pod)))


def has_worked(pod: Pod) -> bool:
    """A clean exit is no success if a partition or the host's shutdown asked for it."""
    ends = [status.state.terminated for status in pod.status.container_statuses]
    if any(end is not None and end.reason == podstate.CUT_OFF for end in ends):
        return False
    if podstate.is_terminal(pod):
        return pod.status.phase == podstate.SUCCEEDED
    return has_stopped(pod) and bool(ends) and all(end and not end.exit_code for end in ends)


def failure_action(job: Job, pod: Pod) -> tuple[str, str]:
    """Return the action of the first podFailurePolicy rule that matches, and an explanation."""
    policy = job.spec.pod_failure_policy
    for n, rule in enumerate(policy.rules if policy is not None else ()):
        if cause := _match(rule, pod):
            return rule.action, f"{cause}, which matches the {rule.action} rule at index {n}"
    return "Count", ""


def _match(rule: PodFailurePolicyRule, pod: Pod) -> str:
    name, codes = pod.metadata.name, rule.on_exit_codes
    if codes is not None:
        for container, end in _ends(pod).items():
            matches = (end.exit_code in codes.values) == (codes.operator == "In")
            if end.exit_code and matches and codes.container_name in (None, container):
                return f"Container {container} of pod {name} exited with code {end.exit_code}"
    conditions = {(c.type, c.status) for c in pod.status.conditions}
    if _was_disrupted(pod):
        conditions.add(("DisruptionTarget", "True"))
    found = (p for p in rule.on_pod_conditions if (p.type, p.status) in conditions)
    return next((f"Pod {name} has the condition {pattern.type}" for pattern in found), "")


def _was_disrupted(pod: Pod) -> bool:
    interrupted = any(end.reason == podstate.CUT_OFF for end in _ends(pod).values())
    return interrupted or DISRUPTED in pod.metadata.annotations


def _ends(pod: Pod) -> dict[str, ContainerStateTerminated]:
    statuses = podstate.container_statuses(pod)
    return {c.name: c.state.terminated for c in statuses if c.state.terminated is not None}
