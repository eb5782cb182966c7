"""Puts a story together: its entries, what is missing, and the runs whose logs tell more."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api import event_facts as facts
from edgek.api.answers.timeline import Entry, Missing, Subject
from edgek.api.kinds import pod_state
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Occurrence, Past
from edgek.status.timeline import clocks, folding, missing, probes, ranking, rollbacks, runs, scope
from edgek.status.timeline.line import Line
from edgek.status.timeline.runs import Run
from edgek.util.classes import frozen
from edgek.util.humanize import counted
from edgek.util.tasks.sliced import Sliced

_TIMES_GO_BACK = "The times go back here, because a clock was wrong. The order is right"


@frozen
class Question:
    subject: ObjectKey  # or scope.SITE
    reader: scope.Reader
    limit: int  # of lines
    only_warnings: bool = False


@frozen
class Story:
    entries: list[Entry]
    left_out: int
    missing: list[Missing]
    runs: list[tuple[Entry, Run]]  # the failed runs whose logs the reader may read, latest first
    knows_subject: bool  # Some occurrence is about it, if only a routine one.


def telling(question: Question, past: Past, snapshot: Snapshot) -> Sliced[Story]:
    subject, reader = question.subject, question.reader
    running = yield from _running(question, snapshot)
    occurrences = yield from clocks.correcting(past.occurrences)
    chosen = yield from scope.choosing(occurrences, subject, reader, running)
    is_wide = subject == scope.SITE or subject.kind == "Node"
    told = yield from probes.dropping_those_of_starts(chosen.occurrences, snapshot)
    told = yield from rollbacks.marking(told, snapshot)
    lines = yield from folding.folding(told, with_namespace=is_wide)
    if question.only_warnings:
        lines = [line for line in lines if _is_warning(line.first)]
    lines, left_out = yield from folding.fitting(lines, question.limit)
    entries, failed = [], []
    starts = yield from runs.starts_by_pod(chosen.occurrences)
    for line in lines:
        entries.append(entry := _entry(line))
        run = runs.of(line.last, snapshot, starts) if ranking.is_failure(line.last) else None
        if run and reader.may_read_logs(run.pod):
            failed.append((line.last.last_stamp, entry, run))
        yield
    failed.sort(key=lambda item: item[0], reverse=True)
    return Story(
        list(_with_clock_notes(lines, entries)),
        left_out,
        list(missing.parts(past.gaps, subject, chosen, reader)),
        [(entry, run) for _, entry, run in failed],
        bool(chosen.occurrences),
    )


def subject_of(key: ObjectKey) -> Subject:
    return Subject(kind=key.kind, namespace=key.namespace, name=key.name)


def is_part(key: ObjectKey, subject: ObjectKey, snapshot: Snapshot) -> bool:
    """Return whether the object is the subject, or exists and is controlled by it."""
    seen = set[ObjectKey]()
    while key != subject and key not in seen:
        seen.add(key)
        obj = snapshot.find(key)
        if owner := obj.metadata.controller_ref() if obj else None:
            key = ObjectKey(owner.kind, key.namespace, owner.name)
    return key == subject


def _running(question: Question, snapshot: Snapshot) -> Sliced[list[Pod]]:
    """A pod that has run quietly has left no Event that names its host."""
    subject, reader, pods = question.subject, question.reader, list[Pod]()
    if subject.kind == "Node" or (subject == scope.SITE and reader.sees_hosts):
        return pods
    for pod in snapshot.list(Pod):
        key = pod.key
        is_within = subject in (scope.SITE, ObjectKey("Namespace", "", key.namespace))
        is_near = key.namespace == subject.namespace
        is_own = is_within or (is_near and is_part(key, subject, snapshot))
        if is_own and not pod_state.is_terminal(pod) and reader.may_list_events(key.namespace):
            pods.append(pod)
        yield
    return pods


def _is_warning(it: Occurrence) -> bool:
    return it.type == "Warning" or ranking.is_failure(it)


def _entry(line: Line) -> Entry:
    text, count = line.text, line.count
    if line.others:
        text += f" and {counted(line.others, 'more object')}"
    if count > 1 and facts.TO_HOST in line.first.facts:  # Each move is another pod's.
        text, count = f"{text}. {counted(count - 1, 'more pod')} moved too", 1
    return Entry(
        time=times.epoch_to_wire(line.first.at),
        end=times.epoch_to_wire(line.last.last_at) if line.count > 1 else "",
        count=count,
        host=line.host,
        subject=subject_of(scope.key_of(line.first.owner)),
        reason=line.first.reason,
        warning=_is_warning(line.first),
        text=text,
        quote="",
    )


def _with_clock_notes(lines: Sequence[Line], entries: Sequence[Entry]) -> Iterator[Entry]:
    """Say once that the times go back, unless the jump of a clock has a line of its own."""
    is_said, before = False, 0.0
    for line, entry in zip(lines, entries, strict=True):
        is_said = is_said or line.first.reason == facts.CLOCK_JUMPED
        if not is_said and line.first.at < before - clocks.SLACK_S:
            is_said = True
            note = entry.copy()
            note["subject"], note["reason"] = subject_of(scope.SITE), facts.CLOCK_JUMPED
            note["text"], note["end"], note["count"] = _TIMES_GO_BACK, "", 1
            yield note
        before = line.first.at
        yield entry
