"""Lists a project's points in its replicas and backups, and reads their versions and values."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import orjson

from edgek.api.codec import structure_lenient
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.registry import KINDS
from edgek.api.stored import project_record
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document, key_in
from edgek.controllers.claims import replicas
from edgek.controllers.storage import replica_points
from edgek.controllers.storage.replica_points import ReplicaPoint
from edgek.errors import Conflict, NotFound, Unavailable
from edgek.projects.recovery.fetched_points import (
    BACKUP,
    REPLICA,
    Contents,
    FetchedClaim,
    OtherPoint,
)
from edgek.projects.updates.attempts import coverage
from edgek.projects.updates.records import versions
from edgek.storage.offsite import layout, reader, sender, sizes, stall
from edgek.storage.offsite.sender import Access
from edgek.storage.operations import backups, former_replicas, lookup
from edgek.storage.operations.context import Context, node_volumes
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.storage.replicas.keeper import KeptPoint

log = logging.getLogger(__name__)


def access_to(context: Context, schedule: str, stall_s: float = stall.STALL_S) -> Access:
    """Return the access to the repository of the named BackupSchedule."""
    snapshot = context.cache.snapshot
    found = lookup.named(snapshot, BackupSchedule, schedule)
    return Access.of(found, snapshot, context.config.state_dir, stall_s)


def in_replicas(project: str, snapshot: Snapshot) -> list[OtherPoint]:
    """Return the project's points on the nodes with replicas, as the objects have them."""
    present = map(of_replicas, replica_points.of(project, snapshot))
    return [*former_replicas.points(project, snapshot), *present]


def of_replicas(point: ReplicaPoint) -> OtherPoint:
    """Describe one node's copies. Their times are in whole seconds, as in a status."""
    return OtherPoint(
        project=point.namespace,
        store=REPLICA,
        id=point.node,
        taken_at=int(point.time),
        parts={
            part.claim: FetchedClaim(time=int(part.time), size_bytes=part.copy.size_bytes)
            for part in point.parts
        },
        lacks=point.lacks,
        is_one_instant=point.is_one_instant and not point.spans_hosts,
    )


async def in_backups(
    context: Context, project: str, wanted: str = ""
) -> tuple[list[OtherPoint], list[str]]:
    """Return the project's points in all repositories, and a message for each unreadable one.

    A search for the point with the id `wanted` ends with the first repository that has it."""
    return await backups.from_repositories(
        context,
        lambda schedule: _in_repository(context, project, schedule.key.name, wanted),
        lambda point: point.id == wanted,
    )


async def _in_repository(
    context: Context, project: str, schedule: str, wanted: str
) -> list[OtherPoint]:
    """Return the points that have some of the project's data.

    Those of the cluster that this one was restored from count as its own, up to that restore."""
    access = access_to(context, schedule, stall.STALL_S if wanted else sender.OVERVIEW_STALL_S)
    saved = await sender.listing(context.pod_io.start_as_root, access, having=wanted)
    bound = await _bound_volumes(context, access, saved, project)
    points = [point for point in layout.project_points(saved, project, bound) if point.parts]
    claims = context.cache.snapshot.list(PersistentVolumeClaim, project)
    dated = ((point.point, point.taken_at) for point in points)
    clusters = await backups.ancestry(context, access, saved, claims, dated)
    covered = coverage.of(project, context.cache.snapshot)
    return [
        OtherPoint(
            project=project,
            store=BACKUP,
            id=point.point.id,
            taken_at=point.taken_at,
            parts={name: _part(saved) for name, saved in point.parts.items()},
            schedule=schedule,
            lacks=covered.omitted_names(point.parts),
            is_whole=point.is_whole,
            is_one_instant=(point.is_one_instant or len(point.parts) == 1)
            and not point.spans_hosts(),
            is_foreign=clusters.is_foreign(point.point, point.taken_at),
            after_restore_of=point.after_restore_of(project),
        )
        for point in points
    ]


def _part(saved: layout.Saved) -> FetchedClaim:
    size = sizes.Size(0, 0) if layout.EMPTY in saved.tags else sizes.recorded(saved)
    return FetchedClaim(
        time=saved.time, snapshot=saved.id, size_bytes=size.used_bytes if size else None
    )


async def _bound_volumes(
    context: Context, access: Access, saved: Sequence[layout.Saved], project: str
) -> dict[str, set[str]]:
    """Return the volumes that the project's claims used, by the id of each point without instants.

    A volume that a claim used later was not retained before, so few points have to be read."""
    claims = context.cache.snapshot.list(PersistentVolumeClaim, project)
    used_later = {claim.spec.volume_name for claim in claims}
    bound = {}
    for point in reversed(layout.points(saved)):
        parts = point.parts_in(project)
        volumes = {part.get("volume") for part in parts if part.get("instant")}
        if not volumes:
            volumes = {part.get("volume") for part in parts}
            has_namesakes = len({part.get("claim") for part in parts}) < len(parts)
            if has_namesakes or not volumes <= used_later:
                volumes = await _volumes_of_claims(context, access, point.saved.id)
            bound[point.saved.id] = volumes
        used_later |= volumes
    return bound


async def _volumes_of_claims(context: Context, access: Access, point: str) -> set[str]:
    """Return the volumes that the claims in a point's objects use. A point whose objects cannot be
    read has none, since it cannot be restored either, and must not hide the others."""
    try:
        text = await reader.objects(context.pod_io.start_as_root, access, point)
        docs = map(orjson.loads, text.splitlines())
        claims = (doc for doc in docs if doc.get("kind") == PersistentVolumeClaim.KIND)
        return {claim["spec"].get("volumeName", "") for claim in claims}
    except (Unavailable, ValueError) as error:
        log.warning("offsite.unreadable_point point=%s error=%s", point, error)
        return set()


async def measured(context: Context, other: OtherPoint) -> OtherPoint:
    """Return a backup's point with the sizes of its parts."""
    access = access_to(context, other.schedule)
    parts = {}
    for claim, part in other.parts.items():
        size = await reader.size(context.pod_io.start_as_root, access, part.snapshot)
        parts[claim] = evolve(part, size_bytes=size.used_bytes)
    return evolve(other, parts=parts)


async def read_backup(context: Context, other: OtherPoint) -> Contents:
    """Return the project's objects and versions in a backup. Raises EdgekError."""
    access = access_to(context, other.schedule)
    text = await reader.objects(context.pod_io.start_as_root, access, other.id)
    objects = Index()
    try:
        about, _, *docs = map(orjson.loads, text.splitlines())
        if about["header"]["format"] != layout.FORMAT:
            hint = f"install edgek {about['header']['version']} or newer"
            raise Conflict(f"{other.name} has an unknown format", hint=hint)
        for doc in _of_project(other.project, docs):
            objects.put(structure_lenient(doc))
        spec = layout.projects_of(about).get(other.project)
    except ValueError, KeyError, TypeError:
        raise Unavailable(f"{other.name} is not a backup of edgek") from None
    if spec:
        return Contents(objects, spec.workloads, spec.lacks)
    ran = tuple(versions.present(other.project, objects).values())
    return Contents(objects, ran, coverage.of(other.project, objects).omitted_names(other.parts))


def _of_project(project: str, docs: Sequence[Document]) -> Iterator[Document]:
    """Yield the project's objects, the records of its files, and those of no namespace."""
    for doc in docs:
        key = key_in(doc)
        is_record = key._replace(name=key.name.partition(".")[0]) == project_record.key_of(project)
        if KINDS.get(key.kind) and (key.namespace in ("", project) or is_record):
            yield doc


@asynccontextmanager
async def kept_replica(context: Context, project: str) -> AsyncIterator[KeptPoint]:
    """Yield this node's copies of a project, locked against refreshes. Raises NotFound."""
    await node_volumes(context)  # It waits until the agent has started.
    task = context.replicas()
    if task is not None:
        async with task.kept_point(project) as kept:
            if kept is not None:
                yield kept
                return
    hint = f"`edgek project history {project}` lists its points"
    raise NotFound(f"node {context.config.node_name} has no replica of {project}", hint=hint)


@asynccontextmanager
async def replica_files(
    context: Context, project: str, claim: str, time: int
) -> AsyncIterator[Path]:
    """Yield the directory of this node's copy of a claim, locked against refreshes. Raises Conflict
    unless the present or a former copy is of that time."""
    if former := await former_replicas.files(context, project, claim, time):
        yield former.path
        return
    local = await node_volumes(context)
    async with kept_replica(context, project) as kept:
        part = next((part for part in kept.point.parts if part.claim == claim), None)
        if part is None or int(part.time) != time:
            raise renewed()
        yield await local.copies.path(replicas.copy_name(part.replica, context.cache.snapshot))


def renewed() -> Conflict:
    """Return the error for a replica that was refreshed after a person chose its point."""
    message = "nothing was changed: the replica has been renewed meanwhile"
    return Conflict(message, hint="run the command again, and check the new time")
