"""Tells Kubernetes' clients when a workload does not run the template in its spec.

After a rollback, and until a group's update switches, the controller runs the last good template
and counts its pods as updated. `kubectl rollout status` and `helm --wait` would take that for
success, so answers count only the pods of the spec's template. What is stored stays as it is.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.codec import structure_lenient
from edgek.api.machinery import times
from edgek.api.presentation import present
from edgek.api.remedies.advice import command
from edgek.api.stored.update_record import ROLLED_BACK, as_run, merged, wanted
from edgek.api.workload import WORKLOADS, Workload
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.workloads.progress import PROGRESSING, TIMED_OUT

Doc = Mapping[str, Any]


def answered(doc: Doc) -> Doc:
    """Return a stored object as clients get it."""
    return present(_with_true_progress(doc) if doc.get("kind") in WORKLOADS else doc)


def _with_true_progress(doc: Doc) -> Doc:
    update = merged(doc["metadata"].get("annotations") or {})
    if update is None or "status" not in doc:
        return doc
    workload = structure_lenient(doc)
    assert isinstance(workload, Workload)
    asked = wanted(workload)
    if as_run(workload).template() == asked:
        return doc
    status = dict(doc["status"])
    if doc["kind"] == "DaemonSet":
        status["updatedNumberScheduled"] = 0
    else:
        status["updatedReplicas"] = 0
    if doc["kind"] == "StatefulSet":
        status["updateRevision"] = f"{workload.key.name}-{template_hash(asked)}"
    if doc["kind"] == "Deployment" and update.state == ROLLED_BACK:
        from edgek.projects.updates.probation import is_current

        if is_current(update, workload):
            others = (c for c in status.get("conditions", ()) if c["type"] != PROGRESSING)
            status["conditions"] = [*others, _failed(workload, update.since)]
    return {**doc, "status": status}


def _failed(workload: Workload, since: float) -> Doc:
    """Return the only condition that makes kubectl stop waiting."""
    at = times.epoch_to_wire(since)
    return {
        "type": PROGRESSING,
        "status": "False",
        "reason": TIMED_OUT,
        "message": f"The update failed and was rolled back; see `{command('why', workload.key)}`.",
        "lastUpdateTime": at,
        "lastTransitionTime": at,
    }
