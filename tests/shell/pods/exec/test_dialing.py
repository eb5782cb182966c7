"""A connection made in another process and handed over. Here both are in one network."""

import os

import pytest
import trio

from edgek.errors import BadRequest
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.pods.exec.dialing import dial


async def test_a_socket_is_handed_over_and_nothing_is_left_behind():
    async with open_zygote() as zygote, trio.open_nursery() as nursery:

        async def echo(stream):
            async for data in stream:
                await stream.send_all(data)

        listeners = await nursery.start(trio.serve_tcp, echo, 0)
        port = listeners[0].socket.getsockname()[1]
        with trio.fail_after(60):
            async with await dial(zygote, os.getpid(), port):
                before = set(os.listdir("/proc/self/fd"))
            async with await dial(zygote, os.getpid(), port) as stream:
                assert not os.get_inheritable(stream.socket.fileno())
                await stream.send_all(b"hello")
                assert await stream.receive_some() == b"hello"
                assert len(os.listdir("/proc/self/fd")) <= len(before) + 1  # the echo's end
        nursery.cancel_scope.cancel()


async def test_a_port_where_nobody_listens_is_said():
    async with open_zygote() as zygote:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        port = listener.socket.getsockname()[1]
        await listener.aclose()
        with trio.fail_after(60), pytest.raises(BadRequest, match="nothing listens there"):
            await dial(zygote, os.getpid(), port)
