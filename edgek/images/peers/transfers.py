"""Fetches images from other members, and serves this node's images to them.

A copy uses the members' TLS, has only the missing layers, and is limited by `transfer_bandwidth`.
An image keeps its id, but not its manifest's digest. A power cut during a copy can leave a folder
/var/tmp/storageNUMBER, which is safe to remove.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

import trio

from edgek.config import Config
from edgek.errors import (
    BadRequest,
    EdgekError,
    PeerUnavailable,
    RuntimeFailed,
    Unavailable,
    first_of,
)
from edgek.host.runtime import image_names
from edgek.host.runtime.interface import TEMPORARY, Blob, Runtime
from edgek.images.peers import sending, spool, wire
from edgek.network import pacing
from edgek.util.classes import define, field

log = logging.getLogger(__name__)

Connect = Callable[[str], Awaitable[trio.abc.Stream]]  # to a node, with edgek-images/1
Progress = Callable[[int, int], None]  # the uncompressed bytes that have arrived, and all of them

CONFIG_BYTES_MAX = 4 << 20  # Podman's own limit
LAYERS_AT_ONCE = 3  # so that one is on the wire while the sender's Podman prepares another
_DIGEST = re.compile("sha256:[0-9a-f]{64}")


class Transfers:
    """One for each agent. It needs no task, and does nothing between calls."""

    def __init__(self, config: Config, runtime: Runtime, connect: Connect) -> None:
        self._connect = connect
        self._runtime = runtime
        self._pacer = pacing.of_node(config)
        self._sender = sending.Sender(self._runtime, self._pacer)
        self._directory = config.images_incoming
        self._locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()  # by digest
        self._installs = 0  # that have ended

    async def serve(self, stream: trio.abc.Stream) -> None:
        """Answer one request. The caller has made sure that it comes from a member."""
        await self._sender.serve(wire.Channel(stream))

    async def fetch(
        self,
        image_id: str,
        nodes: Sequence[str],
        names: Sequence[str],
        progress: Progress = lambda _done, _total: None,
    ) -> None:
        """Copy the image with this config digest from the first of `nodes` that can send it, and
        give it the names. Podman cannot give a name with a digest, so those are left out.

        `progress` is called at least every few seconds while a node answers. Its total includes
        layers that need not be sent, and both numbers are equal while Podman unpacks. After a
        failure or a cancellation, the next call resumes. Raises an EdgekError."""
        image_id = image_id.removeprefix("sha256:")
        if not sending.IMAGE_ID.fullmatch(image_id):
            raise BadRequest(f"copy image {image_id[:80]!r}: this is not a whole image id")
        download = _Download(
            image_id, list(nodes), self._connect, self._directory, self._pacer, progress
        )
        try:
            async with self._lock(image_id):
                if await self._runtime.contents(image_id) is None:
                    await self._copy(download)
                await self._name(image_id, names)
        except OSError as error:
            await download.remove_files()
            message = f"copy image {image_id[:12]}: write to {self._directory}: {error.strerror}"
            raise Unavailable(message, hint="check the disk and its free space") from error
        except EdgekError as error:
            error.message = f"copy image {image_id[:12]}: {error.message}"
            raise

    async def _copy(self, download: _Download) -> None:
        await trio.to_thread.run_sync(spool.sweep, self._directory)
        config, layers = await download.config()
        async with AsyncExitStack() as stack:
            # Of two images with the same base, the second waits and then finds the base in Podman.
            installs = self._installs
            missing = set(layers) - await self._runtime.layers()
            for digest in sorted(missing):
                await stack.enter_async_context(self._lock(digest))
            if missing and installs != self._installs:
                missing -= await self._runtime.layers()
            blobs = await download.layers(d for d in dict.fromkeys(layers) if d in missing)
            download.finished()  # Unpacking during the copy would be slower on shared cores.
            try:
                await self._runtime.install(
                    download.manifest_type, config, [blobs.get(d, d) for d in layers]
                )
            except RuntimeFailed:
                await download.remove_files()  # Podman may have failed for lack of space.
                raise
            finally:
                self._installs += 1
            await download.remove_files()
        if await self._runtime.contents(download.image_id) is None:
            raise RuntimeFailed("Podman reported success, but the image is missing")
        log.info("images.copied id=%s bytes=%d", download.image_id[:12], download.received)

    async def _name(self, image_id: str, names: Sequence[str]) -> None:
        """Add the names, and remove temporary ones, including those that a crash has left."""
        for name in names:
            if "@" not in name:
                await self._runtime.tag(image_id, image_names.full(name))
        image = await self._runtime.contents(image_id)
        for name in image.names if image else ():
            if name.endswith(TEMPORARY):
                await self._runtime.untag(name)

    def _lock(self, key: str) -> trio.Lock:
        return self._locks.setdefault(key, trio.Lock())


@define(eq=False, slots=False)
class _Download:
    """The blobs of one image. A node that fails is not asked again, and the next one resumes."""

    image_id: str
    _nodes: list[str]
    _connect: Connect
    _directory: Path
    _pacer: pacing.Pacer
    _progress: Progress
    manifest_type: str = ""
    received: int = 0  # bytes
    _failures: list[str] = field(factory=list)
    _files: dict[Path, spool.Incoming] = field(factory=dict)
    _total: int = 0

    async def config(self) -> tuple[Blob, list[str]]:
        """The config, and the digests of the layers that it lists."""
        blob = await self._blob(f"sha256:{self.image_id}", is_layer=False)
        try:
            layers = json.loads(await trio.Path(blob.path).read_bytes())["rootfs"]["diff_ids"] or []
            if all(_DIGEST.fullmatch(digest) for digest in layers):
                return blob, layers
        except ValueError, LookupError, TypeError:
            pass
        raise BadRequest("its config does not list its layers by SHA-256")

    async def layers(self, digests: Iterator[str]) -> dict[str, Blob]:
        blobs = {}

        async def work() -> None:
            for digest in digests:
                blobs[digest] = await self._blob(digest, is_layer=True)

        try:
            async with trio.open_nursery() as nursery:
                for _ in range(LAYERS_AT_ONCE):
                    nursery.start_soon(work)
        except BaseExceptionGroup as group:
            raise first_of(group) from None
        return blobs

    def finished(self) -> None:
        self._progress(self._total, self._total)

    async def remove_files(self) -> None:
        for path in self._files:
            with suppress(OSError):
                await trio.Path(path).unlink()

    async def _blob(self, digest: str, *, is_layer: bool) -> Blob:
        path = self._directory / digest.removeprefix("sha256:")
        incoming = self._files[path] = spool.Incoming(path, digest, compressed=is_layer)
        if not is_layer:
            incoming.discard()  # It is small, and comes with facts about the image.
        await trio.to_thread.run_sync(incoming.resume)
        while (blob := incoming.verified()) is None:
            if not self._nodes:
                reasons = "; ".join(self._failures) or "no other node has it"
                raise PeerUnavailable(reasons, hint="see edgek image ls and edgek members")
            node, resumed = self._nodes[0], incoming.size > 0
            try:
                await self._receive(node, digest, incoming, is_layer=is_layer)
            except EdgekError as error:
                # Another version of Podman may compress differently, so a mismatch after resuming
                # is not this node's fault.
                if node in self._nodes and not (resumed and isinstance(error, spool.Corrupt)):
                    self._nodes.remove(node)
                    self._failures.append(f"node {node}: {error.message}")
                    log.warning("images.copy_failed digest=%s %s", digest, self._failures[-1])
        return blob

    async def _receive(
        self, node: str, digest: str, incoming: spool.Incoming, *, is_layer: bool
    ) -> None:
        stream = await self._connect(node)
        try:
            channel = wire.Channel(stream)
            await channel.send({"image": self.image_id, "digest": digest, "offset": incoming.size})
            self._learn((await channel.message()).get("about"))
            while (data := await channel.chunk()) is not None:
                if not is_layer and incoming.size > CONFIG_BYTES_MAX:
                    break
                if data:
                    await trio.to_thread.run_sync(incoming.append, data)
                    self.received += len(data)
                    await self._pacer.pace(len(data))
                done = sum(each.content_size for each in self._files.values())
                self._progress(done, max(self._total, done + 1))
        finally:
            await trio.aclose_forcefully(stream)
        if incoming.verified() is None:
            raise incoming.discard()

    def _learn(self, about: Any) -> None:
        if not isinstance(about, dict) or not isinstance(about.get("size"), int):
            raise BadRequest("it sent an unexpected message")
        self._total, self.manifest_type = about["size"], str(about.get("manifestType"))
