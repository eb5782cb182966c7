"""Where a Job's results go in their claim, and how a pod shows that it copies them."""

from __future__ import annotations

from datetime import datetime
from hashlib import blake2b

from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import Pod, PodStatus
from edgek.api.kinds.pod_state import (
    EVICTED,
    FAILED,
    RUNNING,
    created_at,
    has_running_container,
    is_terminal,
)
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, StrMap, get_condition, set_condition
from edgek.errors import Unavailable
from edgek.util.classes import evolve

# A pod's condition. It is False from the end of its containers until its results have arrived.
COPIED = "edgek.dev/ResultsCopied"
COPYING, WAITING, NO_ROOM = "Copying", "Waiting", "NoRoom"  # its reasons while it is False
# The shortest grace period of a pod with results. With 0, it would be gone before they are sent.
LEAST_GRACE_S = 1


class NoRoom(Unavailable):
    """The disk of the claim has no room for a pod's results."""


def claim_key(pod: Pod) -> ObjectKey:
    assert pod.spec.results is not None
    return ObjectKey("PersistentVolumeClaim", pod.key.namespace, pod.spec.results.claim_name)


def job_folder(job: Job) -> str:
    """Return the Job's folder. Its end sets apart two Jobs of one name and minute."""
    if job.spec.retry is not None and job.spec.retry.folder:
        return job.spec.retry.folder
    mark = blake2b((job.metadata.uid or "").encode(), digest_size=2).hexdigest()
    return f"{job.metadata.name}-{times.from_epoch(created_at(job)):%m%d-%H%M}-{mark}"


def pod_folder(pod: Pod, *, succeeded: bool = True) -> str:
    """Return the pod's folder. One that has failed never takes the place of its index."""
    assert pod.spec.results is not None
    folder = pod.spec.results.folder or ""
    return folder if succeeded else f"{folder.partition('/')[0]}/failed-{pod.metadata.name}"


def pending_copy(pod: Pod) -> Condition | None:
    """Return the condition of a pod that only copies its results, or None for any other pod."""
    found = get_condition(pod.status.conditions, COPIED) if pod.spec.results else None
    return found if found and found.status == "False" and not is_terminal(pod) else None


def is_copying(pod: Pod) -> bool:
    return pending_copy(pod) is not None


def recorded_end(pod: Pod) -> StrMap:
    """Return how a pod that only copies has ended, once that holds even after a power cut."""
    found = pending_copy(pod)
    return found.facts if found else {}


def has_only_results(pod: Pod) -> bool:
    """Return whether the pod has ended for good, and only its results have yet to arrive."""
    return bool(recorded_end(pod)) and not has_running_container(pod)


def is_off_network(pod: Pod) -> bool:
    """Return whether the pod does not use the address in its status, which may be another's now."""
    return is_terminal(pod) or has_only_results(pod)


def is_evicted(pod: Pod) -> bool:
    """Return whether the pod was evicted, and only copies its results."""
    return recorded_end(pod).get("reason") == EVICTED


def before_copy(final: PodStatus, now: datetime) -> PodStatus:
    """Return what stands for a failed pod's `final` status until its results have arrived."""
    facts = {"phase": FAILED, "reason": final.reason or "", "message": final.message or ""}
    copying = Condition(type=COPIED, status="False", reason=COPYING, facts=facts)
    conditions = set_condition(final.conditions, copying, now)
    return evolve(final, phase=RUNNING, reason=None, message=None, conditions=conditions)


def has_unsent(pod: Pod) -> bool:
    """Return whether the pod's host may have results that are not in their claim yet."""
    return pod.spec.results is not None and bool(pod.spec.node_name) and not is_terminal(pod)


def copied_to(pod: Pod) -> str:
    """Return the folder in which the pod's results have arrived, or ""."""
    found = get_condition(pod.status.conditions, COPIED) if pod.spec.results else None
    if found is None or found.status != "True":
        return ""
    return pod_folder(pod, succeeded=found.reason == "Succeeded")
