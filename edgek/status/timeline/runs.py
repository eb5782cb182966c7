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


@frozen
class Starts:
    by_uid: Mapping[str, Sequence[Occurrence]]  # the last two of each pod
    last_uids: Mapping[ObjectKey, str]  # of the last pod that has started under each name


@frozen
class Run:
    pod: ObjectKey  # Its UID takes the place of a name that a later pod has got.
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
    last_uids: dict[ObjectKey, str] = {}
    for it in occurrences:
        if it.reason == "Started":
            starts[it.about.uid] = [*starts.get(it.about.uid, ())[-1:], it]
            last_uids[scope.key_of(it.about)] = it.about.uid
        yield
    return Starts(starts, last_uids)


def of(ended: Occurrence, snapshot: Snapshot, starts: Starts) -> Run | None:
    """Return None if `edgek logs` would show another run."""
    key, container = scope.key_of(ended.about), ended.facts.get(facts.CONTAINER, "")
    pod, first = snapshot.find(key), sentences.number(ended, facts.RUN)
    uid = ended.about.uid
    if pod is None or pod.metadata.uid != uid:
        if pod is not None or starts.last_uids.get(key, uid) != uid:
            key = key._replace(name=uid)
        after = (it for it in starts.by_uid.get(uid, ()) if it.last_stamp > ended.last_stamp)
        later = sum(it.count if it.stamp > ended.last_stamp else 1 for it in after)
    elif isinstance(pod, Pod) and first is not None:
        counts = (_newest_run(c) for c in pod_state.container_statuses(pod) if c.name == container)
        later = next(counts, 0) - (first + ended.count - 1)
    else:
        return None
    return Run(key, ended.host, container, later == 1, ended.last_at) if later <= 1 else None


def _newest_run(status: ContainerStatus) -> int:
    """A back-off counts as the next run: `--previous` shows the same log during it and after it."""
    is_in_back_off = status.state.waiting is not None and pod_state.has_exited(status)
    return status.restart_count + is_in_back_off
