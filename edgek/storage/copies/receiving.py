"""The destination's side of a transfer: checks the offer, chooses a disk and starts the worker."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.controllers.claims import replicas
from edgek.controllers.storage import emptied, retention
from edgek.errors import Conflict, Unavailable
from edgek.network import pacing
from edgek.storage.context import DIRECTORY, Context
from edgek.storage.copies import folder_rename, relay
from edgek.storage.copies.interface import (
    SNAPSHOT_PREFIX,
    TEMPORARY,
)
from edgek.storage.copies.staged import Unchanged
from edgek.storage.copies.store import (
    CopyStore,
    directory_with,
    has_same_claim,
)
from edgek.storage.layout import records
from edgek.storage.local import room
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs, wire


class Receiving:
    def __init__(self, context: Context, volumes: Directories, store: CopyStore) -> None:
        self._context = context
        self._volumes = volumes
        self._store = store
        self._me = context.config.node_name

    async def from_peer(
        self, offer: Mapping[str, Any], node: str, sender: relay.Connection
    ) -> None:
        """Receive the copy that another node offers."""
        _refuse_old_stream(offer, node)
        self._refuse_superseded(offer, node)
        directory = await self._lasting_directory(offer)
        async with self._receiver(offer, directory, node, "") as worker:
            await relay.receive(worker, sender, pacing.of_node(self._context.config))

    async def _lasting_directory(self, offer: Mapping[str, Any]) -> str:
        """Choose the directory for another node's copy. Raises Conflict if that is a replica which
        is relocated meanwhile, since the pass would begin a second copy in its old directory."""
        name = offer["name"]
        if not name.startswith(replicas.PREFIX):
            return await self._directory(offer, "")
        await self._store.staged.expect(name, offer.get("point", ""))
        with self._store.exclusive(name):
            return await self._directory(offer, "")
        raise Conflict(f"make the copy {name}: it was moved, activated or sent anew")

    @asynccontextmanager
    async def from_here(
        self, offer: Mapping[str, Any], volume: PersistentVolume, source: str, basis: str | None
    ) -> AsyncIterator[relay.End]:
        """Yield the receiving end for a copy on this node: a local worker."""
        own = self._volumes.beside(volume.path()) if volume.is_folder() else directory_of(volume)
        directory = await self._directory(offer, "" if volume.is_shared() else own)
        if offer["name"].startswith(SNAPSHOT_PREFIX) and basis is None:
            what = f"take a snapshot on node {self._me}"
            await room.require(self._volumes, directory, Path(source, volume.only()), what)
        async with self._receiver(offer, directory, self._me, source, basis or "") as worker:
            yield worker

    async def switch(self, names: Sequence[str], point: str, unchanged: Unchanged) -> None:
        """Commit the staged replicas of a restore point. Raises Conflict if it cannot."""
        if any(replicas.is_being_promoted(name, self._context.snapshot) for name in names):
            raise Conflict("one of the project's copies is being promoted")
        await self._store.staged.switch(names, point, unchanged)

    def _refuse_superseded(self, offer: Mapping[str, Any], node: str) -> None:
        """Raise Conflict if the claim has a newer volume than the one that is offered."""
        for volume in self._context.snapshot.list(PersistentVolume):
            if has_same_claim(volume, offer) and volume.epoch() > offer["epoch"]:
                raise Conflict(
                    f"the volume on node {node} has been "
                    f"replaced by {volume.metadata.name} on node {volume.node()}"
                )

    async def _directory(self, offer: Mapping[str, Any], preferred: str) -> str:
        """Choose and prepare the class directory for an offered copy. A copy stays where it is, or
        else goes to the disk of its future folder, to `preferred` or to the disk of its class. A
        folder's replica goes into that folder's grant. A copy is never on a shared disk."""
        volumes = self._volumes
        if "folder" in offer:
            preferred = volumes.beside(offer["folder"]) or preferred
        class_ = volumes.classes().get(offer["class"])
        of_class = volumes.class_directory(class_) if class_ and not class_.is_shared() else ""
        default = str(self._context.config.state_dir / DIRECTORY)
        present = directory_with(await self._store.staged.stored(), offer["name"])
        directory = present or preferred or of_class or default
        await self._store.prepare(directory, shared=False)
        # Only now is it certain that the usual directory does not have the replica.
        if present or not offer["name"].startswith(replicas.PREFIX):
            return directory
        if inside := folder_rename.directory_for_new(offer["claim_uid"], volumes, self._context):
            await self._store.prepare(inside, shared=False)
        return inside or directory

    @asynccontextmanager
    async def _receiver(
        self, offer: Mapping[str, Any], directory: str, sender: str, source: str, basis: str = ""
    ) -> AsyncIterator[relay.Worker]:
        """Start and yield the worker that receives an offered copy.

        A new transfer replaces an old one, whose sender may have vanished.
        """
        name = offer["name"]
        record = {key: offer[key] for key in ("name", "claim_uid", "epoch")} | {"node": self._me}
        owner = records.of_copy(
            self._store.stored_owner(offer), directory, self._me, offer["epoch"]
        )
        record |= {"sender": sender, "owner": owner}
        record |= {key: offer[key] for key in ("left_out", "point") if key in offer}
        claim = retention.claim_with(offer["claim_uid"], self._context.snapshot)
        is_replica = name.startswith(replicas.PREFIX)
        if is_replica:
            await self._store.staged.expect(name, offer.get("point", ""))
        job = jobs.RECEIVE(
            directory=directory,
            name=name,
            record=record,
            source=source,
            pauses=offer["pauses"],
            verify=offer["verify"],
            moved=offer["moved"],
            guarded=is_replica,
            basis=basis,
            records_digests=_is_lasting_snapshot(name, offer["claim_uid"]),
            is_inbox=emptied.is_inbox(claim),
            skips_unchanged=offer.get("skips_unchanged", False),
            confirmed=self._store.confirmed(name),
        )
        try:
            with self._store.exclusive(name) as scope:
                async with await self._store.workers.start(job) as session:
                    worker = relay.Worker(session)
                    if "point" in offer:  # Templates may have passwords, which argv would show.
                        with suppress(trio.BrokenResourceError):  # The relay reports why.
                            await worker.send(wire.message("spec", spec=offer["spec"]))
                    yield worker
        finally:
            self._volumes.recheck()
        if scope.cancelled_caught:
            raise Conflict(f"make the copy {name}: it was removed, activated or sent anew")


def _is_lasting_snapshot(name: str, claim_uid: str) -> bool:
    prefix = f"{SNAPSHOT_PREFIX}{claim_uid}-"
    return name.startswith(prefix) and not name.startswith(prefix + TEMPORARY)


def _refuse_old_stream(offer: Mapping[str, Any], node: str) -> None:
    """Raise Unavailable if the sender's stream is older than this version reads."""
    if offer.get("version", 1) < wire.OLDEST_VERSION:
        raise Unavailable(
            f"node {node} runs a version of edgek that is too old to send copies to this one",
            hint=f"upgrade edgek on node {node}",
        )
