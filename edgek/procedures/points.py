"""Finds restore points in a project's history, and names them and their versions for a person."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from edgek.api.answers.projects import Change, History, Image, Point, PointSummary, Unready
from edgek.client.console import Console
from edgek.client.failure import Failure, one_line
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.procedures import local_time

_REASONS = {
    "BeforeUpdate": "before an update",
    "BeforeRestore": "before a restore",
    "Manual": "by hand",
    "FromReplica": "from a replica",
    "FromBackup": "from a backup",
    "FromOtherCluster": "from ANOTHER CLUSTER's backup",
}
_SLOWEST_FIRST = ("backup", "replica", "local")


class StandingText(NamedTuple):
    label: str
    meaning: str


STANDINGS = {
    "TakenBack": StandingText("taken back", "it has writes that a restore or a rollback undid"),
    "Doubtful": StandingText("doubtful", "it is from after most of a volume's files were removed"),
    "Future": StandingText("in the future", "it is dated after now, so a host's clock is wrong"),
}


def whole_history(
    client: Client, project: str, console: Console, at: datetime | None = None
) -> History:
    """Return the history with the points of replicas and backups, and warn of unread stores."""
    history = projects.history(client, project, "all", at)
    for problem in history["unread"]:
        console.note(f"Warning: {one_line(problem)}")
    return history


def every_point(history: History) -> list[Point]:
    """Return the points of all stores, oldest first, without the fetched copies of listed ones."""
    local = (point for point in history["items"] if "copyOf" not in point)
    points = (*local, *history.get("otherItems", ()))
    return sorted(points, key=lambda each: (each["takenAt"], _SLOWEST_FIRST.index(each["store"])))


def find_point(history: History, name: str) -> Point:
    """Return the named local point of a project's history. Raises Failure."""
    project = history["project"]
    points = {point["name"]: point for point in history["items"]}
    if name not in points:
        hint = f"`edgek project history {project}` lists them"
        raise Failure(f"the project {project} has no restore point {name!r}", hint)
    return points[name]


def reason(point: Point) -> str:
    if point.get("startedByRestoreOf") and not point["foreign"]:
        return f"after a restore of {', '.join(point['startedByRestoreOf'])}"
    if point["store"] == "backup":
        return "by ANOTHER CLUSTER" if point["foreign"] else f"by schedule {point['schedule']}"
    if point["store"] == "replica":
        return "as a replica"
    return _REASONS.get(point["reason"], point["reason"])


def labels(point: PointSummary) -> list[str]:
    """Return the words that go with a point wherever it is listed or offered."""
    standing = STANDINGS.get(point.get("standing", ""))
    return [*([standing.label] if standing else []), *(["damaged"] if "damage" in point else [])]


def title(point: Point) -> str:
    """Return a point's name, with when and why it was taken."""
    return f"{point['name']}, taken {local_time.show(point['takenAt'])} {reason(point)}"


def version(image: Image) -> str:
    """Return an image's short name, with its version label or digest unless the tag has that."""
    name = image["image"].partition("@")[0].rpartition("/")[2]
    detail = image["version"] or image["digest"].rpartition(":")[2][:7]
    return f"{name} ({detail})" if detail not in ("", name.partition(":")[2]) else name


def versions(images: Iterable[Image]) -> str:
    return ", ".join(dict.fromkeys(map(version, images)))


def outcome_lines(project: str, point: Point) -> list[str]:
    """Say which version and which time a restore gives, and warn of a point that has a flaw."""
    data = f"its data of {local_time.show(point['takenAt'])}{exception(point)}"
    images = versions(point["versions"])
    lines = [
        f"{project} will have {images} with {data}." if images else f"{project} will have {data}."
    ]
    if standing := STANDINGS.get(point.get("standing", "")):
        lines.append(f"That point is marked as {standing.label}, because {standing.meaning}.")
    if "damage" in point:
        lines.append(f"That point is damaged {point['damage']}.")
    return lines


def workload_title(item: Change | Unready) -> str:
    """Return "service web" for a Compose service, or else a name such as "deployment/web"."""
    return f"service {item['service']}" if item.get("service") else item["workload"]


def change_line(change: Change) -> str:
    """Say how a restore changes one workload."""
    before = versions(change["from"])
    after = versions(change["to"])
    text = (
        "the same image, with its earlier settings" if before == after else f"{before} -> {after}"
    )
    return f"{workload_title(change)}: {text}"


def lacked(point: Point) -> str:
    """Return what a point lacks. A local one names its folders as the Compose file does."""
    return ", ".join(point.get("lacksAsInFile") or point["lacks"])


def exception(point: Point) -> str:
    """Return the clause that limits what a sentence says about a point's data, or ""."""
    return f", except for {lacked(point)}" if point.get("lacks") else ""


def cautions(point: Point) -> list[str]:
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
