"""Two API servers, of which one passes requests on to the other."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio.testing

from edgek.errors import PeerUnavailable
from edgek.server.http.messages import Peer
from tests.support.server.serverkit import FakePodIO, serving

POD = "/api/v1/namespaces/default/pods/web"


class Way:
    """From one server to another, by memory streams; `away` cuts it."""

    def __init__(self):
        self.far = self.nursery = None
        self.asked = []
        self.away = False
        self.streams = []

    async def __call__(self, node):
        self.asked.append(node)
        if self.away:
            raise PeerUnavailable(f"reach node {node}: it is away (dead for 12 s)")
        ours, theirs = trio.testing.memory_stream_pair()
        self.streams.append(theirs)
        self.nursery.start_soon(self.far.server.attend, theirs, Peer(node="n1"))
        return ours


@asynccontextmanager
async def two(where="n2", lines=(b"one\n", b"two\n")):
    """A host without the pod, and the one that runs it; both know the pod's object."""
    way = Way()
    pod_io = FakePodIO({"c": list(lines)})
    async with (
        serving(node="n1", remote=way) as near,
        serving(node="n2", pod_io=pod_io, remote=way) as far,
        trio.open_nursery() as nursery,
    ):
        way.far, way.nursery = far, nursery
        for world in (near, far):
            await world.put_pod("web", node=where)
        yield near, far, way
        nursery.cancel_scope.cancel()
