"""Connects the transfers of images and of volumes to the members' TLS."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import trio

from edgek.agent.peers.directory import PeerIdentity
from edgek.agent.peers.listener import TLSStream
from edgek.agent.peers.task import Peers
from edgek.cluster.membership import Membership
from edgek.config import Config
from edgek.errors import PeerUnavailable
from edgek.host.runtime.interface import Runtime
from edgek.util.net.sockets import allow_slow_reader
from edgek.util.tasks.on_demand import OnDemand

if TYPE_CHECKING:
    from edgek.images.peers.transfers import Transfers
    from edgek.storage.volumes.volumes import NodeVolumes

IMAGES, VOLUMES = "edgek-images/1", "edgek-volumes/1"


def of_images(
    config: Config, peers: Peers, membership: Membership, runtime: Callable[[], Runtime]
) -> OnDemand[Transfers]:
    """Return the image transfers, built on first use. Remove the files of interrupted ones now."""
    if any(config.images_incoming.glob("*")):
        from edgek.images.peers import spool

        spool.sweep(config.images_incoming)

    async def connect(node: str) -> TLSStream:
        peer = membership.view.peers.get(node)
        if peer is None or not peer.live:
            raise PeerUnavailable("it is unreachable")
        return await peers.open(peer, IMAGES)

    def build() -> Transfers:
        from edgek.images.peers.transfers import Transfers

        return Transfers(config, runtime(), connect)

    return OnDemand(build)


async def serve_images(
    transfers: OnDemand[Transfers], pods_started: trio.Event, stream: TLSStream, _peer: PeerIdentity
) -> None:
    allow_slow_reader(stream.transport_stream.socket)  # It may have a bandwidth limit.
    await pods_started.wait()  # They bring the runtime.
    await transfers.get().serve(stream)


async def connect_volumes(peers: Peers, membership: Membership, node: str) -> TLSStream:
    peer = membership.view.peers.get(node)
    if peer is None or not peer.live:
        hint = "try again when `edgek members` shows that it is back"
        raise PeerUnavailable(f"copy a volume: node {node} is unreachable", hint=hint)
    stream = await peers.open(peer, VOLUMES)
    allow_slow_reader(stream.transport_stream.socket)  # It may have a bandwidth limit.
    return stream


async def serve_volumes(
    volumes: Callable[[], Awaitable[NodeVolumes]], stream: TLSStream, peer: PeerIdentity
) -> None:
    allow_slow_reader(stream.transport_stream.socket)
    await (await volumes()).copies.serve(stream, peer.name)
