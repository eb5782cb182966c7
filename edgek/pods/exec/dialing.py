"""Opens a TCP connection inside a pod's network namespace, for port forwarding.

A small program of the host enters the namespace, connects to localhost, passes the connected socket
to the agent and exits. So servers that listen only on localhost are reachable, as with kubectl, and
an open connection needs no process.
"""

from __future__ import annotations

import array
import errno
import os
import socket
import sys

import trio

from edgek.errors import BadRequest, Unavailable
from edgek.host.runtime.exec.nsexec import Zygote

CONNECT_TIMEOUT_S = 10.0
# It runs as `python -I -S -c` and imports only built-in modules, so that it starts quickly.
_PROGRAM = """
import _socket as s, sys
agent, first = s.socket(s.AF_UNIX, s.SOCK_SEQPACKET, 0, 0), None
for family, address in ((s.AF_INET, "127.0.0.1"), (s.AF_INET6, "::1")):
    try:
        made = s.socket(family, s.SOCK_STREAM)
        made.connect((address, int(sys.argv[1])))
    except OSError as error:
        first = first or error.errno
        continue
    fd = made.fileno().to_bytes(4, sys.byteorder)
    agent.sendmsg([b"0"], [(s.SOL_SOCKET, s.SCM_RIGHTS, fd)])
    break
else:
    agent.send(str(first).encode())
"""


async def dial(zygote: Zygote, pid: int, port: int) -> trio.SocketStream:
    """Connect to a port of the pod that process `pid` belongs to. Raise BadRequest if nothing
    listens there, and Unavailable if it takes too long."""
    argv = [sys.executable, "-I", "-S", "-c", _PROGRAM, str(port)]
    with trio.move_on_after(CONNECT_TIMEOUT_S):
        async with zygote.talk_in_netns(pid, argv) as talk:
            fds = array.array("i")
            space = socket.CMSG_SPACE(fds.itemsize)
            answer, extra, _, _ = await talk.recvmsg(16, space, socket.MSG_CMSG_CLOEXEC)
            for level, kind, data in extra:
                if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
                    fds.frombytes(data[: fds.itemsize])
        if fds:
            made = socket.socket(fileno=fds[0])
            made.setblocking(False)
            return trio.SocketStream(trio.socket.from_stdlib_socket(made))
        raise _refused(port, int(answer or b"0"))
    raise Unavailable(f"connect to port {port} in pod: no answer in {CONNECT_TIMEOUT_S:.0f} s")


def _refused(port: int, number: int) -> Exception:
    if number == errno.ECONNREFUSED:
        return BadRequest(f"connect to port {port} in pod: nothing listens there")
    why = os.strerror(number) if number else "the helper exited without an answer"
    return Unavailable(f"connect to port {port} in pod: {why}")
