"""Finds a project's point in a replica or a backup, and has the nodes of its data fetch it.

Members ask each other below /apis/edgek.dev/v1/projects/NAME, with the client's rights:

GET  /replica[?former=POINT]        this node's copies as they are on its disk, with their versions
GET  /replica/CLAIM?time=           a tar archive of one, unless it has been renewed since
GET  /replica/CLAIM/damage?time=|point=  compares that, or the claim's snapshot, with its listing
GET  /replica/CLAIM/changes?point=  counts the files that a restore of that snapshot would change
POST /fetch?source=&name=[&stage=]  makes this node's snapshots `name`, or only stages their files

The last three take the id of the restore as `request`, under which the node keeps its findings.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import orjson

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint, RestorePointSpec
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.access import project_rights
from edgek.errors import Forbidden, NotFound, Unavailable, UnknownRoute
from edgek.projects.recovery.fetched_points import BACKUP, Contents, FetchedClaim, OtherPoint
from edgek.projects.updates.attempts import coverage
from edgek.projects.updates.points import timeline
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Call, Query, Reply, Request, Send, Stream
from edgek.server.http.slow_answer import slow_answer
from edgek.server.streams import forward
from edgek.server.volumes import answers, file_changes
from edgek.storage import programs
from edgek.storage.operations import former_replicas, lookup, other_points
from edgek.storage.operations.context import is_administrator, node_volumes
from edgek.storage.operations.fetch_point import Fetch
from edgek.storage.operations.snapshots import ARCHIVE
from edgek.util import progress
from edgek.util.classes import asdict

PATH = "/apis/edgek.dev/v1/projects"
ANSWER_BYTES_MAX = 8 << 20


async def find(context: Context, project: str, name: str) -> OtherPoint:
    """Return the point of that name, as the lists have it. Raises EdgekError."""
    unread = list[str]()
    if name.startswith(BACKUP):
        require_administrator(context, "an off-site backup")
        wanted = name.partition("-")[2]
        points, unread = await other_points.in_backups(context, project, wanted)
    else:
        points = other_points.in_replicas(project, context.cache.snapshot)
    for point in points:
        if point.name == name:
            return point
    message = "; ".join((f'the project {project} has no restore point "{name}"', *unread))
    raise NotFound(message, hint=f"`edgek project history {project}` lists them")


async def read(context: Context, other: OtherPoint) -> tuple[OtherPoint, Contents]:
    """Return the point as its store has it now, with its versions. Raises EdgekError."""
    if other.store == BACKUP:
        return other, await other_points.read_backup(context, other)
    former = "" if other.id == other.node else other.name
    if other.node == context.config.node_name:
        answer = await _own_replica(context, other.project, former)
    else:
        answers.require_reachable(context, other.node, "the replica", "")
        call = Call("GET", f"{PATH}/{other.project}/replica", Query((("former", former),)))
        answer = orjson.loads(await forward.fetch(context, call, other.node, ANSWER_BYTES_MAX))
    on_disk = decode(answer["point"])
    ran = structure_lenient(answer["versions"])
    assert isinstance(ran, RestorePoint)
    return on_disk, Contents(context.cache.snapshot, ran.spec.workloads, on_disk.lacks)


async def fetch(context: Context, other: OtherPoint, point: RestorePoint, request_id: str) -> None:
    """Have each node make its snapshots of the planned point. Raises EdgekError."""
    nodes = sorted({claim.node for claim in point.spec.claims if claim.node})
    steps = [(node, True) for node in nodes[1:]] + [(node, False) for node in nodes]
    for node, only_stages in steps:
        if node == context.config.node_name:
            await _fetch_here(context, other, point.key.name, only_stages, request_id)
            continue
        answers.require_reachable(context, node, "the project's data", "")
        pairs = {"source": orjson.dumps(asdict(other)).decode(), "name": point.key.name}
        query = Query((*pairs.items(), ("stage", str(only_stages)), ("request", request_id)))
        call = Call("POST", f"{PATH}/{other.project}/fetch", query)
        answer = orjson.loads(await forward.fetch(context, call, node, ANSWER_BYTES_MAX))
        if "problem" in answer:
            raise Unavailable(f"on node {node}: {answer['problem']}")
        for warning in answer.get(progress.WARNINGS, ()):
            progress.warn(warning)


async def damaged_paths(
    context: Context,
    project: str,
    claim: str,
    node: str,
    request_id: str,
    *,
    point: str = "",
    time: int = 0,
) -> list[str]:
    """Have a node compare a claim's snapshot in the `point`, or else its replica of that `time`.
    Return the damaged paths that a person has accepted. Raises Conflict for any other damage."""
    if node != context.config.node_name:
        query = Query((("point", point), ("time", str(time)), ("request", request_id)))
        call = Call("GET", f"{PATH}/{project}/replica/{claim}/damage", query)
        with progress.step("Checking the copy"):
            return list(json.loads(await forward.fetch(context, call, node, ANSWER_BYTES_MAX)))
    local = await node_volumes(context)
    findings = local.findings.of(request_id)
    if point:
        snapshot = context.cache.snapshot
        left_out = coverage.sub_folders(claim, coverage.left_out(project, snapshot))
        with suppress(NotFound):  # The restore itself explains that.
            volume = lookup.volume(snapshot, ObjectKey(PersistentVolumeClaim.KIND, project, claim))
            return await local.rewinds.damaged_paths(
                volume, point, left_out, findings, is_asked_by_client=True
            )
        return []
    async with other_points.replica_files(context, project, claim, time) as data:
        what = f"the replica of {claim}"
        return await local.damage.check(data, what, replaces=True, findings=findings)


async def replica_damage(
    context: Context, other: OtherPoint, request_id: str, claim: str
) -> list[str]:
    """Do as `damaged_paths` for one claim of a replica's point."""
    time = int(other.parts[claim].time)
    return await damaged_paths(context, other.project, claim, other.node, request_id, time=time)


async def serve_member(
    context: Context, project: str, rest: Sequence[str], request: Request
) -> Answer:
    """Answer one of the requests that only members send."""
    if not request.peer.node:
        raise UnknownRoute()
    query = request.query
    request_id = query.get("request")
    match request.method, *rest:
        case ("GET", "replica"):
            return Reply.json(await _own_replica(context, project, query.get("former")))
        case ("GET", "replica", claim, "damage"):
            project_rights.require_snapshot(project, context.rights)
            paths = await damaged_paths(
                context,
                project,
                claim,
                context.config.node_name,
                request_id,
                point=query.get("point"),
                time=query.integer("time") or 0,
            )
            return Reply(body=json.dumps(paths).encode())  # A path may not be UTF-8.
        case ("GET", "replica", claim, "changes"):
            project_rights.require_snapshot(project, context.rights)
            point = query.get("point")
            changes = await file_changes.count_here(context, project, claim, point, request_id)
            return Reply.json(changes)
        case ("GET", "replica", claim):
            project_rights.require_snapshot(project, context.rights)
            pace = answers.pacer_of(context, request).pace

            async def produce(send: Send) -> None:
                async def paced(data: bytes) -> None:
                    await pace(len(data))
                    await send(data)

                await _pack(context, project, claim, query.integer("time") or 0, paced)

            return Stream(produce, "application/x-tar", paged=True)
        case ("POST", "fetch"):
            project_rights.require_snapshot(project, context.rights)
            other = decode({**orjson.loads(query.get("source")), "project": project})
            if other.store == BACKUP:
                require_administrator(context, "an off-site backup")
            name = query.get("name")
            work = partial(_fetch_here, context, other, name, query.flag("stage"), request_id)
            return await slow_answer(work)
    raise UnknownRoute()


def require_administrator(context: Context, what: str) -> None:
    if not is_administrator(context):
        raise Forbidden(f"only a cluster administrator reads {what}")


def decode(doc: Mapping[str, Any]) -> OtherPoint:
    """Return the point that another member has sent."""
    parts = {claim: FetchedClaim(**part) for claim, part in doc["parts"].items()}
    restores = tuple(doc.get("after_restore_of", ()))  # 2026.12.6 does not send them.
    converted = {"parts": parts, "lacks": tuple(doc["lacks"]), "after_restore_of": restores}
    return OtherPoint(**{**doc, **converted})


async def own_share(context: Context, other: OtherPoint, request_id: str = "") -> Fetch:
    """Return what fetches the point onto this node."""
    local = await node_volumes(context)
    return Fetch(
        context,
        local,
        other,
        partial(_read_replica, context, other),
        partial(replica_damage, context, other, request_id),
        local.findings.of(request_id),
    )


async def _fetch_here(
    context: Context, other: OtherPoint, name: str, only_stages: bool, request_id: str
) -> Document:
    work = await own_share(context, other, request_id)
    await work.as_snapshots(name, only_stages=only_stages)
    return {}


async def _read_replica(context: Context, other: OtherPoint, claim: str, send: Send) -> None:
    """Write a tar archive of a claim's copy, which may be on another node."""
    time = int(other.parts[claim].time)
    if other.node == context.config.node_name:
        await _pack(context, other.project, claim, time, send)
        return
    answers.require_reachable(context, other.node, "the replica", "")
    query = Query((("time", str(time)),))
    call = Call("GET", f"{PATH}/{other.project}/replica/{claim}", query)

    async def send_data(data: bytes) -> None:
        if data:  # A stream begins with an empty piece.
            await send(data)

    await forward.stream(context, call, other.node).produce(send_data)


async def _own_replica(context: Context, project: str, former: str) -> Document:
    """Describe this node's present or `former` copies, and the versions that ran on them."""
    if former:
        point = await former_replicas.measured(context, await find(context, project, former))
        workloads = timeline.versions_at(project, context.cache.snapshot, point.taken_at)
    else:
        async with other_points.kept_replica(context, project) as kept:
            point = other_points.of_replicas(kept.point)
            workloads = kept.workloads
    ran = RestorePoint(spec=RestorePointSpec(workloads=workloads))
    return {"point": asdict(point), "versions": unstructure(ran)}


async def _pack(context: Context, project: str, claim: str, time: int, send: Send) -> None:
    """Write a tar archive of this node's copy of a claim, if that is still of this time."""
    async with other_points.replica_files(context, project, claim, time) as data:
        argv = [*ARCHIVE, "pack", str(data)]
        code, _, errors = await programs.run(context.pod_io.start_as_root, argv, output=send)
    if code:
        raise Unavailable(f"read the replica of the claim {claim}: {errors or code}")
