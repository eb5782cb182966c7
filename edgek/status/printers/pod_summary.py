"""Computes a pod's STATUS, READY and RESTARTS columns as kubectl prints them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.results import COPIED
from edgek.cluster.store.api import Document
from edgek.status.printers.ages import human, seconds_of

NODE_AWAY = "NodeStatusUnknown"  # cache/node_liveness.py: AWAY_REASON


def pod_ready(doc: Document) -> str:
    """ "1/2": ready containers and all containers, including sidecars."""
    expected = {c["name"] for c in doc.get("spec", {}).get("containers") or ()} | _sidecars(doc)
    ready = [s for s in _statuses(doc) if s.get("ready") and s["name"] in expected]
    return f"{len(ready)}/{len(expected)}"


def pod_restarts(doc: Document, now: float) -> str:
    """ "0", "3 (5m ago)"."""
    count, last = 0, 0.0
    for status in _statuses(doc):
        count += status.get("restartCount") or 0
        ended = status.get("lastState", {}).get("terminated", {}).get("finishedAt")
        last = max(last, seconds_of(ended) or 0.0)
    return f"{count} ({human(now - last)} ago)" if count and last else str(count)


def pod_status(doc: Document) -> str:
    """ "Running", "Init:1/2", "CrashLoopBackOff", "Terminating", ..."""
    status = doc.get("status", {})
    phase = status.get("phase") or "Pending"
    conditions = status.get("conditions") or ()
    is_copying = phase == "Running" and any(c["type"] == COPIED for c in conditions)
    if doc["metadata"].get("deletionTimestamp") and not is_copying:
        return "Unknown" if status.get("reason") == "NodeLost" else "Terminating"
    if any(c.get("reason") == NODE_AWAY for c in conditions):
        return "Unknown"  # its node is unreachable
    if is_copying:
        return "CopyingResults"
    starting = _init_status(doc)
    if starting and not _holds(status, "Initialized"):
        return starting
    summary = status.get("reason") or phase
    running = False
    for container in reversed(status.get("containerStatuses") or ()):
        state = container.get("state", {})
        if reason := _waiting_or_ended(state):
            summary = reason
        elif state.get("running") is not None and container.get("ready"):
            running = True
    if summary == "Completed" and running:
        return "Running" if _holds(status, "Ready") else "NotReady"
    return str(summary)


def _init_status(doc: Document) -> str:
    """What the first unfinished init container is doing; "" when all are done."""
    containers = doc.get("status", {}).get("initContainerStatuses") or ()
    total = len(doc.get("spec", {}).get("initContainers") or ())
    sidecars = _sidecars(doc)
    for index, container in enumerate(containers):
        state = container.get("state", {})
        ended = state.get("terminated")
        if ended is not None and not ended.get("exitCode"):
            continue
        if container["name"] in sidecars and container.get("started"):
            continue
        reason = _waiting_or_ended(state)
        if reason and reason != "PodInitializing":
            return f"Init:{reason}"
        return f"Init:{index}/{total}"
    return ""


def _sidecars(doc: Document) -> frozenset[str]:
    """Return the names of the init containers that keep running."""
    containers = doc.get("spec", {}).get("initContainers") or ()
    return frozenset(c["name"] for c in containers if c.get("restartPolicy") == "Always")


def _waiting_or_ended(state: Mapping[str, Any]) -> str:
    waiting, ended = state.get("waiting"), state.get("terminated")
    if waiting is not None and waiting.get("reason"):
        return str(waiting["reason"])
    if ended is None:
        return ""
    if ended.get("reason"):
        return str(ended["reason"])
    if ended.get("signal"):
        return f"Signal:{ended['signal']}"
    return f"ExitCode:{ended.get('exitCode', 0)}"


def _holds(status: Mapping[str, Any], condition: str) -> bool:
    conditions = status.get("conditions") or ()
    return any(c["type"] == condition and c["status"] == "True" for c in conditions)


def _statuses(doc: Document) -> list[Any]:
    status = doc.get("status", {})
    return [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
