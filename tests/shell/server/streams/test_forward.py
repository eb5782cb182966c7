"""A log and an exec of a pod on another node: passed on, and said when that node is away."""

import orjson
import pytest
import trio
import trio.testing
from wsproto.events import BytesMessage

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.server.http import websocket
from edgek.server.streams import forward
from tests.shell.server.streams.scripted import Exec
from tests.support.objects.memberkit import node
from tests.support.server.serverkit import FakeSession, websocket_headers
from tests.support.server.two_nodes import POD, two


async def test_a_log_is_read_where_the_pod_runs():
    async with two() as (near, far, way):
        answer = await (await near.client()).ask("GET", f"{POD}/log?tailLines=5&timestamps=true")
        assert (answer.status, answer.body) == (200, b"one\ntwo\n")
        assert answer.headers["content-type"].startswith("text/plain")
        assert way.asked == ["n2"]
        assert (far.pod_io.asked[0]["tail"], far.pod_io.asked[0]["timestamps"]) == (5, True)
        assert near.pod_io.asked == []


async def test_of_a_part_time_host_that_is_off_a_log_says_just_that():
    async with two() as (near, _far, way):
        bench = node("n2")
        bench.doc["metadata"]["labels"] = {"edgek.dev/part-time": "true"}
        await near.store.commit([bench])
        await trio.testing.wait_all_tasks_blocked()
        near.cache.present(NodeLiveness(away={"n2": Away(1_800_000_000.0)}))
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.status == 503
        assert "is on the part-time host n2, which is off" in answer.json()["message"]
        assert not way.asked


async def test_a_large_log_comes_through_whole():
    lines = [b"x" * 99_999 + b"\n"] * 20
    async with two(lines=lines) as (near, _, _way):
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.body == b"".join(lines)


@pytest.mark.parametrize("headers", [{}, websocket_headers("log.edgek.dev")])
async def test_following_ends_on_the_far_side_when_the_client_leaves(headers):
    async with two() as (near, far, _way):
        client = await near.client()
        await client.begin("GET", f"{POD}/log?follow=true", headers=headers)
        if headers:
            received = client.trailing()
            while b"one" not in received:
                received += await client.stream.receive_some()
        else:
            assert await client.line_bytes() == b"one"
        client.stream.socket.close()
        with trio.fail_after(5):
            while far.server.counts()["connections"]:  # noqa: ASYNC110 (its end sends no event)
                await trio.sleep(0.01)


async def test_what_the_far_side_refuses_is_refused_here_in_its_words():
    async with two(lines=[]) as (near, far, _way):
        far.pod_io.lines.clear()
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.status == 404
        assert "container c has no log yet" in answer.json()["message"]


async def test_exec_runs_where_the_pod_runs_with_stdin_size_and_exit_code():
    async with two() as (near, far, _way):
        query = "command=cat&stdin=1&stdout=1"
        session, head = await Exec.open(await near.client(), query)
        assert head.headers["sec-websocket-protocol"] == "v5.channel.k8s.io"
        for _ in range(20):
            await session.send(BytesMessage(data=b"\x00" + b"y" * 100))
        await session.send(BytesMessage(data=b"\xff\x00"))
        with trio.fail_after(5):
            told = await session.messages()
        assert told[1] == b"y" * 2000
        assert orjson.loads(told[3])["status"] == "Success"
        session, _ = await Exec.open(
            await near.client(), "command=exit&command=7&stderr=1", "v4.channel.k8s.io"
        )
        told = await session.messages()
        assert orjson.loads(told[3])["details"]["causes"] == [
            {"reason": "ExitCode", "message": "7"}
        ]
        session, _ = await Exec.open(await near.client(), "command=size&stdout=1&tty=1&stdin=1")
        await session.send(BytesMessage(data=b'\x04{"Width":80,"Height":24}'))
        assert (await session.messages())[1] == b"80x24\n"
        assert len(far.pod_io.sessions) == 3
        assert near.pod_io.sessions == []


async def test_leaving_an_exec_ends_the_process_over_there():
    async with two() as (near, far, _way):
        client = await near.client()
        await Exec.open(client, "command=cat&stdin=1&stdout=1")
        client.stream.socket.close()
        with trio.fail_after(5):
            while not (far.pod_io.sessions and far.pod_io.sessions[0].killed):  # noqa: ASYNC110
                await trio.sleep(0.01)


@pytest.mark.parametrize("passed_on", [False, True])
async def test_leaving_ends_a_process_that_takes_no_input(monkeypatch, passed_on):
    monkeypatch.setattr(websocket, "HEARTBEAT_S", 0.02)
    async with two() as (near, far, _way):
        client = await (near if passed_on else far).client()
        session, _ = await Exec.open(client, "command=cat&stdin=1&stdout=1")
        stuck, freed = trio.Event(), trio.Event()

        async def deaf(_session, _data):
            stuck.set()
            try:
                await trio.sleep_forever()
            finally:
                freed.set()

        monkeypatch.setattr(FakeSession, "send_stdin", deaf)
        await session.send(BytesMessage(data=b"\x00unread"))
        with trio.fail_after(5):
            await stuck.wait()
            await trio.sleep(5 * websocket.HEARTBEAT_S)
            assert not freed.is_set(), "who is still there may wait for as long as he likes"
            client.stream.socket.close()
            await freed.wait()
        await trio.testing.wait_all_tasks_blocked()
        assert far.pod_io.sessions[0].killed


async def test_a_program_that_is_not_there_is_told_as_if_it_were_local():
    async with two() as (near, _far, _way):
        session, _ = await Exec.open(await near.client(), "command=missing&stdout=1")
        told = await session.messages()
        assert "no such program" in orjson.loads(told[3])["message"]


async def test_a_node_that_is_away_is_named():
    async with two() as (near, _far, way):
        way.away = True
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.status == 503
        assert answer.json()["message"] == "reach node n2: it is away (dead for 12 s)"
        session, _ = await Exec.open(await near.client(), "command=echo&stdout=1")
        told = await session.messages()
        assert "it is away" in orjson.loads(told[3])["message"]
        session, _ = await Exec.open(await near.client(), "ports=7", verb="portforward")
        told = await session.messages()
        assert told == {0: b"\x07\0", 1: b"\x07\0reach node n2: it is away (dead for 12 s)"}


async def test_a_node_that_dies_in_the_middle_ends_an_exec_with_words():
    async with two() as (near, _far, way):
        session, _ = await Exec.open(await near.client(), "command=cat&stdin=1&stdout=1")
        await trio.aclose_forcefully(way.streams[0])
        with trio.fail_after(5):
            told = await session.messages()
        assert "ask node n2: it ended the connection" in orjson.loads(told[3])["message"]


async def test_a_node_that_is_found_dead_in_the_middle_ends_an_exec_with_words():
    async with two() as (near, _far, _way):
        session, _ = await Exec.open(await near.client(), "command=cat&stdin=1&stdout=1")
        near.cache.present(NodeLiveness(away={"n2": Away(0.0)}))
        with trio.fail_after(5):
            told = await session.messages()
        assert "ask node n2: it became unreachable" in orjson.loads(told[3])["message"]


async def test_what_was_passed_on_is_never_passed_on_again():
    """Nodes that do not agree where a pod is: an error, not a circle."""
    async with two(where="n3") as (near, _far, way):
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.status == 409
        assert "n1 expects it on n2, but it is on n3" in answer.json()["message"]
        assert way.asked == ["n3"]


@pytest.mark.parametrize("said", [
    b"SSH-2.0-OpenSSH\r\n", b"HTTP/1.1 500 X\r\ncontent-length: 2\r\n\r\n{}", b"",
    b"HTTP/1.1 101 Switching Protocols\r\nupgrade: x\r\nconnection: upgrade\r\n\r\n",
])  # fmt: skip
async def test_nonsense_from_the_far_side_is_an_error_here(said):
    async with two() as (near, _far, way):

        async def nonsense(node):
            ours, theirs = trio.testing.memory_stream_pair()
            await theirs.send_all(said)
            await theirs.send_eof()
            way.streams.append(theirs)
            return ours

        way.__class__.__call__, old = lambda self, node: nonsense(node), way.__class__.__call__
        try:
            answer = await (await near.client()).ask("GET", f"{POD}/log")
        finally:
            way.__class__.__call__ = old
        assert answer.status == 503
        assert "node n2" in answer.json()["message"]


async def test_a_far_side_that_says_nothing_is_given_up(monkeypatch):
    monkeypatch.setattr(forward, "ANSWER_TIMEOUT_S", 0.1)
    async with two() as (near, _far, way):
        way.far = type("Mute", (), {"server": type("S", (), {"attend": staticmethod(_mute)})})
        answer = await (await near.client()).ask("GET", f"{POD}/log")
        assert answer.status == 503
        assert "no answer in" in answer.json()["message"]


async def _mute(stream, peer):
    await trio.sleep_forever()
