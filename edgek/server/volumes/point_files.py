"""The routes of `edgek project restore --file`, below /apis/edgek.dev/v1/projects/NAME.

GET /points/POINT                        its claims with their folders, and the project's own files
GET /points/POINT/has?claim=&path=       whether it has that file or folder
GET /points/POINT/read?claim=&path=      a WebSocket to `storage/point_files.py`, which sends that
GET /put?claim=&path=                    the same, which receives it into the claim's volume

A replica's point also needs the `time` of the claim's copy. `quotedPath` is the path with one more
percent-encoding, which keeps the bytes that are not UTF-8.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path, PurePosixPath

import trio

from edgek.api.answers.projects import PointClaim, PointContents
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.machinery.times import epoch_to_wire
from edgek.api.meta import ObjectKey
from edgek.api.remedies import advice
from edgek.api.stored import project_record
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.access import project_rights
from edgek.controllers.claims import replicas
from edgek.errors import BadRequest, EdgekError, NotFound
from edgek.projects.project import Project, updatable
from edgek.projects.recovery import fetched_points
from edgek.projects.recovery.fetched_points import BACKUP, OtherPoint
from edgek.projects.updates.points import new_points
from edgek.projects.updates.records import saved_files
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Reply, Request, Socket, Upgrade
from edgek.server.streams import forward
from edgek.server.streams.pods import subprotocol_of
from edgek.server.volumes import other_points as stores
from edgek.server.volumes import sessions
from edgek.server.volumes.answers import is_elsewhere
from edgek.status.reports import project_reports as reports
from edgek.storage.operations import lookup, other_points, point_files
from edgek.storage.operations.context import is_administrator, node_volumes
from edgek.storage.point_files import unquoted
from edgek.storage.worker.folders.differences import listed, shortened
from edgek.util import progress
from edgek.util.tasks.nursery import tasks

Prepare = Callable[[], AbstractAsyncContextManager[list[str]]]  # It yields a command line.


async def describe(context: Context, project: Project, name: str) -> PointContents:
    """Say where a point's claims were and are, and give an administrator the project's files."""
    point = await _find(context, project, name)
    if isinstance(point, RestorePoint):
        objects = project.snapshot
        taken_at = new_points.taken_at(point)
        times = {claim.name: 0 for claim in point.spec.claims}
        record = saved_files.read(project.name, name, objects)
    else:
        point, contents = await stores.read(context, point)
        objects = contents.objects
        taken_at = point.taken_at
        times = {claim: int(part.time) for claim, part in point.parts.items()}
        record = fetched_points.files_of(project.name, contents)
    present = project.own_files()
    is_trusted = is_administrator(context)
    names = {claim.key.name for claim in project.snapshot.list(PersistentVolumeClaim, project.name)}
    nodes = reports.overview(project, context.now())["nodes"]
    return {
        "takenAt": epoch_to_wire(taken_at),
        "isHome": context.config.node_name in nodes or not nodes,
        "claims": [
            _claim_item(project, claim, objects, times.get(claim))
            for claim in sorted(names | times.keys())
        ],
        "folder": present.folder if is_trusted and present and present.by_administrator else "",
        "record": project_record.encode(record) if is_trusted and record else None,
    }


def _claim_item(project: Project, name: str, then: Snapshot, time: int | None) -> PointClaim:
    """Describe a claim with its folders, of which the present one is first."""
    claims = (
        each.get(PersistentVolumeClaim, project.name, name) for each in (project.snapshot, then)
    )
    known = list(filter(None, claims))
    volume = fetched_points.volumes_of(project.name, project.snapshot).get(name)
    return {
        "name": name,
        "folders": [claim.folder() for claim in known if claim.folder()],
        "only": known[0].metadata.annotations.get(ONLY, "") if known else "",
        "node": volume.node() if volume else "",
        "place": volume.path() if volume and volume.is_folder() else "",
        "time": time,
    }


async def read(
    context: Context, project: Project, name: str, verb: str, request: Request
) -> Answer:
    """Answer `has` or `read`, on the node that has the point's files."""
    claim = request.query.get("claim")
    path = _path_of(request)
    _require_files(context, "get", project, claim)
    point = await _find(context, project, name)
    node = _node_with(context, project, point, claim)
    if is_elsewhere(context, request, node, f"the point {name}"):
        if verb == "has":
            return Reply(body=await forward.fetch(context, request, node, stores.ANSWER_BYTES_MAX))
        return forward.socket(context, request, node, subprotocol_of(request))
    time = request.query.integer("time") or 0
    prepare = partial(_reading, context, point, claim, time, verb, path)
    if verb == "read":
        return _session(context, request, prepare)
    if isinstance(point, OtherPoint) and point.store == BACKUP:
        return Reply.json(await point_files.has_in_backup(context, point, claim, path))
    async with prepare() as argv:
        return Reply.json(await point_files.has(context, argv))


async def put(context: Context, project: Project, request: Request) -> Answer:
    """Connect the client to the program that puts files back, on the node of the claim's volume."""
    claim = request.query.get("claim")
    path = _path_of(request)
    _require_files(context, "update", project, claim)
    key = ObjectKey(PersistentVolumeClaim.KIND, project.name, claim)
    volume = lookup.volume(project.snapshot, key)
    lookup.require_writable(volume)
    if volume.only() not in ("", path):
        raise BadRequest(f"the claim {claim} has only the file {volume.only()}")
    node = lookup.node_of(volume, project.snapshot, context.config.node_name)
    if is_elsewhere(context, request, node, f"the claim {claim}"):
        return forward.socket(context, request, node, subprotocol_of(request))

    @asynccontextmanager
    async def writing() -> AsyncIterator[list[str]]:
        local = await node_volumes(context)
        with local.writing(volume):
            root = await local.ensure(volume)
            if not volume.is_provisioned():
                root = Path(await local.as_pods_see(str(root)))
            mounts = list(_mounts(project, claim, path))
            trash = await point_files.trash_for(context, volume, key)
            yield point_files.command("put", root, path, mounts, trash=trash)

    return _session(context, request, writing)


def _path_of(request: Request) -> str:
    """Return the path in the claim that the request names. Raises BadRequest."""
    quoted = request.query.get("quotedPath")
    return point_files.normalized(unquoted(quoted) if quoted else request.query.get("path"))


def _mounts(project: Project, claim: str, path: str) -> Iterator[Document]:
    """Yield the sub-paths at or below `path` that a service's pods mount, and how to restart it."""
    for workload in updatable(project.snapshot, project.name):
        mounted = set[str]()
        for pod in filter(podstate.is_active, project.pods(workload)):
            sources = {volume.name: volume.persistent_volume_claim for volume in pod.spec.volumes}
            for mount in (m for each in pod.spec.containers for m in each.volume_mounts):
                source = sources.get(mount.name)
                if source and source.claim_name == claim and mount.sub_path:
                    mounted.add(mount.sub_path)
        restart = str(advice.command("rollout restart", workload.key))
        for sub_path in sorted(mounted):
            if PurePosixPath(sub_path).is_relative_to(path):
                yield {"path": sub_path, "service": workload.key.name, "restart": restart}


def _require_files(context: Context, verb: str, project: Project, claim: str) -> None:
    """Require the right that `edgek volume cp` needs."""
    if context.rights is not None:
        project_rights.require_claim(verb, project.name, claim, context.rights)


async def _find(context: Context, project: Project, name: str) -> RestorePoint | OtherPoint:
    point = project.snapshot.get(RestorePoint, project.name, name)
    return point or await stores.find(context, project.name, name)


def _node_with(
    context: Context, project: Project, point: RestorePoint | OtherPoint, claim: str
) -> str:
    """Return the node that reads a claim of the point. Raises NotFound if it lacks the claim."""
    volume = fetched_points.volumes_of(project.name, project.snapshot).get(claim)
    if isinstance(point, RestorePoint):
        present = project.snapshot.get(PersistentVolumeClaim, project.name, claim)
        for part in point.spec.claims:
            if present and part.uid == present.metadata.uid:
                return part.node
    elif claim in point.parts and point.store != BACKUP:
        return point.node
    elif claim in point.parts:
        is_usable = volume and not replicas.is_lost(volume.node(), project.snapshot)
        return volume.node() if volume and is_usable else context.config.node_name
    hint = f"`edgek project history {project.name}` says what each point lacks"
    raise NotFound(f"that point does not have the claim {claim}", hint=hint)


@asynccontextmanager
async def _reading(
    context: Context, point: RestorePoint | OtherPoint, claim: str, time: int, verb: str, path: str
) -> AsyncIterator[list[str]]:
    """Yield the command line that reads a path of the point on this node."""
    if isinstance(point, RestorePoint):
        uid = next(part.uid for part in point.spec.claims if part.name == claim)
        project, name = point.key.namespace, point.key.name
        files = point_files.in_snapshot(context, uid, name)
    elif point.store == BACKUP:
        volume = fetched_points.volumes_of(point.project, context.cache.snapshot).get(claim)
        async with point_files.in_backup(context, point, claim, path, volume) as root:
            yield point_files.command(verb, root, path)
        return
    else:
        project, name = point.project, point.name
        files = other_points.replica_files(context, project, claim, time)
    other = advice.file_from_other_copy(project)
    gate = (await node_volumes(context)).damage
    async with files as root:
        damaged = await gate.check(
            root, f"the point {name}", replaces=True, within=path, instead=other
        )
        if damaged:
            names = listed(shortened(damaged))
            progress.warn(f"these are damaged in the point, and are left out: {names}")
        yield point_files.command(verb, root, path, left_out=damaged)
    if verb == "read":
        gate.forget(within=path)


def _session(context: Context, request: Request, prepare: Prepare) -> Upgrade:
    async def serve(socket: Socket) -> None:
        async with _reporting(socket) as stop_reporting:
            try:
                with progress.warnings() as warnings:
                    async with prepare() as argv:
                        await stop_reporting()
                        for text in warnings:
                            await socket.send(bytes([progress.WARNING_CHANNEL]) + text.encode())
                        await sessions.connect(context, argv, socket)
            except EdgekError as error:
                await stop_reporting()
                await forward.send_status(socket, error)

    return Upgrade(serve, subprotocol_of(request))


@asynccontextmanager
async def _reporting(socket: Socket) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Tell the client how far the block is, as when it fetches a large folder from a backup.

    It yields what ends those reports, so that the block can use the socket."""
    is_stopped = trio.Event()
    ended = trio.Event()

    async def report(steps: list[progress.WorkStep]) -> None:
        with suppress(trio.BrokenResourceError):  # The client has left, which cancels the block.
            while not is_stopped.is_set():
                if steps:
                    await socket.send(bytes([progress.CHANNEL]) + steps[-1].report().encode())
                with trio.move_on_after(progress.INTERVAL_S):
                    await is_stopped.wait()
        ended.set()

    async def stop() -> None:
        is_stopped.set()  # A socket would be unusable after a cancelled send.
        await ended.wait()

    with progress.followed() as steps:
        async with tasks() as nursery:
            nursery.start_soon(report, steps)
            yield stop
