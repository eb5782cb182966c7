"""Asks a terminal one question where no whole restore point can be taken, before anything changes.

A `point` is the document of `explain/next_point.py:describe`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from shlex import quote
from typing import NamedTuple
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.client import left_out
from edgek.client.failure import Failure, printable
from edgek.client.http import Client, warn
from edgek.util.humanize import binary_size

PATH = "/apis/edgek.dev/v1/data"
LARGE_BYTES = 256 << 20  # The size of a point that writes this much is told beforehand.
DECLINED = "Declined"  # the reason of the Failure after a "no"


class Gaps(NamedTuple):
    """What keeps one project's point from being whole."""

    point: Doc
    shortages: list[str]  # a sentence for each disk that lacks room
    offers: list[Doc]  # the folders without which the point fits
    once: list[str]  # the claims without which it fits


class Answer(NamedTuple):
    """What the owner has agreed to leave out."""

    point: Doc
    kept: list[str]
    once: list[str]


def before_apply(client: Client, points: Sequence[Doc], *, dry_run: bool) -> None:
    """Ask about each project that gets a new version, or warn if nobody can be asked."""
    every = [_measure(client, point) for point in points]
    if has_terminal() and not dry_run:
        _ask_and_store(client, every)
    else:
        for gaps in every:
            _warn(gaps)


def before_update(client: Client, project: str, workloads: Sequence[str]) -> None:
    """Ask about the point of an update, if there is a terminal and the project takes points."""
    point = next_point(client, project, take="true", workload=workloads) if has_terminal() else None
    if point and point["hasHistory"]:
        _ask_and_store(client, [_measure(client, point)])


def before_snapshot(client: Client, project: str) -> None:
    """Ask about the point of `edgek project snapshot`, if there is a terminal."""
    point = next_point(client, project) if has_terminal() else None
    if point:
        gaps = _measure(client, point)
        if len(gaps.once) == len(point["claims"]):  # That point would have no data at all.
            gaps = gaps._replace(once=[])
        _ask_and_store(client, [gaps])


def has_terminal() -> bool:
    """Return whether a person would see a question and could answer it."""
    return bool(sys.stdin and sys.stdin.isatty() and sys.stderr.isatty())


def next_point(client: Client, project: str, **more: Sequence[str]) -> Doc | None:
    """Return the project's next point, or None if the agent is older or may not tell."""
    query = urlencode({"namespace": project, **more}, doseq=True, errors="replace")
    try:
        return Doc(client.get(f"{PATH}/next-point?{query}"))
    except Failure as failure:
        if failure.reason not in ("NotFound", "Forbidden"):
            raise
        return None


def _measure(client: Client, point: Doc) -> Gaps:
    """Have each node measure its part of the point, and tell the size if it is large."""
    project = point["project"]
    gaps = Gaps(point, [], [], [])
    written = 0
    can_fit = True
    for node in sorted({claim["node"] for claim in point["claims"]}):
        claims = [claim["name"] for claim in point["claims"] if claim["node"] == node]
        query = urlencode({"namespace": project, "node": node, "claim": claims}, doseq=True)
        try:
            size = client.get(f"{PATH}/point-size?{query}")
        except Failure as failure:
            if failure.reason == "Forbidden":
                continue
            size = {"problem": failure.message}
        if "problem" in size:
            warn(f"the restore point of {project} may lack {', '.join(claims)}: {size['problem']}")
            continue
        written += size["writtenBytes"]
        gaps.shortages.extend(f"room on node {node}: {text}" for text in size["shortages"])
        gaps.offers.extend(size["leaveOut"])
        gaps.once.extend(size["once"])
        if size["shortages"] and not size["leaveOut"]:
            can_fit = False
    if written >= LARGE_BYTES and not gaps.shortages:
        which = "first" if point["isFirst"] else "next"
        _say(
            f"The {which} restore point of {project} copies {binary_size(written)} while the "
            "services run. Later ones copy only what has changed."
        )
    return gaps if can_fit else gaps._replace(offers=[])


def _ask_and_store(client: Client, every: Sequence[Gaps]) -> None:
    """Ask about each project with gaps. Nothing is stored unless all of them may go on."""
    answers = [_ask(gaps) for gaps in every if gaps.point["lacks"] or gaps.shortages]
    for point, kept, once in answers:
        left_out.add(client, point["project"], kept, once, point["occasion"])
        if kept:
            undo = _command(point["project"], "--include", kept)
            _say(f"The answer is kept, and changes no backup. To withdraw it: {undo}")


def _ask(gaps: Gaps) -> Answer:
    """Show all gaps and ask one question. Raises Failure if the person does not go on."""
    point = gaps.point
    lacks = point["lacks"]
    _say(f"A restore point of {point['project']} would lack:")
    for lack in lacks:
        _say(f"  - {lack['text']}{_database_note(lack)}")
        if lack["toCover"] and not lack["isMedia"]:
            _say(f"    To cover it: {lack['toCover']}.")
    for shortage in gaps.shortages:
        _say(f"  - {shortage}")
    _say("Going back to an earlier version leaves what a point lacks as the newer one wrote it.")
    names = [lack["name"] for lack in lacks]
    # Nobody has looked into a place that is no claim, so only a library's name makes it harmless.
    is_harmless = all(lack["isMedia"] and not lack["isDatabase"] for lack in lacks)
    if gaps.shortages:
        return _ask_about_room(gaps, names, is_harmless=is_harmless)
    question = "Go on, and leave that out of its restore points from now on?"
    if not click.confirm(question, default=is_harmless, err=True):
        raise Failure("Nothing was changed.", reason=DECLINED)
    return Answer(point, names, [])


def _ask_about_room(gaps: Gaps, lacked: list[str], *, is_harmless: bool) -> Answer:
    """Offer to leave out the largest folders, or to go on once without what does not fit."""
    answers = dict[str, Answer]()
    default = "n"
    if gaps.offers:
        answers["l"] = Answer(gaps.point, [*lacked, *(it["name"] for it in gaps.offers)], [])
        _say(f"  l  leave out from now on: {', '.join([*map(_offer, gaps.offers), *lacked])}")
        if is_harmless and all("/" in it["name"] and not it["isDatabase"] for it in gaps.offers):
            default = "l"
    if gaps.once:
        answers["o"] = Answer(gaps.point, lacked, gaps.once)
        also = f", and from now on without {', '.join(lacked)}" if lacked else ""
        _say(f"  o  go on this once without any copy of {', '.join(gaps.once)}{also}")
    if not answers:
        raise Failure("Nothing was changed.", "free some space on that disk", reason=DECLINED)
    _say("  n  change nothing")
    letters = click.Choice([*answers, "n"], case_sensitive=False)
    letter = click.prompt("Which?", type=letters, default=default, err=True)
    if letter not in answers:
        raise Failure("Nothing was changed.", reason=DECLINED)
    return answers[letter]


def _warn(gaps: Gaps) -> None:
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
    names = [it["name"] for it in (*lacks, *gaps.offers) if not it["isDatabase"]]
    remedy = "See `edgek help updates`"
    if names:
        remedy = f"To leave that out from now on, run `{_command(project, '--leave-out', names)}`"
    warn(f"the restore point of {project} lacks {'; and '.join(texts)}. {outcome}. {remedy}")
    for lack in lacks:
        if lack["toCover"] and not lack["isMedia"]:
            _say(f"  To cover {lack['name']} instead: {lack['toCover']}.")


def _offer(folder: Doc) -> str:
    """Return a folder's title with its size."""
    return f"{folder['title']} ({binary_size(folder['sizeBytes'])}){_database_note(folder)}"


def _database_note(place: Doc) -> str:
    """Return the words that mark a database, or ""."""
    return " (it seems to hold a DATABASE)" if place["isDatabase"] else ""


def _command(project: str, flag: str, names: Iterable[str]) -> str:
    """Return the `edgek data` command with this flag for each name."""
    return " ".join([f"edgek data -n {project}", *(f"{flag} {quote(name)}" for name in names)])


def _say(text: str) -> None:
    """Print a line on stderr, which leaves stdout to the command's result."""
    click.echo(printable(text), err=True)
