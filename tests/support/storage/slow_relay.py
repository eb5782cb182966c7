"""Relays TCP on the loopback with a round trip of 160 ms.

Usage: python slow_relay.py PORT TARGET_PORT
"""

import sys
from contextlib import suppress
from functools import partial

import trio

ONE_WAY_S = 0.080


async def carry(source: trio.SocketStream, target: trio.SocketStream) -> None:
    sending, receiving = trio.open_memory_channel(1000)

    async def read() -> None:
        async with sending:
            async for data in source:
                await sending.send((trio.current_time() + ONE_WAY_S, data))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        async for due, data in receiving:
            await trio.sleep_until(due)
            await target.send_all(data)
        await target.send_eof()


async def relay(client: trio.SocketStream) -> None:
    with suppress(OSError, ExceptionGroup):  # Either side may reset its connection.
        server = await trio.open_tcp_stream("127.0.0.1", int(sys.argv[2]))
        async with server, trio.open_nursery() as nursery:
            nursery.start_soon(carry, client, server)
            nursery.start_soon(carry, server, client)


if __name__ == "__main__":
    trio.run(partial(trio.serve_tcp, relay, int(sys.argv[1]), host="127.0.0.1"))
