"""Reads how far a rollout is from a workload's status, by the same rules as kubectl."""

from __future__ import annotations

from typing import TYPE_CHECKING

from edgek.api.document import Doc
from edgek.api.stored.decisions import extension_s
from edgek.client.failure import Failure
from edgek.client.targets import namespace_flag
from edgek.util.humanize import counted

if TYPE_CHECKING:
    from edgek.api.stored.update_record import Update

# As in `api/stored/update_record.py`, whose import would slow the command down.
RECORD, RETRY, ROLLED_BACK = "record.edgek.dev/update-", "edgek.dev/retry", "RolledBack"


def update_of(doc: Doc) -> Update | None:
    """Return the record of the workload's probation, which only a policy gives it."""
    annotations = doc["metadata"].get("annotations") or {}
    if not any(key.startswith(RECORD) for key in annotations):
        return None
    from edgek.api.stored.update_record import merged

    return merged(annotations)


def is_on_probation(doc: Doc) -> bool:
    """Return whether the workload has an open update that could be rolled back."""
    update = update_of(doc)
    return bool(update and update.is_open and update.good)


def progress(doc: Doc) -> tuple[bool, str]:
    """Return whether the rollout is done, and a progress line. Raises Failure if it cannot end."""
    name, kind = doc["metadata"]["name"], doc.get("kind", "")
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    at = name + namespace_flag(doc["metadata"].get("namespace", ""))
    if (spec.get("updateStrategy") or {}).get("type") == "OnDelete":
        raise Failure(
            f"{kind.lower()} {name} has no rollout to follow: its update strategy is OnDelete",
            f"its pods are updated when you delete them; see: edgek why {kind.lower()}/{at}",
        )
    if (status.get("observedGeneration") or 0) < doc["metadata"].get("generation", 0):
        return False, f"waiting for the rollout of {name} to start"
    update = update_of(doc)
    if update is not None and update.state == ROLLED_BACK:
        if doc["metadata"]["annotations"].get(RETRY) == str(update.number):
            return False, f"waiting for the retry of {name} to start"
        again = f"edgek rollout retry {kind.lower()}/{name} -n {doc['metadata']['namespace']}"
        raise Failure(
            f"{kind.lower()} {name} was rolled back: {update.fault}",
            f"correct its template or configuration, or try this one again: {again}",
        )
    if update and update.is_open and extension_s(doc["metadata"]["annotations"], update.number):
        status = {**status, "conditions": ()}  # Its progress deadline no longer counts.
    done, line = READERS.get(kind, _deployment)(name, at, spec, status)
    has_pods = status.get("updatedReplicas") or status.get("updatedNumberScheduled")
    if done and has_pods and is_on_probation(doc):
        return False, f"{name}: waiting for the new template to pass its probation"
    return done, line


def _deployment(name: str, at: str, spec: Doc, status: Doc) -> tuple[bool, str]:
    want = spec.get("replicas", 1)
    for condition in status.get("conditions") or ():
        if condition["type"] == "Progressing" and condition.get("reason") == (
            "ProgressDeadlineExceeded"
        ):
            raise Failure(
                f"deployment {name} exceeded its progress deadline",
                f"find out why: edgek why deploy/{at}; undo: edgek rollout undo deploy/{at}",
            )
    updated, total = status.get("updatedReplicas") or 0, status.get("replicas") or 0
    available = status.get("availableReplicas") or 0
    if updated < want:
        return False, f"{name}: {updated} of {want} replicas updated"
    if total > updated:
        old = counted(total - updated, "old replica")
        return False, f"{name}: waiting for {old} to terminate"
    if available < updated:
        return False, f"{name}: {available} of {updated} updated replicas available"
    return True, f"{name} rolled out"


def _daemon_set(name: str, at: str, _: Doc, status: Doc) -> tuple[bool, str]:
    want = status.get("desiredNumberScheduled") or 0
    updated = status.get("updatedNumberScheduled") or 0
    available = status.get("numberAvailable") or 0
    if updated < want:
        return False, f"{name}: {updated} of {counted(want, 'pod')} updated"
    if available < want:
        return False, f"{name}: {available} of {counted(want, 'updated pod')} available"
    others = status.get("numberMisscheduled")
    left = f", except on {counted(others, 'node')} (see: edgek why ds/{at})" if others else ""
    return True, f"{name} rolled out{left}"


def _stateful_set(name: str, _: str, spec: Doc, status: Doc) -> tuple[bool, str]:
    replicas = spec.get("replicas", 1)
    partition = ((spec.get("updateStrategy") or {}).get("rollingUpdate") or {}).get("partition")
    want = max(0, replicas - (partition or 0))
    updated, ready = status.get("updatedReplicas") or 0, status.get("readyReplicas") or 0
    if updated < want:
        return False, f"{name}: {updated} of {counted(want, 'pod')} updated"
    if ready < replicas:
        return False, f"{name}: {ready} of {counted(replicas, 'pod')} ready"
    if partition:
        return True, f"{name} rolled out down to partition {partition}: {updated} updated"
    return True, f"{name} rolled out"


READERS = {"Deployment": _deployment, "DaemonSet": _daemon_set, "StatefulSet": _stateful_set}
