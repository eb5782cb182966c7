"""Finds the log of a run that has ended."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from edgek.api import event_facts as facts
from edgek.api.kinds import pod_state
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Occurrence
from edgek.cluster.replication.hlc import ZERO, Stamp
from edgek.status.timeline import scope, sentences
from edgek.util.classes import frozen
from edgek.util.tasks.sliced import Sliced


@frozen
class Run:
    pod: ObjectKey
    host: str
    container: str
    is_previous: bool  # The container has started once more since.
    ended_at: float

    def command(self) -> list[str]:
        where = [] if self.pod.namespace == "default" else ["-n", self.pod.namespace]
        container = ["-c", self.container] if self.container else []
        previous = ["--previous"] if self.is_previous else []
        return ["edgek", "logs", *where, self.pod.name, *container, *previous]


def last_starts(occurrences: Sequence[Occurrence]) -> Sliced[dict[str, Stamp]]:
    """Return when a container of each pod last started, by the pod's UID."""
    starts: dict[str, Stamp] = {}
    for it in occurrences:
        if it.reason == "Started":
            starts[it.about.uid] = max(it.last_stamp, starts.get(it.about.uid, ZERO))
        yield
    return starts


def of(ended: Occurrence, snapshot: Snapshot, starts: Mapping[str, Stamp]) -> Run | None:
    """Return None if `edgek logs` would show another run."""
    key, container = scope.key_of(ended.about), ended.facts.get(facts.CONTAINER, "")
    pod, first = snapshot.find(key), sentences.number(ended, facts.RUN)
    if pod is None:
        if starts.get(ended.about.uid, ZERO) > ended.last_stamp:
            return None  # Only the log of its last run outlives a pod.
        later = 0
    elif isinstance(pod, Pod) and pod.metadata.uid == ended.about.uid and first is not None:
        counts = (c.restart_count for c in pod_state.container_statuses(pod) if c.name == container)
        later = next(counts, 0) - (first + ended.count - 1)
    else:
        return None
    return Run(key, ended.host, container, later == 1, ended.last_at) if later <= 1 else None
