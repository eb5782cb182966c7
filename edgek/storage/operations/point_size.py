"""Measures this node's part of a restore point. If it does not fit, finds what to leave out."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath

from edgek.api.answers.projects import LargeFolder, PointSize
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates.attempts import coverage, data_kinds
from edgek.projects.updates.attempts.coverage import Covered
from edgek.storage.copies.findings import Findings
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import frozen

OFFERS_MAX = 3  # An owner is asked to leave out at most this many folders of one node.


@frozen
class Candidate:
    """A claim or a sub-folder that a point could leave out."""

    name: str  # CLAIM or CLAIM/PATH
    title: str
    size_bytes: int
    has_database: bool


def update_id(project: str, snapshot: Snapshot) -> str:
    """Return the id of the findings for the point before the update that the project asks for."""
    return f"{project} update {coverage.next_point_id(project, snapshot)}"


async def measure(
    volumes: NodeVolumes, claims: Sequence[Covered], snapshot: Snapshot, findings: Findings
) -> PointSize:
    """Return the bytes that a point of the claims would write, and any shortage of space."""
    written = dict[str, int]()
    empty = []
    for claim in claims:
        estimate = await volumes.points.bytes_to_take(claim.volume, claim.left_out, findings)
        written[claim.name] = estimate.written_bytes
        if not (estimate.size_bytes or claim.left_out):
            empty.append(claim.name)
    shortages = await _shortages(volumes, claims, (), findings)
    answer = PointSize(
        writtenBytes=sum(written.values()),
        shortages=list(shortages.values()),
        leaveOut=[],
        once=[],
        empty=empty,
    )
    if not shortages:
        return answer
    candidates = list[Candidate]()
    on_short_disks = []
    for claim in sorted(claims, key=lambda claim: -written[claim.name]):
        disk = await volumes.disks.inspect(volumes.directory_for(claim.volume))
        if disk.mount.device in shortages:
            on_short_disks.append(claim.name)
            candidates += await _candidates(volumes, claim, snapshot)
    names = list[str]()
    for choice in choices(candidates):
        names = names or await _fewest(volumes, claims, choice, findings)
    offers: list[LargeFolder] = [
        {"name": c.name, "title": c.title, "sizeBytes": c.size_bytes, "isDatabase": c.has_database}
        for c in candidates
        if c.name in names
    ]
    return {
        **answer,
        "leaveOut": offers,
        "once": await _fewest(volumes, claims, on_short_disks, findings),
    }


def choices(candidates: Sequence[Candidate]) -> list[list[str]]:
    """Return lists of names to leave out, the least harmful list first and each by descending size.

    Sub-folders without a database come first, then such claims, and then any sub-folders."""
    sub_folders = [it for it in candidates if "/" in it.name]
    pools = (
        [it for it in sub_folders if not it.has_database],
        [it for it in candidates if not it.has_database],
        sub_folders,
    )
    return [_largest_outermost(pool) for pool in pools]


def _largest_outermost(candidates: Sequence[Candidate]) -> list[str]:
    """Return the names of the largest candidates that lie within no other."""
    paths = {PurePosixPath(it.name) for it in candidates}
    outermost = [it for it in candidates if paths.isdisjoint(PurePosixPath(it.name).parents)]
    outermost.sort(key=lambda it: -it.size_bytes)
    return [it.name for it in outermost[:OFFERS_MAX]]


async def _candidates(volumes: NodeVolumes, claim: Covered, snapshot: Snapshot) -> list[Candidate]:
    """Return the claim and its largest sub-folders, unless it is a single file."""
    if claim.volume.only():
        return []
    place = claim.place
    candidates = []
    for folder in await volumes.points.sub_folders(claim.volume, claim.left_out):
        path = folder["path"]
        name = str(PurePosixPath(claim.name, path))
        title = str(PurePosixPath(place.path, path)) if place.is_of_project() else name
        has_database = folder["has_database"] or data_kinds.is_database(place, snapshot, path)
        candidates.append(Candidate(name, title, folder["size_bytes"], has_database))
    return candidates


async def _fewest(
    volumes: NodeVolumes, claims: Sequence[Covered], names: list[str], findings: Findings
) -> list[str]:
    """Return the shortest prefix of `names` without which the point fits, or else []."""
    for count in range(1, len(names) + 1):
        if not await _shortages(volumes, claims, names[:count], findings):
            return names[:count]
    return []


async def _shortages(
    volumes: NodeVolumes, claims: Sequence[Covered], without: Sequence[str], findings: Findings
) -> dict[str, str]:
    """Describe, by device, the lack of space for a point without these claims and folders."""
    kept = [claim for claim in claims if claim.name not in without]
    left_out = {
        claim.volume.claim_uid(): (*claim.left_out, *coverage.sub_folders(claim.name, without))
        for claim in kept
    }
    shortages = await volumes.room.shortages([claim.volume for claim in kept], left_out, findings)
    return {shortage.device: shortage.describe() for shortage in shortages}
