"""The points of the copies that replicas had before most of a claim's files were removed.

Such a copy is in the trash of the replica's node, and the claim's loss names it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage import losses
from edgek.errors import NotFound, Unavailable
from edgek.projects.recovery.fetched_points import REPLICA, FetchedClaim, OtherPoint
from edgek.projects.updates.attempts import coverage
from edgek.storage.layout import records
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.operations.context import Context, node_volumes
from edgek.util.classes import evolve


class Files(NamedTuple):
    path: Path
    size_bytes: int | None


def points(project: str, snapshot: Snapshot) -> Iterator[OtherPoint]:
    """Yield a point for the claims that were emptied together. It lacks the project's others."""
    together = defaultdict[tuple[str, int], dict[str, FetchedClaim]](dict)
    for claim, loss in _emptyings(project, snapshot):
        together[loss.node, int(loss.until)][claim] = FetchedClaim(time=int(loss.until))
    for (node, time), parts in together.items():
        covered = coverage.of(project, snapshot)
        yield OtherPoint(
            project=project,
            store=REPLICA,
            id=f"{node}@{times.from_epoch(time):%Y%m%d-%H%M%S}",
            taken_at=time,
            parts=parts,
            lacks=covered.omitted_names(parts),
            is_whole=all(claim.name in parts for claim in covered.claims),
        )


async def measured(context: Context, point: OtherPoint) -> OtherPoint:
    """Return a point of this node with the sizes of its parts. Raises NotFound."""
    parts = {}
    for claim, part in point.parts.items():
        found = await files(context, point.project, claim, int(part.time))
        if found is None:
            hint = f"name another point from `edgek project history {point.project}`"
            raise NotFound(
                f"{point.name} is no longer in the trash of node {point.node}", hint=hint
            )
        parts[claim] = evolve(part, size_bytes=found.size_bytes)
    return evolve(point, parts=parts)


async def files(context: Context, project: str, claim: str, time: int) -> Files | None:
    """Return the claim's former copy of that time, if this node has it."""
    snapshot = context.cache.snapshot
    owner = snapshot.get(PersistentVolumeClaim, project, claim)
    if owner is None or all(int(loss.until) != time for _, loss in _emptyings(project, snapshot)):
        return None
    volumes = await node_volumes(context)
    for directory, is_shared in volumes.directories().items():
        with suppress(Unavailable):
            listing = await volumes.inspect_directory(directory, is_shared, records=True)
            for name in listing.trash.keys() & {loss.copy for loss in losses.of(owner)}:
                copy = records.copy_in(listing.trash[name])
                if copy.get("claim_uid") == owner.metadata.uid and int(copy["taken_at"]) == time:
                    return Files(Path(listing.path, TRASH, name), copy.get("size_bytes"))
    return None


def _emptyings(project: str, snapshot: Snapshot) -> Iterator[tuple[str, losses.Loss]]:
    for claim in snapshot.list(PersistentVolumeClaim, project):
        for loss in losses.of(claim):
            if loss.reason == losses.EMPTIED and loss.copy:
                yield claim.key.name, loss
