"""Chooses the copy that each claim of a dead host goes on from. The functions are pure.

A volume is an item of `projects/replacement.left_by`, with what `install/project_home.examine` has
found at its path on the new host. A point is an item of a project's history.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.procedures import local_time
from edgek.procedures.backups.survivors import is_much_smaller
from edgek.util.humanize import binary_size

REPLICA, BACKUP = "replica", "backup"


class Choice(NamedTuple):
    """One project's volumes, by what they go on from."""

    kept: list[Doc]  # from their files on the new host
    replicated: list[Doc]
    lost: list[Doc]  # from a backup, if there is one
    points: dict[str, Doc]  # by claim, the newest replica or backup that has it


def newest(points: Iterable[Doc], claim: str) -> Doc:
    """Return the newest of the points that have the claim, or {}."""
    return max((point for point in points if claim in point["claims"]), key=_time, default={})


def choose(volumes: Sequence[Doc], points: Sequence[Doc]) -> Choice:
    """Choose between a project's files on the new host and its replicas and backups.

    If the services have last written to one of these folders, its disk has survived, and the
    folders beside it belong to the same moment. Files that have no other copy are always taken."""
    best = {volume["claim"]: newest(points, volume["claim"]) for volume in volumes}
    whole = [volume for volume in volumes if _is_whole(volume)]
    current = [v for v in whole if v["changedAt"] and _is_current(v, best[v["claim"]])]
    only_copies = [v for v in volumes if v["changedAt"] and not best[v["claim"]]]
    taken = [*current, *only_copies]
    if any(not volume["isReadOnly"] for volume in current):
        taken += whole
    if taken:
        taken += (volume for volume in whole if not best[volume["claim"]])
    others = [volume for volume in volumes if volume not in taken]
    replicated = [v for v in others if best[v["claim"]].get("store") == REPLICA]
    kept = [volume for volume in volumes if volume in taken]
    return Choice(kept, replicated, [v for v in others if v not in replicated], best)


def _is_whole(volume: Doc) -> bool:
    """An empty folder counts only if the volume was empty, since anyone may have made it."""
    if volume["changedAt"]:
        return not _has_shrunk(volume)
    sizes = volume["sizeBytes"], volume["foundBytes"]
    return None not in sizes and bool(sizes[0] <= sizes[1])


def _has_shrunk(volume: Doc) -> bool:
    found = volume["foundBytes"]
    return found is not None and is_much_smaller(found, volume["sizeBytes"] or 0)


def _is_current(volume: Doc, point: Doc) -> bool:
    """Files that are older than the point may be an old copy too. They count as the volume itself
    only if edgek has used their disk before, and the volume has never been anywhere else."""
    is_original = volume["isKnownDisk"] and volume["epoch"] <= 1
    return bool(is_original or (point and volume["changedAt"] >= _time(point)))


def in_the_way(volumes: Iterable[Doc], kept: Sequence[Doc]) -> list[Doc]:
    """Return the folders whose files must make room for other data, each once. One that holds a
    kept volume or lies in one is never among them."""

    def overlaps(one: str, other: str) -> bool:
        return PurePosixPath(one).is_relative_to(other) or PurePosixPath(other).is_relative_to(one)

    filled = {v["path"]: v for v in volumes if v["isFolder"] and v["changedAt"]}
    free = (path for path in filled if not any(overlaps(path, each["path"]) for each in kept))
    return [filled[path] for path in sorted(free)]


def has_snapshots(volume: Doc) -> bool:
    """Return whether the new host's disk has snapshots of the volume's claim."""
    return any(name.startswith(f"snapshot-{volume['claimUID']}-") for name in volume["snapshots"])


def surviving_point(choice: Choice, local_points: Iterable[Doc]) -> Doc:
    """Return the newest point on the new host's disk if a claim gets older data, or else {}."""
    replaced = [*choice.replicated, *choice.lost]
    here = {volume["claim"] for volume in (*choice.kept, *replaced) if has_snapshots(volume)}
    points = [point for point in local_points if here.issuperset(point["claims"])]
    for volume in replaced:
        point, other = newest(points, volume["claim"]), choice.points[volume["claim"]]
        if point and other and _time(point) > _time(other):
            return point
    return {}


def lines(project: str, new: str, choice: Choice) -> Iterator[str]:
    """Yield the plan for all but the replicas, which the failover describes."""
    if choice.kept:
        written = when(max(volume["changedAt"] or 0 for volume in choice.kept))
        yield f"{project} goes on from its files on {new}, last written {written}:"
    for volume in choice.kept:
        yield f"  {volume['path']}{_size_note(volume)}"
    saved = [volume for volume in choice.lost if choice.points[volume["claim"]]]
    for taken_at in sorted({choice.points[volume["claim"]]["takenAt"] for volume in saved}):
        yield f"{project} goes on from its backup of {local_time.show(taken_at)}:"
        for volume in (v for v in saved if choice.points[v["claim"]]["takenAt"] == taken_at):
            yield f"  {_title(volume)}: what was written since then is lost"
    for volume in (volume for volume in choice.lost if volume not in saved):
        yield f"{project} has no copy of {_title(volume)}, and the services that use it wait."


def has_several_moments(choice: Choice) -> bool:
    """Return whether the data that the services write comes from more than one copy."""
    moments = {"now" for volume in choice.kept if not volume["isReadOnly"]}
    for volume in (*choice.replicated, *choice.lost):
        if choice.points[volume["claim"]] and not volume["isReadOnly"]:
            moments.add(choice.points[volume["claim"]]["takenAt"])
    return len(moments) > 1


def _size_note(volume: Doc) -> str:
    if volume["foundBytes"] is None:
        return ""
    before = f", although it had {binary_size(volume['sizeBytes'])}" if _has_shrunk(volume) else ""
    return f" ({binary_size(volume['foundBytes'])}{before})"


def _title(volume: Doc) -> str:
    return str(volume["path"]) if volume["isFolder"] else f"claim {volume['claim']}"


def _time(point: Doc) -> float:
    return datetime.fromisoformat(point["takenAt"]).timestamp()


def when(at: float) -> str:
    return local_time.show(datetime.fromtimestamp(at, UTC))
