"""The options, questions and phrases that the commands of `edgek project` share."""

from __future__ import annotations

import sys
from collections.abc import Iterable

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.client.failure import Failure, one_line
from edgek.procedures import local_time

_REASONS = {
    "BeforeUpdate": "before an update",
    "BeforeRestore": "before a restore",
    "Manual": "by hand",
    "FromReplica": "from a replica",
    "FromBackup": "from a backup",
    "FromOtherCluster": "from ANOTHER CLUSTER's backup",
}

dry_run_option = click.option("--dry-run", is_flag=True, help="Only say what would happen.")
yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask.")


def say(lines: Iterable[str], form: str = "text") -> None:
    """Print lines for a person. They go to standard error if the output is a document."""
    for line in lines:
        click.echo(one_line(line), err=form != "text")


def confirm(*, yes: bool) -> None:
    """Ask whether to go on. Raises Failure unless the person or --yes agrees."""
    if yes:
        return
    if not options.on_terminal(sys.stdin):
        raise Failure("nothing was changed: there is no terminal to ask", "to agree, add --yes")
    if not click.confirm("Go on?", err=True):
        raise Failure("nothing was changed")


def every_point(history: Doc) -> list[Doc]:
    """Return the points of all stores that a history has, oldest first."""
    points = (*history["items"], *history.get("otherItems", ()))
    return sorted(points, key=lambda point: point["takenAt"])


def store(point: Doc) -> str:
    """Return `local`, `replica` or `backup`. An older agent has only local points."""
    return str(point.get("store", "local"))


def find_point(history: Doc, name: str) -> Doc:
    """Return the named point of a project's history. Raises Failure."""
    project = history["project"]
    points: dict[str, Doc] = {point["name"]: point for point in every_point(history)}
    if name not in points:
        hint = f"`edgek project history {project}` lists them"
        raise Failure(f"the project {project} has no restore point {name!r}", hint)
    return points[name]


def reason(point: Doc) -> str:
    if store(point) == "backup":
        return "by ANOTHER CLUSTER" if point["foreign"] else f"by schedule {point['schedule']}"
    if store(point) == "replica":
        return "as a replica"
    return _REASONS.get(point["reason"], str(point["reason"]))


def title(point: Doc) -> str:
    """Return a point's name, with when and why it was taken."""
    return f"{point['name']}, taken {local_time.show(point['takenAt'])} {reason(point)}"


def version(image: Doc) -> str:
    """Return an image's short name, with its version label or digest unless the tag has that."""
    name: str = image["image"].partition("@")[0].rpartition("/")[2]
    detail = image["version"] or image["digest"].rpartition(":")[2][:7]
    return f"{name} ({detail})" if detail not in ("", name.partition(":")[2]) else name


def versions(images: Iterable[Doc]) -> str:
    return ", ".join(dict.fromkeys(map(version, images)))


def change_line(change: Doc) -> str:
    """Say how a restore changes one workload."""
    before = versions(change["from"])
    after = versions(change["to"])
    text = (
        "the same image, with its earlier settings" if before == after else f"{before} -> {after}"
    )
    return f"{change['workload']}: {text}"


def lacked(point: Doc) -> str:
    """Return what a point lacks. A local one names its folders as the Compose file does."""
    return ", ".join(point.get("lacksAsInFile") or point["lacks"])


def cautions(point: Doc) -> list[str]:
    """Return a sentence on what a point lacks, and on why its parts may not fit together."""
    lines = []
    if point["lacks"]:
        lines.append(f"{point['name']} lacks {lacked(point)}.")
    if point.get("partTimes"):
        times = (f"{name} is of {local_time.show(at)}" for name, at in point["partTimes"].items())
        lines.append(f"{point['name']} is not of one instant: {', '.join(times)}.")
    if point["spansHosts"]:
        lines.append(
            f"{point['name']} spans hosts: a restore needs {' and '.join(point['nodes'])}."
        )
    return lines
