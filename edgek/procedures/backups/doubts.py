"""Gives a repository's points their standings where no agent knows the project any more."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime

from edgek.api.answers.backups import RepositoryPoint
from edgek.api.answers.projects import PointSummary, Standing
from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.client.failure import Failure
from edgek.controllers.storage import emptied, losses
from edgek.procedures import chooser
from edgek.procedures.backups.archive import Backup
from edgek.storage.offsite import sizes


def earlier_point(
    project: str,
    points: Sequence[RepositoryPoint],
    newest: Backup,
    decide: chooser.Decide,
    command: Callable[[str], str],
    claim: str | None = None,
) -> RepositoryPoint | None:
    """Return the point that a person takes for a project, or for its `claim`, instead of the last
    of the `points`. That one has the contents `newest`. `command` returns the line that states a
    point's id. Raises Undecided."""
    found = copies(project, points, newest, claim)
    if not found:
        return None
    by_name = {_name(point): point for point in points}
    chosen = chooser.choose(project, found, decide, lambda it: command(by_name[it["name"]]["id"]))
    return None if chosen is chooser.newest(found) else by_name[chosen["name"]]


def stated_point(project: str, points: Sequence[RepositoryPoint], name: str) -> RepositoryPoint:
    """Return the point that --point names for a project. Raises Failure."""
    having = [p for p in points if any(claim.startswith(f"{project}/") for claim in _sizes(p))]
    for point in having:
        if name in (point["id"], _name(point)):
            return point
    hint = f"the last ones are: {', '.join(point['id'] for point in having[-10:])}"
    raise Failure(f"nothing was changed: no backup {name} has data of {project}", hint)


def copies(
    project: str, points: Sequence[RepositoryPoint], newest: Backup, claim: str | None = None
) -> list[PointSummary]:
    """Return the last of the points and the earlier whole ones, or nothing if there are none."""
    prefix = f"{project}/"
    every = {part["claim"] for part in points[-1]["claims"] if part["claim"].startswith(prefix)}
    claims = {claim} if claim else every
    having = [point for point in points if claims & _sizes(point).keys()]
    whole = [p for p in having[:-1] if claim or p["complete"] or project in p.get("projects", ())]
    if not whole:
        return []
    since = min(_emptyings(claims, whole[-1], points[-1], newest), default=math.inf)
    return [_copy(point, claims, since) for point in (points[-1], *whole)]


def _name(point: RepositoryPoint) -> str:
    return f"backup-{point['id']}"


def _emptyings(
    claims: set[str], before: RepositoryPoint, last: RepositoryPoint, contents: Backup
) -> Iterator[float]:
    """Yield the time of each first copy that lacks a claim's files. The backup that reveals an
    emptying has no note of it yet, so its size has to tell."""
    for doc in contents.objects:
        name = f"{doc['metadata'].get('namespace')}/{doc['metadata']['name']}"
        if doc["kind"] != PersistentVolumeClaim.KIND or name not in claims:
            continue
        claim = structure_lenient({"apiVersion": "v1", **doc})
        assert isinstance(claim, PersistentVolumeClaim)
        yield from (loss.noticed for loss in losses.pending(claim) if loss.noticed)
        size, former = _sizes(last).get(name), _sizes(before).get(name)
        if size is None or former is None or not former.used_bytes or emptied.is_inbox(claim):
            continue
        # A move or a restore leaves holes in a preallocated file, which keeps its length.
        removed = min(former.used_bytes - size.used_bytes, former.full_bytes - size.full_bytes)
        left = former.used_bytes - removed
        if not size.used_bytes or chooser.is_much_smaller(left, former.used_bytes):
            yield _time(last)


def _copy(point: RepositoryPoint, claims: set[str], since: float) -> PointSummary:
    standing: Standing = "Future" if _time(point) > time.time() else "Good"
    known = [size.used_bytes for claim, size in _sizes(point).items() if claim in claims and size]
    return {
        "name": _name(point),
        "store": "backup",
        "takenAt": point["time"],
        "claims": sorted(claims),
        "sizeBytes": sum(known) if known else None,
        "foreign": False,
        "partial": False,
        "problem": "",
        "standing": "Doubtful" if _time(point) >= since else standing,
    }


def _sizes(point: RepositoryPoint) -> dict[str, sizes.Size | None]:
    tags = point.get("sizes", {})
    return {part["claim"]: sizes.parse(tags.get(part["snapshot"], "")) for part in point["claims"]}


def _time(point: RepositoryPoint) -> float:
    return datetime.fromisoformat(point["time"]).timestamp()
