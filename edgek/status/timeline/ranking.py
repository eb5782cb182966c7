"""Decides which lines of a story stay if not all fit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import NamedTuple

from edgek.api import event_facts as facts
from edgek.cluster.journal.occurrence import Occurrence
from edgek.status.timeline import scope
from edgek.status.timeline.line import Line
from edgek.util.tasks.sliced import Sliced

FAILURE, NOTABLE, ROUTINE, OTHER = range(4)
CAUSE_AFTER, REMEDY_AFTER = 0.3, 0.6  # how far they rank behind their failure
LINES_PER_STEP = 3  # An owner's further lines of one kind rank one step lower.
_TROUBLES = frozenset({facts.DISK_FULL, facts.MEMORY_SHORT, facts.CLOCK_JUMPED, facts.ROLLED_BACK})
_OF_UPKEEP = frozenset({facts.CORDONED, facts.UNCORDONED, facts.DRAINED, facts.AGENT_STARTED})
_RELIEFS = scope.ENDS_OF_HOSTS - {facts.UNCORDONED, facts.DRAINED}


class Rank(NamedTuple):
    """The least is kept first. No routine line displaces one that is not."""

    is_routine: bool
    weight: float

    def behind(self, distance: float) -> Rank:
        return Rank(self.is_routine, self.weight + distance)


def is_failure(it: Occurrence) -> bool:
    """Return whether it tells of a run that has failed."""
    is_bad = it.facts.get(facts.EXIT_CODE) != "0" or it.type == "Warning"
    return it.reason == facts.EXITED and is_bad


def keeping(lines: Sequence[Line], limit: int) -> Sliced[list[Line]]:
    """Keep failures, then what led to them and what ended them. Among equals, keep the latest."""
    ranks, told = list[Rank](), Counter[Hashable]()
    for line in reversed(lines):
        kind, owner = _kind(line.last), scope.key_of(line.first.owner)
        ranks.append(Rank(kind >= ROUTINE, kind + told[owner, kind] // LINES_PER_STEP))
        told[owner, kind] += 1
        yield
    ranks.reverse()
    yield from _raising_causes_and_remedies(lines, ranks)
    kept = sorted(range(len(lines)), key=lambda position: (ranks[position], -position))[:limit]
    return [lines[position] for position in sorted(kept)]


def _raising_causes_and_remedies(lines: Sequence[Line], ranks: list[Rank]) -> Sliced[None]:
    """A failure's cause is its owner's last change before it, and its remedy the first after it.

    Scaling is taken for the cause only if there is no other change, and never for the remedy."""
    causes: dict[Hashable, int] = {}
    scalings: dict[Hashable, int] = {}
    failing: dict[Hashable, Rank] = {}  # the best rank of each owner's failures without a remedy
    for position, line in enumerate(lines):
        it, owner = line.last, scope.key_of(line.first.owner)
        if _kind(it) == FAILURE and it.reason not in scope.ENDS_OF_HOSTS:
            rank = ranks[position]
            failing[owner] = min(rank, failing.get(owner, rank))
            if (cause := causes.get(owner, scalings.get(owner))) is not None:
                ranks[cause] = min(ranks[cause], rank.behind(CAUSE_AFTER))
        elif _only_scales(it):
            scalings[owner] = position
        elif it.reason == facts.CHANGED or it.reason in _RELIEFS:
            if failure := failing.pop(owner, None):
                ranks[position] = min(ranks[position], failure.behind(REMEDY_AFTER))
                if line.count > 1:  # The last of such repeats has a line of its own.
                    failing[owner] = failure
            if it.reason == facts.CHANGED:
                causes[owner] = position
        yield


def _kind(it: Occurrence) -> int:
    outcome = it.facts.get(facts.OUTCOME)
    if it.reason == facts.HOST_GONE:
        is_planned = it.facts.get(facts.CAUSE) in (facts.SHUT_DOWN, facts.PART_TIME)
        return NOTABLE if is_planned else FAILURE
    if it.type == "Warning" or it.reason in _TROUBLES or is_failure(it) or outcome == facts.FAILED:
        return FAILURE
    is_scheduled_run = outcome is not None and it.owner.kind == "CronJob"
    is_new = it.facts.get(facts.ACTION) == facts.CREATED
    if it.reason in _OF_UPKEEP or is_scheduled_run or is_new or _only_scales(it):
        return ROUTINE
    return NOTABLE if facts.tells_story(it.reason, it.facts) else OTHER


def _only_scales(it: Occurrence) -> bool:
    return facts.REPLICAS in it.facts and not {facts.IMAGE, facts.FIELDS} & it.facts.keys()
