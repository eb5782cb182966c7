"""POST backup/repository: reads a restic repository for `edgek backup list` and `edgek restore`.

    (no query)                       its points in time, oldest first
    ?snapshot=&file=                 that file of a snapshot, as "data" records
    ?snapshot=&volume=&directory=    fetches a volume, as POST backup/volumes unpacks one

The body names a `schedule`, or has a `repository` and its `secret`. It may limit the `bandwidth`.
The answer has the records of `server/volumes/snapshots.py`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial
from typing import Any

from attrs import evolve

from edgek.api.kinds.backupschedule import REPOSITORY, BackupSchedule
from edgek.api.machinery import times
from edgek.errors import BadRequest
from edgek.server.backup import restore, volumes
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Query, Request, Send
from edgek.server.rest.bodies import read_fields, read_number, read_text
from edgek.server.volumes import lookup
from edgek.server.volumes.snapshots import record, reported
from edgek.storage.offsite import layout, reader, sender
from edgek.storage.offsite.sender import Access
from edgek.store.api import Document


async def serve(context: Context, request: Request) -> Answer:
    body, query, start = await read_fields(request), request.query, context.pod_io.start_as_root
    access, snapshot = _access(context, body), query.get("snapshot")
    if query.pairs and not re.fullmatch("[0-9a-f]{8,64}", snapshot):
        raise BadRequest("read a repository: expected the id of a snapshot")

    async def work(send: Send) -> Document:
        async def output(data: bytes) -> None:
            await send(record("data", size=len(data)) + data)

        async def fill(target: str) -> None:
            async with reader.fetched(start, access, local, snapshot, query.get("directory")) as at:
                await volumes.run(context, ["mv", "-T", "--", str(at), target])

        local = await lookup.node_volumes(context)  # It also waits for Podman.
        if query.get("volume"):
            return {"copy": await volumes.stage(context, query, fill)}
        if snapshot:
            path = f"/{query.get('file')}"
            await sender.run(start, access, "dump", "--no-lock", snapshot, path, output=output)
            return {}
        cluster = restore.cluster_of(context).describe()["cluster"]
        describe = partial(_described, cluster, body.get("schedule"))
        return {"items": [*map(describe, layout.points(await sender.listing(start, access)))]}

    return reported("Reading", work)


def _access(context: Context, body: dict[str, Any]) -> Access:
    snapshot, bytes_per_s = context.cache.snapshot, read_number(body, "bandwidth", 0)
    if name := read_text(body, "schedule", ""):
        schedule = lookup.named(snapshot, BackupSchedule, Query((("name", name),)), "name")
        access = Access.of(schedule, snapshot)
        return evolve(access, bytes_per_s=bytes_per_s or access.bytes_per_s)
    repository, secret = read_text(body, "repository"), body.get("secret")
    if not re.fullmatch(REPOSITORY, repository, re.ASCII):  # It may hold a password.
        forms = "/PATH, sftp:USER@HOST:PATH or s3:https://HOST/BUCKET, without a password"
        raise BadRequest(f"read a repository: expected {forms}")
    if not isinstance(secret, dict):
        raise BadRequest("read body: secret must be an object")
    return Access(repository, {key: read_text(secret, key) for key in secret}, bytes_per_s)


def _described(cluster: str, schedule: str | None, point: layout.Point) -> Mapping[str, Any]:
    """A point is `own` if this cluster has made it, by the schedule if the request names one."""
    saved = point.saved
    return {
        "id": saved.id, "time": times.epoch_to_wire(saved.time), "cluster": saved.get("cluster"),
        "schedule": saved.get("schedule"), "complete": point.complete,
        "own": saved.get("cluster") == cluster and schedule in (None, saved.get("schedule")),
        **{
            f"{tag}s": [{tag: p.get(tag), "snapshot": p.id} for p in point.parts if p.get(tag)]
            for tag in ("claim", "image", "path")
        },
    }  # fmt: skip
