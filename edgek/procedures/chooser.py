"""Chooses among the copies of a project's data."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from edgek.api.answers.projects import Point
from edgek.client.console import Console
from edgek.client.failure import one_line
from edgek.procedures import local_time
from edgek.util.humanize import ago, binary_size


class Asker(NamedTuple):
    """A script or a dry run is not asked. It gets a warning with the command for another copy."""

    console: Console
    may_ask: bool

    def offer(self, project: str, usual: Point, other: Point, why: str) -> Point:
        """Return the copy that a person chooses, or else the usual one."""
        lines = [why, f"  1  {_described(usual)}", f"  2  {_described(other)}"]
        asks = self.may_ask and self.console.can_ask
        if not asks:
            command = f"run afterwards: edgek project restore {project} {other['name']}"
            lines = [f"Warning: {why}", *lines[1:], f"The first is taken. For the other, {command}"]
        for line in lines:
            self.console.note(one_line(line))
        is_other = asks and self.console.prompt("Which one?", choices=("1", "2")) == "2"
        return other if is_other else usual


def is_good(copy: Point) -> bool:
    """Return whether a copy may be taken without being named."""
    return copy.get("standing", "Good") == "Good" and not copy.get("foreign")


def best(copies: Iterable[Point], *, is_lost: bool = False) -> Point:
    """Return the newest good copy, and if possible one that is whole and can be restored now.

    A backup that another project's restore has started may have saved this one's mistake. That
    counts against it only while the data is there, since its later writes are otherwise lost."""

    def rank(copy: Point) -> tuple[bool, bool, bool, bool, float]:
        is_incidental = bool(copy.get("startedByRestoreOf")) and not is_lost
        flaws = bool(copy.get("problem")), is_incidental, bool(copy.get("partial"))
        return not is_good(copy), *flaws, -time_of(copy)

    return min(copies, key=rank)


def time_of(copy: Point) -> float:
    return datetime.fromisoformat(copy["takenAt"]).timestamp()


def _described(copy: Point) -> str:
    span = max(timedelta(0), datetime.now(UTC) - datetime.fromisoformat(copy["takenAt"]))
    age = f"{span.days} days" if span.days > 1 else ago(span.total_seconds())
    size = "" if copy["sizeBytes"] is None else f", {binary_size(copy['sizeBytes'])}"
    return f"{copy['name']} of {local_time.show(copy['takenAt'])} ({age} old{size})"
