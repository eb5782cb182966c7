"""Makes one line of several hosts' reports that a host has gone, and one of its return."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api import event_facts as facts
from edgek.cluster.journal.occurrence import Occurrence
from edgek.status.timeline import sentences
from edgek.status.timeline.line import Line
from edgek.util.classes import evolve
from edgek.util.tasks.sliced import Sliced

REASONS = frozenset({facts.HOST_GONE, facts.HOST_BACK, facts.BOOTED, facts.AGENT_STARTED})
SAME_RETURN_MS = 120_000  # A start so soon after a host's return is the cause of it.
SAME_LOSS_MS = 120_000  # Hosts that lose each other notice it within this time.


def marking_cut_off(occurrences: Sequence[Occurrence]) -> Sliced[list[Occurrence]]:
    """A host that is cut off loses the others one by one, and knows it only at the last ones."""
    marked, cut_off_at = [], dict[str, int]()
    for it in reversed(occurrences):
        is_going = it.reason == facts.HOST_GONE
        if is_going and _is_cut_off(it):
            cut_off_at[it.host] = it.stamp.wall_ms
        is_early = it.host in cut_off_at and cut_off_at[it.host] - it.stamp.wall_ms <= SAME_LOSS_MS
        is_doubted = is_going and is_early and it.facts.get(facts.CAUSE) != facts.SHUT_DOWN
        marked.append(
            evolve(it, facts={**it.facts, facts.CUT_OFF: facts.TRUE}) if is_doubted else it
        )
        yield
    return marked[::-1]


def may_have_begun_earlier(it: Occurrence) -> bool:
    """An agent that starts reports each host that is away, however long it has been."""
    return it.reason == facts.HOST_GONE and facts.UNSEEN in it.facts


def adding_beginnings(
    asked: Sequence[Occurrence], ever: Sequence[Occurrence]
) -> Sliced[list[Occurrence]]:
    """Add the earlier reports of each absence that `asked` reports anew. `ever` has them all."""
    known = {(it.host, it.stamp, it.about.name) for it in asked if it.reason == facts.HOST_GONE}
    absences, added = Absences(), list[Occurrence]()
    earlier: dict[str, list[Occurrence]] = {}  # the reports of each host's latest absence
    for it in (yield from marking_cut_off(ever)):
        yield
        if it.about.kind != "Node" or it.reason not in REASONS:
            continue
        host = it.about.name
        if absences.take(it) or not absences.is_gone(host):
            earlier.pop(host, None)
        if it.reason != facts.HOST_GONE or not absences.is_gone(host):
            continue
        if (it.host, it.stamp, host) not in known:
            earlier.setdefault(host, []).append(it)
        elif may_have_begun_earlier(it):
            added += earlier.pop(host, ())
    return sorted([*added, *asked], key=lambda it: it.stamp)


class Absences:
    """Takes the occurrences of `REASONS` in order.

    A reporter that was cut off may be the one that is away. Its reports are dropped if the others
    say so."""

    def __init__(self) -> None:
        self._gone: dict[str, Line] = {}
        self._back: dict[str, Line] = {}  # the return of each host that has not gone since
        self._misled: set[tuple[str, str]] = set()  # reporter and host of each dropped report

    def take(self, it: Occurrence) -> Line | None:
        """Return a new line, unless an earlier one tells it."""
        line = Line(it, it, it.about.name, sentences.of(it, with_namespace=False), it.count)
        if it.reason == facts.HOST_GONE:
            return self._take_going(line)
        return self._take_return(line) if it.reason == facts.HOST_BACK else self._take_start(line)

    def is_gone(self, host: str) -> bool:
        return host in self._gone

    def _take_going(self, line: Line) -> Line | None:
        it = line.first
        if not _is_cut_off(it):
            self._drop_reports_of(line.host, it.stamp.wall_ms)
        elif (own := self._gone.get(it.host)) and not _is_cut_off(own.last):
            self._misled.add((it.host, line.host))
            return None
        if known := self._gone.get(line.host):
            if not _is_cut_off(it):
                known.last = it
            is_told = it.facts.get(facts.CAUSE) == facts.SHUT_DOWN
            was_vague = known.text == sentences.of(known.first, with_namespace=False) and (
                facts.UNSEEN in known.first.facts
            )
            if facts.UNSEEN not in it.facts and (is_told or was_vague):
                known.text = line.text
            return None
        self._back.pop(line.host, None)
        self._gone[line.host] = line
        return line

    def _drop_reports_of(self, reporter: str, lost_at_ms: int) -> None:
        for host, line in list(self._gone.items()):
            is_recent = lost_at_ms - line.first.stamp.wall_ms <= SAME_LOSS_MS
            if is_recent and line.last.host == reporter and _is_cut_off(line.last):
                line.is_dropped = True
                self._misled.add((reporter, host))
                del self._gone[host]

    def _take_return(self, line: Line) -> Line | None:
        it, gone = line.first, self._gone.pop(line.host, None)
        was_misled = (it.host, line.host) in self._misled
        self._misled.discard((it.host, line.host))
        if gone is None and (was_misled or _is_cut_off(it) or line.host in self._back):
            return None
        self._back[line.host] = line
        if gone and _is_cut_off(gone.last) and facts.UNSEEN in gone.last.facts:
            gone.is_dropped = line.is_dropped = True  # Its reporter was only the first to start.
        return line

    def _take_start(self, line: Line) -> Line | None:
        it, back = line.first, self._back.get(line.host)
        if self._gone.pop(line.host, None):
            line.text = sentences.of_return(it)
        elif back and not back.is_dropped and explains(it, back.last):
            back.text, back.last = sentences.of_return(it), it
            return None
        self._back[line.host] = line
        return line


def explains(start: Occurrence, report: Occurrence) -> bool:
    is_soon = start.stamp.wall_ms - report.stamp.wall_ms <= SAME_RETURN_MS
    return is_soon and report.reason == facts.HOST_BACK


def _is_cut_off(report: Occurrence) -> bool:
    return report.facts.get(facts.CUT_OFF) == facts.TRUE
