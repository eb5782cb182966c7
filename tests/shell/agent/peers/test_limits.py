"""Every named limit between members, reached."""

import math

import pytest
import trio

from edgek.agent.peers import frames, keys, listener, newcomer
from edgek.cluster.security import joining, tokens, trust
from edgek.cluster.security.joining import Seed, Welcome
from edgek.errors import BadRequest, Invalid, PeerRefused, PeerUnavailable
from edgek.util import files
from tests.shell.agent.peers.tls_pair import SYNC, _ended, echo, pair, together
from tests.support.cluster.peerkit import line, make_host, running, until


async def test_the_total_of_unauthenticated_connections_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "UNAUTHENTICATED_MAX", 2)
    host = make_host(tmp_path / "1", "n1")
    async with running(host):
        host.peers.listener._handshake_timeout_s = math.inf  # It must not be what ends them.
        held = [await trio.open_tcp_stream("127.0.0.1", host.port) for _ in range(2)]
        await until(lambda: host.peers.listener.statistics().accepted == 2)
        beyond = await trio.open_tcp_stream("127.0.0.1", host.port)
        with trio.fail_after(30):
            assert await _ended(beyond)
        assert host.peers.listener.statistics().crowded == 1
        for stream in (*held, beyond):
            await stream.aclose()


async def test_members_in_all(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "MEMBERS_MAX", 1)
    first, second = await pair(tmp_path)
    async with running(first):
        stream, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        with pytest.raises(PeerRefused, match=", 1 in total"):
            await second.peers.dialer.dial(first.peer(), SYNC)
        await stream.aclose()
        await until(lambda: not first.peers.listener.statistics().open)
        assert (await echo(second, first))[0] == b"hello"


async def test_a_key_ring_and_a_refusal_have_a_size(tmp_path):
    first, second = await pair(tmp_path)

    async def talkative(stream, peer):
        await stream.send_all(joining.HEAD.pack(1, keys.RING_BYTES_MAX + 1) + b"x" * 100)
        await trio.sleep_forever()

    async with together(first, second):
        first.peers.listener._handlers[keys.ALPN] = talkative
        with pytest.raises(BadRequest, match=f"exceed the limit of {keys.RING_BYTES_MAX}"):
            await second.peers.keys.exchange(first.peer())
        stream, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        with pytest.raises(BadRequest):
            await frames.receive(Pretend(joining.HEAD.pack(1, 5000)), 4096)
        await stream.aclose()


class Pretend(trio.abc.Stream):
    """Says `data`, and then its end."""

    def __init__(self, data):
        self.data = data

    async def receive_some(self, max_bytes=None):
        await trio.lowlevel.checkpoint()
        part, self.data = self.data[:max_bytes], self.data[max_bytes:]
        return part

    async def send_all(self, data): ...
    async def wait_send_all_might_not_block(self): ...
    async def aclose(self): ...


async def test_a_frame_that_ends_in_the_middle():
    for data in (b"", b"\x01", joining.HEAD.pack(1, 10) + b"123"):
        with pytest.raises(PeerUnavailable, match="closed the connection too early"):
            await frames.receive(Pretend(data), 100)


async def test_an_exchange_and_a_join_have_a_time(tmp_path, monkeypatch):
    first, second = await pair(tmp_path)  # This join gets the usual time.
    monkeypatch.setattr(keys, "EXCHANGE_TIMEOUT_S", 0.3)
    monkeypatch.setattr(newcomer, "ASK_TIMEOUT_S", 0.3)
    third = make_host(tmp_path / "3", "n3")

    async def mute(stream, peer):
        await trio.sleep_forever()

    async with together(first, second):
        first.peers.listener._handlers[keys.ALPN] = mute
        first.peers.listener._handlers[joining.ALPN] = mute
        with pytest.raises(PeerUnavailable, match="no answer in"):
            await second.peers.keys.exchange(first.peer())
        with pytest.raises(PeerUnavailable, match="no answer in"):
            await third.cluster.join(line(first), "")


def test_token_addresses_and_welcome_peers_are_limited():
    issuers = tuple(f"10.0.0.{n}:7373" for n in range(1, 20))
    token = tokens.Token("00" * 6, bytes(16), bytes(32), issuers)
    assert tokens.decode(tokens.encode(token)).issuers == issuers[: tokens.ISSUERS_MAX]
    seeds = tuple(Seed(f"n{n}", "0" * 16, "10.0.0.1", 1, 1) for n in range(joining.PEERS_MAX + 5))
    welcome = Welcome("c", b"", b"", {}, seeds, {})
    assert len(joining.read_welcome(welcome.message()).peers) == joining.PEERS_MAX
    assert len(joining.frame(welcome.message())) < joining.ANSWER_BYTES_MAX


def test_files_have_a_size_and_seeds_a_number(tmp_path, monkeypatch):
    host = make_host(tmp_path, "n1")
    many = [Seed(f"n{n}", "0" * 16, "10.0.0.1", 1, 1) for n in range(joining.PEERS_MAX + 5)]
    host.trust.save_seeds(many)
    assert len(host.trust.seeds()) == joining.PEERS_MAX
    (host.trust.folder / trust.PEERS_FILE).write_text("junk")
    assert host.trust.seeds() == (), "others can be told anew: no reason not to start"
    monkeypatch.setattr(files, "FILE_BYTES_MAX", 10)
    with pytest.raises(Invalid, match="larger than 10 bytes"):
        make_host(tmp_path, "n1")
