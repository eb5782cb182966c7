"""The gRPC health question against a server of the same protocol library."""

from __future__ import annotations

import subprocess
import sys
from contextlib import asynccontextmanager

import h2.config
import h2.connection
import h2.events
import pytest
import trio

from edgek.api.container import GRPCAction
from edgek.pods.probes.runner import probe_grpc
from edgek.pods.probes.schedule import ProbeResult

HOST = "127.0.0.1"
OK = [("grpc-status", "0")]


@asynccontextmanager
async def server(body=b"", trailers=OK, asked=None):
    """The port of a server that answers every request with this message and these trailers."""

    async def serve(stream):
        config = h2.config.H2Configuration(client_side=False, header_encoding="utf-8")
        connection = h2.connection.H2Connection(config)
        connection.initiate_connection()
        await stream.send_all(connection.data_to_send())
        while data := await stream.receive_some(65536):
            for event in connection.receive_data(bytes(data)):
                if isinstance(event, h2.events.RequestReceived | h2.events.DataReceived):
                    (asked if asked is not None else []).append(event)
                if isinstance(event, h2.events.StreamEnded):
                    connection.send_headers(event.stream_id, [(":status", "200")])
                    if body:
                        frame = b"\0" + len(body).to_bytes(4, "big") + body
                        connection.send_data(event.stream_id, frame)
                    connection.send_headers(event.stream_id, trailers, end_stream=True)
            await stream.send_all(connection.data_to_send())

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(trio.serve_tcp, serve, 0)
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


async def ask(port, service="", timeout_s=20.0):
    return await probe_grpc(GRPCAction(port=port, service=service), HOST, timeout_s)


async def test_a_service_that_serves():
    asked = []
    async with server(b"\x08\x01", asked=asked) as port:
        assert await ask(port, "shop.v1.Basket") == (ProbeResult.SUCCESS, "")
    request, message = asked
    headers = dict(request.headers)
    assert headers[":path"] == "/grpc.health.v1.Health/Check"
    assert (headers["content-type"], headers["te"]) == ("application/grpc", "trailers")
    assert message.data == b"\0\0\0\0\x10\x0a\x0eshop.v1.Basket"


@pytest.mark.parametrize(
    ("body", "trailers", "words"),
    [
        (b"\x08\x02", OK, "service responded with NOT_SERVING"),
        (b"", OK, "service responded with UNKNOWN"),
        (b"", [("grpc-status", "12")], "does not implement the grpc health protocol"),
        (
            b"",
            [("grpc-status", "5"), ("grpc-message", "no%20such")],
            "rpc ended with code 5: no such",
        ),
    ],
)
async def test_what_is_no_health(body, trailers, words):
    async with server(body, trailers) as port:
        result, said = await ask(port)
    assert (result, words in said) == (ProbeResult.FAILURE, True)


async def test_servers_of_other_protocols_and_none():
    async def http1(stream):
        await stream.receive_some(100)
        await stream.send_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        await trio.sleep_forever()  # closed now, what it has not read would be a reset

    async def silent(stream):
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        for handler, timeout_s, words in (
            (http1, 20.0, "speaks HTTP/1"),
            (silent, 0.2, "no answer within 0.2s"),
        ):
            listeners = await nursery.start(trio.serve_tcp, handler, 0)
            result, said = await ask(listeners[0].socket.getsockname()[1], timeout_s=timeout_s)
            assert (result, words in said) == (ProbeResult.FAILURE, True), said
        nursery.cancel_scope.cancel()
    result, said = await ask(1)
    assert (result, "connection refused" in said) == (ProbeResult.FAILURE, True)


def test_nobody_else_loads_the_library():
    code = "import sys, edgek.agent.daemon; sys.exit('h2' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
