"""Reads in /proc what the processes of one of Docker's containers are and do."""

from __future__ import annotations

import ipaddress
import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.client.failure import Failure
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container

_LISTEN = "0A"  # the state in /proc/net/tcp


class User(NamedTuple):
    uid: int
    gid: int
    groups: tuple[int, ...] = ()


def _directories(container: Container) -> list[Path]:
    """Return the directory in /proc of each of a container's processes."""
    if container.is_running:
        with suppress(Failure):  # It has just ended.
            pids = docker.run("top", container.id, "-o", "pid").split()[1:]
            return [Path("/proc", pid) for pid in pids]
    return []


def users(container: Container) -> list[User]:
    """Return the users as which a container's processes use files, with root last."""
    found = set()
    for directory in _directories(container):
        with suppress(OSError):
            lines = (directory / "status").read_text(errors="replace").splitlines()
            fields = {key: rest.split() for key, _, rest in (x.partition(":") for x in lines)}
            groups = tuple(map(int, fields["Groups"]))
            found.add(User(int(fields["Uid"][3]), int(fields["Gid"][3]), groups))
    return sorted(found, key=lambda user: (user.uid == 0, user))


def listening(container: Container) -> set[tuple[str, int]]:
    """Return the addresses and TCP ports on which a container in the host's network listens.

    The address "" stands for all. Ports that the kernel chose differ at each start, and are left
    out."""
    sockets = set()
    for directory in _directories(container):
        for descriptor in directory.glob("fd/*"):
            with suppress(OSError):
                sockets.add(os.readlink(descriptor))
    first_chosen = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    found = set()
    for table in Path("/proc/net").glob("tcp*"):
        for row in map(str.split, table.read_text().splitlines()[1:]):
            packed, _, port = row[1].partition(":")
            is_own = row[3] == _LISTEN and f"socket:[{row[9]}]" in sockets
            if is_own and int(port, 16) < first_chosen:
                found.add((_address(packed), int(port, 16)))
    return found


def _address(packed: str) -> str:
    """Decode an address of /proc/net/tcp, which has words of 32 bits in the host's byte order."""
    words = [int(packed[at : at + 8], 16) for at in range(0, len(packed), 8)]
    address = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    address = getattr(address, "ipv4_mapped", None) or address
    return "" if address.is_unspecified else str(address)
