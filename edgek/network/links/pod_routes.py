"""Waits for a change of a pod's routes, without polling.

A short program opens a netlink socket in the pod's network namespace, and hands it to the agent.
The socket keeps that namespace alive until it is closed.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial

import trio

from edgek.errors import EdgekError, NetworkUnavailable

type Talk = Callable[[int, Sequence[str]], AbstractAsyncContextManager[trio.socket.SocketType]]

# Devices and addresses count, because the kernel removes their routes without a message.
_GROUPS = 1 | 0x10 | 0x40 | 0x80  # RTMGRP_LINK, IPV4_IFADDR, IPV4_ROUTE, IPV4_RULE
_FD_BYTES = 4
_PROGRAM = f"""
import socket
made = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
made.bind((0, {_GROUPS}))
socket.send_fds(socket.socket(fileno=0), [b"0"], [made.fileno()])
"""


@asynccontextmanager
async def watch(
    talk: Talk, pid: int, timeout_s: float
) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Yield a function that waits until an IPv4 route may have changed since the block began.

    Raises NetworkUnavailable."""
    with socket.socket(fileno=await _listen(talk, pid, timeout_s)) as changes:
        yield partial(trio.lowlevel.wait_readable, changes)


async def _listen(talk: Talk, pid: int, timeout_s: float) -> int:
    argv = [sys.executable, "-I", "-S", "-c", _PROGRAM]
    space = socket.CMSG_SPACE(_FD_BYTES)
    with trio.move_on_after(timeout_s):
        try:
            async with talk(pid, argv) as program:
                _, extra, _, _ = await program.recvmsg(1, space, socket.MSG_CMSG_CLOEXEC)
        except (EdgekError, OSError) as error:
            raise NetworkUnavailable(f"watch the routes of pid {pid}: {error}") from error
        for level, kind, data in extra:
            if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
                return int.from_bytes(data[:_FD_BYTES], sys.byteorder)
    raise NetworkUnavailable(f"watch the routes of pid {pid}: the helper gave no answer")
