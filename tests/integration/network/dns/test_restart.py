"""Names resolve right through the death of the server: what it had not yet read, nobody loses.

A real supervisor, a real server process that is killed with SIGKILL again and again, and clients
that never stop asking over UDP and TCP. A client waits far longer than a restart takes: the kernel
must hold its question until the next server has taken the socket over. Only the one datagram the
server had in its hands may be asked again, as any resolver does.
"""

import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import dns.message
import pytest

from edgek.host.facts.ipv6 import ipv6_missing
from edgek.util.inotify import IN_MOVED_TO
from tests.support.isolation import free_port
from tests.support.network.netns import family_of
from tests.support.paths import ROOT

NAME = "web.default.svc.cluster.local"
KILLS = 5
REPLY_TIMEOUT_S = 10.0  # a slow machine's start of Python, with room

SERVER = """
import os, trio
from edgek.api import codec
from edgek.api.core import Node, NodeSpec, Service, ServiceSpec
from edgek.api.meta import ObjectMeta
from edgek.config import Config
from edgek.cluster.cache.cache import Cache
from edgek.network.dns import task
from edgek.cluster.store.api import Event, EventType
from edgek.util.systemd import FdStore, Notifier

notifier = Notifier.from_environment(os.environ)
store = FdStore.from_environment(os.environ, notifier)
cache = Cache()
for revision, obj in enumerate((
    Node(metadata=ObjectMeta(name="n"), spec=NodeSpec(pod_cidr=os.environ["TEST_BLOCK"])),
    Service(metadata=ObjectMeta(name="web", namespace="default"),
            spec=ServiceSpec(cluster_ip="10.43.0.7")),
), start=1):
    cache.apply([Event(revision, EventType.ADDED, obj.key, codec.unstructure(obj), None)])

async def main():
    async with trio.open_nursery() as nursery:
        config = Config(node_name="n", dns_port=int(os.environ["TEST_DNS_PORT"]))
        await nursery.start(task.run, config, cache, store, None, os.environ["TEST_PREFIX"])
        notifier.ready()

trio.run(main)
"""


# Where it is asked, this node's block, and the cluster's IPv6 prefix. What stands beside 0.0.0.1 in
# the second is loopback, the one IPv6 address that every machine has.
ENDS = {"IPv4": ("127.78.0.1", "127.78.0.0/24", ""), "IPv6": ("::1", "0.0.0.0/24", "::/96")}


@pytest.fixture(params=ENDS)
def address(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[tuple[str, int]]:
    host, block, prefix = ENDS[request.param]
    if request.param == "IPv6" and (missing := ipv6_missing()):
        pytest.skip(f"this machine has no IPv6: {missing}")
    port = free_port()
    said = {"TEST_DNS_PORT": str(port), "TEST_BLOCK": block, "TEST_PREFIX": prefix}
    command = [sys.executable, "-m", "edgek.supervise", "--dir", str(tmp_path), "--"]
    process = subprocess.Popen(
        [*command, sys.executable, "-c", SERVER],
        cwd=ROOT,
        env={**os.environ, **said, "PYTHONPATH": str(ROOT)},
        stderr=subprocess.DEVNULL,
    )
    try:
        wait_ready(tmp_path)
        yield (host, port)
    finally:
        process.terminate()
        process.wait(REPLY_TIMEOUT_S)


def wait_ready(directory: Path, not_pid: str = "") -> str:
    """The pid of a ready server that is not `not_pid`, told by inotify."""
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    watch = libc.inotify_init1(os.O_CLOEXEC)
    try:
        assert libc.inotify_add_watch(watch, os.fsencode(directory), IN_MOVED_TO) > 0
        while True:
            try:
                pid = (directory / "agent.ready").read_text().strip()
            except FileNotFoundError:
                pid = ""
            if pid and pid != not_pid:
                return pid
            os.read(watch, 4096)
    finally:
        os.close(watch)


def ask_udp(address: tuple[str, int], ident: int) -> None:
    with socket.socket(family_of(address[0]), socket.SOCK_DGRAM) as sock:
        sock.settimeout(REPLY_TIMEOUT_S)
        sock.connect(address)
        sock.send(dns.message.make_query(NAME, "A", id=ident).to_wire())
        reply = dns.message.from_wire(sock.recv(2000))
    assert (reply.id, str(reply.answer[0][0])) == (ident, "10.43.0.7")


def test_no_query_is_lost_to_kill_9(address: tuple[str, int], tmp_path: Path):
    stop, failures, answered, again = threading.Event(), [], [0, 0], [0, 0]
    progress = threading.Event()

    def wait_for_an_answer() -> None:
        """Both clients may be waiting out a lost reply: a kill would meet no question then."""
        progress.clear()
        assert progress.wait(REPLY_TIMEOUT_S * 3), "no client is answered"

    def client(index: int) -> None:
        ident = 0
        while not stop.is_set():
            ident = (ident + 1) % 65536
            try:
                try:
                    ask_udp(address, ident)
                except TimeoutError:
                    again[index] += 1
                    ask_udp(address, ident)
            except (OSError, AssertionError) as error:
                failures.append(repr(error))
            answered[index] += 1
            progress.set()

    clients = [threading.Thread(target=client, args=(i,)) for i in range(2)]
    for thread in clients:
        thread.start()
    pid = wait_ready(tmp_path)
    try:
        wait_for_an_answer()
        for _ in range(KILLS):
            before = sum(answered)
            os.kill(int(pid), signal.SIGKILL)
            pid = wait_ready(tmp_path, not_pid=pid)
            ask_udp(address, 1)
            wait_for_an_answer()
            assert sum(answered) >= before
    finally:
        stop.set()
    for thread in clients:
        thread.join(REPLY_TIMEOUT_S * 2)
    assert sum(again) <= KILLS
    assert failures == []
    assert sum(answered) > KILLS  # one client may have waited nearly all the time for a lost reply


def test_a_connection_made_while_nobody_serves_is_answered(
    address: tuple[str, int], tmp_path: Path
):
    pid = wait_ready(tmp_path)
    os.kill(int(pid), signal.SIGKILL)
    query = dns.message.make_query(NAME, "A").to_wire()
    with socket.create_connection(address, timeout=REPLY_TIMEOUT_S) as sock:
        sock.sendall(len(query).to_bytes(2, "big") + query)
        data = b""
        while len(data) < 2 or len(data) < 2 + int.from_bytes(data[:2], "big"):
            chunk = sock.recv(4096)
            assert chunk, "hung up before the answer"
            data += chunk
    assert str(dns.message.from_wire(data[2:]).answer[0][0]) == "10.43.0.7"
