"""Chooses among the copies of a project's data, for every command that restores one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple, NotRequired, TypedDict, TypeVar

from edgek.api.answers.projects import Standing
from edgek.client.console import Console, Noting, say_lines
from edgek.procedures import local_time
from edgek.procedures.points import STANDINGS
from edgek.util.humanize import ago, binary_size

SMALL_BYTES = 64 << 10  # A smaller difference in size says nothing.


class Copy(TypedDict):
    """The part of a restore point that the choice needs."""

    name: str
    store: str
    takenAt: str
    claims: list[str]
    sizeBytes: int | None
    standing: NotRequired[Standing]


C = TypeVar("C", bound=Copy)
F = TypeVar("F")


class Asker(NamedTuple):
    """A script or a dry run is not asked. It gets a warning with the `command` for another copy."""

    console: Console
    may_ask: bool
    command: str = "run afterwards: edgek project restore {project} {name}"

    def asks(self) -> bool:
        return self.may_ask and self.console.can_ask

    def offer(self, project: str, usual: C, other: C, why: str) -> C:
        """Return the copy that a person chooses, or else the usual one."""
        lines = [f"  1  {_described(usual)}", f"  2  {_described(other)}"]
        if self.asks():
            say_lines(Noting(self.console), [why, *lines])
            return other if self.console.prompt("Which one?", choices=("1", "2")) == "2" else usual
        name = other["name"]
        command = self.command.format(project=project, name=name, id=name.partition("-")[2])
        advice = f"The first is taken. For the other, {command}"
        say_lines(Noting(self.console), [f"Warning: {why}", *lines, advice])
        return usual


def is_good(copy: Copy) -> bool:
    """Return whether a copy may be taken without being named."""
    return copy.get("standing", "Good") == "Good" and not copy.get("foreign")


def best(copies: Iterable[C], *, is_lost: bool = False) -> C:
    """Return the newest good copy, and if possible one that is whole and can be restored now.

    A backup that another project's restore has started may have saved this one's mistake. That
    counts against it only while the data is there, since its later writes are otherwise lost."""

    def rank(copy: Copy) -> tuple[float, ...]:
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


def surviving(whole: list[F], newer: list[F], is_read_only: Callable[[F], bool]) -> list[F]:
    """Return which of a project's whole folders to go on from. If the services have written to one
    after its last copy, its disk has survived, and the others belong to the same moment."""
    return newer if all(map(is_read_only, newer)) else whole


def is_much_smaller(size_bytes: int, former_bytes: int) -> bool:
    """A fresh clone of the project, or a first start without data, leaves such a folder."""
    return size_bytes < min(former_bytes / 2, former_bytes - SMALL_BYTES)


def time_of(copy: Copy) -> float:
    return datetime.fromisoformat(copy["takenAt"]).timestamp()


def _described(copy: Copy) -> str:
    span = max(timedelta(0), datetime.now(UTC) - datetime.fromisoformat(copy["takenAt"]))
    age = f"{span.days} days" if span.days > 1 else ago(span.total_seconds())
    size = "" if copy["sizeBytes"] is None else f", {binary_size(copy['sizeBytes'])}"
    standing = STANDINGS.get(copy.get("standing", ""))
    mark = f", {standing.label}" if standing else ""
    return f"{copy['name']} of {local_time.show(copy['takenAt'])} ({age} old{size}{mark})"
