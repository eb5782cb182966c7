"""The routes below /apis/edgek.dev/v1/backup. They are for administrators.

GET  cluster                      JSON lines: what else to fetch, the CA, and then every object
GET  images[?node=&id=]           this node's images, or the archive of one on any node
GET  volumes?volume=              a tar archive of a consistent copy of that volume
GET  replicas?volume=             if that is lost: a JSON line about its replica, and its archive
POST offsite?schedule=...         sends one source of a BackupSchedule to its repository
POST authority                    makes the CA of a backup that of this empty host
POST volumes?volume=&directory=   unpacks a tar archive, which no pod sees yet
POST objects[?dryRun=All]         JSON lines: a request, and then every object of a backup
POST repository                   reads a restic repository; see `repository.py`
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import orjson
import trio

from edgek import __version__
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.errors import NotFound, Unavailable
from edgek.server.backup import images, offsite, replicas, repository, restore, volumes
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Send, Stream
from edgek.server.native.insight import caught_up
from edgek.server.routes import Route
from edgek.store.api import Document

_CHUNK_BYTES = 64 << 10


async def serve(context: Context, route: Route, request: Request) -> Answer:
    handler = _HANDLERS.get((request.method, route.rest[0]))
    if handler is None:
        raise NotFound("find path: no such path")
    restore.cluster_of(context)  # Without a cluster, it refuses every route.
    return await handler(context, request)


async def contents(context: Context, request: Request) -> list[Document]:
    """Return what else to fetch, the CA, and then every object."""
    await caught_up(context)
    if context.store.get(ObjectKey("Member", "", context.config.node_name)) is None:
        hint = "try again when `edgek get members` lists this host"
        raise Unavailable("back up: this host has not received the cluster's objects", hint=hint)
    found_images, missing, warnings = await images.listing(context, request)
    # There is no await between these reads, so they show one revision.
    kinds = (kind for kind in KINDS.kinds if not kind.volatile)
    docs = [doc for kind in kinds for doc in context.store.list(kind.name).docs]
    found_volumes, not_saved = volumes.listing(docs)
    header = {
        "cluster": restore.cluster_of(context).describe()["cluster"],
        "node": context.config.node_name,
        "version": __version__,
        "created": times.epoch_to_wire(context.now()),
    }
    about = {
        "header": header, "images": found_images, "volumes": found_volumes, "missing": missing,
        "warnings": warnings, "volumeWarnings": not_saved,
    }  # fmt: skip
    ca = restore.cluster_of(context).authority()
    keys = {"authority": {"certificate": ca.certificate.decode(), "key": ca.key.decode()}}
    return [about, keys, *docs]


async def _cluster(context: Context, request: Request) -> Answer:
    docs = await contents(context, request)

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


_HANDLERS: dict[tuple[str, str], Callable[[Context, Request], Awaitable[Answer]]] = {
    ("GET", "cluster"): _cluster,
    ("GET", "images"): images.save,
    ("GET", "volumes"): volumes.save,
    ("GET", "replicas"): replicas.save,
    ("POST", "offsite"): offsite.serve,
    ("POST", "authority"): restore.authority,
    ("POST", "volumes"): volumes.load,
    ("POST", "objects"): restore.objects,
    ("POST", "repository"): repository.serve,
}
