"""The routes below /apis/edgek.dev/v1/backup. They are for administrators.

GET  cluster                      JSON lines: what else to fetch, the CA, and then every object
GET  images[?node=&id=]           this node's images, or the archive of one on any node
GET  unsaved-images               the images in use that come from a registry, and are in no backup
GET  volumes?volume=              a tar archive of a consistent copy of that volume
GET  replicas?volume=             if that is lost: a JSON line about its replica, and its archive
POST offsite?schedule=...         sends one source of a BackupSchedule to its repository
POST instant?schedule=...         the same for a project's volumes: JSON lines with the progress,
                                  and then the snapshots
POST authority                    makes the CA of a backup that of this empty host
POST volumes?volume=&directory=   unpacks a tar archive, which no pod sees yet. With &backup=,
                                  it continues what was unpacked of the same one
POST objects[?dryRun=All]         JSON lines: a request, and then every object of a backup
POST repository                   the points in time of a restic repository, oldest first
POST repository?snapshot=&file=   that file of a snapshot, as "data" records
POST repository?snapshot=&volume=&directory=    fetches a volume, as POST volumes unpacks one. With
                                  &size= from a point's `sizes`, it needs no listing
POST probe[?node=&create=true]    what that node finds when it tries a repository
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api.answers.backups import Probe
from edgek.api.kinds.backupschedule import REPOSITORY, BackupSchedule
from edgek.cluster.security.authority import Authority
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest, EdgekError, UnknownRoute
from edgek.server.backup import transfers
from edgek.server.context import Context, dry_run
from edgek.server.http.messages import Answer, Call, Query, Reply, Request, Send, Stream
from edgek.server.rest.bodies import read_fields, read_number, read_text
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.volumes import answers
from edgek.server.volumes.answers import Records, is_elsewhere, pacer_of, recorded, subject_of
from edgek.storage.backup import images, offsite, probing, repository, restore, volumes
from edgek.storage.backup.contents import contents
from edgek.storage.backup.context import Job, Progress, ProjectJob, cluster_of
from edgek.storage.offsite.sender import CACHE, Access
from edgek.storage.offsite.states import UNUSABLE
from edgek.storage.operations import lookup
from edgek.storage.operations.context import node_volumes
from edgek.storage.programs import Source
from edgek.util import progress
from edgek.util.classes import asdict, evolve, frozen
from edgek.util.tasks.nursery import tasks

PATH = "/apis/edgek.dev/v1/backup"
LISTING_BYTES_MAX, ANSWER_BYTES_MAX, OBJECTS_BYTES_MAX = 8 << 20, 1 << 16, 256 << 20
# An error before the head reaches the client as a Status, but no client waits for the head forever.
HEAD_S = forward.ANSWER_TIMEOUT_S - 10
_CHUNK_BYTES = 64 << 10


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    handler = _HANDLERS.get((request.method, route.rest[0]))
    if handler is None:
        raise UnknownRoute()
    cluster_of(context)  # Without a cluster, it refuses every route.
    return await handler(context, request)


@frozen
class Members:
    """Implements `edgek.storage.backup.context.Members` with `images`, `offsite` and `instant`."""

    _context: Context
    _asked_by: str = ""  # a member, whose request is not passed on

    async def images(self, node: str) -> Sequence[Document]:
        answers.require_reachable(self._context, node, "it", self._asked_by)
        call = Call("GET", f"{PATH}/images")
        with trio.move_on_after(transfers.SILENCE_S):
            body = await forward.fetch(self._context, call, node, LISTING_BYTES_MAX)
            return list(orjson.loads(body)["items"])
        raise transfers.silent(node)

    async def send(self, node: str, job: Job) -> str:
        pairs = [("schedule", job.schedule), ("tags", job.tags)]
        if job.parent:
            pairs += [("parent", job.parent), ("filled", "true" if job.filled else "")]
        sources = ("volume", job.volume), ("path", job.path), ("image", job.image)
        query = Query((*pairs, *(pair for pair in sources if pair[1])))
        answer = await self._transfer(node, Call("POST", f"{PATH}/offsite", query))
        return str(answer["snapshot"])

    async def send_project(self, node: str, job: ProjectJob, show: Progress) -> dict[str, str]:
        fields = asdict(job) | {"parents": orjson.dumps(job.parents).decode()}
        call = Call("POST", f"{PATH}/instant", Query(tuple(fields.items())))
        return dict((await self._transfer(node, call, show))["snapshots"])

    async def _transfer(self, node: str, call: Call, show: Progress | None = None) -> Document:
        answers.require_reachable(self._context, node, "it", self._asked_by)
        return await transfers.follow(forward.stream(self._context, call, node).produce, node, show)


async def _cluster(context: Context, request: Request) -> Answer:
    docs = await contents(context, Members(context, request.peer.node))

    async def produce(send: Send) -> None:
        chunk = bytearray()
        for doc in docs:
            chunk += orjson.dumps(doc) + b"\n"
            if len(chunk) >= _CHUNK_BYTES:
                await send(bytes(chunk))
                await trio.lowlevel.checkpoint()
                chunk.clear()
        await send(bytes(chunk))

    return Stream(produce, "application/jsonl", paged=True)  # It waits for scrypt on a slow board.


async def _image(context: Context, request: Request) -> Answer:
    if not (image_id := request.query.get("id")):
        return Reply.json({"items": await images.local(context)})
    if not re.fullmatch("[0-9a-f]{64}", image_id):
        raise BadRequest("export image: expected an id of 64 hexadecimal digits")
    node = request.query.get("node", context.config.node_name)
    return _from_node(context, request, node, partial(images.export, context, image_id))


async def _unsaved_images(context: Context, request: Request) -> Answer:
    return Reply.json({"items": await images.unsaved(context, Members(context, request.peer.node))})


async def _volume(context: Context, request: Request) -> Answer:
    volume = lookup.volume(context.cache.snapshot, subject_of(request.query))
    return _from_node(context, request, volume.node(), partial(volumes.pack, context, volume))


async def _replica(context: Context, request: Request) -> Answer:
    volume = lookup.volume(context.cache.snapshot, subject_of(request.query))
    replica, node = await volumes.choose_replica(context, volume, decided=bool(request.peer.node))
    pack = partial(volumes.pack_replica, context, volume, replica)
    return _from_node(context, request, node, pack)


def _from_node(context: Context, request: Request, node: str, produce: Source) -> Answer:
    """Answer with an archive that may take long to prepare. `produce` runs only on `node`."""
    if elsewhere := is_elsewhere(context, request, node, "it"):
        produce = forward.stream(context, request, node).produce
    pacer = pacer_of(context, request, forwarded=elsewhere)

    async def paced(send: Send) -> None:
        sending = trio.Lock()

        async def send_paced(data: bytes) -> None:
            await pacer.pace(len(data))
            async with sending:
                await send(data)

        async def send_head() -> None:
            await trio.sleep(HEAD_S)
            with suppress(trio.BrokenResourceError):
                await send_paced(b"")

        async with tasks() as nursery:
            nursery.start_soon(send_head)
            with suppress(trio.BrokenResourceError):  # The client has left.
                await produce(send_paced)
                return
        raise trio.BrokenResourceError

    return Stream(paced, "application/x-tar", paged=True)


async def _offsite(context: Context, request: Request) -> Answer:
    names, get = ("schedule", "tags", "parent", "volume", "path", "image"), request.query.get
    job = Job(filled=bool(get("filled")), **{name: get(name) for name in names})

    async def work(_show: Progress) -> Document:
        return {"snapshot": await offsite.send(context, job)}

    return transfers.answer(work, "application/json")


async def _instant(context: Context, request: Request) -> Answer:
    get = request.query.get
    try:
        parents = {name: str(id_) for name, id_ in orjson.loads(get("parents")).items()}
    except ValueError, AttributeError:
        raise BadRequest("back up a project: parents must be a JSON object") from None
    job = ProjectJob(get("schedule"), get("tags"), get("project"), get("versions"), parents)

    async def work(show: Progress) -> Document:
        return {"snapshots": await offsite.send_project(context, job, show)}

    return transfers.answer(work, "application/jsonl")


async def _authority(context: Context, request: Request) -> Answer:
    body = await read_fields(request)
    restore.require_empty(context)  # This refusal comes before that of a malformed body.
    saved = Authority(read_text(body, "certificate").encode(), read_text(body, "key").encode())
    return Reply.json({"restarting": restore.restore_authority(context, saved)})


async def _unpack(context: Context, request: Request) -> Answer:
    async def archive(send: Send) -> None:
        while request.upload is not None and (data := await request.upload()):
            await send(data)

    volume, backup, directory = map(request.query.get, ("volume", "backup", "directory"))
    return Reply.json({"copy": await volumes.unpack(context, volume, backup, directory, archive)})


async def _objects(context: Context, request: Request) -> Answer:
    await node_volumes(context)  # A witness refuses before it reads the objects.
    with restore.reading():
        asked, *docs = [orjson.loads(line) async for line in _lines(request)]
        run = partial(
            restore.objects,
            namespace=str(asked["namespace"]),
            staged=dict(asked["volumes"]),
            saved_images=asked["images"],
            certificate=asked["authority"].encode(),
            moves=dict(asked.get("moves", ())),
            backups={name: str(each) for name, each in asked.get("backups", {}).items()},
        )
    return Reply.json(await run(context, docs, dry_run=dry_run(request)))


async def _lines(request: Request) -> AsyncIterator[bytes]:
    if request.upload is None:
        raise UnknownRoute()
    rest, size = b"", 0
    while data := await request.upload():
        if (size := size + len(data)) > OBJECTS_BYTES_MAX:
            raise BadRequest(f"restore: the objects exceed {OBJECTS_BYTES_MAX >> 20} MiB")
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            yield line


async def _repository(context: Context, request: Request) -> Answer:
    body, query = await read_fields(request), request.query
    access, snapshot = _access(context, body), query.get("snapshot")
    if query.pairs and not re.fullmatch("[0-9a-f]{8,64}", snapshot):
        raise BadRequest("read a repository: expected the id of a snapshot")

    async def work(records: Records) -> Document:
        async def output(data: bytes) -> None:
            with suppress(trio.BrokenResourceError):  # The client has left, which cancels this.
                await records.data(data)

        await node_volumes(context)  # It also waits for Podman.
        if volume := query.get("volume"):
            directory, size = query.get("directory"), query.get("size")
            copy = await repository.fetch(context, access, snapshot, volume, directory, size)
            return {"copy": copy}
        if snapshot:
            await repository.dump(context, access, snapshot, query.get("file"), output)
            return {}
        return {"items": await repository.points(context, access, body.get("schedule"))}

    return recorded(lambda records: records.working("Reading", partial(work, records)))


async def _probe(context: Context, request: Request) -> Answer:
    body = await read_fields(request)
    access = _access(context, body)
    node = request.query.get("node", context.config.node_name)
    create = bool(request.query.get("create"))
    phase = f"{'Making' if create else 'Trying'} the repository from {node}"
    if is_elsewhere(context, request, node, "the repository's client"):
        call = Call("POST", request.path, request.query, orjson.dumps(body))
        with progress.step(phase):
            return Reply(body=await forward.fetch(context, call, node, ANSWER_BYTES_MAX))
    with progress.step(phase):  # On a distant server, restic makes 256 directories one by one.
        try:
            return Reply.json(await probing.probe(context, access, create=create))
        except EdgekError as error:
            unusable: Probe = {"node": node, "state": UNUSABLE, "message": str(error)}
            return Reply.json(unusable)


def _access(context: Context, body: dict[str, Any]) -> Access:
    """The body has a `schedule`, or a `repository` and its `secret`, and maybe a `bandwidth`."""
    snapshot, bytes_per_s = context.cache.snapshot, read_number(body, "bandwidth", 0)
    if name := read_text(body, "schedule", ""):
        schedule = lookup.named(snapshot, BackupSchedule, name)
        access = Access.of(schedule, snapshot, context.config.state_dir)
        return evolve(access, bytes_per_s=bytes_per_s or access.bytes_per_s)
    repository, secret = read_text(body, "repository"), body.get("secret")
    if not re.fullmatch(REPOSITORY, repository, re.ASCII):  # It may hold a password.
        forms = "/PATH, sftp:USER@HOST:PATH or s3:https://HOST/BUCKET, without a password"
        raise BadRequest(f"read a repository: expected {forms}")
    if not isinstance(secret, dict):
        raise BadRequest("read body: secret must be an object")
    values = {key: read_text(secret, key) for key in secret}
    return Access(repository, values, bytes_per_s, str(context.config.state_dir / CACHE))


_HANDLERS: dict[tuple[str, str], Callable[[Context, Request], Awaitable[Answer]]] = {
    ("GET", "cluster"): _cluster,
    ("GET", "images"): _image,
    ("GET", "unsaved-images"): _unsaved_images,
    ("GET", "volumes"): _volume,
    ("GET", "replicas"): _replica,
    ("POST", "offsite"): _offsite,
    ("POST", "instant"): _instant,
    ("POST", "authority"): _authority,
    ("POST", "volumes"): _unpack,
    ("POST", "objects"): _objects,
    ("POST", "repository"): _repository,
    ("POST", "probe"): _probe,
}
