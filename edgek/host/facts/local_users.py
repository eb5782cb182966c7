"""Finds the user behind a TCP connection from this host, and whether it may use the socket."""

from __future__ import annotations

import os
import pwd
import socket
import stat
import sys
from pathlib import Path

TABLES = ("/proc/net/tcp", "/proc/net/tcp6")
_MAPPED = bytes(10) + b"\xff\xff"  # An IPv6 socket may connect to an IPv4 address.


def uid_of(client: tuple[str, int], server: tuple[str, int]) -> int | None:
    """The owner of the client's end of an IPv4 connection, or None if it is already closed."""
    for table, prefix in zip(TABLES, (b"", _MAPPED), strict=True):
        wanted = [_written(prefix + socket.inet_aton(ip), port) for ip, port in (client, server)]
        try:
            rows = [line.split() for line in Path(table).read_text().splitlines()]
        except FileNotFoundError:
            continue
        for row in rows:
            # A socket that its process has closed has no inode, and may be shown as root's.
            if row[1:3] == wanted and row[9] != "0":
                return int(row[7])
    return None


def _written(address: bytes, port: int) -> str:
    words = (int.from_bytes(address[n : n + 4], sys.byteorder) for n in range(0, len(address), 4))
    return "".join(f"{word:08X}" for word in words) + f":{port:04X}"


def may_use(uid: int, path: str) -> bool:
    """Whether the user is root, the caller, or a member of the group that may open the socket.

    Owning the socket is not enough, because pods on the host's network run as the agent's user.
    """
    if uid in (0, os.geteuid()):
        return True
    try:
        found, user = os.stat(path), pwd.getpwuid(uid)
    except OSError, KeyError:
        return False
    in_group = found.st_gid in os.getgrouplist(user.pw_name, user.pw_gid)
    return uid != found.st_uid and in_group and bool(found.st_mode & stat.S_IWGRP)
