"""Reads a restic repository for `edgek backup list` and `edgek restore`."""

from __future__ import annotations

from urllib.parse import unquote

from edgek.api.answers.backups import RepositoryPoint
from edgek.api.machinery import times
from edgek.storage.backup.context import Context, cluster_of
from edgek.storage.offsite import layout, reader, sender, sizes
from edgek.storage.offsite.sender import Access
from edgek.storage.operations.context import node_volumes
from edgek.storage.programs import Send


async def points(
    context: Context, access: Access, schedule: str | None = None
) -> list[RepositoryPoint]:
    """Return a summary of each backup in the restic repository, oldest first."""
    cluster = cluster_of(context).describe()["cluster"]
    saved = await sender.listing(context.pod_io.start_as_root, access)
    return [_described(cluster, schedule, point) for point in layout.points(saved)]


async def dump(context: Context, access: Access, snapshot: str, file: str, output: Send) -> None:
    """Stream one file of a restic snapshot to `output`."""
    start = context.pod_io.start_as_root
    await sender.run(start, access, "dump", "--no-lock", snapshot, f"/{file}", output=output)


async def fetch(
    context: Context, access: Access, snapshot: str, volume: str, directory: str, size: str = ""
) -> str:
    """Download a volume's restic snapshot into a staging folder, and return that folder's name.

    `size` is the snapshot's entry in a point's `sizes`, or ""."""
    start = context.pod_io.start_as_root
    local = await node_volumes(context)
    return await reader.fetch(start, access, local, snapshot, volume, directory, sizes.parse(size))


def _described(cluster: str, schedule: str | None, point: layout.Point) -> RepositoryPoint:
    """Return the JSON summary of one backup in the repository.

    A point is `own` if this cluster has made it, by the schedule if one is named."""
    saved = point.saved
    gaps = saved.get("gaps")

    def parts(tag: str) -> list[tuple[str, str]]:
        return [(part.get(tag), part.id) for part in point.parts if part.get(tag)]

    return {
        "id": saved.id,
        "time": times.epoch_to_wire(saved.time),
        "cluster": saved.get("cluster"),
        "schedule": saved.get("schedule"),
        "complete": point.complete,
        "projects": saved.all("project"),  # It has all that was asked for of these.
        "own": saved.get("cluster") == cluster and schedule in (None, saved.get("schedule")),
        "leftOut": [*map(unquote, saved.all("without"))],
        "notCrashConsistent": [*map(unquote, saved.all("inconsistent"))],
        "sizes": {part.id: part.get("size") for part in point.parts if part.get("size")},
        "gaps": int(gaps) if gaps.isdecimal() else 0,
        "claims": [{"claim": name, "snapshot": id_} for name, id_ in parts("claim")],
        "images": [{"image": name, "snapshot": id_} for name, id_ in parts("image")],
        "paths": [{"path": name, "snapshot": id_} for name, id_ in parts("path")],
    }
