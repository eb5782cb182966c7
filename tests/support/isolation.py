"""Keeps the addresses and names of one test process apart from those of all others.

Each process that runs tests gets a network namespace with only a loopback device. Its addresses,
ports and abstract sockets are then its own. Processes that may not make one take turns, file by
file, under a lock on the namespace that they share. Names that the whole machine sees, such as a
cluster's, are held under locks too. The kernel frees the locks of a process that dies.
"""

from __future__ import annotations

import ctypes
import fcntl
import functools
import itertools
import os
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support import privileges

LOCKS = Path("/run/lock/edgek-tests")
NETWORK = "/proc/thread-self/ns/net"
CLONE_NEWNET = 0x40000000
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
# The kernel gives ports from 32768 on to sockets that ask for none.
PORTS = range(20_000, 30_000)

_libc = ctypes.CDLL(None, use_errno=True)
_ports = itertools.cycle(PORTS)
_machine_network: int | None = None
_held: dict[Path, int] = {}
_holding = threading.Lock()


def isolate_network() -> None:
    """Move this thread, and what it starts, to a new network namespace if that is allowed."""
    global _machine_network
    if privileges.lacking():
        _lock_network_on_bind()
        return
    _machine_network = os.open(NETWORK, os.O_RDONLY)
    if _libc.unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "unshare")
    with socket.socket() as sock:
        fcntl.ioctl(sock, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def _lock_network_on_bind() -> None:
    """Cover the files that start without the lock because they are expected only to compute."""
    bind = socket.socket.bind

    def locked_bind(sock: socket.socket, address) -> None:
        is_fixed_port = isinstance(address, tuple) and address[1] != 0
        is_abstract = isinstance(address, str | bytes) and os.fsencode(address).startswith(b"\0")
        if is_fixed_port or is_abstract:
            lock_network()
        bind(sock, address)

    socket.socket.bind = locked_bind


@contextmanager
def machine_network() -> Iterator[None]:
    """Let the programs that this thread starts reach the mirrors of apt and pip."""
    if _machine_network is None:
        yield
        return
    with open(NETWORK, "rb") as own:
        set_network(_machine_network)
        try:
            yield
        finally:
            set_network(own.fileno())


def set_network(namespace: int) -> None:
    """Move this thread to the network namespace that the file descriptor stands for."""
    if _libc.setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


def lock_network() -> None:
    """Wait until no other test process uses this network namespace, and hold it until `unlock`."""
    if _machine_network is None:
        _lock(Path(NETWORK), os.O_RDONLY)


def lock_name(name: str) -> None:
    """Wait until no other test process holds `name`, and hold it until `unlock`."""
    if not privileges.lacking():  # The tests that make such names are skipped otherwise.
        LOCKS.mkdir(parents=True, exist_ok=True)
        _lock(LOCKS / name, os.O_RDONLY | os.O_CREAT)


def _lock(path: Path, flags: int) -> None:
    with _holding:
        if path not in _held:
            _held[path] = os.open(path, flags, 0o600)
        fcntl.flock(_held[path], fcntl.LOCK_EX)


def unlock() -> None:
    """Release the network and all names. It is called after the last test of each file."""
    while _held:
        _, lock = _held.popitem()
        fcntl.flock(lock, fcntl.LOCK_UN)  # A forked child may still have it open.
        os.close(lock)


@functools.cache
def process_number() -> int:
    """Lease the lowest number that no other test process has, for the life of this one.

    The next run gets the number of one that was killed, and so removes what that one left."""
    number = 0
    if privileges.lacking():
        return number
    LOCKS.mkdir(parents=True, exist_ok=True)
    while True:
        lease = os.open(LOCKS / f"process-{number}", os.O_RDONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lease, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lease)
            number += 1
        else:
            return number


def free_port() -> int:
    """Return a free TCP and UDP port that neither the kernel nor the next calls hand out."""
    for port in itertools.islice(_ports, len(PORTS)):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind(("", port))
                udp.bind(("", port))
            except OSError:
                continue
        return port
    raise OSError(f"no port is free in {PORTS}")
