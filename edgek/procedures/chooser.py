"""Chooses among the copies of a project's data, for every command that restores one."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple, NotRequired, TypedDict, TypeVar

from edgek.api.answers.projects import Standing
from edgek.client.console import Console
from edgek.client.failure import one_line
from edgek.procedures import local_time
from edgek.procedures.points import STANDINGS
from edgek.util.humanize import ago, binary_size


class Copy(TypedDict):
    """The part of a restore point that the choice needs."""

    name: str
    store: str
    takenAt: str
    claims: list[str]
    sizeBytes: int | None
    standing: NotRequired[Standing]


C = TypeVar("C", bound=Copy)


class Asker(NamedTuple):
    """A script or a dry run is not asked. It gets a warning with the `command` for another copy."""

    console: Console
    may_ask: bool
    command: str = "run afterwards: edgek project restore {project} {name}"

    def asks(self) -> bool:
        return self.may_ask and self.console.can_ask

    def offer(self, project: str, usual: C, other: C, why: str) -> C:
        """Return the copy that a person chooses, or else the usual one."""
        lines = [why, f"  1  {_described(usual)}", f"  2  {_described(other)}"]
        if not self.asks():
            name = other["name"]
            command = self.command.format(project=project, name=name, id=name.partition("-")[2])
            lines = [f"Warning: {why}", *lines[1:], f"The first is taken. For the other, {command}"]
        for line in lines:
            self.console.note(one_line(line))
        is_other = self.asks() and self.console.prompt("Which one?", choices=("1", "2")) == "2"
        return other if is_other else usual


def is_good(copy: Copy) -> bool:
    """Return whether a copy may be taken without being named."""
    return copy.get("standing", "Good") == "Good" and not copy.get("foreign")


def best(copies: Iterable[C], *, is_lost: bool = False) -> C:
    """Return the newest good copy, and if possible one that is whole and can be restored now.

    A backup that another project's restore has started may have saved this one's mistake. That
    counts against it only while the data is there, since its later writes are otherwise lost."""

    def rank(copy: Copy) -> tuple[bool, bool, bool, bool, float]:
        is_incidental = bool(copy.get("startedByRestoreOf")) and not is_lost
        flaws = bool(copy.get("problem")), is_incidental, bool(copy.get("partial"))
        return not is_good(copy), *flaws, -time_of(copy)

    return min(copies, key=rank)


def newest(copies: Iterable[C]) -> C:
    """Return the newest copy, but one that was taken back only if all were."""
    return max(copies, key=lambda copy: (copy.get("standing") != "TakenBack", time_of(copy)))


def choose(project: str, copies: Sequence[C], asker: Asker, *, prefers_good: bool = False) -> C:
    """Choose the copy for lost data. If the newest is in doubt, a person decides, since an emptying
    may have been meant, and the last good copy may be months old."""
    latest, good = newest(copies), best(copies, is_lost=True)
    if is_good(latest) or not is_good(good):
        return good if prefers_good else latest
    usual, other = (good, latest) if prefers_good else (latest, good)
    why = f"The newest copy of {project} is in doubt: {STANDINGS[latest['standing']].meaning}."
    return asker.offer(project, usual, other, why)


def time_of(copy: Copy) -> float:
    return datetime.fromisoformat(copy["takenAt"]).timestamp()


def _described(copy: Copy) -> str:
    span = max(timedelta(0), datetime.now(UTC) - datetime.fromisoformat(copy["takenAt"]))
    age = f"{span.days} days" if span.days > 1 else ago(span.total_seconds())
    size = "" if copy["sizeBytes"] is None else f", {binary_size(copy['sizeBytes'])}"
    standing = STANDINGS.get(copy.get("standing", ""))
    mark = f", {standing.label}" if standing else ""
    return f"{copy['name']} of {local_time.show(copy['takenAt'])} ({age} old{size}{mark})"
