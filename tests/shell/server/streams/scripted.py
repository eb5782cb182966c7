"""Scripted ends of the streams between a client and a pod."""

from __future__ import annotations

import trio.testing
from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Pong

from edgek.cluster.store.api import Allocate
from edgek.server.streams.spdy import Encoder, Open, Parser
from tests.support.server.serverkit import websocket_headers

POD = "/api/v1/namespaces/default/pods/web"


class Exec:
    """A client of the exec subresource."""

    def __init__(self, stream, ahead):
        self._stream = stream
        self._protocol = Connection(ConnectionType.CLIENT, trailing_data=ahead)

    @classmethod
    async def open(cls, client, query, *protocols, verb="exec"):
        headers = websocket_headers(*(protocols or ("v5.channel.k8s.io", "v4.channel.k8s.io")))
        head = await client.begin("GET", f"{POD}/{verb}?{query}", headers=headers)
        assert head.status == 101, head
        return cls(client.stream, client.trailing()), head

    async def send(self, event):
        await self._stream.send_all(self._protocol.send(event))

    async def messages(self):
        """Every message until the server closes: {channel: bytes}."""
        out = {}
        while True:
            for event in self._protocol.events():
                if isinstance(event, CloseConnection):
                    return out
                if isinstance(event, BytesMessage):
                    data = bytes(event.data)
                    out[data[0]] = out.get(data[0], b"") + data[1:]
                if isinstance(event, Pong):
                    out["pong"] = bytes(event.payload)
            data = await self._stream.receive_some(65536)
            if not data:
                return out
            self._protocol.receive_data(data)


OK = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"


class Pod:
    """Records the targets and requests, and sends `answer`."""

    def __init__(self):
        self.targets, self.answer, self.stream = [], OK, None

    async def connect(self, target):
        ours, self.stream = trio.testing.memory_stream_pair()
        self.targets.append(target)
        await self.stream.send_all(self.answer)
        return ours


async def put_pod(world, name, phase, address):
    key = await world.put_pod(name, status={"phase": phase})
    await world.store.commit([Allocate(key, {"status.podIP": address})])


class Client:
    def __init__(self, stream):
        self.stream, self._encoder, self._parser, self._frames = stream, Encoder(), Parser(), []

    async def send(self, frame):
        await self.stream.send_all(self._encoder.encode(frame))

    async def next(self):
        with trio.fail_after(30):
            while not self._frames:
                self._frames += self._parser.feed(await self.stream.receive_some())
        return self._frames.pop(0)

    async def open(self, id_, type_, request=0, port="7"):
        await self.send(Open(id_, {"streamtype": type_, "port": port, "requestid": str(request)}))
        return await self.next()
