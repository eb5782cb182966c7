"""Records what the labels of a kept container cannot: its counts, and how its last run ended.

A Compose container is started again in place, and Podman's labels are fixed at its creation. So
each such container has a small file, which is replaced before each start. If the file is lost or
cannot be written, the restart count comes from the pod's status.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from edgek.api.kinds.pod_state import STOPPED
from edgek.api.machinery import times
from edgek.api.pod import ContainerStatus
from edgek.host.runtime.model import Hook, LogPosition, ObservedContainer, Phase
from edgek.util import atomic
from edgek.util.classes import evolve

# The part of `made_of` that covers mounted Secrets. On disk, it could give a weak one away.
UNRECORDED = "files"
_COUNTS = ("attempt", "reruns", "crashes")
_TIMES = ("started_at", "finished_at", "ran_s")
_OF_ENDED = (*_COUNTS, *_TIMES, "id", "exit_code", "reason", "message", "probe_failed")


def next_of(
    ended: ObservedContainer, crashes: int, log_from: LogPosition, now: float
) -> ObservedContainer:
    """Return an exited container as it is before its next attempt starts."""
    return evolve(
        ended,
        attempt=ended.attempt + 1,
        reruns=ended.reruns + 1,
        crashes=crashes,
        earlier=evolve(ended, earlier=None),
        log_from=log_from,
        phase=Phase.CREATED,
        since=now,
        started_at=0.0,
        finished_at=0.0,
        ran_s=0.0,
        exit_code=0,
        reason="",
        message="",
        probe_failed=False,
        post_start=Hook.DONE,
        hook_error="",
    )


def write(path: Path, c: ObservedContainer) -> None:
    """Raises OSError."""
    made_of = [(part, digest) for part, digest in c.made_of if part != UNRECORDED]
    doc = _fields(c, _COUNTS) | {"made_of": made_of}
    if c.earlier is not None:
        doc["earlier"] = _fields(c.earlier, _OF_ENDED)
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    atomic.write(path, json.dumps(doc).encode(), synced=False)


def _fields(c: ObservedContainer, names: tuple[str, ...]) -> dict[str, Any]:
    return {name: getattr(c, name) for name in (*names, "log_from")}


def read(path: Path, listed: ObservedContainer) -> ObservedContainer:
    """Complete a container that is known from Podman's listing, if it has a readable record."""
    try:
        doc = json.loads(path.read_bytes())
        made_of = tuple((part, digest) for part, digest in doc["made_of"])
        c = evolve(_with_fields(listed, doc, _COUNTS), made_of=made_of)
        if "earlier" not in doc:
            return c
        ended = evolve(listed, phase=Phase.EXITED, pid=0, made_of=made_of)
        earlier = _with_fields(ended, doc["earlier"], _OF_ENDED)
    except OSError, ValueError, KeyError, TypeError:
        return listed
    if listed.phase is Phase.EXITED and is_end_of(earlier, listed.id, listed.finished_at):
        return earlier  # The agent ended before the recorded run began.
    return evolve(c, earlier=earlier)


def _with_fields(c: ObservedContainer, doc: Any, names: tuple[str, ...]) -> ObservedContainer:
    number, offset = doc["log_from"]
    return evolve(c, log_from=(number, offset), **{name: doc[name] for name in names})


def is_end_of(run: ObservedContainer | None, id: str, finished_at: float) -> bool:
    """Return whether the exit that Podman lists, in whole seconds, is that of this run."""
    return run is not None and run.id == id and int(run.finished_at) == int(finished_at)


def with_status(c: ObservedContainer, status: ContainerStatus | None) -> ObservedContainer:
    """Add what the pod's status knows better: a higher count, and that a person stopped it."""
    if status is None or status.container_id != f"podman://{c.id}":
        return c
    if status.restart_count < c.attempt:
        return c
    c = evolve(c, attempt=status.restart_count, reruns=status.restart_count - c.first_attempt)
    end = status.state.terminated
    if status.state.waiting is not None and status.state.waiting.fact("cause") != "HostStarted":
        end = status.last_state.terminated  # It waits for its next run.
    if c.phase is Phase.RUNNING or end is None or end.reason != STOPPED:
        return c
    finished_at = c.finished_at or (times.to_epoch(end.finished_at) if end.finished_at else 0.0)
    return evolve(
        c, phase=Phase.EXITED, exit_code=end.exit_code, reason=STOPPED, finished_at=finished_at
    )
