"""Corrects the times of a host whose clock was behind by a known step.

A clock that is set back may have been right or ahead before. It was right if it now lags behind
another host's. A clock that is set forward was behind wherever it lagged behind the stamps.
"""

from __future__ import annotations

from collections.abc import Sequence

from attrs import Factory, define

from edgek.api import event_facts as facts
from edgek.cluster.journal.occurrence import Occurrence
from edgek.status.timeline import sentences
from edgek.util.classes import evolve
from edgek.util.tasks.sliced import Sliced

SLACK_S = 60.0  # Entries show minutes, and hosts' clocks differ a little.


@define
class _Period:
    """One host's time from a boot or a step of its clock until the next."""

    set_back_s: int = 0
    lagging: list[int] = Factory(list)  # the positions of its occurrences that lag
    has_seen_later_time: bool = False  # Another host's clock has kept up with the stamps.
    error_s: int = 0


def correcting(occurrences: Sequence[Occurrence]) -> Sliced[list[Occurrence]]:
    periods: list[_Period] = []
    current: dict[str, _Period] = {}
    for position, it in enumerate(occurrences):
        yield
        step_s = sentences.number(it, facts.STEP_S) or 0
        if step_s > 0 and it.host in current:
            current[it.host].error_s = step_s
        if step_s or it.reason == facts.BOOTED or it.host not in current:
            current[it.host] = _Period(set_back_s=max(0, -step_s))
            periods.append(current[it.host])
        period = current[it.host]
        if it.at < it.stamp.wall_ms / 1000 - SLACK_S:
            period.lagging.append(position)
            if period.has_seen_later_time:
                period.error_s = period.set_back_s
            continue
        for other in current.values():
            if other is not period:
                other.has_seen_later_time = True
    corrected = list(occurrences)
    for period in periods:
        for position in period.lagging if period.error_s else ():
            yield
            corrected[position] = _shifted(occurrences[position], period.error_s)
    return corrected


def _shifted(it: Occurrence, error_s: int) -> Occurrence:
    """A run of equal Events may have gone on after the clock was right again."""
    has_last_lagged = it.last_at < it.last_stamp.wall_ms / 1000 - SLACK_S
    last_at = it.last_at + error_s if has_last_lagged else it.last_at
    return evolve(it, at=it.at + error_s, last_at=last_at)
