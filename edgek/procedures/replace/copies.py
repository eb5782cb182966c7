"""Chooses the copy that each claim of a dead host goes on from."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.answers.failovers import Examined, LeftVolume
from edgek.api.answers.projects import Point, PointSummary
from edgek.client.failure import Failure
from edgek.procedures import chooser, local_time
from edgek.procedures.chooser import is_much_smaller, time_of
from edgek.util.humanize import binary_size

REPLICA, BACKUP = "replica", "backup"


class Volume(LeftVolume, Examined):
    """A volume of the dead host, with what the new host has at its path."""


class CopiesChoice(NamedTuple):
    """One project's volumes, by what they go on from."""

    kept: list[Volume]  # from their files on the new host
    replicated: list[Volume]
    lost: list[Volume]  # from a backup, if there is one
    points: dict[str, PointSummary]  # the newest replica or backup of each claim that has one
    name: str = ""  # of the copy that a person has chosen

    def backup(self) -> str:
        """Return the name of the chosen copy if that is a backup, or else ""."""
        return self.name if self.name.startswith(BACKUP) else ""


def newest[C: PointSummary](points: Sequence[C], claims: Iterable[str]) -> dict[str, C]:
    """Return the newest point of each of these claims, unless no point has the claim."""
    having = {claim: [point for point in points if claim in point["claims"]] for claim in claims}
    return {claim: chooser.newest(found) for claim, found in having.items() if found}


def choose(
    volumes: Sequence[Volume],
    points: Sequence[PointSummary],
    preferred: Mapping[str, PointSummary] = {},
) -> CopiesChoice:
    """Choose between a project's files on the new host and its replicas and backups. Files that
    have no other copy are always taken."""
    best = newest(points, (volume["claim"] for volume in volumes)) | dict(preferred)
    whole = [volume for volume in volumes if _is_whole(volume)]
    current = [v for v in whole if _is_current(v, best.get(v["claim"]))]
    only_copies = [v for v in volumes if v["changedAt"] and v["claim"] not in best]
    taken = [*chooser.surviving(whole, current, lambda v: v["isReadOnly"]), *only_copies]
    if taken:
        taken += (volume for volume in whole if volume["claim"] not in best)
    others = [volume for volume in volumes if volume not in taken]
    in_replica = {claim for claim, point in best.items() if point["store"] == REPLICA}
    replicated = [volume for volume in others if volume["claim"] in in_replica]
    kept = [volume for volume in volumes if volume in taken]
    return CopiesChoice(kept, replicated, [v for v in others if v not in replicated], best)


def choose_asking(
    project: str, volumes: Sequence[Volume], points: Sequence[PointSummary], decide: chooser.Decide
) -> CopiesChoice:
    """As `choose`, but it is a question if a claim would go on from a copy that is in doubt.
    Raises Undecided."""
    choice = choose(volumes, points)
    needed = {volume["claim"] for volume in (*choice.replicated, *choice.lost)}
    having = [point for point in points if needed.intersection(point["claims"])]
    if not having or chooser.is_good(chooser.newest(having)):
        return choice
    chosen = chooser.choose(
        project, having, decide, lambda point: chooser.with_point(project, point["name"])
    )
    return choose_named(project, volumes, points, chosen["name"])


def choose_named(
    project: str, volumes: Sequence[Volume], points: Sequence[PointSummary], name: str
) -> CopiesChoice:
    """As `choose`, with the copy that a person has chosen. Raises Failure."""
    preferred = named(project, points, [volume["claim"] for volume in volumes], name)
    return choose(volumes, points, preferred)._replace(name=name)


def named[C: PointSummary](
    project: str, points: Sequence[C], claims: Collection[str], name: str
) -> dict[str, C]:
    """Return the named point for each claim that it has, and the last good one for the others.
    Raises Failure."""
    own = [point for point in points if point["name"] == name]
    if not own:
        hint = f"it has: {', '.join(point['name'] for point in points[-10:]) or 'none'}"
        raise Failure(f"{project} has no usable copy {name}", hint)
    return newest(list(filter(chooser.is_good, points)), claims) | newest(own, claims)


def _is_whole(volume: Volume) -> bool:
    """An empty folder counts only if the volume was empty, since anyone may have made it."""
    if volume["changedAt"]:
        return not _has_shrunk(volume)
    former, found = volume["sizeBytes"], volume["foundBytes"]
    return former is not None and found is not None and former <= found


def _has_shrunk(volume: Volume) -> bool:
    found = volume["foundBytes"]
    return found is not None and is_much_smaller(found, volume["sizeBytes"] or 0)


def _is_current(volume: Volume, point: PointSummary | None) -> bool:
    """Files that are older than the point may be an old copy too. They count as the volume itself
    only if edgek has used their disk before, and the volume has never been anywhere else."""
    if not volume["changedAt"]:
        return False
    is_original = volume["isKnownDisk"] and volume["epoch"] <= 1
    return is_original or (point is not None and volume["changedAt"] >= time_of(point))


def in_the_way(volumes: Iterable[Volume], kept: Sequence[Volume]) -> list[Volume]:
    """Return the folders whose files must make room for other data, each once. One that holds a
    kept volume or lies in one is never among them."""

    def overlaps(one: str, other: str) -> bool:
        return PurePosixPath(one).is_relative_to(other) or PurePosixPath(other).is_relative_to(one)

    filled = {v["path"]: v for v in volumes if v["isFolder"] and v["changedAt"]}
    free = (path for path in filled if not any(overlaps(path, each["path"]) for each in kept))
    return [filled[path] for path in sorted(free)]


def has_snapshots(volume: Volume) -> bool:
    """Return whether the new host's disk has snapshots of the volume's claim."""
    return any(name.startswith(f"snapshot-{volume['claimUID']}-") for name in volume["snapshots"])


def surviving_point(choice: CopiesChoice, local_points: Iterable[Point]) -> Point | None:
    """Return the newest point on the new host's disk if a claim gets older data, or else None."""
    replaced = [*choice.replicated, *choice.lost]
    here = {volume["claim"] for volume in (*choice.kept, *replaced) if has_snapshots(volume)}
    points = [point for point in local_points if here.issuperset(point["claims"])]
    for claim, point in newest(points, (volume["claim"] for volume in replaced)).items():
        if claim in choice.points and time_of(point) > time_of(choice.points[claim]):
            return point
    return None


def lines(project: str, new: str, choice: CopiesChoice) -> Iterator[str]:
    """Yield the plan for all but the replicas, which the failover describes."""
    if choice.kept:
        written = last_written(choice.kept)
        yield f"{project} goes on from its files on {new}, last written {written}:"
    for volume in choice.kept:
        yield f"  {volume['path']}{_size_note(volume)}"
    saved = [volume for volume in choice.lost if volume["claim"] in choice.points]
    for taken_at in sorted({choice.points[volume["claim"]]["takenAt"] for volume in saved}):
        yield f"{project} goes on from its backup of {local_time.show(taken_at)}:"
        for volume in (v for v in saved if choice.points[v["claim"]]["takenAt"] == taken_at):
            yield f"  {_title(volume)}: what was written since then is lost"
    for volume in (volume for volume in choice.lost if volume not in saved):
        yield f"{project} has no copy of {_title(volume)}, and the services that use it wait."


def has_several_moments(choice: CopiesChoice) -> bool:
    """Return whether the data that the services write comes from more than one copy."""
    moments = {"now" for volume in choice.kept if not volume["isReadOnly"]}
    for volume in (*choice.replicated, *choice.lost):
        if volume["claim"] in choice.points and not volume["isReadOnly"]:
            moments.add(choice.points[volume["claim"]]["takenAt"])
    return len(moments) > 1


def _size_note(volume: Volume) -> str:
    if volume["foundBytes"] is None:
        return ""
    former = binary_size(volume["sizeBytes"] or 0)
    before = f", although it had {former}" if _has_shrunk(volume) else ""
    return f" ({binary_size(volume['foundBytes'])}{before})"


def _title(volume: Volume) -> str:
    return volume["path"] if volume["isFolder"] else f"claim {volume['claim']}"


def last_written(volumes: Iterable[Volume]) -> str:
    return local_time.show(max(volume["changedAt"] or 0 for volume in volumes))
