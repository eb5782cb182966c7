"""Runs commands in containers, and programs of the host in a container's namespaces.

This module owns the streams, timeouts and concurrency limits. `oci.py` builds the runtime's
command, and the helper process of `zygote.py` starts it. A container is named by the pid of its
first process.

    async with open_zygote() as zygote:
        done = await zygote.run(pid, ["nginx", "-t"], timeout_s=1.0)
        async with await zygote.start(pid, ["sh"], stdin=True, tty=True) as shell: ...

Cancelling a call or leaving a session kills the command and the other processes of its session,
unless its `Overrides` say otherwise.
Every call may raise NotFound (the container has exited), RuntimeFailed, or Unavailable (the helper
cannot be reached or has died, so the command may or may not have run).
"""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import struct
import termios
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, aclosing, asynccontextmanager, closing
from pathlib import Path
from typing import Any

import trio
from trio.lowlevel import FdStream

from edgek.errors import BadRequest, RuntimeFailed, TooManyRequests
from edgek.host.runtime.exec import oci
from edgek.host.runtime.exec.overrides import NONE, Overrides
from edgek.host.runtime.exec.zygote_link import Child, Link, in_memory
from edgek.util.classes import frozen
from edgek.util.gates import Gates

# Each kind of work has a limit of its own, so that a slow kind cannot delay the others.
PROBES_MAX = 16
HOOKS_MAX = 64  # A hook may last for a whole grace period.
HOST_RUNS_MAX = 8
DIALS_MAX = 8
SESSIONS_MAX = 32  # More sessions are refused. The other kinds wait.
OUTPUT_BYTES_MAX = 10 << 10  # The kubelet keeps as much of a probe's output.
HOST_OUTPUT_BYTES_MAX = 64 << 10

STDOUT, STDERR = 1, 2
_CHUNK_BYTES = 32 << 10
_END_OF_INPUT = b"\x04"  # Ctrl-D


@frozen
class Completed:
    """`exit_code` is -n for signal n. `output` is stdout and stderr together, cut at the limit."""

    exit_code: int
    output: bytes
    timed_out: bool = False


class _CannotExecute(Exception):
    """The command is missing or not executable. The arguments are a shell's code and message."""


class Session:
    """A running command and its streams. It implements the server's `ExecSession`."""

    def __init__(self) -> None:
        self.resources = ExitStack()
        self.child: Child | None = None
        self.stdin: FdStream | None = None
        self.outputs: dict[int, FdStream] = {}  # By channel, until the stream ends.
        self._failure = 0, b""  # The exit code and unread message of a command that never ran.
        self._tty = False

    async def __aenter__(self) -> Session:
        return self

    async def __aexit__(self, *exc: object) -> None:
        self.resources.close()

    def pipe(self, channel: int, theirs: ExitStack) -> int:
        """Make the pipe of a channel (0 is stdin). Return the command's end, owned by `theirs`."""
        read, write = os.pipe()
        stream = self.resources.enter_context(closing(FdStream(read if channel else write)))
        if channel:
            self.outputs[channel] = stream
        else:
            self.stdin = stream
        return _owned(theirs, write if channel else read)

    def started(self, child: Child) -> None:
        self.child = self.resources.enter_context(closing(child))
        if child.terminal is not None:
            terminal = self.resources.enter_context(closing(FdStream(child.terminal)))
            self.stdin, self.outputs, self._tty = terminal, {STDOUT: terminal}, True

    def failed(self, exit_code: int, message: bytes, *, tty: bool) -> None:
        self._failure = exit_code, message.replace(b"\n", b"\r\n") if tty else message
        self.stdin, self._tty = None, tty

    async def send_stdin(self, data: bytes) -> None:
        """Raise trio.BrokenResourceError if the command has closed its stdin."""
        if self.stdin is not None:
            await self.stdin.send_all(data)

    async def close_stdin(self) -> None:
        """End the command's input. A terminal stays open for output."""
        if self._tty:
            await self.send_stdin(_END_OF_INPUT)
        elif self.stdin is not None:
            await self.stdin.aclose()

    async def resize(self, width: int, height: int) -> None:
        if not (0 <= width <= 0xFFFF and 0 <= height <= 0xFFFF):
            raise BadRequest(f"{width}x{height} is not a valid terminal size")
        if self._tty and self.stdin is not None and self.stdin.fileno() >= 0:
            size = struct.pack("HHHH", height, width, 0, 0)
            fcntl.ioctl(self.stdin.fileno(), termios.TIOCSWINSZ, size)

    async def receive(self) -> tuple[int, bytes] | None:
        """Return the next output and its channel, or None once the command has exited and all its
        output is read. Background processes that keep the streams open are not waited for."""
        if self.child is None:
            code, message = self._failure
            self._failure = code, b""
            channel = STDOUT if self._tty else max(self.outputs, default=0)
            return (channel, message) if channel and message else None
        while True:
            await trio.lowlevel.checkpoint()
            exited = self.child.poll() is not None
            for channel in tuple(self.outputs):
                if data := self._read(channel):
                    return channel, data
            if exited or not self.outputs:
                return None
            await self._wait_for_output_or_exit(self.child)

    async def wait(self) -> int:
        """Return the exit code as a shell reports it: 128 + n for signal n."""
        code = self._failure[0] if self.child is None else await self.child.wait()
        return 128 - code if code < 0 else code

    def _read(self, channel: int) -> bytes:
        try:
            data = os.read(self.outputs[channel].fileno(), _CHUNK_BYTES)
        except BlockingIOError:
            return b""
        except OSError:  # EIO: no process has the terminal open any more.
            data = b""
        stream = self.outputs.pop(channel)
        if data:
            self.outputs[channel] = stream  # It moves to the end, so the other one is read next.
        return data

    async def _wait_for_output_or_exit(self, child: Child) -> None:
        async def readable(fd: int) -> None:
            await trio.lowlevel.wait_readable(fd)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(readable, child.fileno())
            for stream in self.outputs.values():
                nursery.start_soon(readable, stream.fileno())


class Zygote:
    """Starts programs through the helper process. Any number of tasks may use it at once."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self.gates = Gates()  # by pid: no command starts in a container while its pod is frozen
        self._probes = trio.Semaphore(PROBES_MAX)
        self._hooks = trio.Semaphore(HOOKS_MAX)
        self._host_runs = trio.Semaphore(HOST_RUNS_MAX)
        self._dials = trio.Semaphore(DIALS_MAX)
        self._sessions = trio.Semaphore(SESSIONS_MAX)

    async def run(
        self, pid: int, argv: Sequence[str], *, timeout_s: float, overrides: Overrides = NONE
    ) -> Completed:
        """Run a probe's command in the container. The timeout starts when the command does. A
        command that is missing or not executable gives exit code 127 or 126, as in a shell."""
        async with self._probes:
            return await self._collect(pid, argv, None, b"", timeout_s, OUTPUT_BYTES_MAX, overrides)

    async def run_hook(
        self, pid: int, argv: Sequence[str], *, timeout_s: float, overrides: Overrides = NONE
    ) -> Completed:
        """Like `run`, but a runtime that hangs cannot use up more than the grace period."""
        with trio.move_on_after(timeout_s + 1):
            async with self._hooks:
                return await self._collect(
                    pid, argv, None, b"", timeout_s, OUTPUT_BYTES_MAX, overrides
                )
        return Completed(-signal.SIGKILL, b"", timed_out=True)

    async def run_in_netns(
        self, pid: int, argv: Sequence[str], *, stdin: bytes = b"", timeout_s: float = 10.0
    ) -> Completed:
        """Run a program of the host as root of the user and network namespaces of `pid`."""
        async with self._host_runs:
            return await self._collect(pid, argv, ("user", "net"), stdin, timeout_s)

    async def run_in_userns(
        self, pid: int, argv: Sequence[str], *, timeout_s: float = 60.0
    ) -> Completed:
        """Run a program of the host as root of the user namespace of `pid`. It can change files
        that containers created as other users."""
        async with self._host_runs:
            return await self._collect(pid, argv, ("user",), b"", timeout_s)

    async def run_in_mntns(
        self,
        pid: int,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_s: float = 60.0,
        output_bytes_max: int = HOST_OUTPUT_BYTES_MAX,
    ) -> Completed:
        """Like `run_in_userns`, and also in the mount namespace of `pid`. That must be one of
        Podman's own processes: in a container, the program would be the container's file."""
        namespaces = ("user", "mnt")
        async with self._host_runs:
            return await self._collect(pid, argv, namespaces, stdin, timeout_s, output_bytes_max)

    async def run_on_host(self, argv: Sequence[str]) -> tuple[int, bytes, bytes]:
        """Run a program with the agent's environment, but outside its sandbox and memory limit.
        Return its exit code, stdout and stderr."""
        request = {**_host_request(0, argv, ()), "env": dict(os.environ)}
        output = {STDOUT: b"", STDERR: b""}
        async with Session() as session:
            with ExitStack() as theirs:
                stdio = [session.pipe(channel, theirs) for channel in range(3)]
                session.started(await self._link.start(request, stdio))
            await session.close_stdin()
            while received := await session.receive():
                output[received[0]] += received[1]
            return await session.wait(), output[STDOUT], output[STDERR]

    @asynccontextmanager
    async def talk_in_netns(
        self, pid: int, argv: Sequence[str]
    ) -> AsyncIterator[trio.socket.SocketType]:
        """Like `run_in_netns`, with a packet socket as the program's stdin. Yield its other end."""
        request = _host_request(pid, argv, ("user", "net"))
        async with self._dials:
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            with trio.socket.from_stdlib_socket(ours) as end:
                with theirs, ExitStack() as stack:
                    null = _owned(stack, os.open(os.devnull, os.O_WRONLY))
                    child = await self._link.start(request, (theirs.fileno(), null, null))
                with closing(child):
                    yield end

    async def start(
        self,
        pid: int,
        argv: Sequence[str],
        *,
        stdin: bool = False,
        stdout: bool = True,
        stderr: bool = True,
        tty: bool = False,
        in_mntns: bool = False,
        overrides: Overrides = NONE,
    ) -> Session:
        """Start a command in the container. With `tty`, one terminal carries all three streams.
        With `in_mntns`, it is a program of the host, as for `run_in_mntns`."""
        if not self._sessions.value:
            raise TooManyRequests(f"exec: this node already has {SESSIONS_MAX} open sessions")
        self._sessions.acquire_nowait()
        session = Session()
        session.resources.callback(self._sessions.release)
        try:
            with ExitStack() as theirs:
                null = _owned(theirs, os.open(os.devnull, os.O_RDWR))
                stdio = [
                    session.pipe(channel, theirs) if wanted and not tty else null
                    for channel, wanted in enumerate((stdin, stdout, stderr))
                ]
                if in_mntns:
                    request = _host_request(pid, argv, ("user", "mnt"))
                    session.started(await self._link.start(request, stdio))
                elif overrides.detach:  # The session has no child, so it ends at once with 0.
                    child = await self._exec(pid, argv, [null] * 3, overrides=overrides)
                    child.close()
                    session.stdin = None
                else:
                    child = await self._exec(pid, argv, stdio, tty=tty, overrides=overrides)
                    session.started(child)
        except _CannotExecute as error:
            session.failed(*error.args, tty=tty)
        except BaseException:
            session.resources.close()
            raise
        return session

    async def _exec(
        self,
        pid: int,
        argv: Sequence[str],
        stdio: Sequence[int],
        *,
        tty: bool = False,
        overrides: Overrides = NONE,
    ) -> Child:
        try:
            async with self.gates.passing([pid]):
                request = oci.exec_request(pid, argv, tty=tty, overrides=overrides)
                return await self._link.start(request, stdio)
        except RuntimeFailed as error:
            oci.check_running(pid)
            message = oci.log_message(error.message)
            if failure := oci.shell_failure(message):
                code, reason = failure
                raise _CannotExecute(code, f"edgek: exec {argv[0]}: {reason}\n".encode()) from None
            raise RuntimeFailed(f"exec failed: {message}", hint=error.hint) from None

    async def _collect(
        self,
        pid: int,
        argv: Sequence[str],
        namespaces: Sequence[str] | None,
        stdin: bytes,
        timeout_s: float,
        output_bytes_max: int = HOST_OUTPUT_BYTES_MAX,
        overrides: Overrides = NONE,
    ) -> Completed:
        """Run a program of the host in `namespaces`, or with None a command of the container."""
        async with Session() as session:
            with ExitStack() as theirs:
                source = in_memory(stdin) if stdin else os.open(os.devnull, os.O_RDONLY)
                _owned(theirs, source)
                sink = session.pipe(STDOUT, theirs)
                stdio = (source, sink, sink)
                try:
                    if namespaces is None:
                        child = await self._exec(pid, argv, stdio, overrides=overrides)
                    else:
                        child = await self._link.start(_host_request(pid, argv, namespaces), stdio)
                except _CannotExecute as error:
                    return Completed(*error.args)
                session.started(child)
            output = b""
            with trio.move_on_after(timeout_s):
                # Output beyond the limit is dropped, so that the program never blocks on the pipe.
                while received := await session.receive():
                    output += received[1][: output_bytes_max - len(output)]
                    if len(output) == output_bytes_max and child.poll() is not None:
                        break
                return Completed(await child.wait(), output)
            return Completed(-signal.SIGKILL, output, timed_out=True)


@asynccontextmanager
async def open_zygote(path: Path | None = None) -> AsyncIterator[Zygote]:
    """Use the helper behind systemd's socket at `path`, or with None a child process."""
    async with aclosing(Link(path)) as link:
        yield Zygote(link)


def _host_request(pid: int, argv: Sequence[str], namespaces: Sequence[str]) -> Mapping[str, Any]:
    return {"pid": pid, "namespaces": namespaces, "argv": list(argv), "env": {}}


def _owned(stack: ExitStack, fd: int) -> int:
    stack.callback(os.close, fd)
    return fd
