"""The source's side of a transfer: the agent relays the workers' stream, and pauses the volume."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from edgek.api.kinds.persistentvolume import CREATED, MOVED, PersistentVolume
from edgek.cluster.cache import claims
from edgek.controllers.runtime.writes import with_annotations
from edgek.errors import Conflict
from edgek.network import pacing
from edgek.projects.wording import claim_title, is_of_compose
from edgek.storage.context import Context
from edgek.storage.copies import relay, together
from edgek.storage.copies.interface import (
    Copy,
    Pause,
    Progress,
    Stage,
)
from edgek.storage.copies.peers import Peers
from edgek.storage.copies.receiving import Receiving
from edgek.storage.copies.store import (
    copy_of,
    valid_name,
)
from edgek.storage.copies.workers import Workers
from edgek.storage.local.directories import Directories
from edgek.storage.worker import jobs, wire


class Sending:
    def __init__(
        self,
        context: Context,
        volumes: Directories,
        workers: Workers,
        peers: Peers,
        receiving: Receiving,
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._workers = workers
        self._peers = peers
        self._receiving = receiving
        self._me = context.config.node_name
        self._sending = set[tuple[str, str]]()  # by node and name

    async def send(
        self,
        volume: PersistentVolume,
        node: str,
        name: str,
        *,
        pause: Pause | None,
        verify: bool = False,
        bytes_per_s: int = 0,
        progress: Callable[[Progress], None] = lambda _: None,
        basis: str | None = None,
        left_out: Sequence[str] = (),
        folder: str = "",
        stage: Stage | None = None,
    ) -> Copy:
        """Copy a local volume to the replica or snapshot `name` on `node`. `node` may be this one,
        and reflinks are then used where the file system has them.

        Files are copied while the pods run, and the rest inside `pause`. With `verify`, files of
        the previous copy are compared by content too, and any difference after the last pass is an
        error. After a failure or a cancellation the previous copy is untouched, and the next call
        resumes. A source with a lower epoch than the receiver knows for the claim is a Conflict.

        A restore point's snapshot has a `basis`: the copy on this node with which it shares its
        unchanged files, or "" if there is none. Its caller has checked the room. It lacks the
        sub-folders in `left_out`. A copy that is meant for a `folder` of `node` goes to its disk.
        With `stage`, the previous copy stays in place until `switch`. Only then may the pause of a
        copy on another node raise NotPaused, since a node of 2026.12.6 has to store that pass.
        """
        what = f"copy {volume.title()} to node {node}"
        if (claim := claims.claim_of(volume, self._context.snapshot)) and is_of_compose(claim):
            what = f"copy {claim_title(*claim.key[1:], self._context.snapshot)} to host {node}"
        if (node, valid_name(name)) in self._sending:
            raise Conflict(f"{what}: {name} is already being sent", hint="wait until that ends")
        offer = self._offer(
            volume, name, pauses=pause is not None, verify=verify, folder=folder, stage=stage
        )
        local = node == self._me
        node_pacer = pacing.Pacer() if local else pacing.of_node(self._context.config)
        pacer = node_pacer.limited(bytes_per_s)
        self._volumes.check_not_rewound(volume)
        self._sending.add((node, name))
        try:
            source = await self._volumes.source_of(volume)
            job = jobs.SEND(source=source, only=volume.only(), left_out=left_out)
            if left_out:
                offer["left_out"] = left_out
            check = partial(self._check_source, volume)
            copy = None
            while True:
                target = (
                    self._receiving.from_here(offer, volume, source, basis)
                    if local
                    else self._peers.connect(offer, node)
                )
                async with target as receiver, await self._workers.start(job) as sender:
                    sent = await relay.send(
                        relay.Worker(sender), receiver, what, pause, pacer, progress, check
                    )
                copy = together.after(copy, copy_of(sent.record))
                if not sent.is_premature:
                    return copy
        finally:
            self._sending.remove((node, name))

    def _offer(
        self,
        volume: PersistentVolume,
        name: str,
        *,
        pauses: bool,
        verify: bool,
        folder: str,
        stage: Stage | None,
    ) -> dict[str, Any]:
        """Return the message that describes the copy to its receiver."""
        offer: dict[str, Any] = {
            "name": name,
            "claim_uid": volume.claim_uid(),
            "epoch": volume.epoch(),
            "class": claims.volume_class(volume, self._context.snapshot),
            "pauses": pauses,
            "verify": verify,
            "moved": volume.metadata.annotations.get(MOVED, ""),
            "version": wire.VERSION,
        }
        if folder:
            offer["folder"] = folder
        if stage:
            offer |= {"point": stage.point, "spec": stage.spec}
            offer["skips_unchanged"] = stage.skips_unchanged
        return offer

    async def _check_source(self, volume: PersistentVolume) -> None:
        """Raise Unavailable if a volume was taken away or rewound while it was being copied."""
        await self._volumes.ensure(with_annotations(volume, {CREATED: "true"}))
        self._volumes.check_not_rewound(volume)
