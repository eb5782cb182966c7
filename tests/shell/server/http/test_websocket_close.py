"""Closing a WebSocket that another task reads, as a relay between two nodes does."""

import trio
import trio.testing

from edgek.server.http.websocket import WebSocket


async def test_a_socket_can_be_closed_while_another_task_receives():
    near, far = trio.testing.memory_stream_pair()
    client, server = WebSocket(near, client=True), WebSocket(far)
    await server.send(b"output")
    assert await client.receive() == b"output"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.receive)
        await trio.testing.wait_all_tasks_blocked()
        await client.close()
        assert await server.receive() is None
