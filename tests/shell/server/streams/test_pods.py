"""Logs and exec: what reaches the node's side, and bytes both ways over WebSocket."""

import orjson
import pytest
import trio
import trio.testing
from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Ping, TextMessage

from tests.shell.server.streams.scripted import POD, Exec
from tests.support.server.serverkit import FakePodIO, serving, websocket_headers


async def test_a_log_over_websocket_ends_with_a_status():
    async with serving(pod_io=FakePodIO({"c": [b"one\n", b"two\n"]})) as world:
        await world.put_pod()

        async def read(query):
            session, _ = await Exec.open(await world.client(), query, "log.edgek.dev", verb="log")
            told = await session.messages()
            return told.get(1), orjson.loads(told[3])

        text, status = await read("previous=true")
        assert (text, status["status"]) == (b"one\ntwo\n", "Success")
        assert world.pod_io.asked[0]["previous"]
        text, status = await read("container=other")
        assert (text, status["code"]) == (None, 400)


@pytest.mark.parametrize("protocol", ["", "binary.k8s.io", "base64.binary.k8s.io"])
async def test_a_log_over_kubernetes_websocket_has_no_channels(protocol):
    async with serving(pod_io=FakePodIO({"c": [b"one\n", b"two\n"]})) as world:
        await world.put_pod(containers=("c", "new"))
        client, headers = await world.client(), websocket_headers(protocol)
        for query, status in (("container=new", 404), ("container=c&limitBytes=x", 400)):
            assert (await client.ask("GET", f"{POD}/log?{query}", headers=headers)).status == status
        await Exec.open(client, "container=c", protocol, verb="log")
        reader = Connection(ConnectionType.CLIENT)
        reader.receive_data(client.trailing() + b"".join([data async for data in client.stream]))
        *messages, close = reader.events()
        wanted = ["", "b25lCg==", "dHdvCg=="] if "64" in protocol else [b"", b"one\n", b"two\n"]
        assert ([message.data for message in messages], close.code) == (wanted, 1000)


async def test_exec_streams_output_and_ends_with_success(autojump_clock):
    async with serving() as world:
        await world.put_pod()
        client = await world.client()
        query = "command=echo&command=hello&command=you&stdout=true&stderr=true"
        session, head = await Exec.open(client, query)
        assert head.headers["sec-websocket-protocol"] == "v5.channel.k8s.io"
        with trio.fail_after(5):
            told = await session.messages()
        assert told[1] == b"hello you\n"
        assert orjson.loads(told[3])["status"] == "Success"


async def test_exec_passes_the_exit_code_as_a_cause():
    async with serving() as world:
        await world.put_pod()
        session, head = await Exec.open(
            await world.client(), "command=exit&command=7&stderr=1", "v4.channel.k8s.io"
        )
        assert head.headers["sec-websocket-protocol"] == "v4.channel.k8s.io"
        told = await session.messages()
        status = orjson.loads(told[3])
        assert told[2] == b"going\n"
        assert status["reason"] == "NonZeroExitCode"
        assert status["details"]["causes"] == [{"reason": "ExitCode", "message": "7"}]


async def test_exec_takes_stdin_and_its_end_answers_pings_and_joins_fragments(autojump_clock):
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "command=cat&stdin=1&stdout=1")
        await session.send(BytesMessage(data=b"\x00one ", message_finished=False))
        await session.send(BytesMessage(data=b"and two"))
        await session.send(Ping(payload=b"there?"))
        await session.send(BytesMessage(data=b"\xff\x00"))
        with trio.fail_after(5):
            told = await session.messages()
        assert told[1] == b"one and two"
        assert told["pong"] == b"there?"


async def test_exec_resizes_a_terminal_and_ignores_nonsense(autojump_clock):
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "command=size&stdin=1&stdout=1&tty=1")
        for size in (b"{", b'{"Width":0,"Height":9}', b'{"Width":80}', b""):
            await session.send(BytesMessage(data=b"\x04" + size))
        await session.send(BytesMessage(data=b"\x09what"))
        await session.send(TextMessage(data=""))
        await session.send(BytesMessage(data=b'\x04{"Width":100,"Height":40}'))
        with trio.fail_after(5):
            told = await session.messages()
        assert told[1] == b"100x40\n"
        assert world.pod_io.sessions[0].sizes == [(100, 40)]


async def test_a_client_that_leaves_ends_the_process(autojump_clock):
    async with serving() as world:
        await world.put_pod()
        client = await world.client()
        await Exec.open(client, "command=cat&stdin=1&stdout=1")
        await client.stream.aclose()
        with trio.fail_after(5):
            while not (world.pod_io.sessions and world.pod_io.sessions[0].killed):
                await trio.testing.wait_all_tasks_blocked()


async def test_a_message_over_the_limit_closes_the_socket_and_ends_the_process(autojump_clock):
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "command=sleep&stdin=1&stdout=1")
        part = BytesMessage(data=b"x" * (1 << 18), message_finished=False)
        with trio.fail_after(5), pytest.raises(trio.BrokenResourceError):  # noqa: PT012
            while True:
                await session.send(part)
        with trio.fail_after(5):
            while not world.pod_io.sessions[0].killed:
                await trio.testing.wait_all_tasks_blocked()


async def test_exec_that_cannot_start_says_so_on_the_error_channel():
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "command=missing&stdout=1")
        told = await session.messages()
        assert "no such program" in orjson.loads(told[3])["message"]


async def test_exec_refuses_what_it_cannot_serve():
    async with serving() as world:
        await world.put_pod(containers=("a", "b"))
        await world.put_pod("waiting", node="")
        client = await world.client()
        socket = websocket_headers("v5.channel.k8s.io")

        async def refused(query, headers, status, words, pod=POD):
            answer = await client.ask("GET", f"{pod}/exec?{query}", headers=headers)
            assert answer.status == status
            assert words in answer.json()["message"]

        await refused("command=x&stdout=1", socket, 400, "choose one of: [a b]")
        await refused("command=x&stdout=1&container=z", socket, 400, "not valid for pod")
        await refused("container=a&stdout=1", socket, 400, "no command")
        await refused("command=x&container=a", socket, 400, "at least 1 of")
        await refused("command=x&container=a&stdout=1", {}, 400, "Upgrade request required")
        spdy = {"connection": "Upgrade", "upgrade": "SPDY/3.1"}
        await refused("command=x&container=a&stdout=1", spdy, 400, "offer v4.channel.k8s.io")
        other = websocket_headers("chat")
        await refused("command=x&container=a&stdout=1", other, 400, "offer one of")
        waiting = POD.replace("web", "waiting")
        await refused("command=x&stdout=1", socket, 400, "not assigned to a node", waiting)


async def test_logs_pass_their_options_and_stream():
    pod_io = FakePodIO({"c": [b"one\n", b"two\n", b"three\n"]})
    async with serving(pod_io=pod_io) as world:
        await world.put_pod()
        client = await world.client()
        whole = await client.ask("GET", f"{POD}/log")
        assert (whole.body, whole.headers["content-type"]) == (
            b"one\ntwo\nthree\n",
            "text/plain; charset=utf-8",
        )
        query = "tailLines=1&previous=true&sinceSeconds=60&timestamps=1&limitBytes=9"
        assert (await client.ask("GET", f"{POD}/log?{query}")).body == b"three\n"
        assert pod_io.asked[-1] == {
            "pod": "web", "container": "c", "follow": False, "previous": True, "since_s": 60.0,
            "after": (), "last_run": False,
            "tail": 1, "timestamps": True, "limit_bytes": 9,
        }  # fmt: skip
        assert (await client.ask("GET", f"{POD}/log?tailLines=-1")).status == 400
        assert (await client.ask("GET", f"{POD}/log?sinceTime=yesterday")).status == 400


async def test_a_log_that_is_not_there_is_a_status():
    async with serving() as world:
        await world.put_pod()
        answer = await (await world.client()).ask("GET", f"{POD}/log")
        assert (answer.status, answer.json()["reason"]) == (404, "NotFound")


async def test_following_a_log_ends_with_its_client(autojump_clock):
    async with serving(pod_io=FakePodIO({"c": [b"one\n"]})) as world:
        await world.put_pod()
        client = await world.client()
        await client.begin("GET", f"{POD}/log?follow=true")
        await client.stream.aclose()
        with trio.fail_after(5):
            while world.server.counts()["connections"]:
                await trio.testing.wait_all_tasks_blocked()


async def test_attach_feeds_the_containers_own_program():
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(
            await world.client(), "stdin=true&stdout=true&container=c", verb="attach"
        )
        await session.send(BytesMessage(data=b"\x00hello"))
        await session.send(BytesMessage(data=b"\xff\x00"))
        told = await session.messages()
        assert told[1] == b"hello"
        assert orjson.loads(told[3])["status"] == "Success"
        assert world.pod_io.asked[-1] == {"pod": "web", "container": "c", "stdin": True}


@pytest.mark.parametrize("version", ["v5", "v4"])
async def test_a_port_is_forwarded_with_its_ends(version, autojump_clock):
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(
            await world.client(), "ports=7", f"{version}.channel.k8s.io", verb="portforward"
        )
        await session.send(BytesMessage(data=b"\x00hello"))
        if version == "v5":
            await session.send(BytesMessage(data=b"\xff\x00"))
            with trio.fail_after(5):
                told = await session.messages()
            assert told == {0: b"\x07\0hello", 1: b"\x07\0", 255: b"\0"}
        else:
            await session.send(CloseConnection(code=1000))
            assert (await session.messages())[1] == b"\x07\0"


async def test_a_port_that_cannot_be_forwarded_is_told():
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "ports=9", verb="portforward")
        assert b"nothing listens there" in (await session.messages())[1]
        for query in ("", "ports=80,", "ports=0", "ports=x"):
            answer = await (await world.client()).ask(
                "GET", f"{POD}/portforward?{query}",
                headers=websocket_headers("v4.channel.k8s.io"),
            )  # fmt: skip
            assert answer.status == 400


async def test_input_after_the_end_of_a_program_does_not_break_the_connection():
    async with serving() as world:
        await world.put_pod()
        session, _ = await Exec.open(await world.client(), "command=cat&stdin=1&stdout=1")
        await session.send(BytesMessage(data=b"\x00early"))
        await session.send(BytesMessage(data=b"\xff\x00"))
        await trio.testing.wait_all_tasks_blocked()
        await session.send(BytesMessage(data=b"\x00late"))
        assert (await session.messages())[1] == b"early"
