"""The agent's connection to the helper process of `zygote.py`.

Under systemd, the user manager starts a helper for each connection to edgek-exec.socket. The helper
then has none of the agent's sandbox, and the kernel lets it move a process into a container's
cgroup. Without systemd, the helper is a child of the agent. In both cases the first request starts
it, and a request that finds it dead starts another.
"""

from __future__ import annotations

import marshal
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import trio

from edgek import LOCATION, syscalls
from edgek.errors import NotFound, RuntimeFailed, Unavailable
from edgek.host.runtime.exec import zygote

_PROGRAM = (
    "import sys; sys.path.insert(0, sys.argv[2]); "
    "from edgek.host.runtime.exec.zygote import main; main()"
)
_REPLY_TIMEOUT_S = zygote.START_TIMEOUT_S + 5.0


class Child:
    """One program that the helper supervises."""

    def __init__(self, reply: socket.socket) -> None:
        self._reply = reply
        self._exit_code: int | None = None
        self.pid = 0  # In the host's pid namespace.
        self.terminal: int | None = None  # The master side. Whoever takes it must close it.

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when the program exits."""
        return self._reply.fileno()

    async def wait_started(self) -> None:
        await trio.lowlevel.wait_readable(self._reply)
        self.pid = self._receive()

    def poll(self) -> int | None:
        """Return the exit code (-n for signal n), or None while the program runs."""
        if self._exit_code is None:
            with suppress(BlockingIOError):
                self._exit_code = self._receive()
        return self._exit_code

    async def wait(self) -> int:
        """Return the exit code. Raise Unavailable if the supervisor was killed."""
        while (code := self.poll()) is None:
            await trio.lowlevel.wait_readable(self._reply)
        return code

    def close(self) -> None:
        """Have the program's session killed, unless the program has exited."""
        self._reply.close()

    def _receive(self) -> int:
        size = zygote.REPLY.size
        packet, ancillary, _, _ = self._reply.recvmsg(
            size + zygote.MESSAGE_BYTES_MAX, socket.CMSG_SPACE(4), socket.MSG_CMSG_CLOEXEC
        )
        for _, _, data in ancillary:
            (self.terminal,) = struct.unpack("i", data)
        if not packet:
            if self.pid:
                with suppress(ProcessLookupError):
                    zygote.kill_sessions(os.getsid(self.pid))
                self.pid = 0
            raise Unavailable("the exec helper was killed or could not fork", hint="try again")
        kind, value = zygote.REPLY.unpack_from(packet)
        if kind == zygote.FAILED:
            error = NotFound if value == zygote.ESRCH else RuntimeFailed
            raise error(packet[size:].decode(errors="replace"))
        return int(value)


class Link:
    def __init__(self, path: Path | None) -> None:
        """`path` is systemd's socket. With None, the helper is started as a child process."""
        self._path = path
        self._lock = trio.Lock()
        self._control: trio.socket.SocketType | None = None
        self.process: trio.Process | None = None

    async def start(self, request: Mapping[str, Any], stdio: Sequence[int]) -> Child:
        """Start a program and return once it runs. If this is cancelled, the program is killed."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        child = Child(ours)
        try:
            with trio.move_on_after(_REPLY_TIMEOUT_S):
                with theirs, os.fdopen(in_memory(marshal.dumps(dict(request))), "rb") as packed:
                    await self._send([theirs.fileno(), packed.fileno(), *stdio])
                await child.wait_started()
                return child
            raise Unavailable(f"the command did not start within {_REPLY_TIMEOUT_S:.0f} s")
        except BaseException:
            child.close()
            raise

    async def aclose(self) -> None:
        if self._control is not None:
            self._control.close()
            self._control = None
        if self.process is not None:
            self.process.kill()
            with trio.CancelScope(shield=True):
                await self.process.wait()

    async def _send(self, fds: Sequence[int]) -> None:
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack(f"{len(fds)}i", *fds))]
        async with self._lock:
            if self._control is not None:
                with suppress(ConnectionError):
                    await self._control.sendmsg([b"."], rights)
                    return
            await self.aclose()
            try:
                self._control = await self._connect()
                await self._control.sendmsg([b"."], rights)
            except OSError as error:
                raise Unavailable(
                    f"cannot reach the exec helper at {self._path or sys.executable}: "
                    f"{error.strerror}",
                    hint="run `edgek doctor`",
                ) from error

    async def _connect(self) -> trio.socket.SocketType:
        if self._path is not None:
            with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
                await sock.connect(os.fspath(self._path))
                return sock.dup()
        ours, theirs = trio.socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours, theirs:
            self.process = await trio.lowlevel.open_process(
                [sys.executable, "-I", "-S", "-c", _PROGRAM, str(theirs.fileno()), LOCATION],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # Ctrl-C at the agent's terminal must not reach it.
                cwd="/",
                env={},
            )
            return ours.dup()


def in_memory(data: bytes) -> int:
    """Return the descriptor of a memfd that holds `data`, positioned at its start."""
    with open(syscalls.memfd_create("edgek"), "wb") as file:
        file.write(data)
        file.seek(0)
        return os.dup(file.fileno())
