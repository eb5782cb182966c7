"""Keeps the agent running without systemd: `python -m edgek.supervise [--dir D] -- COMMAND...`.

It imports neither trio nor the rest of edgek, and stays under 10 MB. It imitates these settings:

    Restart=always          with exponential backoff, except after EXIT_CONFIG or EXIT_CLONED
    FileDescriptorStoreMax  stored sockets are passed to the next child as LISTEN_FDS
    Type=notify             READY=1 creates `agent.ready` and is passed on to our NOTIFY_SOCKET
    WatchdogSec             a child that stops sending WATCHDOG=1 is aborted and restarted
    KillMode=process        only the child is signalled, so containers keep running

SIGTERM and SIGINT stop the child (SIGKILL after STOP_TIMEOUT_S), and the supervisor exits with its
code. SIGHUP is passed on, and SIGUSR1 restarts the child. If the supervisor is killed, the child
gets SIGTERM, so two agents never run at once.

D (default /run/edgek) holds `agent.pid`, `agent.ready` (both contain the pid) and `agent.status`
(KEY=VALUE lines). Each is replaced atomically. Source: sd_notify(3).
"""

from __future__ import annotations

import os
import select
import signal
import socket
import struct
import sys
import time

TYPE_CHECKING = False
if TYPE_CHECKING:  # typing itself would be a tenth of our memory
    from typing import NoReturn

BACKOFF_FIRST_S = 0.1  # RestartSec=100ms of the unit
BACKOFF_MAX_S = 10.0  # a child that cannot start costs one attempt in ten seconds
HEALTHY_S = 10.0  # a child that lived so long starts over at BACKOFF_FIRST_S
STOP_TIMEOUT_S = 30.0  # then SIGKILL; an agent stops in well under a second
WATCHDOG_S = 120.0  # WatchdogSec= of the unit; `util/tasks/watchdog.py` ends most hangs far sooner
STOPPED_S = 8.0  # A child that a signal has stopped is not slow, and cannot end itself.
ABORT_TIMEOUT_S = 1.0  # TimeoutAbortSec= of the unit: its stack is written, or it never will be
EXIT_CONFIG = 78  # EX_CONFIG of sysexits.h; RestartPreventExitStatus= of the unit
EXIT_CLONED = 79  # the state directory is a copy of one that runs; it as well

FDS_MAX = 64  # sockets kept; FileDescriptorStoreMax= of the unit
FDS_PER_MESSAGE_MAX = 16  # the kernel closes those that do not fit
MESSAGE_BYTES_MAX = 4096  # a longer datagram is cut, as systemd does
MESSAGES_PER_WAKE_MAX = 64  # a child that talks without end does not keep us from our timers

FDS_START = 3  # SD_LISTEN_FDS_START
PR_SET_PDEATHSIG = 1
_HANDLED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1)
_CREDENTIALS = struct.Struct("iII")  # pid, uid, gid: unix(7), SCM_CREDENTIALS


class Supervisor:
    """One child, from the first start to the last exit. `run` returns the exit code."""

    def __init__(self, command: list[str], directory: str) -> None:
        self._command = command
        self._directory = directory
        self._upstream = os.environ.pop("NOTIFY_SOCKET", "")
        for name in ("LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"):
            os.environ.pop(name, None)
        self._notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._notify.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self._notify.bind("")  # an abstract name of the kernel's choosing: no stale file, ever
        self._kept: list[tuple[str, int]] = []  # (name, descriptor), oldest first
        self._signals: list[int] = []
        self._pid = 0  # of the child; 0: none
        self._started_at = 0.0
        self._starts = 0
        self._start_at = 0.0  # when no child runs: when the next one starts
        self._kill_at = 0.0  # 0: nothing is being stopped
        self._alive_until = 0.0  # 0: the child has not asked for a watchdog
        self._backoff_s = BACKOFF_FIRST_S
        self._restart_asked = False
        self._stopping = False
        self._state = "starting"
        self._status = ""
        self._last_exit = ""

    def run(self) -> int:
        """Until the child is stopped on purpose; returns its exit code (128 + signal)."""
        wake_r, wake_w = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake_w, warn_on_full_buffer=False)
        for number in _HANDLED:
            signal.signal(number, lambda got, _frame: self._signals.append(got))
        signal.signal(signal.SIGCHLD, lambda _got, _frame: None)  # only to wake us
        poll = select.poll()
        poll.register(wake_r, select.POLLIN)
        poll.register(self._notify, select.POLLIN)
        code: int | None = None
        while code is None:
            timeout_s = self._timeout_s(time.monotonic())
            ready = poll.poll(None if timeout_s is None else timeout_s * 1000 + 1)
            if any(fd == wake_r for fd, _ in ready):
                os.read(wake_r, 4096)
            # What a child said before it died still counts: messages before exits.
            self._receive()
            while self._signals:
                self._on_signal(self._signals.pop(0))
            code = self._reap()
            if code is None:
                code = self._tick(time.monotonic())
        self._remove("agent.ready", "agent.pid")
        self._write_status()
        return code

    # --- timers ------------------------------------------------------------------------------

    def _timeout_s(self, now: float) -> float | None:
        deadlines = [at for at in (self._kill_at, self._alive_until) if at]
        if not self._pid:
            deadlines.append(self._start_at)
        return max(0.0, min(deadlines) - now) if deadlines else None

    def _tick(self, now: float) -> int | None:
        if not self._pid:
            if self._stopping:
                return 0
            if now >= self._start_at:
                self._start(now)
        elif self._kill_at and now >= self._kill_at:
            say(f"{self._pid} did not stop in time: killed")
            self._kill_at = self._alive_until = 0.0
            os.kill(self._pid, signal.SIGKILL)
        elif self._alive_until and now >= self._alive_until:
            say(f"{self._pid} did not respond in time: aborted")
            self._alive_until = 0.0
            os.kill(self._pid, signal.SIGABRT)  # it writes its stack to the log
            os.kill(self._pid, signal.SIGCONT)  # a process that was stopped hears nothing else
            self._kill_at = now + ABORT_TIMEOUT_S
        return None

    # --- the child ---------------------------------------------------------------------------

    def _start(self, now: float) -> None:
        self._starts += 1
        self._started_at = now
        self._kill_at = self._alive_until = 0.0
        self._restart_asked = False
        parent = os.getpid()
        # The child has our handlers at first, and they would swallow a signal that is meant for it.
        signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED)
        pid = os.fork()
        if pid == 0:
            self._exec(parent)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _HANDLED)
        self._pid = pid
        self._write("agent.pid", f"{pid}\n")
        self._enter("starting")

    def _exec(self, parent: int) -> NoReturn:
        """In the forked child: become the command, or exit 127 with its reason on stderr."""
        try:
            import ctypes  # here, after the fork: the supervisor stays small without it

            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
            if os.getppid() != parent:
                os._exit(1)  # the supervisor died meanwhile
            signal.set_wakeup_fd(-1)
            for number in (*_HANDLED, signal.SIGPIPE, signal.SIGXFSZ):  # handled or ignored here
                signal.signal(number, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _HANDLED)
            # Ctrl-C goes to the supervisor alone. Not a session of its own: the kernel weighs
            # sessions against each other, and who started us may have given ours more weight.
            os.setpgid(0, 0)
            os.environ["NOTIFY_SOCKET"] = "@" + self._notify.getsockname()[1:].decode()
            os.environ["WATCHDOG_USEC"] = str(int(WATCHDOG_S * 1e6))
            os.environ["WATCHDOG_PID"] = str(os.getpid())
            self._pass_kept()
            os.execvp(self._command[0], self._command)
        except BaseException as error:  # The forked child must never return to the caller.
            say(f"start {self._command[0]}: {error}")
        os._exit(127)

    def _pass_kept(self) -> None:
        if not self._kept:
            return
        above = FDS_START + len(self._kept)
        # First out of the way of the numbers they go to, then into place (dup2: inheritable).
        import fcntl

        moved = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, above) for _, fd in self._kept]
        for index, fd in enumerate(moved):
            os.dup2(fd, FDS_START + index)
        os.environ["LISTEN_FDS"] = str(len(moved))
        os.environ["LISTEN_FDNAMES"] = ":".join(name for name, _ in self._kept)
        os.environ["LISTEN_PID"] = str(os.getpid())

    def _reap(self) -> int | None:
        """Collects dead children (as PID 1 also strangers). The exit code once it is the end."""
        while True:
            try:
                pid, wait_status = os.waitpid(-1, os.WNOHANG | os.WUNTRACED)
            except ChildProcessError:
                return None
            if pid == 0:
                return None
            if pid == self._pid and os.WIFSTOPPED(wait_status):
                self._alive_until = min(self._alive_until, time.monotonic() + STOPPED_S)
            elif pid == self._pid:
                return self._on_exit(wait_status, time.monotonic())

    def _on_exit(self, wait_status: int, now: float) -> int | None:
        self._receive()
        code = os.waitstatus_to_exitcode(wait_status)
        self._last_exit = f"signal {-code}" if code < 0 else f"code {code}"
        pid, self._pid = self._pid, 0
        self._kill_at = self._alive_until = 0.0
        self._remove("agent.ready", "agent.pid")
        if self._stopping or code in (EXIT_CONFIG, EXIT_CLONED):
            say(f"{pid} ended: {self._last_exit}")
            self._enter("stopped")
            return 128 - code if code < 0 else code
        if now - self._started_at >= HEALTHY_S:
            self._backoff_s = BACKOFF_FIRST_S
        delay_s = 0.0 if self._restart_asked else self._backoff_s
        if not self._restart_asked:
            self._backoff_s = min(self._backoff_s * 2, BACKOFF_MAX_S)
        say(f"{pid} ended: {self._last_exit}; starts again in {delay_s:.1f} s")
        self._start_at = now + delay_s
        self._enter("backoff")
        return None

    def _on_signal(self, number: int) -> None:
        now = time.monotonic()
        if number == signal.SIGHUP:
            if self._pid:
                os.kill(self._pid, signal.SIGHUP)
            return
        if number == signal.SIGUSR1:
            self._restart_asked = True
            self._start_at = now
        else:
            self._stopping = True
            self._notify_upstream("STOPPING=1")
        if self._pid:
            self._alive_until = 0.0
            self._kill_at = self._kill_at or now + STOP_TIMEOUT_S
            self._enter("stopping")
            os.kill(self._pid, signal.SIGTERM)

    # --- what the child says -----------------------------------------------------------------

    def _receive(self) -> None:
        room = socket.CMSG_SPACE(FDS_PER_MESSAGE_MAX * 4) + socket.CMSG_SPACE(_CREDENTIALS.size)
        for _ in range(MESSAGES_PER_WAKE_MAX):
            try:
                data, ancillary, _, _ = self._notify.recvmsg(MESSAGE_BYTES_MAX, room)
            except BlockingIOError:
                return
            sender, fds = 0, []
            for _, kind, payload in ancillary:
                if kind == socket.SCM_CREDENTIALS:
                    sender = _CREDENTIALS.unpack(payload)[0]
                elif kind == socket.SCM_RIGHTS:
                    fds = [fd for (fd,) in struct.iter_unpack("i", payload[: len(payload) & ~3])]
            if sender == self._pid:  # NotifyAccess=main
                self._on_message(data.decode(errors="replace").split("\n"), fds)
            else:
                close_all(fds)

    def _on_message(self, lines: list[str], fds: list[int]) -> None:
        said = dict(line.split("=", 1) for line in lines if "=" in line)
        name = said.get("FDNAME", "stored").replace(":", "_")
        if said.get("FDSTOREREMOVE") == "1":
            close_all([fd for kept, fd in self._kept if kept == name])
            self._kept = [(kept, fd) for kept, fd in self._kept if kept != name]
        if said.get("FDSTORE") == "1":
            self._keep(name, fds)
        else:
            close_all(fds)
        if said.get("WATCHDOG") == "1" and not self._kill_at:
            self._alive_until = time.monotonic() + WATCHDOG_S
        if "STATUS" in said:
            self._status = said["STATUS"]
            self._write_status()
        if said.get("READY") == "1" and self._state == "starting":
            self._backoff_s = BACKOFF_FIRST_S  # it can start: what ends it now is an accident
            self._write("agent.ready", f"{self._pid}\n")
            self._enter("ready")
        self._notify_upstream(*(f"{k}={said[k]}" for k in ("READY", "STATUS") if k in said))

    def _keep(self, name: str, fds: list[int]) -> None:
        have = {os.fstat(fd).st_ino for _, fd in self._kept}  # one inode a socket
        for fd in fds:
            if os.fstat(fd).st_ino in have:
                os.close(fd)
            elif len(self._kept) >= FDS_MAX:
                say(f"{name} is not kept: {FDS_MAX} sockets are kept already")
                os.close(fd)
            else:
                self._kept.append((name, fd))

    def _notify_upstream(self, *lines: str) -> None:
        if not (self._upstream and lines):
            return
        address = self._upstream
        address = "\0" + address[1:] if address.startswith("@") else address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
                sock.sendto("\n".join(lines).encode(), address)
        except OSError as error:
            say(f"notify {self._upstream}: {error}")

    # --- files -------------------------------------------------------------------------------

    def _enter(self, state: str) -> None:
        self._state = state
        self._write_status()

    def _write_status(self) -> None:
        facts = {
            "state": self._state,
            "pid": self._pid,
            "supervisor": os.getpid(),
            "starts": self._starts,
            "last_exit": self._last_exit,
            "status": self._status,
        }
        self._write("agent.status", "".join(f"{k}={v}\n" for k, v in facts.items()))

    def _write(self, name: str, text: str) -> None:
        path = os.path.join(self._directory, name)
        try:
            with open(f"{path}.new", "w", encoding="utf-8") as file:
                file.write(text)
            os.replace(f"{path}.new", path)
        except OSError as error:
            say(f"write {path}: {error}")  # the child matters more than the file about it

    def _remove(self, *names: str) -> None:
        for name in names:
            try:
                os.unlink(os.path.join(self._directory, name))
            except FileNotFoundError:
                pass
            except OSError as error:
                say(f"remove {name}: {error}")


def close_all(fds: list[int]) -> None:
    for fd in fds:
        os.close(fd)


def say(text: str) -> None:
    """One line on stderr; a closed stderr is no reason to die."""
    try:
        os.write(2, f"edgek.supervise: {text}\n".encode())
    except OSError:
        return


def main(argv: list[str]) -> int:
    """Exit code 2 for a wrong command line, else the child's."""
    directory, rest = "/run/edgek", argv
    if rest[:1] == ["--dir"] and len(rest) > 1:
        directory, rest = rest[1], rest[2:]
    if rest[:1] != ["--"] or len(rest) < 2:
        say("usage: python -m edgek.supervise [--dir DIRECTORY] -- COMMAND [ARGUMENT…]")
        return 2
    try:
        os.makedirs(directory, exist_ok=True)
    except OSError as error:
        say(f"make directory: {error}")
        return 2
    return Supervisor(rest[1:], directory).run()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
