"""Chooses the occurrences that belong to a question, and that its reader may see."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from edgek.api import event_facts as facts
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.status.timeline import absences, stays
from edgek.util.classes import frozen
from edgek.util.tasks.sliced import Sliced

SITE = ObjectKey("", "", "")
# Their sentences name no object in a namespace.
OF_HOSTS = frozenset(
    {
        *(facts.HOST_GONE, facts.HOST_BACK, facts.BOOTED, facts.AGENT_STARTED),
        *(facts.CORDONED, facts.UNCORDONED, facts.DRAINING, facts.DRAINED),
        *(facts.DISK_FULL, facts.DISK_HAS_ROOM, facts.MEMORY_SHORT, facts.MEMORY_IS_LEFT),
        facts.CLOCK_JUMPED,
    }
)
# What each of these ends
_ENDS = {
    facts.HOST_BACK: (facts.HOST_GONE,),
    facts.BOOTED: (facts.HOST_GONE, facts.HOST_BACK),
    facts.AGENT_STARTED: (facts.HOST_GONE, facts.HOST_BACK),
    facts.UNCORDONED: (facts.CORDONED,),
    facts.DRAINED: (facts.DRAINING,),
    facts.DISK_HAS_ROOM: (facts.DISK_FULL,),
    facts.MEMORY_IS_LEFT: (facts.MEMORY_SHORT,),
}
ENDS_OF_HOSTS = frozenset(_ENDS)
# A pod's status and the times of its Events show as much of its host.
_SHOWN_BY_PODS = frozenset({facts.HOST_GONE, facts.HOST_BACK, facts.CLOCK_JUMPED})


@frozen
class Reader:
    """What the roles allow. The namespace "" stands for all."""

    may_list_events: Callable[[str], bool]
    may_read_logs: Callable[[ObjectKey], bool]
    may_get: Callable[[ObjectKey], bool]
    sees_hosts: bool


@frozen
class Chosen:
    occurrences: Sequence[Occurrence]
    hosts: frozenset[str]  # that the subject's pods were on


def key_of(subject: Subject) -> ObjectKey:
    return ObjectKey(subject.kind, subject.namespace, subject.name)


def choosing(
    occurrences: Sequence[Occurrence], subject: ObjectKey, reader: Reader, running: Iterable[Pod]
) -> Sliced[Chosen]:
    """Return the subject's own occurrences, and those of each host while it had a pod there.

    What began then, such as an absence or a drain, is told to its end."""
    is_own = yield from belonging(occurrences, subject)
    own: dict[int, Occurrence] = {}
    for position, it in enumerate(occurrences):
        if it.about.kind != "Node" and is_own(it) and _may_see(it, reader):
            own[position] = it
        yield
    found = yield from stays.finding(list(own.items()), running, len(occurrences))
    hosts = {subject.name} if subject.kind == "Node" else {stay.host for stay in found}
    occupancy, begun = stays.Occupancy(found), dict[tuple[str, str], Occurrence]()
    chosen, is_over = [], False  # What a host does after the subject's end is no part of it.
    for position, it in enumerate(occurrences):
        yield
        if position in own:
            chosen.append(it)
            if key_of(it.about) == subject:
                is_over = _is_over(it, was_over=is_over)
        elif it.about.kind == "Node" and not is_over:
            host = it.about.name
            before = [begun.pop((host, reason), None) for reason in _ENDS.get(it.reason, ())]
            is_end = any(first and _is_ended_by(first, it) for first in before)
            has_pod = host in hosts if subject.kind == "Node" else occupancy.has_pod(host, position)
            if has_pod or is_end:
                begun[host, it.reason] = it
            if _tells_of_host(it, subject, reader, is_used=has_pod or is_end):
                chosen.append(it)
    return Chosen(chosen, frozenset(hosts))


def _is_ended_by(first: Occurrence, it: Occurrence) -> bool:
    """A host's start belongs to its return only if it explains it."""
    return first.reason != facts.HOST_BACK or absences.explains(it, first)


def _is_over(it: Occurrence, *, was_over: bool) -> bool:
    """Return whether the object is deleted or has finished, after this occurrence about it."""
    action = it.facts.get(facts.ACTION)
    has_ended = action == facts.DELETED or facts.OUTCOME in it.facts
    return has_ended or (was_over and action != facts.CREATED)


def belonging(
    occurrences: Sequence[Occurrence], subject: ObjectKey
) -> Sliced[Callable[[Occurrence], bool]]:
    """Return the test of whether an occurrence is about the subject, or about a part of it."""
    if subject == SITE:
        return lambda _: True
    if subject.kind == "Node":
        return lambda it: subject.name in _hosts_of_pod(it)
    if subject.kind == "Namespace":
        return lambda it: it.about.namespace == subject.name or key_of(it.about) == subject
    above = set[ObjectKey]()  # The journal knows only the CronJob of a Job's pod.
    for it in occurrences if subject.kind in ("Job", "ReplicaSet") else ():
        if key_of(it.about) == subject:
            above.add(key_of(it.owner))
        yield

    def is_own(it: Occurrence) -> bool:
        if subject in (key_of(it.about), key_of(it.owner)):
            return True
        is_named_after = it.about.kind == "Pod" and it.about.name.startswith(f"{subject.name}-")
        return is_named_after and key_of(it.owner) in above

    return is_own


def _hosts_of_pod(it: Occurrence) -> set[str]:
    if it.about.kind != "Pod" or it.reason == facts.CHANGED:
        return set()
    return {stays.host_of(it), it.facts.get(facts.TO_HOST, "")} - {""}


def _may_see(it: Occurrence, reader: Reader) -> bool:
    """The message about an object outside namespaces can name what is in any of them."""
    if it.about.namespace:
        return reader.may_list_events(it.about.namespace)
    inside = it.about.name if it.about.kind == "Namespace" else ""
    return reader.may_list_events(inside) and reader.may_get(key_of(it.about))


def _tells_of_host(it: Occurrence, subject: ObjectKey, reader: Reader, *, is_used: bool) -> bool:
    is_asked = subject in (SITE, key_of(it.about))
    if it.reason not in OF_HOSTS:
        return is_asked and _may_see(it, reader)
    if reader.sees_hosts or reader.may_get(key_of(it.about)):
        return is_asked or is_used
    return is_used and it.reason in _SHOWN_BY_PODS
