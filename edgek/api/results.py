"""Where a Job's results go in their claim, and how a pod shows that it copies them."""

from __future__ import annotations

from hashlib import blake2b

from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import Pod
from edgek.api.kinds.pod_state import created_at, is_terminal
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, StrMap, get_condition
from edgek.errors import Unavailable

# A pod's condition. It is False from the end of its containers until its results have arrived.
COPIED = "edgek.dev/ResultsCopied"
COPYING, WAITING, NO_ROOM = "Copying", "Waiting", "NoRoom"  # its reasons while it is False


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


def discarding(pod: Pod) -> str:
    """Say what the pod's deletion would discard, or return "" unless it only copies."""
    if not is_copying(pod):
        return ""
    return (
        f"deleting pod {pod.key.name} discards its results and its log on host "
        f"{pod.spec.node_name}, which have not arrived in the volume {claim_key(pod).name}"
    )


def copied_to(pod: Pod) -> str:
    """Return the folder in which the pod's results have arrived, or ""."""
    found = get_condition(pod.status.conditions, COPIED) if pod.spec.results else None
    if found is None or found.status != "True":
        return ""
    return pod_folder(pod, succeeded=found.reason == "Succeeded")
