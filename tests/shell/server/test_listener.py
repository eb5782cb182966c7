"""The listener: the socket file, who may take it, connection limits, draining."""

import os
import socket
import stat

import pytest
import trio

from edgek.errors import Unavailable
from edgek.server.http.connection import ConnectionLimits
from edgek.server.http.messages import Peer, Reply
from edgek.server.listener import Server, listening, peer_of
from tests.support.server.serverkit import Client

GET = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"


async def hello(request):
    return Reply.json({"uid": request.peer.uid})


class Listener:
    """A Server on a socket, and clients that are closed at the end."""

    def __init__(self, path, handler=hello, *, connections_max=4, **limits):
        self.path = path
        self.server = Server(handler, ConnectionLimits(**limits), connections_max)
        self.streams = []
        self.scope = trio.CancelScope()

    async def serve(self, *, task_status):
        with listening(self.path, "root") as listener, self.scope:
            task_status.started()
            await self.server.serve(listener)

    async def connect(self):
        self.streams.append(await trio.open_unix_socket(os.fspath(self.path)))
        return self.streams[-1]

    def close(self):
        self.scope.cancel()
        for stream in self.streams:
            stream.socket.close()


@pytest.fixture
async def listener(tmp_path, nursery):
    made = Listener(tmp_path / "s")
    await nursery.start(made.serve)
    yield made
    made.close()


async def settled():
    await trio.testing.wait_all_tasks_blocked(0.01)


def test_the_socket_is_for_its_group_only_and_goes_away(tmp_path):
    async def main():
        path = tmp_path / "deep" / "edgek.sock"
        with listening(path, "root"):
            mode = path.stat().st_mode
            assert stat.S_ISSOCK(mode)
            assert stat.S_IMODE(mode) == 0o660
            assert list(path.parent.iterdir()) == [path]
        assert not path.exists()

    trio.run(main)


async def test_a_socket_left_by_a_crash_is_replaced(tmp_path):
    path = tmp_path / "s"
    left = socket.socket(socket.AF_UNIX)
    left.bind(os.fspath(path))
    left.close()
    with listening(path, "root"):
        stream = await trio.open_unix_socket(os.fspath(path))
        await stream.aclose()


async def test_a_socket_on_which_somebody_answers_is_left_alone(tmp_path):
    path = tmp_path / "s"
    with listening(path, "root"):
        with pytest.raises(Unavailable, match="already listening"), listening(path, "root"):
            pass
        assert path.exists()


async def test_a_file_in_the_way_is_not_removed(tmp_path):
    path = tmp_path / "s"
    path.write_text("precious")
    with pytest.raises(Unavailable, match="not a socket"), listening(path, "root"):
        pass
    assert path.read_text() == "precious"


async def test_a_directory_that_cannot_be_used_is_named(tmp_path):
    (tmp_path / "file").touch()
    said = pytest.raises(Unavailable, match=r"listen on .*: Not a directory \(hint: run_dir")
    with said, listening(tmp_path / "file" / "s", "root"):
        pass


async def test_a_path_too_long_is_named(tmp_path):
    path = tmp_path / ("x" * 120)
    with pytest.raises(Unavailable, match="too long"), listening(path, "root"):
        pass


async def test_a_missing_group_leaves_the_socket_to_its_owner(tmp_path, caplog):
    path = tmp_path / "s"
    with listening(path, "no-such-group-here"):
        assert "only the agent's own user" in caplog.text


async def test_the_handler_learns_who_asks(listener):
    client = Client(await listener.connect())
    assert (await client.ask("GET", "/")).json() == {"uid": os.getuid()}


async def test_over_tcp_nobody_is_known():
    (one,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = one.socket.getsockname()[1]
    async with one, await trio.open_tcp_stream("127.0.0.1", port), await one.accept() as server:
        assert peer_of(server) == Peer()


async def test_the_oldest_idle_connection_makes_room(listener):
    first = await listener.connect()
    await settled()
    others = [await listener.connect() for _ in range(3)]
    await settled()
    fifth = Client(await listener.connect())
    assert (await fifth.ask("GET", "/")).status == 200
    assert await first.receive_some() == b""
    assert (await Client(others[0]).ask("GET", "/")).status == 200
    statistics = listener.server.counters
    assert (statistics.evicted, statistics.refused, listener.server.counts()["connections"]) == (
        1,
        0,
        4,
    )


async def test_when_all_are_busy_the_newcomer_is_told_503(tmp_path, nursery):
    release = trio.Event()

    async def slow(request):
        await release.wait()
        return Reply.json("done")

    made = Listener(tmp_path / "s", slow, connections_max=2)
    await nursery.start(made.serve)
    busy = [await made.connect() for _ in range(2)]
    for stream in busy:
        await stream.send_all(GET)
    await settled()
    late = await made.connect()
    said = b""
    while data := await late.receive_some():
        said += data
    assert said.startswith(b"HTTP/1.1 503")
    assert b"retry-after: 1" in said
    release.set()
    for stream in busy:
        assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
    assert made.server.counters.refused == 1
    made.close()


async def test_a_thousand_silent_connections_leave_room_for_one_that_speaks(tmp_path, nursery):
    made = Listener(tmp_path / "s", connections_max=64)
    await nursery.start(made.serve)
    for _ in range(1000):
        await made.connect()
    client = Client(await made.connect())
    assert (await client.ask("GET", "/")).status == 200
    await settled()
    statistics = made.server.counters
    assert made.server.counts()["connections"] <= 64
    assert statistics.accepted == 1001
    made.close()


async def test_half_heads_leave_room_too(tmp_path, nursery):
    made = Listener(tmp_path / "s", connections_max=4)
    await nursery.start(made.serve)
    for _ in range(20):
        stream = await made.connect()
        await stream.send_all(b"GET / HT")
    await settled()
    assert (await Client(await made.connect()).ask("GET", "/")).status == 200
    assert made.server.counters.refused == 0
    made.close()


async def test_stopping_ends_idle_ones_and_answers_what_is_under_way(tmp_path, nursery):
    release = trio.Event()

    async def slow(request):
        await release.wait()
        return Reply.json("done")

    made = Listener(tmp_path / "s", slow)
    await nursery.start(made.serve)
    idle, busy = await made.connect(), await made.connect()
    await busy.send_all(GET)
    await settled()
    made.scope.cancel()
    assert await idle.receive_some() == b""
    with pytest.raises(OSError):
        await made.connect()
    release.set()
    assert b'"done"' in await busy.receive_some()
    assert await busy.receive_some() == b""
    made.close()


async def test_a_request_that_never_ends_is_given_up_after_the_drain(
    autojump_clock, tmp_path, nursery, monkeypatch
):
    monkeypatch.setattr("edgek.server.listener.DRAIN_TIMEOUT_S", 0.05)

    async def stuck(request):
        await trio.sleep_forever()

    made = Listener(tmp_path / "s", stuck)
    await nursery.start(made.serve)
    busy = await made.connect()
    await busy.send_all(GET)
    await settled()
    made.scope.cancel()
    with trio.fail_after(5):
        assert await busy.receive_some() == b""
    made.close()
