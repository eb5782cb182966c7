"""The responder's thread on a real socket: each client gets its own answer."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network.dns import responder
from edgek.network.dns.responder import BATCH, Responder

DEADLINE_S = 20.0


def bound(host: str = "127.0.0.1") -> socket.socket:
    sock = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
    sock.settimeout(DEADLINE_S)
    sock.bind((host, 0))
    return sock


@contextmanager
def running(made: Responder) -> Iterator[None]:
    thread = threading.Thread(target=made.run)
    thread.start()
    try:
        yield
    finally:
        made.stop()
        thread.join(DEADLINE_S)
        assert not thread.is_alive()


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("count", [1, BATCH, BATCH + 1, 2 * BATCH + 5])
def test_each_client_gets_its_answer_and_the_loop_gets_the_misses(count, host):
    """All asked before it starts, every third a question that is not kept."""
    ready = {b"q%d" % n: b"a%d" % n * (n % 7 + 1) for n in range(count) if n % 3}
    misses: dict[bytes, responder.Address] = {}
    if host == "::1" and (missing := ipv6_missing()):
        pytest.skip(f"this machine has no IPv6: {missing}")
    clients = [bound(host) for _ in range(count)]
    with bound(host) as server:
        for n, client in enumerate(clients):
            client.sendto(b"%02dq%d" % (n % 100, n), server.getsockname())
        done = threading.Event()

        def on_miss(queries):
            misses.update(queries)
            if len(misses) == count - len(ready):
                done.set()

        made = Responder(server, ready, on_miss)
        with running(made):
            for n, client in enumerate(clients):
                if n % 3:
                    assert client.recv(2000) == b"%02d" % (n % 100) + ready[b"q%d" % n]
            assert done.wait(DEADLINE_S)
        assert made.queries == count
        assert made.dropped == 0
    assert misses == {
        b"%02dq%d" % (n % 100, n): client.getsockname()
        for n, client in enumerate(clients)
        if not n % 3
    }
    for client in clients:
        client.close()


def test_an_answer_the_kernel_refuses_does_not_affect_the_others():
    """Too long for a datagram: the kernel says so of that one, in the middle of a batch."""
    ready = {b"good": b"answer", b"long": bytes(66_000)}
    with bound() as server, bound() as client:
        for n, name in enumerate((b"good", b"long", b"long", b"good", b"long")):
            client.sendto(b"%02d" % n + name, server.getsockname())
        made = Responder(server, ready, lambda queries: None)
        with running(made):
            assert [client.recv(100) for _ in range(2)] == [b"00answer", b"03answer"]
        assert (made.queries, made.dropped) == (5, 3)
