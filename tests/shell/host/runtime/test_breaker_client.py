"""The client against sockets that are no Podman: garbage, silence, floods, nobody."""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from edgek.config import Config
from edgek.errors import RuntimeFailed, RuntimeUnavailable
from edgek.host.runtime.podman import client as client_module
from edgek.host.runtime.podman.client import Client
from edgek.host.runtime.podman.responses import stop_signal

Serve = Callable[[trio.SocketStream], Awaitable[None]]


def answer(body: bytes, status: str = "200 OK") -> bytes:
    return b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n%b" % (status.encode(), len(body), body)


def always(data: bytes) -> Serve:
    async def serve(stream: trio.SocketStream) -> None:
        while await stream.receive_some():
            await stream.send_all(data)

    return serve


async def silence(stream: trio.SocketStream) -> None:
    await trio.sleep_forever()


async def listen(path: Path, serve: Serve, *, task_status: trio.TaskStatus[None]) -> None:
    listener = trio.socket.socket(socket.AF_UNIX)
    await listener.bind(str(path))
    listener.listen(16)

    async def guarded(stream: trio.SocketStream) -> None:
        async with stream:
            with suppress(trio.BrokenResourceError):  # the client hung up, as it may
                await serve(stream)

    await trio.serve_listeners(guarded, [trio.SocketListener(listener)], task_status=task_status)  # type: ignore[arg-type]


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return Config(node_name="test", podman_socket=tmp_path / "p.sock", podman_timeout_s=2.0)


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_module, "SLOW_CALL_S", 0.2)
    monkeypatch.setattr(client_module, "PING_TIMEOUT_S", 0.2)


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x00\xff\x00garbage" * 100,
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n\xff\xfe{]",
        answer(b"<html>it works</html>"),
        answer(b"null"),
        answer(b"[1, 2]"),
        answer(b'{"host": 1}'),
        b"HTTP/9.9 999 \r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
    ],
)
async def test_garbage_is_unavailable_never_a_crash(config, nursery, garbage):
    await nursery.start(listen, config.podman_socket, always(garbage))
    with Client(config) as client:
        with trio.fail_after(20), pytest.raises(RuntimeUnavailable, match="get Podman info"):
            await client.info()
        assert not client.health.ok
    nursery.cancel_scope.cancel()


async def test_garbage_in_a_list(config, nursery):
    await nursery.start(listen, config.podman_socket, always(answer(b'[{"Id": 3}, "x"]')))
    gives_up = pytest.raises(RuntimeUnavailable, match="unexpected response")
    with Client(config) as client, trio.fail_after(20), gives_up:
        await client.list()
    nursery.cancel_scope.cancel()


async def test_garbage_is_no_missing_image(config, nursery):
    await nursery.start(listen, config.podman_socket, always(answer(b'{"some": "thing"}')))
    gives_up = pytest.raises(RuntimeUnavailable, match="find image")
    with Client(config) as client, trio.fail_after(20), gives_up:
        await client.image("localhost/x:1")
    nursery.cancel_scope.cancel()


async def test_a_refusal_carries_its_words(config, nursery):
    body = b'{"cause": "c", "message": "no space left on device", "response": 500}'
    refusal = always(answer(body, "500 Internal Server Error"))
    await nursery.start(listen, config.podman_socket, refusal)
    with Client(config) as client:
        with pytest.raises(RuntimeFailed, match="create pod x: no space left on device"):
            await client.create_pod({"name": "x"})
        assert client.health.ok  # it answered
    nursery.cancel_scope.cancel()


async def test_silence_is_found_out_by_a_ping(config, nursery, hasty):
    await nursery.start(listen, config.podman_socket, silence)
    with Client(config) as client:
        await nursery.start(client.run)
        with (
            trio.fail_after(10),
            pytest.raises(RuntimeUnavailable, match="Podman is not responding"),
        ):
            await client.create_pod({"name": "x"})  # whose own time-out is 20 s
        assert not client.health.ok
        nursery.cancel_scope.cancel()


async def test_an_endless_answer_is_cut_off(config, nursery, monkeypatch):
    monkeypatch.setattr(client_module, "ANSWER_BYTES_MAX", 1 << 20)

    async def flood(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n")
        while True:
            await stream.send_all(b" " * 65536)

    await nursery.start(listen, config.podman_socket, flood)
    gives_up = pytest.raises(RuntimeUnavailable, match="larger than 1048576 bytes")
    with Client(config) as client, trio.fail_after(20), gives_up:
        await client.info()
    nursery.cancel_scope.cancel()


async def test_an_answer_that_drips_ends_with_the_time_out(config, nursery):
    async def drip(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 99999\r\n\r\n")
        while True:
            await stream.send_all(b" ")
            await trio.sleep(0.05)

    await nursery.start(listen, config.podman_socket, drip)
    with Client(config) as client, trio.fail_after(20), pytest.raises(RuntimeUnavailable):
        await client.info()
    nursery.cancel_scope.cancel()


async def test_nobody_listens_then_somebody_does(config, nursery):
    with Client(config) as client:
        await nursery.start(client.run)
        with pytest.raises(RuntimeUnavailable):
            await client.info()
        down = client.health
        assert not down.ok
        await nursery.start(listen, config.podman_socket, always(answer(b"OK")))
        with trio.fail_after(20):
            assert (await client.wait_health(down)).ok
        nursery.cancel_scope.cancel()


async def test_it_hangs_up_when_nothing_is_called(config, nursery, hasty):
    """An open connection keeps Podman's service awake, with its 52 MB."""
    send, ended = trio.open_memory_channel[int](10)
    connected = 0

    async def serve(stream: trio.SocketStream) -> None:
        nonlocal connected
        connected += 1
        while await stream.receive_some():
            await stream.send_all(answer(b"{}"))
        await send.send(connected)

    await nursery.start(listen, config.podman_socket, serve)
    with Client(config) as client:
        await nursery.start(client.run)
        with trio.fail_after(10):
            await client.remove_container("a")
            await client.remove_container("b")
            assert await ended.receive() == 1, "both calls over one connection"
            await client.remove_container("c")
            assert await ended.receive() == 2
        nursery.cancel_scope.cancel()


async def test_calls_are_limited(config, nursery):
    asked = trio.Event()
    connected = 0

    async def count(stream: trio.SocketStream) -> None:
        nonlocal connected
        connected += 1
        if connected == config.podman_calls_max:
            asked.set()
        await trio.sleep_forever()

    await nursery.start(listen, config.podman_socket, count)
    with Client(config) as client:

        async def call() -> None:
            with pytest.raises(RuntimeUnavailable):
                await client.info()

        with trio.fail_after(20):
            async with trio.open_nursery() as calls:
                for _ in range(3 * config.podman_calls_max):
                    calls.start_soon(call)
                await asked.wait()
                await trio.testing.wait_all_tasks_blocked(0.1)
                assert connected == config.podman_calls_max
    nursery.cancel_scope.cancel()


async def test_the_wait_behind_other_calls_is_no_timeout(config, nursery):
    """A slow host that starts many pods would else declare Podman unavailable again and again."""

    async def slowly(stream: trio.SocketStream) -> None:
        while await stream.receive_some():
            await trio.sleep(config.podman_timeout_s / 20)
            await stream.send_all(answer(b"[]"))

    await nursery.start(listen, config.podman_socket, slowly)
    with Client(config) as client:
        async with trio.open_nursery() as calls:
            for _ in range(25 * config.podman_calls_max):
                calls.start_soon(client.images)
        assert client.health.ok
    nursery.cancel_scope.cancel()


def test_stop_signals_of_images():
    assert [stop_signal(text) for text in ("SIGQUIT", "QUIT", "3")] == [3, 3, 3]
    assert [stop_signal(text) for text in ("SIGRTMIN+3", "RTMAX-1", "RTMIN")] == [37, 63, 34]
    assert {stop_signal(text) for text in ("", "999", "0", "nonsense")} == {15}


async def test_nobody_there_is_said_with_the_place(config):
    with Client(config) as client:
        with pytest.raises(RuntimeUnavailable, match="cannot connect: No such file"):
            await client.info()
        assert str(config.podman_socket) in client.health.message
        assert "edgek keeps retrying" in client.health.message


async def test_garbage_drives_no_terminal(config, nursery):
    garbage = b"\x1b[2J\x07\xff" * 1000 + b"\r\n"
    await nursery.start(listen, config.podman_socket, always(garbage))
    with Client(config) as client:
        with pytest.raises(RuntimeUnavailable, match="invalid response"):
            await client.info()
        assert client.health.message.isascii()
        assert client.health.message.isprintable()
        assert len(client.health.message) < 500
    nursery.cancel_scope.cancel()


async def test_exports_leave_the_pods_their_threads_and_hang_up_when_cancelled(config, nursery):
    waiting, hung_up = trio.Semaphore(0), trio.Semaphore(0)

    async def serve(stream):
        while request := await stream.receive_some():
            if b"/get?" in request:
                waiting.release()
                await stream.receive_some()
                hung_up.release()
                return
            await stream.send_all(answer(b"[]"))

    await nursery.start(listen, config.podman_socket, serve)
    exports = range(config.podman_calls_max + 1)
    with Client(config) as client, trio.fail_after(60):
        async with trio.open_nursery() as saving:
            for _ in exports:
                saving.start_soon(client.save, "0" * 64, None)
                await waiting.acquire()
            assert await client.images() == ()
            saving.cancel_scope.cancel()
        for _ in exports:
            await hung_up.acquire()
        assert client.health.ok


async def test_an_export_has_no_size_limit_and_fails_if_it_is_cut_short(config, nursery):
    size, sizes = client_module.ANSWER_BYTES_MAX + (2 << 20), []

    async def serve(stream):
        await stream.receive_some()
        await stream.send_all(answer(bytes(size))[:-1])

    async def send(chunk):
        sizes.append(len(chunk))

    await nursery.start(listen, config.podman_socket, serve)
    with Client(config) as client:
        with pytest.raises(RuntimeUnavailable, match="export image"):
            await client.save("0" * 64, send)
        assert not client.health.ok
    assert sum(sizes) > client_module.ANSWER_BYTES_MAX
    assert max(sizes) < 2 * client_module.CHUNK_BYTES
