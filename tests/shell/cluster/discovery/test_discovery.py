"""Discovery on real sockets of this machine: asked by broadcast, found, repeated, bounded."""

import os
import socket
import subprocess
import sys
from functools import partial

import pytest
import trio

from edgek.agent.configload import load
from edgek.cluster.discovery import ask, task, wire
from edgek.config import Config
from edgek.errors import Invalid, Unavailable
from tests.support.isolation import free_port

LOOPBACK = ("127.255.255.255",)  # its own broadcast address: no packet leaves the machine
CLUSTER = wire.cluster_hash("c")


def config(name="n1", port=None):
    return Config(node_name=name, gossip_port=(port or free_port()) - 1, peer_port=7373)


async def asked(port, timeout_s=0.1):
    return await trio.to_thread.run_sync(partial(ask.ask, LOOPBACK, port, timeout_s))


async def test_an_agent_is_found(nursery):
    port = await nursery.start(task.run, config(), "c")
    assert await asked(port) == [ask.Nearby("n1", "127.0.0.1", 7373, CLUSTER)]
    nursery.cancel_scope.cancel()


async def test_a_question_that_is_lost_is_asked_again(nursery, monkeypatch):
    monkeypatch.setattr(ask, "REPEAT_S", 0.1)
    monkeypatch.setattr(
        task.DiscoveryResponder, "answer", lose_first(task.DiscoveryResponder.answer)
    )
    port = await nursery.start(task.run, config(), "c")
    assert [near.name for near in await asked(port, 0.3)] == ["n1"]
    nursery.cancel_scope.cancel()


def lose_first(answer):
    lost = []

    def losing(self, *said):
        if not lost:
            lost.append(said)
            return None
        return answer(self, *said)

    return losing


async def test_noise_is_passed_over_and_answers_have_a_limit(monkeypatch):
    """A liar on the LAN: nonsense, others' answers, one answer a thousand times, many names."""
    monkeypatch.setattr(ask, "FOUND_MAX", 5)
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as liar:
        await liar.bind(("0.0.0.0", 0))

        async def lie():
            question, sender = await liar.recvfrom(512)
            nonce = wire.read_question(question)
            says = [wire.answer(nonce, wire.Found(f"n{n}", CLUSTER, 7373)) for n in (1, 1, 1, 2)]
            says += [b"", os.urandom(80), wire.answer(bytes(8), wire.Found("x", CLUSTER, 1))]
            says += [wire.answer(nonce, wire.Found(f"m{n}", CLUSTER, 7373)) for n in range(9)]
            for said in says:
                await liar.sendto(said, sender)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(lie)
            found = await asked(liar.getsockname()[1], 5.0)
    assert [near.name for near in found] == ["m0", "m1", "m2", "n1", "n2"]


async def test_a_port_that_is_taken_is_named(nursery):
    port = await nursery.start(task.run, config(), "c")
    with pytest.raises(Unavailable, match=f"answer discovery on UDP {port}"):
        await task.run(config("n2", port), "c")
    nursery.cancel_scope.cancel()


async def test_when_no_network_takes_the_question_it_is_an_error():
    with pytest.raises(OSError, match="Invalid argument"):
        await trio.to_thread.run_sync(partial(ask.ask, LOOPBACK, 0, 0.1))


async def test_the_verb_says_what_to_do_and_that_nothing_is_verified(nursery, tmp_path):
    port = await nursery.start(task.run, config("attic"), "c")
    code = (
        "from edgek.host.facts import broadcast; import sys\n"
        f"broadcast.networks = lambda: {LOOPBACK!r}\n"
        "from edgek.cli.root import run\nsys.exit(run(sys.argv[1:]))"
    )

    async def edgek(*words):
        done = await trio.run_process(
            [sys.executable, "-c", code, "discover", *words], capture_stdout=True,
            stderr=subprocess.STDOUT, env={**os.environ, "EDGEK_SOCKET": str(tmp_path / "none")},
        )  # fmt: skip
        return done.stdout.decode()

    told = await edgek("--port", str(port), "--timeout", "0.2s")
    assert told.splitlines()[1].split() == ["attic", "127.0.0.1:7373", CLUSTER[:8]]
    assert "Unverified" in told
    assert "edgek token create on attic" in told
    assert '"verified": false' in await edgek("--port", str(port), "-o", "json")
    assert "No host answered on UDP" in await edgek("--port", str(free_port()), "--timeout", "0.1s")
    nursery.cancel_scope.cancel()


def test_discovery_needs_a_port_above_gossips():
    load({"discovery": True, "node_name": "n"}, {})
    with pytest.raises(Invalid) as caught:
        load({"discovery": True, "gossip_port": 65535, "node_name": "n"}, {})
    assert "the port above it" in str(caught.value.errors)
