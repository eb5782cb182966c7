"""Works out when a subject had a pod on which host."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from attrs import define

from edgek.api import event_facts as facts
from edgek.api.pod import Pod
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.status.timeline.sentences import BATCH
from edgek.util.tasks.sliced import Sliced

RUNS_PODS = "edgek"  # the component of the Events that a pod's own host records
_ENDS_POD = frozenset({"Killing", facts.EVICTED, facts.PREEMPTED, facts.TAINT_EVICTED})


@define
class Stay:
    """One pod on one host. `first` and `last` are positions among the occurrences."""

    host: str
    owner: Subject | None
    first: int
    last: int
    has_ended: bool = False  # The occurrence at `last` tells of its end.


def host_of(it: Occurrence) -> str:
    """Return where it happened, or "" for the work of a controller, which any host may do."""
    if it.about.kind == "Node":
        return it.about.name
    is_local = it.component == RUNS_PODS or it.reason in (facts.EXITED, facts.CHANGED)
    return it.facts.get(facts.FROM_HOST) or (it.host if is_local else "")


def finding(
    own: Sequence[tuple[int, Occurrence]], running: Iterable[Pod], end: int
) -> Sliced[list[Stay]]:
    """`own` has the subject's occurrences with their positions, which are all below `end`.

    A pod whose beginning is not among them has been there since its owner's creation, or else all
    along. One that is gone without a word has stayed until its owner's last occurrence."""
    stays: dict[tuple[str, str], Stay] = {}  # by the pod's UID and the host
    named: dict[tuple[str, str, str], Stay] = {}  # the latest, by namespace, name and host
    born: dict[Subject, int] = {}
    heard: dict[Subject, int] = {}
    unnamed: list[Stay] = []
    for position, it in own:
        yield
        heard[it.owner] = position
        if it.reason == "Scheduled" or it.facts.get(facts.ACTION) == facts.CREATED:
            born[it.about] = position
        if it.about.kind != "Pod" or it.reason == facts.CHANGED:
            continue
        host, since = host_of(it), born.get(it.owner, 0)
        if to_host := it.facts.get(facts.TO_HOST):
            old = named.get((it.about.namespace, it.facts.get(facts.OLD_POD, ""), host))
            if old is None:
                unnamed.append(old := Stay(host, it.owner, since, position))
            old.last, old.has_ended = position, True
            host, since = to_host, position
        if host:
            new = Stay(host, it.owner, born.get(it.about, since), position)
            stay = stays.setdefault((it.about.uid, host), new)
            stay.last, stay.has_ended = position, _ends_pod(it)
            named[it.about.namespace, it.about.name, host] = stay
    for stay in stays.values():
        if stay.owner and not stay.has_ended:
            stay.last = heard[stay.owner]
        yield
    for pod in running:
        uid, host = pod.metadata.uid or "", pod.spec.node_name or ""
        first = born.get(Subject("Pod", pod.key.namespace, pod.key.name, uid), 0)
        stays.setdefault((uid, host), Stay(host, None, first, end)).last = end
        yield
    return [stay for stay in (*stays.values(), *unnamed) if stay.host]


def _ends_pod(it: Occurrence) -> bool:
    return it.reason in _ENDS_POD or (it.reason == facts.EXITED and it.owner.kind in BATCH)


class Occupancy:
    """Says whether a host has a pod at a position. Ask in ascending order."""

    def __init__(self, stays: Iterable[Stay]) -> None:
        self._coming = sorted(stays, key=lambda stay: -stay.first)
        self._until: dict[str, int] = {}

    def has_pod(self, host: str, position: int) -> bool:
        while self._coming and self._coming[-1].first <= position:
            stay = self._coming.pop()
            self._until[stay.host] = max(stay.last, self._until.get(stay.host, -1))
        return position <= self._until.get(host, -1)
