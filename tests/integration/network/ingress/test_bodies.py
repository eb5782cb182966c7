"""The real HAProxy limits bodies that have no length."""

from contextlib import suppress

import pytest
import trio
from attrs import evolve

from tests.integration.network.ingress.failing_backends import ONE, annotated, listen, running
from tests.support.network.haproxy import GATEWAY, ingress, pytestmark, read_head, service, world

__all__ = ["pytestmark", "world"]
LIMIT = 100 << 10


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
async def test_a_body_without_a_length_is_limited(world, version):
    async def store(stream):
        data = b""
        with suppress(trio.BrokenResourceError):
            while not data.endswith(b"\r\n0\r\n\r\n") and (more := await stream.receive_some()):
                data += more
        stored.append((data.count(b"~"), data.endswith(b"\r\n0\r\n\r\n")))
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    async def upload(size):
        argv = ["curl", "-sk", "--noproxy", "*", version, "-H", "Host: web.test"]
        # With -T, the end of an HTTP/2 stream is a frame of its own, which races with the answer.
        is_whole = version == "--http2" and size in (LIMIT, LIMIT + 1)
        argv += ["--data-binary", "@-", "-H", "Content-Length:"] if is_whole else ["-T", "-"]
        argv += ["--expect100-timeout", "0.1"]
        argv += [
            "-w",
            "%{http_code}",
            f"https://{GATEWAY}:{world.config.https_port}/x",
        ]
        done = await trio.run_process(argv, stdin=b"~" * size, capture_stdout=True, check=False)
        cut = (b"000", b"413") if version == "--http2" else (b"000",)  # by a reset
        assert done.stdout in (b"200", b"the body is too large413", *cut)
        return int(done.stdout[-3:])

    stored = []
    world.put(service("web", ONE))
    world.put(annotated(proxy_body_size="100k"))
    for name, size in (("before", "1"), ("then", "1g")):  # Each route has its own limit.
        metadata = evolve(annotated(proxy_body_size=size).metadata, name=name)
        world.put(evolve(ingress(**{name: "web"}), metadata=metadata))
    async with running(world) as nursery:
        await listen(nursery, ONE, store)
        sizes = (5, LIMIT, LIMIT + 1, 3 * LIMIT, LIMIT)
        got = [await upload(size) for size in sizes]
        assert got[3] in (413, 0)  # A client that is still sending may see only the reset.
        assert got == [200, 200, 413, got[3], 200]
    assert [size for size, whole in stored if whole] == [5, LIMIT, LIMIT]
    assert max(size for size, _ in stored) == LIMIT


async def test_a_websocket_is_no_body(world):
    upgrade = b"Connection: upgrade\r\nUpgrade: websocket\r\n"

    accept = b"Sec-WebSocket-Accept: ICX+Yqv66kxgM0FcWaLWlFLwTAI=\r\n\r\n"

    async def echo(stream):
        await read_head(stream)
        await stream.send_all(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade + accept)
        async for data in stream:
            await stream.send_all(data)

    world.put(service("web", ONE))
    world.put(annotated(proxy_body_size="8"))
    async with running(world) as nursery:
        await listen(nursery, ONE, echo)
        async with await trio.open_tcp_stream(GATEWAY, world.config.http_port) as client:
            key = b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
            await client.send_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n" + upgrade + key)
            assert (await read_head(client)).startswith(b"HTTP/1.1 101")
            for _ in range(3):
                await client.send_all(b"more than eight")
                assert await client.receive_some() == b"more than eight"
