"""Asks one question where no whole restore point can be taken, before anything changes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from shlex import quote
from typing import NamedTuple

from edgek.api.answers.projects import Lack, LargeFolder, NextPoint
from edgek.client import left_out, projects
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.util.humanize import binary_size

LARGE_BYTES = 256 << 20  # The size of a point that writes this much is told beforehand.
DECLINED = "Declined"  # the reason of the Failure after a "no"


class Gaps(NamedTuple):
    """What keeps one project's point from being whole."""

    point: NextPoint
    shortages: list[str]  # a sentence for each disk that lacks room
    offers: list[LargeFolder]  # the folders without which the point fits
    once: list[str]  # the claims without which it fits


class Answer(NamedTuple):
    """What the owner has agreed to leave out."""

    point: NextPoint
    kept: list[str]
    once: list[str]


def before_apply(
    client: Client, points: Sequence[NextPoint], console: Console, *, dry_run: bool
) -> None:
    """Ask about each project that gets a new version, or warn if nobody can be asked."""
    every = [_measure(client, point, console) for point in points]
    if _has_terminal(console) and not dry_run:
        _ask_and_store(client, every, console)
    else:
        for gaps in every:
            _warn(gaps, console)


def before_update(client: Client, project: str, workloads: Sequence[str], console: Console) -> None:
    """Ask about the point of an update, if there is a terminal and the project takes points."""
    if not _has_terminal(console):
        return
    point = projects.next_point(client, project, take="true", workload=workloads)
    if point and point["hasHistory"]:
        _ask_and_store(client, [_measure(client, point, console)], console)


def before_snapshot(client: Client, project: str, console: Console) -> None:
    """Ask about the point of `edgek project snapshot`, if there is a terminal."""
    point = projects.next_point(client, project) if _has_terminal(console) else None
    if point:
        gaps = _measure(client, point, console)
        if len(gaps.once) == len(point["claims"]):  # That point would have no data at all.
            gaps = gaps._replace(once=[])
        _ask_and_store(client, [gaps], console)


def _has_terminal(console: Console) -> bool:
    """Return whether a person would see a question and could answer it."""
    return console.can_ask and console.is_live


def _measure(client: Client, point: NextPoint, console: Console) -> Gaps:
    """Have each node measure its part of the point, and tell the size if it is large."""
    project = point["project"]
    gaps = Gaps(point, [], [], [])
    written = 0
    can_fit = True
    for node in sorted({claim["node"] for claim in point["claims"]}):
        claims = [claim["name"] for claim in point["claims"] if claim["node"] == node]
        try:
            size = projects.point_size(client, project, node, claims)
        except Failure as failure:
            if failure.reason != "Forbidden":
                lacked = f"{', '.join(claims)}: {failure.message}"
                console.note(f"Warning: the restore point of {project} may lack {lacked}")
            continue
        written += size["writtenBytes"]
        gaps.shortages.extend(f"room on node {node}: {text}" for text in size["shortages"])
        gaps.offers.extend(size["leaveOut"])
        gaps.once.extend(size["once"])
        if size["shortages"] and not size["leaveOut"]:
            can_fit = False
    if written >= LARGE_BYTES and not gaps.shortages:
        which = "first" if point["isFirst"] else "next"
        console.note(
            f"The {which} restore point of {project} copies {binary_size(written)} while the "
            "services run. Later ones copy only what has changed."
        )
    return gaps if can_fit else gaps._replace(offers=[])


def _ask_and_store(client: Client, every: Sequence[Gaps], console: Console) -> None:
    """Ask about each project with gaps. Nothing is stored unless all of them may go on."""
    answers = [_ask(gaps, console) for gaps in every if gaps.point["lacks"] or gaps.shortages]
    for point, kept, once in answers:
        left_out.add(client, point["project"], kept, once, point["occasion"])
        if kept:
            undo = _command(point["project"], "--include", kept)
            console.note(f"The answer is kept, and changes no backup. To withdraw it: {undo}")


def _ask(gaps: Gaps, console: Console) -> Answer:
    """Show all gaps and ask one question. Raises Failure if the person does not go on."""
    point = gaps.point
    lacks = point["lacks"]
    console.note(f"A restore point of {point['project']} would lack:")
    for lack in lacks:
        console.note(f"  - {lack['text']}{_database_note(lack)}")
        if lack["toCover"] and not lack["isMedia"]:
            console.note(f"    To cover it: {lack['toCover']}.")
    for shortage in gaps.shortages:
        console.note(f"  - {shortage}")
    console.note(
        "Going back to an earlier version leaves what a point lacks as the newer one wrote it."
    )
    names = [lack["name"] for lack in lacks]
    # Nobody has looked into a place that is no claim, so only a library's name makes it harmless.
    is_harmless = all(lack["isMedia"] and not lack["isDatabase"] for lack in lacks)
    if gaps.shortages:
        return _ask_about_room(gaps, names, console, is_harmless=is_harmless)
    question = "Go on, and leave that out of its restore points from now on?"
    if not console.confirm(question, default=is_harmless):
        raise Failure("Nothing was changed.", reason=DECLINED)
    return Answer(point, names, [])


def _ask_about_room(
    gaps: Gaps, lacked: list[str], console: Console, *, is_harmless: bool
) -> Answer:
    """Offer to leave out the largest folders, or to go on once without what does not fit."""
    answers = dict[str, Answer]()
    default = "n"
    if gaps.offers:
        answers["l"] = Answer(gaps.point, [*lacked, *(it["name"] for it in gaps.offers)], [])
        console.note(
            f"  l  leave out from now on: {', '.join([*map(_offer, gaps.offers), *lacked])}"
        )
        if is_harmless and all("/" in it["name"] and not it["isDatabase"] for it in gaps.offers):
            default = "l"
    if gaps.once:
        answers["o"] = Answer(gaps.point, lacked, gaps.once)
        also = f", and from now on without {', '.join(lacked)}" if lacked else ""
        console.note(f"  o  go on this once without any copy of {', '.join(gaps.once)}{also}")
    if not answers:
        raise Failure("Nothing was changed.", "free some space on that disk", reason=DECLINED)
    console.note("  n  change nothing")
    letter = console.prompt("Which?", default=default, choices=[*answers, "n"])
    if letter not in answers:
        raise Failure("Nothing was changed.", reason=DECLINED)
    return answers[letter]


def _warn(gaps: Gaps, console: Console) -> None:
    """Say what the point will lack, what then becomes of the update, and how to answer."""
    project = gaps.point["project"]
    lacks = gaps.point["lacks"]
    texts = [*(lack["text"] for lack in lacks), *gaps.shortages]
    if not texts:
        return
    if not gaps.point["hasPolicy"]:
        outcome = "The new version starts all the same, and a restore will not bring that data back"
    elif gaps.shortages or not all(lack["isMedia"] for lack in lacks):
        outcome = "The update waits"
    else:
        outcome = "A rollback leaves that as it is"
    places: list[Lack | LargeFolder] = [*lacks, *gaps.offers]
    names = [it["name"] for it in places if not it["isDatabase"]]
    remedy = "See `edgek help updates`"
    if names:
        remedy = f"To leave that out from now on, run `{_command(project, '--leave-out', names)}`"
    lacked = "; and ".join(texts)
    console.note(f"Warning: the restore point of {project} lacks {lacked}. {outcome}. {remedy}")
    for lack in lacks:
        if lack["toCover"] and not lack["isMedia"]:
            console.note(f"  To cover {lack['name']} instead: {lack['toCover']}.")


def _offer(folder: LargeFolder) -> str:
    """Return a folder's title with its size."""
    return f"{folder['title']} ({binary_size(folder['sizeBytes'])}){_database_note(folder)}"


def _database_note(place: Lack | LargeFolder) -> str:
    """Return the words that mark a database, or ""."""
    return " (it seems to hold a DATABASE)" if place["isDatabase"] else ""


def _command(project: str, flag: str, names: Iterable[str]) -> str:
    """Return the `edgek data` command with this flag for each name."""
    return " ".join([f"edgek data -n {project}", *(f"{flag} {quote(name)}" for name in names)])
