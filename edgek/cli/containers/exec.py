"""`edgek exec`: runs a program in a container. attach and cp share its session code.

One `select` loop waits on standard input, the socket, and a pipe that SIGWINCH writes to.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import stat
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlencode

import click

from edgek.cli import complete, options, pod_arguments
from edgek.client import kinds
from edgek.client.channels import (
    CLOSE,
    ERROR,
    RESIZE,
    STDERR,
    STDIN,
    STDOUT,
    exit_code,
    open_socket,
)
from edgek.client.failure import Failure
from edgek.client.http import Client

if TYPE_CHECKING:
    from edgek.client.websocket import WebSocket

VARIABLES = 254  # a channel that Kubernetes does not have
READ_BYTES = 32_768
_CRASHES = (signal.SIGKILL, signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGILL)


user_option = click.option(
    "-u", "--user", metavar="USER[:GROUP]", default="", help="Run as this name or number."
)
workdir_option = click.option(
    "-w", "--workdir", metavar="PATH", default="", help="Run in this directory."
)
env_option = click.option(
    "-e",
    "--env",
    metavar="NAME[=VALUE]",
    multiple=True,
    help="Set a variable. A name alone passes on your own value.",
)


class Program(NamedTuple):
    """A program to run in a container, and how to run it."""

    argv: Sequence[str]
    stdin: bool = False
    tty: bool = False
    user: str = ""
    workdir: str = ""
    env: Sequence[str] = ()  # as given to --env
    detach: bool = False
    keep_running: bool = False  # when this client is lost

    def overrides(self) -> list[tuple[str, str]]:
        """Return the query parameters that Kubernetes does not have."""
        query = [("user", self.user), ("workingDir", self.workdir)]
        query += [("envFollows", "true")] if variables(self.env) else []
        query += [("detach", "true")] if self.detach else []
        return [(name, value) for name, value in query if value]

    def query(self) -> list[tuple[str, str]]:
        """Return the query of the exec. The agent heeds overrides only beside `program`."""
        query = self.overrides()
        key = "program" if query else "command"
        query += [(key, word) for word in self.argv]
        query += [("keepRunning", "true")] if self.keep_running else []
        query += [("stdin", "true")] if self.stdin else []
        return [*query, ("stdout", "true"), ("tty" if self.tty else "stderr", "true")]


def variables(entries: Sequence[str]) -> dict[str, str]:
    """Return the variables that --env options set. Raises Failure for one without a name."""
    values = {}
    for entry in entries:
        name, equals, value = entry.partition("=")
        if not name:
            raise Failure("--env: a variable has no name", "write -e NAME=VALUE")
        if equals:
            values[name] = value
        elif name in os.environ:
            values[name] = os.environ[name]
    return values


class ProgramCommand(click.Command):
    """As in kubectl, options may stand anywhere before `--`. Without `--`, the program and its
    arguments start after the pod's name."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.allow_interspersed_args = "--" in args
        ctx.ignore_unknown_options = "--" not in args
        return super().parse_args(ctx, args)


@click.command(
    "exec",
    cls=ProgramCommand,
    epilog=options.examples("""
edgek exec -it photos_db psql          a container of `edgek ps`, as in Docker
edgek exec web -- ls /
edgek exec -it web -- sh               an interactive shell
edgek exec deploy/web -c app -- env    in a running pod of a Deployment
edgek exec -u www-data web -- id       as another user
tar c . | edgek exec -i web -- tar x -C /srv
"""),
)
@click.option("-i", "--stdin", is_flag=True, help="Pass standard input to the program.")
@click.option("-t", "--tty", is_flag=True, help="Give the program a terminal.")
@click.option("-c", "--container", metavar="NAME", default="", help="[default: the first]")
@user_option
@workdir_option
@env_option
@options.namespace_option
@click.argument("pod", metavar="CONTAINER | POD | KIND/NAME", shell_complete=complete.pods)
@click.argument("argv", metavar="-- PROGRAM [ARGUMENT...]", nargs=-1, type=click.UNPROCESSED)
def exec_(
    stdin: bool,
    tty: bool,
    container: str,
    user: str,
    workdir: str,
    env: tuple[str, ...],
    namespace: str,
    pod: str,
    argv: tuple[str, ...],
) -> None:
    """Run a program in a container, and exit with its exit code."""
    if argv[:1] == ("--",):
        argv = argv[1:]
    if not argv:
        raise Failure("specify a program to run", f"edgek exec {pod} -- PROGRAM")
    tty = tty and has_terminal()
    client = Client()
    name = pod_arguments.running(client, namespace, pod)
    program = Program(argv, stdin=stdin, tty=tty, user=user, workdir=workdir, env=env)
    code = run_program(client, namespace, name, container, program)
    if not stdin and _has_unread_input():  # By now, a pipe's writer has had time to write.
        sys.stderr.write(f"edgek: standard input was not passed to {argv[0]}; add -i to pass it\n")
    sys.exit(code)


def run_program(client: Client, namespace: str, pod: str, container: str, program: Program) -> int:
    """Run a program on this process's streams, and return its exit code. Raises Failure."""
    socket = open_in(client, namespace, pod, container, "exec", program.query())
    if values := variables(program.env):
        entries = b"\0".join(os.fsencode(f"{name}={value}") for name, value in values.items())
        socket.post(bytes([VARIABLES]) + entries)
    code = pump(socket, stdin=program.stdin, tty=program.tty)
    if code - 128 in _CRASHES:  # A program that crashes prints no message itself.
        name = signal.Signals(code - 128).name
        sys.stderr.write(f"edgek: {program.argv[0]} was ended by {name} (exit code {code})\n")
    return code


def _has_unread_input() -> bool:
    """Return whether standard input is a file or a pipe with data in it."""
    import fcntl
    import termios

    try:
        status = os.fstat(0)
        if stat.S_ISREG(status.st_mode):  # One that is partly read belongs to the calling script.
            return status.st_size > 0 and os.lseek(0, 0, os.SEEK_CUR) == 0
        return stat.S_ISFIFO(status.st_mode) and any(fcntl.ioctl(0, termios.FIONREAD, bytes(4)))
    except OSError:
        return False


def has_terminal() -> bool:
    if sys.stdin.isatty():
        return True
    sys.stderr.write("edgek: standard input is not a terminal; continuing without one\n")
    return False


def open_in(
    client: Client,
    namespace: str,
    pod: str,
    container: str,
    what: str,
    query: list[tuple[str, str]],
) -> WebSocket:
    """Open an exec or attach session (`what`). An empty `container` means the default one."""
    path = kinds.find("pods").path(namespace, pod, what)

    def ask(name: str) -> WebSocket:
        params = [*query, ("container", name)] if name else query
        return open_socket(client, f"{path}?{urlencode(params)}")

    return pod_arguments.or_first(client, namespace, pod, container, ask)


def write_output(messages: list[bytes]) -> int | None:
    """Write the program's output in `messages`. Return the exit code if it is among them."""
    code = None
    for message in messages:
        channel, data = message[0] if message else -1, message[1:]
        if channel in (STDOUT, STDERR):
            stream = sys.stdout if channel == STDOUT else sys.stderr
            stream.buffer.write(data)
            stream.buffer.flush()
        elif channel == ERROR and data:
            code = exit_code(json.loads(data))
    return code


def pump(socket: WebSocket, *, stdin: bool, tty: bool) -> int:
    """Copy input and output until the program ends, and return its exit code."""
    with raw_terminal(tty and stdin), resizes(tty) as resized:
        return _copy(socket, stdin=stdin, resized=resized)


def _copy(socket: WebSocket, *, stdin: bool, resized: int) -> int:
    code = write_output(socket.feed(socket.ahead))
    source = sys.stdin.fileno() if stdin else -1
    if resized >= 0:
        _send_size(socket)
    while code is None:
        # Read more input only after the last piece was sent: the program may write first.
        inputs = [fd for fd in (resized, -1 if socket.has_unsent else source) if fd >= 0]
        outputs = [socket.raw] if socket.has_unsent else []
        readable, writable, _ = select.select([socket.raw, *inputs], outputs, [])
        if writable:
            socket.flush()
        if resized in readable:
            os.read(resized, READ_BYTES)
            _send_size(socket)
        if source in readable and not _send_stdin(socket):
            source = -1
        if socket.raw in readable:
            code = write_output(socket.receive())
            if code is None and socket.closed:
                raise Failure("the agent ended the session without a result", reason="Disconnected")
    return code


def _send_stdin(socket: WebSocket) -> bool:
    """Send one piece of standard input. At its end, close the channel and return False."""
    data = os.read(sys.stdin.fileno(), READ_BYTES)
    if data:
        socket.post(bytes([STDIN]) + data)
        return True
    socket.post(bytes([CLOSE, STDIN]))
    return False


def _send_size(socket: WebSocket) -> None:
    """The terminal's own size counts, because COLUMNS and LINES do not follow a resize."""
    size = os.get_terminal_size(0) if os.isatty(0) else (0, 0)
    width, height = size if all(size) else shutil.get_terminal_size()
    socket.post(bytes([RESIZE]) + json.dumps({"Width": width, "Height": height}).encode())


@contextmanager
def raw_terminal(wanted: bool) -> Iterator[None]:
    """Put the terminal in raw mode, and always restore it."""
    if not wanted:
        yield
        return
    import termios
    import tty

    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    try:
        tty.setraw(descriptor, termios.TCSANOW)  # The default would drop what was typed ahead.
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


@contextmanager
def resizes(wanted: bool) -> Iterator[int]:
    """A descriptor that can be read when the terminal's size changed; -1 when not wanted."""
    if not wanted:
        yield -1
        return
    read, write = os.pipe()
    os.set_blocking(write, False)
    before_fd = signal.set_wakeup_fd(write, warn_on_full_buffer=False)
    before = signal.signal(signal.SIGWINCH, lambda _signal, _frame: None)
    try:
        yield read
    finally:
        signal.signal(signal.SIGWINCH, before)
        signal.set_wakeup_fd(before_fd)
        os.close(read)
        os.close(write)
