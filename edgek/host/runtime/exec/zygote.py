"""The helper process that starts programs for the agent, whose unit may not enter namespaces.

The helper reads requests from a SOCK_SEQPACKET socket and exits when that socket closes. For each
request it forks a supervisor, which runs one program through nsenter(1) and reports how it ended.

A request is a packet of five descriptors: a reply socket, a memfd with the marshalled request (see
`main`), and the program's stdin, stdout and stderr. The supervisor answers STARTED and then EXITED,
or FAILED. When the agent closes the reply socket, or dies, the supervisor kills the program,
unless the request says otherwise.

The helper lives as long as the agent. It imports `posix`, `_signal` and `_socket` because `os`,
`signal` and `socket` would cost a megabyte more.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _socket
import ctypes
import marshal
import posix
import select
import struct
import sys

from edgek import syscalls

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

REPLY = struct.Struct("<Bi")  # The kind and its value. A message may follow.
STARTED, EXITED, FAILED = 1, 2, 3  # Their values are a pid, an exit code or -signal, and an errno.
MESSAGE_BYTES_MAX = 2048
START_TIMEOUT_S = 30  # A runtime needs milliseconds, unless the host is overloaded.
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
ESRCH, EIO = 3, 5
_QUIET_S = 0.5  # A program that has been silent for this long may be waiting for input.
_END_OF_INPUT = b"\x15\x04"  # Ctrl-U, so that no shell runs a half-typed line, and Ctrl-D
_PR_SET_CHILD_SUBREAPER = 36
_MSG_CMSG_CLOEXEC = 0x40000000
_NSENTER_OPTIONS = {"user": "--user", "net": "--net", "mnt": "--mount"}


def main() -> None:
    """Serve the socket whose descriptor is the first argument. A request has these keys:

    pid, namespaces  the process whose namespaces to enter, and which of "user", "net" and "mnt"
    argv, env        the program of the host to run there
    process          if the program is an OCI runtime's `exec --detach`: the JSON to offer as
                     descriptor 3. Descriptor 4 takes its log. The process that it leaves behind is
                     supervised in its place.
    oom_score_adj    the container's, which the process is to inherit
    pid_file         where the runtime writes that process's pid
    console_socket   where the runtime sends that process's terminal, if it has one
    detach           whether the program goes on when the reply socket is closed
    keep_running     likewise, for a program with streams, which the supervisor then takes over
    """
    control = _socket.socket(fileno=int(sys.argv[1]))
    control.setblocking(True)
    posix.set_inheritable(control.fileno(), False)
    posix.putenv("PATH", PATH)
    posix.umask(0o022)
    _signal.signal(_signal.SIGCHLD, _signal.SIG_IGN)  # The kernel reaps the supervisors.
    prctl = ctypes.CDLL(None).prctl
    while fds := _receive_fds(control):
        try:
            is_supervisor = posix.fork() == 0
        except OSError:
            is_supervisor = False  # Only this request fails: its reply socket is closed below.
        if is_supervisor:
            try:
                control.close()
                # Only a subreaper learns the exit code of a detached process, and Python has no
                # call for it. In the foreground, runc would wait for all background jobs too.
                prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
                _supervise(_socket.socket(fileno=fds[0]), fds[1], fds[2:])
            finally:
                posix._exit(0)
        for fd in fds:
            posix.close(fd)


def _supervise(reply: _socket.socket, request_fd: int, stdio: list[int]) -> None:
    _signal.signal(_signal.SIGCHLD, _signal.SIG_DFL)
    # When the agent dies, systemd stops this unit. The program must still be killed then.
    _signal.pthread_sigmask(_signal.SIG_BLOCK, [_signal.SIGTERM])
    request = marshal.loads(posix.pread(request_fd, posix.fstat(request_fd).st_size, 0))
    keeps_running = request.get("keep_running")
    try:
        # This comes first, because the runtime gives the pipes to the program's user.
        outputs = [_reading_end(fd) for fd in stdio[1:] if keeps_running]
        if "process" in request:
            pid, terminal = _spawn_detached(request, stdio)
        else:
            pid, terminal = _spawn(request, stdio), []
    except OSError as error:
        message = (error.strerror or "") + (f": {error.filename}" if error.filename else "")
        reply.send(REPLY.pack(FAILED, error.errno or EIO) + message.encode()[-MESSAGE_BYTES_MAX:])
        return
    session, pidfd = posix.getsid(pid), syscalls.pidfd_open(pid)
    rights = [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, struct.pack("i", fd)) for fd in terminal]
    try:
        reply.sendmsg([REPLY.pack(STARTED, pid)], rights)
    except OSError:
        kill_sessions(pid, session)  # The request was cancelled while the program started.
    # The terminal stays open here. A hangup would end a shell before its jobs could be killed.
    for fd in stdio:
        posix.close(fd)
    if request.get("detach"):
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, [_signal.SIGTERM])
    elif reply.fileno() in select.select([pidfd, reply.fileno()], [], [])[0]:
        if keeps_running:
            _drain(pidfd, terminal or outputs)
        else:
            kill_sessions(pid, session)
    reply.send(REPLY.pack(EXITED, _wait(pid)))


def _reading_end(pipe: int) -> int:
    """Open another reading end of a pipe, so that its writer gets no SIGPIPE."""
    return posix.open(f"/proc/self/fd/{pipe}", posix.O_RDONLY | posix.O_NONBLOCK)


def _drain(pidfd: int, outputs: list[int]) -> None:
    """Discard a program's output until it exits, and end the input of its terminal."""
    reader = None
    for fd in outputs:
        posix.set_blocking(fd, False)
    while True:
        ready = select.select([pidfd, *outputs], [], [], _QUIET_S)[0]
        if pidfd in ready:
            return
        for fd in tuple(outputs):
            try:
                if not ready and posix.isatty(fd):
                    reader = _end_input(fd, reader)
                elif fd in ready and not posix.read(fd, 1 << 16):
                    outputs.remove(fd)
            except BlockingIOError:
                continue
            except OSError:  # No process has the terminal open any more.
                outputs.remove(fd)


def _end_input(terminal: int, last_reader: int | None) -> int | None:
    """Type the end of input, since a hangup would also end a program that is at work.

    Return the process group that reads single keys, if any. It gets them only once, because they
    mean something else to an editor."""
    import termios

    local_modes = termios.tcgetattr(terminal)[3]
    reader = None if local_modes & termios.ICANON else posix.tcgetpgrp(terminal)
    if reader is None or reader != last_reader:
        posix.write(terminal, _END_OF_INPUT)
    return reader


def _spawn(request: dict[str, Any], fds: list[int]) -> int:
    """Start the program in a new session, with `fds` as its descriptors 0, 1, 2 and so on."""
    pid, argv = request["pid"], request["argv"]
    try:
        options = [  # The kernel refuses to enter the user namespace that a process is already in.
            _NSENTER_OPTIONS[name]
            for name in request["namespaces"]
            if posix.readlink(f"/proc/{pid}/ns/{name}") != posix.readlink(f"/proc/self/ns/{name}")
        ]
    except FileNotFoundError:
        raise OSError(ESRCH, "the container has exited") from None
    if options:
        argv = ["nsenter", "--preserve-credentials", f"--target={pid}", *options, "--", *argv]
    return syscalls.spawn_in_new_session(argv, {"PATH": PATH, "LC_ALL": "C", **request["env"]}, fds)


def _spawn_detached(request: dict[str, Any], stdio: list[int]) -> tuple[int, list[int]]:
    """Run the OCI runtime. Return the pid of the process it started, and its terminal if any."""
    process, log = syscalls.memfd_create("process"), syscalls.memfd_create("log")
    posix.write(process, request["process"])
    try:  # crun does not set this in an exec.
        with open("/proc/self/oom_score_adj", "wb", buffering=0) as file:
            file.write(request["oom_score_adj"])
    except OSError:
        pass  # Lowering it needs a capability.
    pid_file, console_socket = request["pid_file"], request["console_socket"]
    console = _socket.socket(_socket.AF_UNIX)
    try:
        if console_socket:
            console.bind(console_socket)
            console.listen()
        runtime = _spawn(request, [*stdio, process, log])
        if not select.select([syscalls.pidfd_open(runtime)], [], [], START_TIMEOUT_S)[0]:
            kill_sessions(runtime)
        if code := _wait(runtime):
            message = posix.pread(log, 1 << 16, 0).decode(errors="replace").strip()
            raise OSError(EIO, message or f"{request['argv'][0]} exited with code {code}")
        terminal = []
        if console_socket:
            console.setblocking(False)
            connection, _ = console._accept()  # type: ignore[attr-defined]
            terminal = _receive_fds(_socket.socket(fileno=connection))
        return int(_read(pid_file)), terminal
    finally:
        for path in (pid_file, console_socket):
            if posix.access(path, posix.F_OK):
                posix.unlink(path)


def kill_sessions(*sessions: int) -> None:
    """Kill every process of these sessions, which includes the jobs of an interactive shell."""
    for _ in range(3):  # A process may fork while the list is read.
        members = [int(name) for name in posix.listdir("/proc") if _session(name) in sessions]
        if not members:
            return
        for pid in members:
            try:
                posix.kill(pid, _signal.SIGKILL)
            except OSError:
                continue  # It has exited meanwhile.


def _session(name: str) -> int | None:
    try:
        return posix.getsid(int(name))
    except ValueError, OSError:
        return None


def _wait(pid: int) -> int:
    return posix.waitstatus_to_exitcode(posix.waitpid(pid, 0)[1])


def _read(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read()


def _receive_fds(sock: _socket.socket) -> list[int]:
    """Return the descriptors of the next message, or none if the other end has closed."""
    _, ancillary, _, _ = sock.recvmsg(4096, _socket.CMSG_SPACE(5 * 4), _MSG_CMSG_CLOEXEC)
    return [fd for _, _, data in ancillary for fd in memoryview(data).cast("i")]
