"""Chooses among a project's points by the order of `api/copies.py`, and asks in case of doubt."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial

from edgek.api.answers.projects import PointSummary
from edgek.api.copies import KnownCopy, ranked
from edgek.api.copies import newest as newest_copy
from edgek.client import caller
from edgek.client.console import Choice, Question, Undecided
from edgek.client.failure import Failure
from edgek.procedures import local_time
from edgek.procedures.points import STANDINGS, labels
from edgek.util.classes import evolve
from edgek.util.humanize import ago, binary_size

SMALL_BYTES = 64 << 10  # A smaller difference in size says nothing.


Decide = Callable[[Question], Choice]  # `console.decide`, with the command's console and flags


def is_good(point: PointSummary) -> bool:
    """Return whether a point may be taken without being named."""
    return _as_copy(point).is_good()


def best[C: PointSummary](points: Iterable[C], *, is_lost: bool = False) -> C:
    """Return the newest good point, and if possible one that is whole and can be restored now.

    A backup that another project's restore has started may have saved this one's mistake. That
    counts against it only while the data is there, since its later writes are otherwise lost."""
    return ranked(points, partial(_as_copy, is_lost=is_lost))[0]


def newest[C: PointSummary](points: Iterable[C]) -> C:
    """Return the newest point, but one that was taken back only if all were."""
    return newest_copy(points, _as_copy)


def for_one_file[C: PointSummary](points: Iterable[C]) -> list[C]:
    """Return the good points in the order in which they are searched for a file. A partial or
    damaged point may have that file, and the search itself tells whether a point can be read."""
    good = filter(is_good, points)
    return ranked(good, lambda it: evolve(_as_copy(it), problem="", missing_claims=0, damage=""))


def _as_copy(point: PointSummary, *, is_lost: bool = False) -> KnownCopy:
    """Describe a point for `ranked`. That its parts are of different instants is only a caution
    here, or else a restore to a time could go back by months."""
    return KnownCopy(
        kind=point["store"],
        name=point["name"],
        node="",
        time=time_of(point),
        epoch=0,
        problem=point["problem"],
        damage=point.get("damage", ""),
        foreign=point["foreign"],
        standing=point.get("standing", "Good"),
        incidental=bool(point.get("startedByRestoreOf")) and not is_lost,
        missing_claims=1 if point["partial"] else 0,
    )


def choose[C: PointSummary](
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


def offer[C: PointSummary](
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
    """Return whether a folder has lost most of its size, as after a fresh clone of the project."""
    return size_bytes < min(former_bytes / 2, former_bytes - SMALL_BYTES)


def time_of(copy: PointSummary) -> float:
    return datetime.fromisoformat(copy["takenAt"]).timestamp()


def described(copy: PointSummary) -> str:
    span = max(timedelta(0), datetime.now(UTC) - datetime.fromisoformat(copy["takenAt"]))
    age = f"{span.days} days" if span.days > 1 else ago(span.total_seconds())
    size = "" if copy["sizeBytes"] is None else f", {binary_size(copy['sizeBytes'])}"
    mark = "".join(f", {label}" for label in labels(copy))
    return f"{copy['name']} of {local_time.show(copy['takenAt'])} ({age} old{size}{mark})"
