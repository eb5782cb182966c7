"""Ends a story: why its subject is not Settled now, and what to run next."""

from __future__ import annotations

import math
from collections.abc import Sequence

from edgek.api.answers.timeline import NextStep
from edgek.api.kinds.service import Service
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.cluster.cache import hosts
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.settled import UNSETTLED, Cause
from edgek.status.timeline import scope
from edgek.status.timeline.runs import Run
from edgek.util.humanize import counted
from edgek.util.tasks.sliced import Sliced


def reason_of(state: str, causes: Sequence[Cause]) -> str:
    """Name the first cause of the state, and count the others as `edgek status` does."""
    found = [cause for cause in causes if cause.state == state]
    if not found:
        return ""
    first, noun = found[0], "more problem" if state == UNSETTLED else "more change"
    more = f", and {counted(len(found) - 1, noun)}" if len(found) > 1 else ""
    return f"{first.key}: {first.reason}{more}" if first.key.name else f"{first.reason}{more}"


def is_out_of_reach(host: str, snapshot: Snapshot) -> bool:
    return hosts.state(host, snapshot) in (HostState.AWAY, HostState.OFF, HostState.REMOVED)


def next_step(
    subject: ObjectKey, state: str, runs: Sequence[Run], snapshot: Snapshot, reader: scope.Reader
) -> NextStep | None:
    """A problem that lasts comes before a log, except where that log is likely to explain it.

    `runs` begins with the latest. No log is offered whose host is out of reach."""
    is_wide = subject == scope.SITE or subject.kind == "Node"
    at_hand = [run for run in runs if not is_out_of_reach(run.host, snapshot)]
    is_latest_at_hand = bool(at_hand) and at_hand[0] is runs[0]
    if state == UNSETTLED and (is_wide or not is_latest_at_hand):
        words = ["edgek", "status"]
        if subject.kind == "Namespace":
            words = ["edgek", "why", subject.name]
        elif subject != scope.SITE:
            words = command("why", subject).argv()
        return NextStep(command=words, text="what is wrong now, and what to do", time="")
    if at_hand:
        ended = times.epoch_to_wire(at_hand[0].ended_at)
        return NextStep(command=at_hand[0].command(), text="the run that ended", time=ended)
    for run in runs:
        host = ObjectKey("Node", "", run.host)
        if snapshot.find(host) is not None and reader.may_get(host):
            text = "it is away, and has the log of the run that ended"
            ended = times.epoch_to_wire(run.ended_at)
            return NextStep(command=command("why", host).argv(), text=text, time=ended)
    return None


def asking_behind(
    subject: ObjectKey, span_s: float, snapshot: Snapshot, reader: scope.Reader
) -> Sliced[NextStep | None]:
    """Return the same question about a workload whose pods the Service selects."""
    service = snapshot.find(subject)
    if not isinstance(service, Service) or not service.spec.selector:
        return None
    minutes = max(1, math.ceil(round(span_s) / 60))
    since = f"{minutes}m" if minutes % 60 else f"{minutes // 60}h"
    for pod in snapshot.list(Pod):
        is_near = pod.key.namespace == subject.namespace
        if is_near and service.spec.selector.items() <= pod.metadata.labels.items():
            key = (top_workload(pod, snapshot) or pod).key
            if reader.may_get(key):
                words = command("why", key, "--since", since).argv()
                return NextStep(command=words, text="what happened to its pods", time="")
        yield
    return None
