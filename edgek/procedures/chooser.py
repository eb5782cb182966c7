"""Chooses among the copies of a project's data, for every command that restores one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import NotRequired, TypedDict

from edgek.api.answers.projects import Standing
from edgek.client import caller
from edgek.client.console import Choice, Question, Undecided
from edgek.client.failure import Failure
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


Decide = Callable[[Question], Choice]  # `console.decide`, with the command's console and flags


def is_good(copy: Copy) -> bool:
    """Return whether a copy may be taken without being named."""
    return copy.get("standing", "Good") == "Good" and not copy.get("foreign")


def best[C: Copy](copies: Iterable[C], *, is_lost: bool = False) -> C:
    """Return the newest good copy, and if possible one that is whole and can be restored now.

    A backup that another project's restore has started may have saved this one's mistake. That
    counts against it only while the data is there, since its later writes are otherwise lost."""

    def rank(copy: Copy) -> tuple[float, ...]:
        is_incidental = bool(copy.get("startedByRestoreOf")) and not is_lost
        flaws = bool(copy.get("problem")), is_incidental, bool(copy.get("partial"))
        return not is_good(copy), *flaws, -time_of(copy)

    return min(copies, key=rank)


def newest[C: Copy](copies: Iterable[C]) -> C:
    """Return the newest copy, but one that was taken back only if all were."""
    return max(copies, key=lambda copy: (copy.get("standing") != "TakenBack", time_of(copy)))


def choose[C: Copy](
    project: str,
    copies: Sequence[C],
    decide: Decide,
    command: Callable[[C], str],
    *,
    prefers_good: bool = False,
) -> C:
    """Choose the copy for lost data. If the newest is in doubt, that is a question, since an
    emptying may have been meant, and the last good copy may be months old. Raises Undecided."""
    latest, good = newest(copies), best(copies, is_lost=True)
    if is_good(latest):
        return good if prefers_good else latest
    offered = {"the newest copy": latest}
    if is_good(good):
        offered["the last good copy"] = good
    why = f"The newest copy of {project} is in doubt: {STANDINGS[latest['standing']].meaning}."
    return offer([why], offered, decide, command)


def offer[C: Copy](
    facts: Sequence[str], copies: Mapping[str, C], decide: Decide, command: Callable[[C], str]
) -> C:
    """Return the chosen one of the copies, which are given by their titles. `command` returns the
    line that states one. Raises Undecided."""
    offered = {
        Choice(str(number), f"take {title}, {described(copy)}", command(copy)): copy
        for number, (title, copy) in enumerate(copies.items(), 1)
    }
    return offered[decide(Question(facts, list(offered)))]


def with_point(project: str, name: str) -> str:
    """Return the running command, which is about several projects, with the copy for one."""
    return caller.current.again("--point", f"{project}={name}")


def require_known(stated: Iterable[str], projects: Iterable[str], where: str) -> None:
    """Raise Failure if --point names another project than these, which have data `where`."""
    known = sorted(projects)
    if unknown := sorted(set(stated).difference(known)):
        message = f"nothing was changed: --point names {unknown[0]}, which has no data {where}"
        raise Failure(message, f"these have: {', '.join(known) or 'none'}")


@contextmanager
def refusing(refusals: Mapping[str, Undecided]) -> Iterator[None]:
    """Go on with the other projects in the block, and then raise the refusals of these."""
    try:
        yield
    except Failure as failure:
        if not refusals or failure.code != 1:
            raise
        raise Failure(f"{failure}\n{refused(refusals)}") from None
    if refusals:
        raise refused(refusals)


def refused(refusals: Mapping[str, Undecided]) -> Undecided:
    """Return one error with the refusal of each project."""
    return Undecided("\n".join(f"for {name}, {each}" for name, each in sorted(refusals.items())))


def surviving[F](whole: list[F], newer: list[F], is_read_only: Callable[[F], bool]) -> list[F]:
    """Return which of a project's whole folders to go on from. If the services have written to one
    after its last copy, its disk has survived, and the others belong to the same moment."""
    return newer if all(map(is_read_only, newer)) else whole


def is_much_smaller(size_bytes: int, former_bytes: int) -> bool:
    """A fresh clone of the project, or a first start without data, leaves such a folder."""
    return size_bytes < min(former_bytes / 2, former_bytes - SMALL_BYTES)


def time_of(copy: Copy) -> float:
    return datetime.fromisoformat(copy["takenAt"]).timestamp()


def described(copy: Copy) -> str:
    span = max(timedelta(0), datetime.now(UTC) - datetime.fromisoformat(copy["takenAt"]))
    age = f"{span.days} days" if span.days > 1 else ago(span.total_seconds())
    size = "" if copy["sizeBytes"] is None else f", {binary_size(copy['sizeBytes'])}"
    standing = STANDINGS.get(copy.get("standing", ""))
    mark = f", {standing.label}" if standing else ""
    return f"{copy['name']} of {local_time.show(copy['takenAt'])} ({age} old{size}{mark})"
