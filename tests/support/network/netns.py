"""Network namespaces for tests that send real packets: a host, a neighbour outside, pods.

Every namespace made here is named edgek-net-*, lives as long as its `with`, and is reached with
nsenter (never `ip netns exec`, which remounts /sys). The test's own thread enters the
*host* namespace: what pyroute2, sockets and /proc/sys/net then see is that host.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import select
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator

import trio

from tests.support import privileges
from tests.support.isolation import set_network
from tests.support.paths import ROOT

THREADS_HOME_S = 10.0
_numbers = itertools.count()


def why_not() -> str:
    """Why this machine cannot run these tests; "" when it can."""
    if reason := privileges.lacking():
        return reason
    missing = [t for t in ("ip", "nft", "nsenter", "unshare") if not shutil.which(t)]
    return f"needs {', '.join(missing)}" if missing else ""


def skip_unless_possible() -> None:
    reason = why_not()
    if reason:
        import pytest  # not in the booted Debian, where programs use the rest

        pytest.skip(reason)


class Namespace:
    """One named network namespace."""

    def __init__(self, name: str) -> None:
        self.name = f"edgek-net-{os.getpid()}-{next(_numbers)}-{name}"
        self.path = f"/run/netns/{self.name}"

    def __enter__(self) -> Namespace:
        sh(f"ip netns add {self.name}")
        self.sh("ip link set lo up")
        return self

    def __exit__(self, *exc: object) -> None:
        sh(f"ip netns del {self.name}")

    def sh(self, command: str, stdin: str = "", check: bool = True) -> str:
        return sh(f"nsenter --net={self.path} {command}", stdin, check)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """The calling thread is inside; also /proc/sys/net, as the kernel goes by thread."""
        before = set(threading.enumerate())
        home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        there = os.open(self.path, os.O_RDONLY)
        try:
            set_network(there)
            yield
        finally:
            set_network(home)
            _bring_threads_home(home, before)
            os.close(home)
            os.close(there)

    def socket(self, kind: int, family: int = socket.AF_INET) -> socket.socket:
        """A socket of this namespace; it stays there wherever the thread is."""
        with self.entered():
            return socket.socket(family, kind)


def enter(path: str) -> None:
    """This process, for good: it must have one thread."""
    there = os.open(path, os.O_RDONLY)
    try:
        set_network(there)
    finally:
        os.close(there)


def _bring_threads_home(home: int, before: set[threading.Thread]) -> None:
    """Trio keeps worker threads for ten seconds, and one that was born inside stays inside: the
    next test would start its programs there. One job for each thread there is, all at once, so
    that every idle one takes one. Nothing to do where none was born (a socket was made)."""
    if not set(threading.enumerate()) - before:
        return
    others = threading.active_count() - 1
    all_busy = threading.Barrier(others + 1)

    def come_home() -> None:
        set_network(home)
        all_busy.wait(THREADS_HOME_S)

    for _ in range(others):
        trio.lowlevel.start_thread_soon(come_home, lambda outcome: outcome.unwrap())
    all_busy.wait(THREADS_HOME_S)


def sh(command: str, stdin: str = "", check: bool = True) -> str:
    done = subprocess.run(
        ["sh", "-c", command], input=stdin, capture_output=True, text=True, check=False
    )
    if check and done.returncode:
        raise AssertionError(f"{command}: {done.stderr.strip()[:500]}")
    return done.stdout


class Pod:
    """A process in a network namespace of its own, made from `host`; its sockets are ours."""

    def __init__(self, host: Namespace, prefix: str = "", flags: str = "-n") -> None:
        self._process = subprocess.Popen(
            ["nsenter", f"--net={host.path}", *prefix.split(),
             "unshare", *flags.split(), "sh", "-c", "echo ready; exec sleep 600"],
            stdout=subprocess.PIPE,
        )  # fmt: skip
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == b"ready\n"
        self.pid = self._process.pid
        self.path = f"/proc/{self.pid}/ns/net"

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        assert self._process.stdout is not None
        self._process.stdout.close()

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        before = set(threading.enumerate())
        home = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        there = os.open(self.path, os.O_RDONLY)
        try:
            set_network(there)
            yield
        finally:
            set_network(home)
            _bring_threads_home(home, before)
            os.close(home)
            os.close(there)

    def socket(self, kind: int, family: int = socket.AF_INET) -> socket.socket:
        with self.entered():
            return socket.socket(family, kind)

    def sh(self, command: str, check: bool = True) -> str:
        return sh(f"nsenter --net={self.path} {command}", "", check)


@contextlib.contextmanager
def topology() -> Iterator[tuple[Namespace, Namespace]]:
    """host (192.0.2.1, 2001:db8::1) and outside (192.0.2.2, 2001:db8::2), one cable between them;
    outside has no route to anything but 192.0.2.0/24 and 2001:db8::/64, so what reaches it
    unmasqueraded gets no answer."""
    with Namespace("host") as host, Namespace("outside") as outside:
        host.sh(f"ip link add up0 type veth peer name up0 netns {outside.name}")
        host.sh("ip addr add 192.0.2.1/24 dev up0")
        outside.sh("ip addr add 192.0.2.2/24 dev up0")
        host.sh("ip addr add 2001:db8::1/64 dev up0 nodad")
        outside.sh("ip addr add 2001:db8::2/64 dev up0 nodad")
        host.sh("ip link set up0 up")
        outside.sh("ip link set up0 up")
        for ns in (host, outside):
            ns.sh("sysctl -qw net.bridge.bridge-nf-call-iptables=0", check=False)
        yield host, outside


class Echo:
    """Serves TCP and UDP on one port of a namespace: answers "<name> <client address>\\n"."""

    def __init__(self, where: Namespace | Pod, address: str, port: int, name: str) -> None:
        self._tcp = where.socket(socket.SOCK_STREAM, family_of(address))
        self._udp = where.socket(socket.SOCK_DGRAM, family_of(address))
        self._wake, self._stop = socket.socketpair()
        for s in (self._tcp, self._udp):
            s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            s.bind((address, port))
        self._tcp.listen(64)
        self.name = name
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        streams: set[socket.socket] = set()
        peers: dict[socket.socket, str] = {}
        while True:
            ready, _, _ = select.select([self._tcp, self._udp, self._wake, *streams], [], [])
            for s in ready:
                if s is self._wake:
                    for open_ in streams:
                        open_.close()
                    return
                if s is self._tcp:
                    stream, (peer, *_) = self._tcp.accept()
                    streams.add(stream)
                    peers[stream] = peer
                    stream.sendall(f"{self.name} {peer}\n".encode())
                elif s is self._udp:
                    _, (peer, port, *_) = self._udp.recvfrom(2048)
                    self._udp.sendto(f"{self.name} {peer}\n".encode(), (peer, port))
                else:
                    try:
                        data = s.recv(2048)
                    except OSError:
                        data = b""
                    if data:
                        s.sendall(f"{self.name} {peers[s]}\n".encode())
                    else:
                        streams.discard(s)
                        s.close()

    def __enter__(self) -> Echo:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        self._stop.send(b"x")
        self._thread.join()
        for s in (self._tcp, self._udp, self._wake, self._stop):
            s.close()


# Each question from another port: from one used before, it belongs to the conversation of then.
_UDP_PORTS = itertools.cycle(range(10_000, 30_000))


def ask(
    where: Namespace | Pod, kind: str, address: str, port: int, timeout_s: float = 3.0
) -> tuple[str, str]:
    """(server's name, client address it saw), or ("refused", ""), ("timeout", "")..."""
    type_ = socket.SOCK_STREAM if kind == "tcp" else socket.SOCK_DGRAM
    sock = where.socket(type_, family_of(address))
    sock.settimeout(timeout_s)
    try:
        if kind == "udp":
            sock.bind(("", next(_UDP_PORTS)))
        sock.connect((address, port))
        if kind == "udp":
            sock.send(b"?")
        words = sock.recv(2048).decode().split()
        return words[0], words[1]
    except ConnectionRefusedError:
        return "refused", ""
    except TimeoutError:
        return "timeout", ""
    except OSError as e:
        return e.strerror or "error", ""
    finally:
        sock.close()


def family_of(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def python_in(where: Namespace, prefix: str, code: str) -> subprocess.CompletedProcess[str]:
    """Runs code in a fresh interpreter inside the namespace, behind `prefix` (setpriv ...)."""
    return subprocess.run(
        ["nsenter", f"--net={where.path}", *prefix.split(), sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
        timeout=60,
    )
