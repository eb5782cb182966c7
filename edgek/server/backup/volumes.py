"""Packs a consistent copy of a volume, and unpacks one that a restore then makes a volume."""

from __future__ import annotations

import hashlib
import os
import re
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import BadRequest, Conflict, EdgekError, Unavailable
from edgek.server.backup import streams
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Query, Reply, Request, Send
from edgek.server.volumes import lookup
from edgek.storage import archive
from edgek.storage.layout import records
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.store.api import Document
from edgek.util.nursery import tasks

FREEZE_S = 60.0  # the longest that a pod is frozen for the last pass of a copy
CLEANUP_S = 600.0
ARCHIVE = (sys.executable, "-I", "-S", "-X", "utf8", archive.__file__)
_UNPACKED = re.compile(r"\.restoring-[0-9a-f]{16}-[0-9a-f]{16}")
_STDOUT = 1

_saving = set[str]()  # the names of the copies that are in use


def listing(docs: Sequence[Document]) -> tuple[list[Document], list[str]]:
    """Return the volumes whose data belongs in a backup, and a note on each other one with data."""
    claims = {d["metadata"]["uid"]: d for d in docs if d["kind"] == "PersistentVolumeClaim"}
    found, notes = list[Document](), []
    for volume in (structure_lenient(d) for d in docs if d["kind"] == PersistentVolume.KIND):
        assert isinstance(volume, PersistentVolume)
        name, claim = volume.metadata.name, claims.get(volume.claim_uid())
        _, namespace, claim_name = volume.claim_key() or ("", "", "")
        if not volume.is_provisioned() or volume.is_shared():
            kind = "shared" if volume.is_shared() else "static"
            notes += [f"the files of the {kind} volume {name} are left out"] if claim_name else []
        elif claim is not None and claim["spec"].get("volumeName") != name:
            notes.append(f"volume {name} is left out, because its claim uses another one")
        elif pv.CREATED in volume.metadata.annotations and (
            claim is not None or not volume.is_deleted_with_claim()
        ):
            found.append(
                {"name": name, "namespace": namespace, "claim": claim_name, "node": volume.node()}
            )
    return found, notes


async def save(context: Context, request: Request) -> Answer:
    volume = lookup.volume(context.cache.snapshot, request.query)
    return streams.from_node(context, request, volume.node(), partial(_pack, context, volume))


async def _pack(context: Context, volume: PersistentVolume, send: Send) -> None:
    """The pods are frozen only for the last pass of a local copy, which is then packed."""
    local = await lookup.node_volumes(context)
    copies, name = local.copies, f"backup-{volume.metadata.uid}"
    if name in _saving:
        raise Conflict("another backup is reading it", hint="wait until that ends")
    _saving.add(name)
    try:
        async with local.snapshots.temporary(name):
            pause = partial(copies.freeze, volume, FREEZE_S)
            await copies.send(volume, context.config.node_name, name, pause=pause)
            await run(context, [*ARCHIVE, "pack", str(await copies.path(name))], output=send)
    finally:
        _saving.remove(name)


async def load(context: Context, request: Request) -> Answer:
    async def unpack(target: str) -> None:
        await run(context, [*ARCHIVE, "unpack", target], source=request.upload)

    return Reply.json({"copy": await stage(context, request.query, unpack)})


async def stage(context: Context, query: Query, fill: Callable[[str], Awaitable[None]]) -> str:
    """Have `fill` create a hidden folder in a class directory, and return its name. What an
    interrupted restore has left of the same volume is removed first."""
    local, directory = await lookup.node_volumes(context), query.get("directory")
    if not os.path.isabs(directory):
        raise BadRequest("restore volume: the query needs an absolute directory")
    await local.copies.prepare(directory, shared=False)
    stem = f".restoring-{hashlib.sha256(query.get('volume').encode()).hexdigest()[:16]}"
    name, folder = f"{stem}-{os.urandom(8).hex()}", f"{directory}/{MARKER}"
    rm = ["rm", "-rf", "--one-file-system", "--"]
    find = ["find", folder, "-maxdepth", "1", "-name", f"{stem}-*"]
    # It is renamed first, because the restore that made it may still run and must not get half.
    remove = f'for at; do mv -T -- "$at" "$at.old" && {" ".join(rm)} "$at.old" || exit; done'
    await run(context, [*find, "-exec", "sh", "-c", remove, "sh", "{}", "+"])
    try:
        await fill(f"{folder}/{name}")
    except BaseException:
        with trio.move_on_after(CLEANUP_S, shield=True), suppress(EdgekError):
            await run(context, [*rm, f"{folder}/{name}"])
        raise
    return name


async def activate(local: NodeVolumes, unpacked: str, doc: Document) -> None:
    """Make what `stage` has made the directory of a volume that is not stored yet."""
    volume = structure_lenient(doc)
    assert isinstance(volume, PersistentVolume)
    if not _UNPACKED.fullmatch(unpacked):
        raise BadRequest(f"restore volume: {unpacked!r:.80} is not an unpacked volume")
    directory, name = os.path.split(doc["spec"]["hostPath"]["path"])
    await local.disks.change(
        "restore", directory, entry=f"{MARKER}/{unpacked}", trashed=False, name=name,
        record=records.record(volume, None),
    )  # fmt: skip


async def run(
    context: Context,
    argv: Sequence[str],
    *,
    source: Callable[[], Awaitable[bytes]] | None = None,
    output: Send | None = None,
) -> None:
    """Run a program as root in Podman's namespaces. Raises Unavailable with its complaint."""
    errors, left = b"", False

    async def feed() -> None:
        with suppress(trio.BrokenResourceError):  # The program has failed, and says why.
            while source is not None and (data := await source()):
                await session.send_stdin(data)
            await session.close_stdin()

    async with await context.pod_io.start_as_root(argv) as session, tasks() as nursery:
        nursery.start_soon(feed)
        while not left and (message := await session.receive()) is not None:
            if message[0] != _STDOUT:
                errors = (errors + message[1])[-600:]
            elif output is not None:
                try:
                    await output(message[1])
                except trio.BrokenResourceError:
                    left = True
        code = 0 if left else await session.wait()
    if left:
        raise trio.BrokenResourceError("the client left")
    if code:
        said = errors.decode(errors="replace").strip() or f"exit code {code}"
        raise Unavailable(f"copy the volume's files on node {context.config.node_name}: {said}")
