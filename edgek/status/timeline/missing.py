"""Says which parts of a story are missing, and why."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.answers.timeline import Missing
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.workload import WORKLOADS
from edgek.cluster.journal.occurrence import Gap, GapCause
from edgek.status.timeline import scope, sentences
from edgek.util.humanize import first_few

NAMES_MAX = 4
# The changes of these kinds and of workloads are recorded. "" is the site.
_RECORDED = ("", "Node", "Namespace", "Pod", "CronJob", "ConfigMap", "Secret")
_TEXTS = {
    GapCause.AWAY: "the events of {}: away, and no other host has a copy",
    GapCause.COPY_ONLY: "what has happened on {} while off or out of reach",
    GapCause.NO_ANSWER: "the events of {}: no answer in time",
    GapCause.OLDER_RELEASE: "the events of {}: an older release keeps no history",
    GapCause.TRIMMED: "some events of {}: there were more than are kept",
    GapCause.EXPIRED: "what is older than two weeks",
    GapCause.POWER_CUT: "perhaps the last minute's events of {}: its agent ended abruptly",
    GapCause.DAMAGED: "some events of {}: its journal is damaged",
}


def parts(
    gaps: Iterable[Gap], subject: ObjectKey, chosen: scope.Chosen, reader: scope.Reader
) -> Iterator[Missing]:
    """Yield one part for each cause."""
    owners = {subject, *(scope.key_of(it.owner) for it in chosen.occurrences)}
    same: dict[GapCause, list[Gap]] = {}
    for gap in gaps:
        if _concerns(gap, subject, owners, reader):
            same.setdefault(gap.cause, []).append(gap)
    for cause, found in same.items():
        names = sorted({_name(gap, chosen, reader) for gap in found})
        starts, ends = [gap.since for gap in found], [gap.until for gap in found]
        yield Missing(
            host=found[0].host if names == [found[0].host] else "",
            start="" if None in starts else times.epoch_to_wire(min(at or 0 for at in starts)),
            end="" if None in ends else times.epoch_to_wire(max(at or 0 for at in ends)),
            text=_TEXTS[cause].format(first_few(names[:NAMES_MAX], len(names))),
        )
    if subject.kind not in _RECORDED and subject.kind not in WORKLOADS:
        text = f"the changes of this {subject.kind}, which are not recorded"
        yield Missing(host="", start="", end="", text=text)
    if hidden := _hidden(subject, reader):
        text = f"{hidden}, which your role does not cover"
        yield Missing(host="", start="", end="", text=text)


def _concerns(gap: Gap, subject: ObjectKey, owners: set[ObjectKey], reader: scope.Reader) -> bool:
    namespace = gap.owner.namespace if gap.owner else gap.namespace
    if namespace and not reader.may_list_events(namespace):
        return False
    if subject == scope.SITE or subject.kind == "Node":
        return subject == scope.SITE or gap.host in ("", subject.name)
    if subject.kind == "Namespace" and namespace:
        return namespace == subject.name
    if gap.owner is not None:
        return scope.key_of(gap.owner) in owners
    return namespace in ("", subject.namespace)


def _name(gap: Gap, chosen: scope.Chosen, reader: scope.Reader) -> str:
    if gap.owner is not None and gap.owner.namespace:
        return sentences.name_of(gap.owner, with_namespace=True)
    if gap.namespace:
        return f"the namespace {gap.namespace}"
    if not gap.host:
        return "the hosts"
    return gap.host if reader.sees_hosts or gap.host in chosen.hosts else "another host"


def _hidden(subject: ObjectKey, reader: scope.Reader) -> str:
    """It depends only on the roles, and so does not tell whether anything has happened there."""
    hidden = []
    if (subject == scope.SITE or subject.kind == "Node") and not reader.may_list_events(""):
        hidden.append("other namespaces")
    if not reader.sees_hosts and subject.kind != "Node":
        hidden.append("the hosts' boots, drains, disks and memory")
    return ", and ".join(hidden)
