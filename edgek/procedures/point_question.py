"""The question about a restore point that would lack data or room. It is asked before any change.

The agent holds such an update until the answer is stored, so the question only makes that known in
time. The nodes keep what they measure under the command's `request_id`, for the point itself.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from edgek.api.answers.projects import Lack, LargeFolder, NextPoint
from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import left_out, projects
from edgek.util.humanize import binary_size

LARGE_BYTES = 256 << 20  # The size of a point that writes this much is told beforehand.
ONCE, ALWAYS = "o", "l"  # the keys of the choices


class Pending(NamedTuple):
    """A question about one project, and the function that carries out its answer."""

    project: str
    question: Question
    store: Callable[[Choice], None]


class Room(NamedTuple):
    """Whether a point fits on its disks."""

    shortages: list[str]  # a sentence for each disk that lacks room
    offers: list[LargeFolder]  # the folders without which it fits
    once: list[str]  # the claims without which it fits


def of_point(client: Client, point: NextPoint, console: Console, request_id: str) -> Pending | None:
    """Return the question about a project's next point, or None if that will be whole."""
    return _pending(client, point, _measure(client, point, console, request_id), console)


def before_update(
    client: Client,
    project: str,
    workloads: Sequence[str],
    console: Console,
    request_id: str,
    *,
    dry_run: bool,
) -> None:
    """Ask about the point of `edgek update`, and store the answer. Raises Undecided."""
    point = None
    # The update itself reports a conflict or a missing workload. Its user may not see the data.
    with tolerating("Conflict", "NotFound", "Forbidden"):
        point = projects.next_point(client, project, take="true", workload=workloads)
    if point and point["hasHistory"]:
        _ask(of_point(client, point, console, request_id), console, dry_run=dry_run)


def before_snapshot(
    client: Client, project: str, console: Console, request_id: str, *, dry_run: bool
) -> None:
    """Ask about the point of `edgek project snapshot`, and store the answer. Raises Undecided."""
    point = None
    with tolerating("Forbidden"):  # The user may not see the data.
        point = projects.next_point(client, project)
    if point:
        room = _measure(client, point, console, request_id)
        if len(room.once) == len(point["claims"]):  # That point would have no data at all.
            room = room._replace(once=[])
        _ask(_pending(client, point, room, console), console, dry_run=dry_run)


def _ask(pending: Pending | None, console: Console, *, dry_run: bool) -> None:
    if pending:
        pending.store(decide(console, pending.question, yes=False, dry_run=dry_run))


def _measure(client: Client, point: NextPoint, console: Console, request_id: str) -> Room:
    """Have each node measure its part of the point, and tell the size if it is large."""
    project = point["project"]
    sizes = []
    for node in sorted({claim["node"] for claim in point["claims"]}):
        claims = [claim["name"] for claim in point["claims"] if claim["node"] == node]
        try:
            sizes.append((node, projects.point_size(client, project, node, claims, request_id)))
        except Failure as failure:
            if failure.reason != "Forbidden":
                awaited = f"{', '.join(claims)}: {failure.message}"
                console.note(f"The restore point of {project} may have to wait for {awaited}")
    short = [size for _, size in sizes if size["shortages"]]
    written = sum(size["writtenBytes"] for _, size in sizes)
    if written >= LARGE_BYTES and not short:
        which = "first" if point["isFirst"] else "next"
        console.note(
            f"The {which} restore point of {project} copies {binary_size(written)} while the "
            "services run. Later ones copy only what has changed."
        )
    shortages = [f"room on node {node}: {it}" for node, size in sizes for it in size["shortages"]]
    room = Room(shortages, [], [])
    if all(size["leaveOut"] for size in short):
        room.offers.extend(offer for size in short for offer in size["leaveOut"])
    if all(size["once"] for size in short):
        room.once.extend(name for size in short for name in size["once"])
    return room


def _pending(client: Client, point: NextPoint, room: Room, console: Console) -> Pending | None:
    """Return one question about all that the point would lack, or None if that is nothing."""
    project = point["project"]
    lacks = [lack for lack in point["lacks"] if not lack["isMedia"]]
    if not (lacks or room.shortages):
        return None
    lacked = list(dict.fromkeys(lack["name"] for lack in lacks))
    once = [*lacked, *room.once]
    always = [*lacked, *(offer["name"] for offer in room.offers)]
    change = "--change", point["occasion"]
    choices = []
    default = None
    if room.once or not room.shortages:
        text = f"go on this once with no way back for {', '.join(once)}"
        command = _command(project, "--leave-out", once, "--once", *change)
        choices.append(Choice(ONCE, text, f"{command} && {caller.current.again()}"))
    if room.offers or not room.shortages:
        text = f"leave out {', '.join([*lacked, *map(_offer, room.offers)])} from now on"
        is_known = not any(lack.get("isNew") for lack in lacks)
        command = _command(project, "--leave-out", always, *(() if is_known else change))
        choices.append(Choice(ALWAYS, text, f"{command} && {caller.current.again()}"))
        if not lacks and all("/" in it["name"] and not it["isDatabase"] for it in room.offers):
            default = choices[-1]

    def store(choice: Choice) -> None:
        if choice.key == ONCE:
            left_out.add(client, project, [], once, point["occasion"])
            return
        left_out.add(client, project, always, [], point["occasion"])
        undo = _command(project, "--include", always)
        console.note(f"The answer is kept, and changes no backup. To withdraw it: {undo}")

    otherwise = "free some space on that disk" if room.shortages else ""
    question = Question(_facts(project, lacks, room), choices, otherwise, default)
    return Pending(project, question, store)


def _facts(project: str, lacks: Sequence[Lack], room: Room) -> list[str]:
    subject = f"a restore point of {project} would lack"
    facts = []
    for lack in lacks:
        facts.append(f"{subject} {lack['text']}{_database_note(lack)}")
        if lack["toCover"]:
            facts.append(f"To cover it: {lack['toCover']}.")
    facts += (f"{subject} {shortage}" for shortage in room.shortages)
    facts.append("Going back leaves what a point lacks as the newer version wrote it.")
    return facts


def _offer(folder: LargeFolder) -> str:
    """Return a folder's title with its size."""
    return f"{folder['title']} ({binary_size(folder['sizeBytes'])}){_database_note(folder)}"


def _database_note(place: Lack | LargeFolder) -> str:
    """Return the words that mark a database, or ""."""
    return " (it seems to hold a DATABASE)" if place["isDatabase"] else ""


def _command(project: str, flag: str, names: Sequence[str], *more: str) -> str:
    """Return the `edgek data` command with this flag for each name."""
    flags = (word for name in names for word in (flag, name))
    return caller.current.other("data", "-n", project, *flags, *more)
