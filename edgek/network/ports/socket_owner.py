"""Names the program behind a listening socket. The agent may not see other users' processes, but
sock_diag(7) tells everybody the socket's cgroup, which under systemd is named after its unit."""

from __future__ import annotations

import os
import pwd
import socket
import struct
from contextlib import suppress

from edgek.network.nftables.nfnl import attrs
from edgek.network.ports.listeners import TCP, UDP, Listener

DOCKER = "a Docker container"
_SOCK_DIAG, _BY_FAMILY, _DUMP, _CGROUP_ID = 4, 20, 0x301, 21
_LISTEN, _CLOSE = 1 << 10, 1 << 7
_INODE_AT, _ATTRIBUTES_AT = 84, 88  # in a netlink message with an inet_diag_msg


def owner(listener: Listener) -> str:
    with suppress(OSError):
        cgroup = _cgroup(listener)
        for path, _, _ in os.walk("/sys/fs/cgroup/system.slice") if cgroup else ():
            if os.stat(path).st_ino == cgroup and path.endswith(".service"):
                unit = os.path.basename(path)
                return DOCKER if unit in ("docker.service", "snap.docker.dockerd.service") else unit
    with suppress(KeyError):
        return f"a program of the user {pwd.getpwuid(listener.uid).pw_name}"
    return f"a program of the user {listener.uid}"


def _cgroup(listener: Listener) -> int:
    protocol, state = (TCP, _LISTEN) if listener.protocol == "TCP" else (UDP, _CLOSE)
    for family in (socket.AF_INET, socket.AF_INET6):
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _SOCK_DIAG) as sock:
            sock.settimeout(1)
            request = struct.pack("=BBxxI", family, protocol, state) + listener.port.to_bytes(2)
            sock.send(struct.pack("=IHH8x", 72, _BY_FAMILY, _DUMP) + request.ljust(56, b"\0"))
            rest = memoryview(sock.recv(1 << 16))
        while rest and (length := struct.unpack_from("=I", rest)[0]) >= _ATTRIBUTES_AT:
            if struct.unpack_from("=I", rest, _INODE_AT)[0] == listener.inode:
                found = dict(attrs(rest[_ATTRIBUTES_AT:length])).get(_CGROUP_ID)
                return struct.unpack("=Q", found)[0] if found else 0
            rest = rest[length:]
    return 0
