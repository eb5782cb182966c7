"""The SPDY parser against bad input, and the tunnel's limits. Real clients are in integration."""

import zlib
from contextlib import asynccontextmanager, suppress

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from edgek.errors import BadRequest
from edgek.server.http.websocket import RawSocket
from edgek.server.streams import spdy, tunnel
from edgek.server.streams.spdy import Accept, Data, Encoder, Open, Parser, Ping, Reset
from tests.shell.server.streams.scripted import Client
from tests.support.server.two_nodes import POD, two

IDS = st.integers(1, 2**31 - 1)
TEXT = st.text("abc:", max_size=9)
FRAMES = st.lists(
    st.builds(Open, IDS, st.dictionaries(TEXT, TEXT, max_size=4))
    | st.builds(Accept, IDS)
    | st.builds(Data, IDS, st.binary(max_size=1), st.booleans())
    | st.builds(Reset, IDS)
    | st.builds(Ping, IDS),
    min_size=1,
    max_size=8,
)


def encoded(frames):
    return b"".join(map(Encoder().encode, frames))


def test_the_dictionary_has_the_checksum_that_clients_announce():
    assert zlib.adler32(spdy.DICTIONARY) == 0xE3C6A7C2


@given(FRAMES, st.integers(1, 40))
def test_frames_are_read_back_however_the_bytes_are_cut(frames, size):
    data, parser = encoded(frames), Parser()
    pieces = (data[at : at + size] for at in range(0, len(data), size))
    assert [frame for piece in pieces for frame in parser.feed(piece)] == frames


@given(FRAMES, st.lists(st.tuples(st.integers(0), st.integers(0, 255)), max_size=6), st.binary())
def test_damaged_input_raises_only_bad_request(frames, changes, tail):
    data = bytearray(encoded(frames))
    for at, value in changes:
        data[at % len(data)] = value
    with suppress(BadRequest):
        list(Parser().feed(bytes(data) + tail))


@given(st.integers(0, 5).map(lambda n: n.to_bytes(4)) | st.binary(), st.binary())
def test_any_header_block_raises_only_bad_request(count, rest):
    deflate = zlib.compressobj(zdict=spdy.DICTIONARY)
    body = bytes(10) + deflate.compress(count + rest) + deflate.flush(zlib.Z_SYNC_FLUSH)
    with suppress(BadRequest):
        list(Parser().feed(b"\x80\x03\x00\x01" + len(body).to_bytes(4) + body))


def test_nothing_large_is_held():
    for data in (encoded([Open(1, {"a": "b" * 1_000_000})]), b"\x80\x03\x00\x01\x00\xff\xff\xff"):
        with pytest.raises(BadRequest, match="too large"):
            list(Parser().feed(data))
    assert list(Parser().feed(b"\0\0\0\x01\x01\xff\xff\xffab")) == [Data(1, b"ab", last=False)]


@asynccontextmanager
async def connected():
    """Yields a client with one connection (streams 1 and 3), the pod's end of it, and the end."""
    ours, theirs = trio.testing.memory_stream_pair()
    dialled, pod = trio.testing.lockstep_stream_pair()
    ended = trio.Event()

    async def dial(_port):
        return dialled

    async def run():
        await tunnel.Tunnel(RawSocket(theirs, b""), dial).run()
        ended.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        client = Client(ours)
        assert await client.open(1, "error") == Accept(1)
        assert await client.open(3, "data") == Accept(3)
        yield client, pod, ended
        nursery.cancel_scope.cancel()


async def test_a_pod_that_does_not_read_holds_the_client_up_until_it_leaves(autojump_clock):
    async with connected() as (client, _pod, ended):
        for _ in range(10):
            await client.send(Data(3, b"x"))
        await client.send(Ping(1))
        assert await client.next() == Ping(2)  # The tunnel has not got as far as our ping.
        await client.stream.aclose()
        with trio.fail_after(60):
            await ended.wait()


async def test_a_reset_closes_the_connection_to_the_pod():
    async with connected() as (client, pod, _):
        await client.send(Reset(3))
        assert await client.next() == Data(1, last=True)
        assert await pod.receive_some() == b""


async def test_streams_are_refused_when_malformed_or_too_many(monkeypatch):
    monkeypatch.setattr(tunnel, "CONNECTIONS_MAX", 2)
    async with connected() as (client, _, ended):
        assert await client.open(5, "data", 1) == Reset(5, spdy.REFUSED_STREAM)
        assert await client.open(7, "error", 1, "65536") == Reset(7, spdy.REFUSED_STREAM)
        assert await client.open(9, "error", 1) == Accept(9)
        assert await client.open(11, "error", 2) == Reset(11, spdy.REFUSED_STREAM)
        await client.send(Open(3))
        with trio.fail_after(30):
            await ended.wait()


async def test_plain_spdy_reaches_a_pod_on_another_node():
    async with two() as (near, _far, way):
        http, upgrade = await near.client(), {"connection": "Upgrade", "upgrade": "SPDY/3.1"}
        answer = await http.begin("POST", f"{POD}/portforward", headers=upgrade)
        assert answer.headers["x-stream-protocol-version"] == "portforward.k8s.io"
        client = Client(near.streams[-1])
        assert await client.open(1, "error") == Accept(1)
        assert await client.open(3, "data") == Accept(3)
        await client.send(Data(3, b"hello", last=True))
        told = [await client.next() for _ in range(3)]
        assert told == [Data(3, b"hello"), Data(3, last=True), Data(1, last=True)]
        assert way.asked == ["n2"]
