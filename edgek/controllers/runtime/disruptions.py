"""Tells a Job that the cluster, and not a user or a fault in the pod, has ended one of its pods.

Kubernetes uses the pod condition DisruptionTarget for that. Here only a pod's node may write its
status, so the reason goes into an annotation, which a podFailurePolicy matches as that condition.
"""

from __future__ import annotations

from edgek.api.pod import Pod
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import delete, edit, with_annotations

TRACKING = "edgek.dev/job-tracking"  # a finalizer that keeps a pod until its Job has counted it
DISRUPTED = "edgek.dev/disruption-target"
EVICTED = "EvictionByEvictionAPI"  # its value after a drain


def disrupt(pod: Pod, reason: str, deletion: Write | None = None) -> tuple[Write, ...]:
    """Return the writes that delete the pod, by default with its grace period."""
    marked = with_annotations(pod, {DISRUPTED: reason})
    return deletion or delete(pod), *(
        edit(pod, marked) if TRACKING in pod.metadata.finalizers else ()
    )
