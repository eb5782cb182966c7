"""exec and attach over SPDY, frame by frame. Real clients are in integration."""

import math
from contextlib import asynccontextmanager
from functools import partial

import orjson
import pytest
import trio
import trio.testing

from edgek.server.http.messages import Request, Upgrade
from edgek.server.http.websocket import RawSocket
from edgek.server.streams import remote_command, spdy
from edgek.server.streams.spdy import Accept, Data, Open, Ping, Reset
from tests.shell.server.streams.scripted import Client
from tests.support.server.two_nodes import POD, two

OFFER = {
    "connection": "Upgrade",
    "upgrade": "SPDY/3.1",
    spdy.VERSION_HEADER: "v5.channel.k8s.io, v4.channel.k8s.io",
}
ERROR, STDIN, STDOUT, RESIZE = 1, 3, 5, 7
NAMES = {ERROR: "error", STDIN: "stdin", STDOUT: "stdout", RESIZE: "resize"}


async def open_streams(client, *streams):
    for stream in streams:
        await client.send(Open(stream, {"streamtype": NAMES[stream]}))
        assert await client.next() == Accept(stream)


async def begin(world, target, *streams):
    answer = await (await world.client()).begin("POST", f"{POD}/{target}", headers=OFFER)
    assert (answer.status, answer.headers[spdy.VERSION_HEADER]) == (101, "v4.channel.k8s.io")
    await open_streams(client := Client(world.streams[-1]), *streams)
    return client


async def outcome(client, *streams):
    """The output and the Status, once all these streams have ended."""
    told, unfinished = dict.fromkeys(streams, b""), set(streams)
    while unfinished:
        if isinstance(frame := await client.next(), Data):
            told[frame.stream] += frame.data
            unfinished -= {frame.stream} if frame.last else set()
    return told[STDOUT], orjson.loads(told[ERROR])


@pytest.mark.parametrize("where", ["n1", "n2"])
@pytest.mark.parametrize("verb", ["exec?command=cat&", "attach?"])
async def test_input_and_its_end_reach_the_process(where, verb):
    async with two(where) as (near, far, _):
        client = await begin(near, f"{verb}stdin=1&stdout=1", ERROR, STDIN, STDOUT)
        await client.send(Data(STDIN, b"one "))
        await client.send(Data(STDIN, b"two", last=True))
        output, status = await outcome(client, ERROR, STDIN, STDOUT)
        assert (output, status["status"]) == (b"one two", "Success")
        assert bool(far.pod_io.asked) == (where == "n2")


async def test_a_terminal_size_may_arrive_in_pieces():
    async with two("n1") as (near, _, _way):
        client = await begin(near, "exec?command=size&stdout=1&tty=1", ERROR, STDOUT, RESIZE)
        for piece in (b"nonsense}", b'\n{"Width":100,', b'"Height":40}\n'):
            await client.send(Data(RESIZE, piece))
        assert (await outcome(client, ERROR, STDOUT, RESIZE))[0] == b"100x40\n"


@pytest.mark.parametrize(("away", "words"), [(False, "no such program"), (True, "it is away")])
async def test_a_failure_to_start_is_told_on_the_error_stream(away, words):
    async with two() as (near, _, way):
        way.away = away
        client = await begin(near, "exec?command=missing&stdout=1", ERROR, STDOUT)
        assert words in (await outcome(client, ERROR, STDOUT))[1]["message"]


@asynccontextmanager
async def session(handler):
    """Yields a client that must open two streams, and an event for the end of its connection."""
    ours, theirs = trio.testing.memory_stream_pair()
    upgrade = remote_command.over_spdy(Upgrade(handler, ""), Request("POST", "", headers=OFFER), 2)
    ended = trio.Event()

    async def run():
        await upgrade.serve(RawSocket(theirs, b""))
        ended.set()

    with trio.fail_after(1000):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            yield Client(ours), ended


async def runs(seconds, _socket):
    await trio.sleep(seconds)


async def test_nothing_starts_until_every_stream_is_open(autojump_clock):
    async with session(pytest.fail) as (client, ended):
        await open_streams(client, ERROR)
        for stream, name in ((3, "error"), (5, "other")):
            await client.send(Open(stream, {"streamtype": name}))
            assert await client.next() == Reset(stream, spdy.REFUSED_STREAM)
        await ended.wait()


async def test_a_client_that_leaves_is_noticed_while_the_process_does_not_read(autojump_clock):
    async with session(partial(runs, math.inf)) as (client, ended):
        await open_streams(client, ERROR, STDIN)
        for _ in range(5):
            await client.send(Data(STDIN, b"x"))
        await trio.sleep(2 * remote_command.OPEN_TIMEOUT_S)
        assert (await client.next(), ended.is_set()) == (Ping(2), False)
        await client.stream.aclose()
        await ended.wait()


async def test_after_the_end_input_is_discarded_until_the_client_closes(autojump_clock):
    async with session(partial(runs, 1)) as (client, ended):
        await open_streams(client, ERROR, STDIN)
        for _ in range(5):
            await client.send(Data(STDIN, b"x"))
        assert [await client.next() for _ in "12"] == [Data(s, last=True) for s in (ERROR, STDIN)]
        await trio.sleep(100)
        await client.send(Ping(1))
        assert (await client.next(), ended.is_set()) == (Ping(1), False)
        await client.stream.aclose()
