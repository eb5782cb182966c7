"""`edgek project list` and `edgek project history`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import chain
from urllib.parse import urlencode

import click

from edgek.api.answers.projects import History, Point
from edgek.api.document import Doc
from edgek.cli import naming, options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.cli.volumes.places import size, warn_of_silent
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import cluster, projects
from edgek.procedures import local_time, points
from edgek.status.printers.ages import human

_COPIES = ("lastSnapshot", "lastReplica", "lastBackup")
_PROJECTS = ("PROJECT", "STATE", "HOST", "ADDRESSES", "NEWER IMAGES", "POINT", "REPLICA", "BACKUP")
_POINTS = ("POINT", "TAKEN", "STORE", "WHY", "VERSIONS", "HOST", "SIZE", "WRITTEN", "STANDING")
_SNAPSHOTS = ("CLAIM", "SNAPSHOT", "TAKEN", "HOST", "SIZE")


@click.command("list")
@naming.namespace_option
@reports.form_option
def list_(namespace: str | None, form: str) -> None:
    """List the projects, with their newer images and last copies.

    The last columns have the age of the newest restore point, and the ages of the replica and the
    off-site backup. Of a project's places with data, the one with the oldest copy counts.
    """
    client = Client()
    items = [Doc(item) for item in projects.listed(client) if namespace in (None, item["name"])]
    report = _get_if_allowed(client, "data", namespace or "")
    for warning in report.get("warnings", ()):
        click.echo(f"Warning: {warning}", err=True)
    for item in items:
        places = [place for place in report.get("items", ()) if place["namespace"] == item["name"]]
        item.update(_last_copies(places))
    if form != "text":
        reports.show({"items": items}, form)
    elif items:
        output.write(output.table([_PROJECTS, *map(_project_row, items)]))
    else:
        click.echo("No projects found.", err=True)


def _get_if_allowed(client: Client, route: str, namespace: str) -> Doc:
    """Return a route's answer for a namespace, or {} if the client may not read it."""
    with tolerating("Forbidden"):
        return cluster.get(client, f"{route}?{urlencode({'namespace': namespace})}")
    return {}


def _last_copies(places: Sequence[Doc]) -> Doc:
    """Return the time of each kind of copy that all places have, and the kinds that only some have.

    Places that are waived or read-only do not count."""
    counted = [place for place in places if not (place["waived"] or place["readOnly"])]
    copies: Doc = {"partial": []}
    for key in _COPIES:
        times = [place[key] for place in counted if place[key]]
        is_whole = len(times) == len(counted)
        copies[key] = min(times, default=None) if is_whole else None
        if times and not is_whole:
            copies["partial"].append(key)
    copies["lastBackupKnown"] = all(place["lastBackupKnown"] for place in counted)
    return copies


def _project_row(item: Doc) -> tuple[str, ...]:
    def age(key: str) -> str:
        if not item[key]:
            return "partial" if key in item["partial"] else "none"
        return human(max(0, int(time.time() - datetime.fromisoformat(item[key]).timestamp())))

    states = [item["state"]]
    settled = item["settled"]
    if item["rewound"]:
        states.append("Rewound")
        settled = item["workloadsSettled"]  # The rewind alone makes its claims Unsettled.
    if settled != "Settled":
        states.append(settled)
    return (
        item["name"],
        ",".join(states),
        ",".join(item["nodes"]) or "-",
        ",".join(item["addresses"]) or "-",
        points.versions(item["newerImages"]) or "-",
        age("lastPoint"),
        age("lastReplica"),
        age("lastBackup") if item["lastBackupKnown"] or item["lastBackup"] else "unknown",
    )


@click.command(epilog=options.examples("edgek project history blog"))
@naming.project_argument
@reports.form_option
def history(name: str | None, namespace: str | None, form: str) -> None:
    """List restore points, replicas and backups, oldest first.

    SIZE is that of a point's files, and WRITTEN is the part that no earlier point had. The
    snapshots of single claims follow.
    """
    client = Client()
    project = naming.project(client, name, namespace)
    answer = points.whole_history(client, project, common.console_for(form))
    listing = _get_if_allowed(client, "volumes/snapshots", project)
    warn_of_silent(listing["silent"])
    for note in sorted({item["note"] for item in listing.get("items", ()) if "note" in item}):
        click.echo(f"Warning: {note}", err=True)
    claims_of = {point["name"]: point["claims"] for point in answer["items"]}
    singles = [
        s for s in listing.get("items", ()) if s["claim"] not in claims_of.get(s["name"], ())
    ]
    singles.sort(key=lambda snapshot: snapshot["takenAt"])
    lines = chain(_point_lines(answer), _snapshot_lines(project, singles))
    common.show_result(lines, {**answer, "snapshots": singles}, form)


def _point_lines(answer: History) -> Iterator[str]:
    project = answer["project"]
    every = points.every_point(answer)
    if not every and answer.get("unread"):
        yield f"{project} has no restore point outside the backups that were left out."
        return
    if not every:
        yield f"{project} has no restore point. To take one, run: edgek project snapshot {project}"
        return
    yield from output.table([_POINTS, *map(_point_row, every)]).splitlines()
    for point in every:
        yield from points.cautions(point)
        if point["problem"]:
            yield f"{point['name']} cannot be restored now: {point['problem']}."
    yield from _damage_lines(answer["items"])
    yield from _standing_lines(every)
    for point in answer["items"]:
        if "copyOf" in point:
            delete = f"edgek project delete-point {project} {point['name']}"
            yield f"A restore has left a local copy of {point['copyOf']}, which `{delete}` removes."
    if answer["otherItems"]:
        yield "A restore with --dry-run shows the versions and the size of a replica or a backup."
    if answer["restoring"]:
        yield f"A restore to {answer['restoring']} is under way."
    elif answer["beforeUpdate"]:
        yield from _before_update_lines(answer)


def _before_update_lines(answer: History) -> Iterator[str]:
    """Say what `--before-update` would do. A point's problem has a line of its own."""
    project = answer["project"]
    point = points.find_point(answer, answer["beforeUpdate"])
    if answer.get("isUpdateUndone"):
        yield f"The last update of {project} is already undone."
    elif not point["problem"]:
        yield f"`edgek project restore {project} --before-update` goes to {point['name']}."
        if empty := point["emptyClaims"]:
            yield f"That empties {', '.join(empty)}, which had no data then."


def ask_which_point(client: Client, project: str, console: Console) -> str:
    """Show the timeline, and return the name of the point that the person picks. Raises Failure."""
    every = points.every_point(points.whole_history(client, project, console))
    if not every:
        hint = f"to take one, run: edgek project snapshot {project}"
        raise Failure(f"{project} has no restore point", hint)
    numbered = {str(len(every) - index): point for index, point in enumerate(every)}
    rows = [(number, *_summary(point), _standing(point)) for number, point in numbered.items()]
    header = ("NO.", "TAKEN", "STORE", "WHY", "VERSIONS", "STANDING")
    say_lines(console, (*output.table([header, *rows]).splitlines(), *_standing_lines(every)))
    question = "Go back to which point? (its number, or Enter for none)"
    while answer := console.prompt(question, default="").strip():
        if answer in numbered:
            return numbered[answer]["name"]
        console.say(f"The numbers go from 1 to {len(every)}.")
    raise Failure("nothing was changed")


def _point_row(point: Point) -> tuple[str, ...]:
    return (
        point["name"],
        *_summary(point),
        ",".join(point["nodes"]) or "-",
        size(point["sizeBytes"]),
        size(point["writtenBytes"]),
        _standing(point),
    )


def _summary(point: Point) -> tuple[str, ...]:
    """Return the cells that say when, where and why a point was taken, and of which versions."""
    next_versions = points.versions(point["nextImages"])
    return (
        local_time.show(point["takenAt"]),
        point["store"],
        f"before {next_versions}" if next_versions else points.reason(point),
        points.versions(point["versions"]) or "-",
    )


def _standing(point: Point) -> str:
    return ", ".join(points.labels(point)) or "-"


def _damage_lines(local: Sequence[Point]) -> Iterator[str]:
    for point in local:
        if "damage" in point:
            yield f"{point['name']} is damaged {point['damage']}."
            yield from (f"  {line}" for line in point.get("damageAdvice", ()))


def _standing_lines(every: Sequence[Point]) -> Iterator[str]:
    for standing, (label, meaning) in points.STANDINGS.items():
        if any(point.get("standing") == standing for point in every):
            yield f"A point is {label} if {meaning}."


def _snapshot_lines(project: str, snapshots: Sequence[Doc]) -> Iterator[str]:
    if not snapshots:
        return
    rows = [
        (s["claim"], s["name"], local_time.show(s["takenAt"]), s["node"], size(s["sizeBytes"]))
        for s in snapshots
    ]
    yield ""
    yield from output.table([_SNAPSHOTS, *rows]).splitlines()
    yield "Each of these has one claim's data, and no version. To put that data back, run:"
    yield f"  edgek volume recover {project}/CLAIM --from SNAPSHOT"
