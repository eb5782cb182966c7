"""Packs a consistent copy of a volume, or a lost one's replica, and unpacks one for a restore."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial

import orjson
import trio

from edgek.api.codec import structure_lenient
from edgek.api.copies import REPLICA
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import BACK_UP, PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.claims.folder_claims import is_made_for_folder
from edgek.controllers.storage import places
from edgek.errors import Conflict, NotFound, Unavailable, first_of
from edgek.storage import programs
from edgek.storage.backup.context import Context
from edgek.storage.copies.damage_gate import Damaged
from edgek.storage.local.directories import directory_of
from edgek.storage.offsite import restoring
from edgek.storage.operations.context import node_volumes
from edgek.storage.operations.snapshots import ARCHIVE
from edgek.storage.programs import Send, Source
from edgek.storage.volumes.volumes import NodeVolumes

REPORT_S = 3.0  # for the volume's node to report what the backup has just run into
FREEZE_S = 60.0  # the longest that a pod is frozen for the last pass of a copy

_saving = set[str]()  # the names of the copies that are in use


def listing(docs: Sequence[Document], snapshot: Snapshot) -> tuple[list[Document], dict[str, str]]:
    """Return the volumes whose data belongs in a backup, and a note on each other one with data.
    A static one has `folder`, its path, and is `unasked` unless its claim asks for its backup."""
    folders = {place.volume: place.claim for place in places.of(snapshot) if place.is_data()}
    claims = {d["metadata"]["uid"]: d for d in docs if d["kind"] == "PersistentVolumeClaim"}
    included = list[Document]()
    notes = {}
    for volume in (structure_lenient(d) for d in docs if d["kind"] == PersistentVolume.KIND):
        assert isinstance(volume, PersistentVolume)
        name = volume.metadata.name
        claim = claims.get(volume.claim_uid())
        _, namespace, claim_name = volume.claim_key() or ("", "", "")
        item = {"name": name, "namespace": namespace, "claim": claim_name, "node": volume.node()}
        if claim is not None and claim["spec"].get("volumeName") != name:
            notes[name] = f"volume {name} is left out, because its claim uses another one"
        elif user := folders.get(name):
            is_asked = user.folder() or BACK_UP in user.metadata.annotations
            included.append({**item, "folder": volume.data_path(), "unasked": not is_asked})
        elif not volume.is_provisioned() or volume.is_shared():
            kind = "shared" if volume.is_shared() else "static"
            note = f"the files of the {kind} volume {name} are left out"
            key = volume.claim_key()
            if claim and key and places.is_copyable(volume):
                note += f"; to include them: {places.back_up_command(key)}"
            is_left_over = claim is None and is_made_for_folder(volume)
            if claim_name and not is_left_over:
                notes[name] = note
        elif pv.CREATED in volume.metadata.annotations and (
            claim is not None or not volume.is_deleted_with_claim()
        ):
            included.append(item)
    return included, notes


async def pack(context: Context, volume: PersistentVolume, send: Send) -> None:
    """Stream a tar archive of a consistent copy of the volume to `send`.

    The pods are frozen only for the last pass of a local copy, which is then packed."""
    local = await node_volumes(context)
    copies = local.copies
    name = f"backup-{volume.metadata.uid}"
    if name in _saving:
        raise Conflict("another backup is reading it", hint="wait until that ends")
    _saving.add(name)
    try:
        async with local.ledger.temporary(name):
            pause = partial(copies.freeze, volume, FREEZE_S)
            await copies.send(volume, context.config.node_name, name, pause=pause)
            await run(context, [*ARCHIVE, "pack", str(await copies.path(name))], output=send)
    finally:
        _saving.remove(name)


async def unpack(
    context: Context, volume: str, backup: str, directory: str, archive: Source
) -> str:
    """Unpack a tar archive, identified by `backup`, into a staging folder, and return its name."""
    local = await node_volumes(context)
    name = restoring.name_of(volume, backup or os.urandom(8).hex())
    await restoring.stage(
        local, directory, name, lambda at: run(context, [*ARCHIVE, "resume", str(at)], archive)
    )
    return name


async def staged(
    local: NodeVolumes, directories: Mapping[str, str], backups: Mapping[str, str]
) -> dict[str, str]:
    """Return the volumes whose restore from the same backups has begun, each with the name of its
    staged files if those are complete, or else with ""."""
    begun = {}
    for volume in directories.keys() & backups.keys():
        directory = directories[volume]
        name = restoring.name_of(volume, backups[volume])
        if await restoring.is_begun(local, directory, name):
            begun[volume] = name if await restoring.is_complete(local, directory, name) else ""
    return begun


async def activate(local: NodeVolumes, filled: Mapping[str, Document]) -> None:
    """Move each staging folder's files into place for its volume, which is not stored yet."""
    async with AsyncExitStack() as stack:
        moves = []
        for name, doc in filled.items():  # None is moved unless all are there.
            volume = structure_lenient(doc)
            assert isinstance(volume, PersistentVolume)
            files = restoring.taken(local, directory_of(volume), name)
            moves.append((await stack.enter_async_context(files), volume))
        for data, volume in moves:
            await local.replacement.place(data, volume)


async def run(
    context: Context, argv: Sequence[str], source: Source | None = None, output: Send | None = None
) -> None:
    """Run a program as root in Podman's namespaces. Raises Unavailable with its stderr."""
    start = context.pod_io.start_as_root
    code, _, stderr = await programs.run(start, argv, source, output, errors_max=600)
    if code:
        stderr = stderr or f"exit code {code}"
        raise Unavailable(f"copy the volume's files on node {context.config.node_name}: {stderr}")


async def choose_replica(
    context: Context, volume: PersistentVolume, *, decided: bool = False
) -> tuple[VolumeReplica, str]:
    """Return the replica to pack, and its node. If another member has `decided` that this node's is
    to be read, the volume may still look intact here. Raises NotFound."""
    snapshot = context.cache.snapshot
    me = context.config.node_name
    claim = claims.claim_of(volume, snapshot)
    usable = [
        copy
        for copy in (known_copies.of(claim, snapshot) if claim is not None else ())
        if copy.kind == REPLICA and copy.is_usable()
        if copy.node == me or not decided
    ]
    if claim is None or not usable:
        raise NotFound(f"volume {volume.key.name} has no replica within reach")
    replica = snapshot.get(VolumeReplica, claim.key.namespace, usable[0].name)
    assert replica is not None
    if not decided:
        with trio.move_on_after(REPORT_S):
            await _wait_until(context, partial(_is_unreadable, volume))
        if not _is_unreadable(volume, context.cache.snapshot):
            raise NotFound(f"volume {volume.key.name} is intact, so its replica is not read")
    return replica, usable[0].node


def _is_unreadable(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node is lost, or its data has a known problem."""
    lost = replicas.is_lost(volume.node(), snapshot)
    return lost or bool(known_copies.problem_of(volume, snapshot))


async def pack_replica(
    context: Context, volume: PersistentVolume, replica: VolumeReplica, send: Send
) -> None:
    """Write a line of JSON that describes the replica, and then its tar archive. The replica's lock
    keeps a refresh from replacing its files. It would also keep a promotion waiting, so a promotion
    aborts the backup."""
    copies = (await node_volumes(context)).copies
    name = replicas.copy_name(replica, context.cache.snapshot)
    # The record is read first, so the files are never older than it says.
    copy = next((copy for copy in await copies.list() if copy.name == name), None)
    if copy is None:
        raise NotFound(f"node {context.config.node_name} has no complete copy of the claim")
    data = await copies.path(name)
    try:
        await (await node_volumes(context)).damage.check(data, "the replica")
    except Damaged as error:  # A backup would hide the damage from every later restore.
        raise Conflict(error.message) from None
    about = {"name": replica.key.name, "node": copy.node}
    head = orjson.dumps({**about, "time": times.epoch_to_wire(copy.taken_at)}) + b"\n"

    async def output(chunk: bytes) -> None:
        """Send a chunk of the archive, with the line of JSON in front of the first."""
        nonlocal head
        chunk = head + chunk
        head = b""
        await send(chunk)

    def is_needed_otherwise(snapshot: Snapshot) -> bool:
        """Return whether the replica is deleted, or its claim no longer uses this volume."""
        current = replicas.volume_of(replica, snapshot)
        return current is None or current.key != volume.key or snapshot.find(replica.key) is None

    async def give_way() -> None:
        """Abort the backup with Conflict once the replica is promoted or deleted."""
        await _wait_until(context, is_needed_otherwise)
        raise Conflict("its replica was promoted or deleted meanwhile", hint="try again")

    # With the final dot, flock creates no file in the place of a copy that has just been removed.
    locked = ("flock", "--shared", "--no-fork", f"{data.parents[1]}/.")
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(give_way)
            await run(context, [*locked, *ARCHIVE, "pack", str(data)], output=output)
            nursery.cancel_scope.cancel()
    except ExceptionGroup as errors:
        raise first_of(errors) from None


async def _wait_until(context: Context, holds: Callable[[Snapshot], bool]) -> None:
    """Wait until the condition holds for the cached objects."""
    kinds = (Node, PersistentVolume, PersistentVolumeClaim, VolumeReplica)
    with context.cache.changes(kinds) as changes:
        while not holds(context.cache.snapshot):
            await changes.wait()
