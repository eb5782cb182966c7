"""Chooses the occurrences that belong to a question, and that its reader may see."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from edgek.api import event_facts as facts
from edgek.api.meta import ObjectKey
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.util.classes import frozen
from edgek.util.tasks.sliced import Sliced

SITE = ObjectKey("", "", "")
RUNS_PODS = "edgek"  # the component of the Events that a pod's own host records
# Their sentences name no object in a namespace.
OF_HOSTS = frozenset(
    {
        *(facts.HOST_GONE, facts.HOST_BACK, facts.BOOTED, facts.AGENT_STARTED),
        *(facts.CORDONED, facts.UNCORDONED, facts.DRAINING, facts.DRAINED),
        *(facts.DISK_FULL, facts.DISK_HAS_ROOM, facts.MEMORY_SHORT, facts.MEMORY_IS_LEFT),
        facts.CLOCK_JUMPED,
    }
)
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


def host_of(it: Occurrence) -> str:
    """Return where it happened, or "" for the work of a controller, which any host may do."""
    if it.about.kind == "Node":
        return it.about.name
    is_local = it.component == RUNS_PODS or it.reason in (facts.EXITED, facts.CHANGED)
    return it.facts.get(facts.FROM_HOST) or (it.host if is_local else "")


def choosing(
    occurrences: Sequence[Occurrence], subject: ObjectKey, reader: Reader, hosts_now: Iterable[str]
) -> Sliced[Chosen]:
    """Return the subject's own occurrences, and those of the hosts that its pods were on."""
    is_own = yield from belonging(occurrences, subject)
    own, hosts = set[int](), set(hosts_now)
    for index, it in enumerate(occurrences):
        if it.about.kind != "Node" and is_own(it) and _may_see(it, reader):
            own.add(index)
            hosts.update(_hosts_of_pod(it))
        yield
    if subject.kind == "Node":
        hosts = {subject.name}
    chosen, exists = [], True  # What a host does after the subject's deletion is no part of it.
    for index, it in enumerate(occurrences):
        if index in own:
            chosen.append(it)
            if facts.ACTION in it.facts and key_of(it.about) == subject:
                exists = it.facts[facts.ACTION] != facts.DELETED
        elif exists and it.about.kind == "Node" and _tells_of_host(it, subject, hosts, reader):
            chosen.append(it)
        yield
    return Chosen(chosen, frozenset(hosts))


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
    return {host_of(it), it.facts.get(facts.TO_HOST, "")} - {""}


def _may_see(it: Occurrence, reader: Reader) -> bool:
    """The message about an object outside namespaces can name what is in any of them."""
    if it.about.namespace:
        return reader.may_list_events(it.about.namespace)
    inside = it.about.name if it.about.kind == "Namespace" else ""
    return reader.may_list_events(inside) and reader.may_get(key_of(it.about))


def _tells_of_host(it: Occurrence, subject: ObjectKey, hosts: set[str], reader: Reader) -> bool:
    is_asked = subject in (SITE, key_of(it.about))
    if it.reason not in OF_HOSTS:
        return is_asked and _may_see(it, reader)
    is_used = it.about.name in hosts
    if reader.sees_hosts or reader.may_get(key_of(it.about)):
        return is_asked or is_used
    return is_used and it.reason in _SHOWN_BY_PODS
