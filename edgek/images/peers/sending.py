"""Answers another member's request for one blob. The agent keeps no copy of it."""

from __future__ import annotations

import re
from contextlib import suppress

import trio

from edgek.cluster.security import joining
from edgek.errors import BadRequest, EdgekError, NotFound, Unavailable
from edgek.host.runtime.interface import Contents, Runtime
from edgek.images.peers import wire
from edgek.network.pacing import Pacer
from edgek.util.tasks.nursery import tasks

IMAGE_ID = re.compile("[0-9a-f]{64}")
# Podman copies a layer to a temporary file before it sends the first byte, which takes minutes for
# a large layer on an SD card.
STALL_S = 600.0
EXPORTS_MAX = 4  # each takes Podman's processor time and such a file; further requests wait


class Sender:
    def __init__(self, runtime: Runtime, pacer: Pacer) -> None:
        self._runtime = runtime
        self._pacer = pacer
        self._exports = trio.CapacityLimiter(EXPORTS_MAX)

    async def serve(self, channel: wire.Channel) -> None:
        """Raises the EdgekError that it has tried to report to the receiver."""
        try:
            request = await channel.message()
            image_id, digest = str(request.get("image")), str(request.get("digest"))
            offset = request.get("offset")
            if not IMAGE_ID.fullmatch(image_id) or not isinstance(offset, int) or offset < 0:
                raise BadRequest("the request is malformed")
            image = await self._runtime.contents(image_id)
            if image is None or digest not in (f"sha256:{image_id}", *image.layers):
                raise NotFound("it does not have the image")
            about = {"size": image.size, "manifestType": image.manifest_type}
            await channel.send({"about": about})
            async with tasks() as nursery:
                nursery.start_soon(_beat, channel)
                async with self._exports:
                    await self._send(channel, image, digest, offset)
        except EdgekError as error:
            with suppress(EdgekError), trio.move_on_after(wire.SILENCE_S):
                await channel.send(joining.refusal(error))
            raise

    async def _send(self, channel: wire.Channel, image: Contents, digest: str, skip: int) -> None:
        async def take(data: bytes) -> None:
            nonlocal skip
            if chunk := data[skip:]:
                await self._pacer.pace(len(chunk))
                await channel.send({"bytes": len(chunk)}, chunk)
            skip = max(0, skip - len(data))
            stall.deadline = trio.current_time() + STALL_S

        with trio.move_on_after(STALL_S) as stall:
            await self._runtime.export_blob(image, digest, take)
            await channel.send({"end": True})
        if stall.cancelled_caught:
            raise Unavailable(f"it could send nothing for {STALL_S:g} s")


async def _beat(channel: wire.Channel) -> None:
    while True:
        await trio.sleep(wire.HEARTBEAT_S)
        await channel.send({"bytes": 0})
