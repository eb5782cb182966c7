"""Serves pods/portforward in the three protocols that clients use.

kubectl sends SPDY inside a WebSocket, and older Go clients send it directly (see `tunnel.py`).

Other clients name their ports in the query and get one TCP connection for each. The first byte of a
WebSocket message is its channel: 2n for the data of the nth port, and 2n + 1 for its error message.
Each channel starts with the port number. A client that offers only v5.channel.k8s.io can half-close
a connection, and is told when the pod does. That is edgek's own extension.

Source: k8s.io/kubelet/pkg/cri/streaming/portforward/websocket.go; KEP-4006.
"""

from __future__ import annotations

import struct
from contextlib import AsyncExitStack, suppress
from functools import partial

import trio
from attrs import evolve
from trio.abc import HalfCloseableStream

from edgek.api.kinds.pod_state import is_terminal
from edgek.errors import BadRequest, EdgekError, NotFound, PeerUnavailable
from edgek.server.context import Context, fetch_pod
from edgek.server.http.messages import Answer, Query, Request, Socket, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward, spdy
from edgek.server.streams.pods import subprotocol_of
from edgek.server.streams.tunnel import Dial, Tunnel, port_number

SPDY = "portforward.k8s.io"
TUNNELLED, V4, V5 = f"SPDY/3.1+{SPDY}", "v4.channel.k8s.io", "v5.channel.k8s.io"
CLOSE = 255
READ_BYTES = 65_536
PORTS_MAX = 32  # in one query
_SPDY_HEADERS = spdy.upgrade_headers(SPDY)


async def port_forward(context: Context, route: ApiRoute, request: Request) -> Answer:
    pod = fetch_pod(context, route)
    direct = request.header("upgrade").lower() == "spdy/3.1"
    subprotocol = TUNNELLED if direct else subprotocol_of(request, (TUNNELLED, V4, V5, ""))
    ports = () if subprotocol == TUNNELLED else _ports(request.query)
    if not pod.spec.node_name:
        raise BadRequest(f"pod {pod.metadata.name} is not assigned to a node yet")

    async def dial(port: int) -> HalfCloseableStream:
        current = fetch_pod(context, route)
        if current.metadata.uid != pod.metadata.uid or is_terminal(current):
            raise NotFound(f"connect to port {port}: pod {route.name} has ended")
        return await context.pod_io.dial(current, port)

    async def serve(socket: Socket) -> None:
        if subprotocol == TUNNELLED:
            await Tunnel(socket, dial).run()
        else:
            await _Channels(socket, halves=subprotocol == V5).run(ports, dial)

    if node := forward.elsewhere(context, request, pod):
        if not ports and node in context.cache.presence.away:  # SPDY could not say why it ends.
            raise PeerUnavailable(f"reach pod {route.name}: its node {node} is unreachable")
        asked = evolve(request, method="GET")
        relay = forward.socket(context, asked, node, subprotocol or V4, partial(_refuse, ports))
        return evolve(relay, subprotocol=subprotocol, raw=_SPDY_HEADERS if direct else ())
    return Upgrade(serve, subprotocol, _SPDY_HEADERS if direct else ())


def _ports(query: Query) -> tuple[int, ...]:
    ports = tuple(port_number(port) for text in query.all("ports") for port in text.split(","))
    if not 1 <= len(ports) <= PORTS_MAX or not all(ports):
        raise BadRequest(
            f"forward port: expected 1 to {PORTS_MAX} ports from 1 to 65535 in the query (ports=80)"
        )
    return ports


async def _begin(ports: tuple[int, ...], socket: Socket) -> None:
    for channel in range(2 * len(ports)):
        await socket.send(struct.pack("<BH", channel, ports[channel // 2]))


async def _refuse(ports: tuple[int, ...], socket: Socket, error: EdgekError) -> None:
    await _begin(ports, socket)
    for index in range(len(ports)):
        await socket.send(bytes([2 * index + 1]) + str(error).encode())


class _Channels:
    """Copies both ways until the pod has closed every connection, or the client has left. With
    `halves`, the client must also have closed its side of each."""

    def __init__(self, socket: Socket, *, halves: bool) -> None:
        self._socket, self._halves = socket, halves
        self._streams: dict[int, HalfCloseableStream] = {}  # by channel
        self._unfinished: set[tuple[str, int]] = set()
        self._scope = trio.CancelScope()

    async def run(self, ports: tuple[int, ...], dial: Dial) -> None:
        await _begin(ports, self._socket)
        async with AsyncExitStack() as stack:
            for index, port in enumerate(ports):
                try:
                    self._streams[2 * index] = await stack.enter_async_context(await dial(port))
                except EdgekError as error:
                    await self._socket.send(bytes([2 * index + 1]) + str(error).encode())
            directions = ("in", "out") if self._halves else ("out",)
            self._unfinished = {(d, channel) for d in directions for channel in self._streams}
            if not self._streams:
                return
            with self._scope:
                async with trio.open_nursery() as nursery:
                    for channel in self._streams:
                        nursery.start_soon(self._outward, channel)
                    await self._inward()
                    self._scope.cancel()

    def _finish(self, channel: int, *directions: str) -> None:
        self._unfinished -= {(direction, channel) for direction in directions}
        if not self._unfinished:
            self._scope.cancel()

    async def _inward(self) -> None:
        while (message := await self._socket.receive()) is not None:
            closes = self._halves and len(message) == 2 and message[0] == CLOSE
            if len(message) < 2 or (channel := message[closes]) not in self._streams:
                continue
            stream = self._streams[channel]
            try:
                await (stream.send_eof() if closes else stream.send_all(message[1:]))
            except trio.BrokenResourceError, trio.ClosedResourceError:
                closes = True  # What the pod has sent is still delivered.
            if closes:
                self._finish(channel, "in")

    async def _outward(self, channel: int) -> None:
        with suppress(trio.BrokenResourceError):
            while data := await self._streams[channel].receive_some(READ_BYTES):
                await self._socket.send(bytes([channel]) + data)
            if self._halves:
                await self._socket.send(bytes([CLOSE, channel]))
            self._finish(channel, "out")
            return
        self._finish(channel, "in", "out")
