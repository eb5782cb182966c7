"""Finds the log of a run that has ended."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from edgek.api import event_facts as facts
from edgek.api.kinds import pod_state
from edgek.api.kinds.pod import ContainerStatus
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Occurrence
from edgek.status.timeline import scope, sentences
from edgek.util.classes import frozen
from edgek.util.tasks.sliced import Sliced

type Starts = Mapping[str, Sequence[Occurrence]]  # the last two of each pod, by its UID


@frozen
class Run:
    pod: ObjectKey
    host: str
    container: str
    is_previous: bool  # The container has started once more since, or waits to.
    ended_at: float

    def command(self) -> list[str]:
        where = [] if self.pod.namespace == "default" else ["-n", self.pod.namespace]
        container = ["-c", self.container] if self.container else []
        previous = ["--previous"] if self.is_previous else []
        return ["edgek", "logs", *where, self.pod.name, *container, *previous]


def starts_by_pod(occurrences: Sequence[Occurrence]) -> Sliced[Starts]:
    starts: dict[str, list[Occurrence]] = {}
    for it in occurrences:
        if it.reason == "Started":
            starts[it.about.uid] = [*starts.get(it.about.uid, ())[-1:], it]
        yield
    return starts


def of(ended: Occurrence, snapshot: Snapshot, starts: Starts) -> Run | None:
    """Return None if `edgek logs` would show another run."""
    key, container = scope.key_of(ended.about), ended.facts.get(facts.CONTAINER, "")
    pod, first = snapshot.find(key), sentences.number(ended, facts.RUN)
    if pod is None:
        after = (it for it in starts.get(ended.about.uid, ()) if it.last_stamp > ended.last_stamp)
        later = sum(it.count if it.stamp > ended.last_stamp else 1 for it in after)
    elif isinstance(pod, Pod) and pod.metadata.uid == ended.about.uid and first is not None:
        counts = (_newest_run(c) for c in pod_state.container_statuses(pod) if c.name == container)
        later = next(counts, 0) - (first + ended.count - 1)
    else:
        return None
    return Run(key, ended.host, container, later == 1, ended.last_at) if later <= 1 else None


def _newest_run(status: ContainerStatus) -> int:
    """A back-off counts as the next run: `--previous` shows the same log during it and after it."""
    is_in_back_off = status.state.waiting is not None and pod_state.has_exited(status)
    return status.restart_count + is_in_back_off
