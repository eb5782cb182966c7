"""Writes HAProxy's files, and starts, reloads and stops its process.

RUN_DIR/ingress holds private keys, so it is on tmpfs and only the agent's user can read it. HAProxy
outlives the agent. Under systemd, `edgek-ingress.path` starts it when a configuration appears;
otherwise the agent starts it without capabilities.

HAProxy checks a new configuration before it replaces the old one. The files always change first, so
a proxy that restarts also has what was sent through the runtime API. The master ignores SIGUSR2
while it starts, so its socket is queried before the signal. From HAProxy 3.1, the master answers
again before the new worker has loaded, so only that worker's own answer confirms a reload.
Sources: HAProxy management guide §4, proc(5).
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import select
import shutil
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import trio

from edgek import syscalls
from edgek.errors import Unavailable
from edgek.network.ingress.text import ADMIN, ENDPOINTS
from edgek.util import atomic
from edgek.util.inotify import IN_CLOSE_WRITE, IN_MOVED_TO, Inotify

if TYPE_CHECKING:
    from edgek.network.ingress.haproxy import Files
    from edgek.network.ingress.updates import Command

log = logging.getLogger(__name__)

CONFIG, PID, MASTER = "haproxy.cfg", "haproxy.pid", "master.sock"
RUNNING = "running.cfg"  # the last configuration that the proxy is known to have taken
# A worker's number, and the configuration that it started with. The file is absent during a change,
# so that one that was interrupted is followed by a reload.
LOADED = "loaded"
RELOADED = "reloaded.pid"  # the master's number once more: a reload removes PID for a moment
PROGRAMS = ("/usr/sbin", "/usr/local/sbin", "/usr/bin")
START_S = 20.0  # to start, or to take a new configuration; a busy board takes a second
# Without Ingresses nobody has a claim to a connection: a WebSocket would keep it for days.
STOP_S = 5.0
ASK_AGAIN_S = 0.05  # its socket is closed for a moment while it starts anew
CHECK_S = 20.0
# A reload leaves the old worker running until its last connection ends, which for a WebSocket can
# take days. Together they may keep half of the MemoryMax of edgek-ingress.service.
OLD_WORKERS_BYTES_MAX = 128 << 20
ASK_S = 1.0  # for a worker to answer
STDERR_CHARS_MAX = 300
# The agent's capability is inherited by what it starts; the proxy needs none.
_WITHOUT_RIGHTS = ("setpriv", "--inh-caps=-all", "--ambient-caps=-all", "--no-new-privs")


class Missing(Unavailable):
    """HAProxy is not installed."""


class ConfigRefused(Unavailable):
    """HAProxy finds a fault in a configuration."""


class _Reloads(NamedTuple):
    total: int
    failed: int  # since the last one that succeeded


def program() -> str | None:
    return shutil.which("haproxy", path=os.pathsep.join(PROGRAMS))


def _program() -> str:
    if found := program():
        return found
    raise Missing(
        "serve Ingresses: HAProxy is not installed on this host", hint="apt-get install haproxy"
    )


class Proxy:
    """`spawn`: start it ourselves, for want of systemd."""

    def __init__(self, directory: Path, *, spawn: bool) -> None:
        self.directory = directory
        self._spawn = spawn

    def configured(self) -> bool:
        return (self.directory / CONFIG).exists()

    async def apply(self, files: Files) -> None:
        """Run HAProxy with this configuration. Raises Missing if it is not installed, ConfigRefused
        if it rejects the configuration, and Unavailable if it does not start; a running proxy then
        keeps the old one."""
        haproxy = _program()
        worker, _, loaded = _text(self.directory / LOADED).partition("\n")
        running = _text(self.directory / RUNNING)
        if loaded and running == files.config and await self.pid() is not None:
            return
        await self.check(files)
        (self.directory / LOADED).unlink(missing_ok=True)
        os.replace(self.directory / f"{CONFIG}.new", self.directory / CONFIG)
        pid = await self.pid()  # systemd may have started it anew meanwhile
        if pid is None or not await self._update(worker, loaded, running, files.config):
            await (self._start(haproxy) if pid is None else self._reload(pid))
            worker, loaded = await self._worker(), files.config
        write_private(self.directory / RUNNING, files.config)
        write_private(self.directory / LOADED, f"{worker}\n{loaded}")
        self._clean(files)

    async def check(self, files: Files) -> None:
        """Raises ConfigRefused if HAProxy would not take this configuration."""
        self._write(files)
        wanted = self.directory / f"{CONFIG}.new"
        await _run([_program(), "-c", "-f", str(wanted)], "check the configuration", ConfigRefused)

    async def stop(self) -> None:
        """It answers what it has begun, for a moment, and ends. Nothing is left of its files."""
        pid = await self.pid()
        (self.directory / CONFIG).unlink(missing_ok=True)  # first: systemd would start it again
        if pid is not None:
            await self._reloads(pid)
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGUSR1)
                with trio.move_on_after(STOP_S):
                    await _wait_ended(pid)
                os.kill(pid, signal.SIGTERM)
        shutil.rmtree(self.directory, ignore_errors=True)

    async def pid(self) -> int | None:
        """Of the master, if it runs: also while it executes itself anew, as it does after its
        start and twice in each reload."""
        path = self.directory / PID
        with trio.move_on_after(START_S):
            # One that starts has made the file, and has yet to write its number.
            while not self._master() and path.exists() and not _text(path):  # noqa: ASYNC110
                await trio.sleep(ASK_AGAIN_S)
        return self._master()

    async def wait_ended(self) -> None:
        """Until the master is gone; at once if there is none."""
        pid = await self.pid()
        if pid is not None:
            await _wait_ended(pid)

    async def table(self, name: str) -> str:
        """Return the entries of a stick table, or "" if the proxy has no such table. Raises
        Unavailable if it does not answer, as during a reload."""
        if f"\nbackend {name}\n" not in _text(self.directory / RUNNING):
            return ""
        answer = await _ask(self.directory / MASTER, f"@1 show table {name}\n".encode())
        if not answer.startswith(b"# table:"):
            raise Unavailable("read the proxy's counters: HAProxy does not answer")
        return answer.decode(errors="replace")

    async def set_endpoints(self, lines: list[str]) -> bool:
        """Replace the newest worker's map, if it has one. Return False if that failed."""
        from edgek.network.ingress.updates import replace_map

        path = str(self.directory / ENDPOINTS)
        if path not in _text(self.directory / RUNNING):
            return True
        return await self._send(ADMIN, "", replace_map(path, lines))

    # --- files -------------------------------------------------------------------------------

    def _write(self, files: Files) -> None:
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name, text in files.others.items():
            if not (self.directory / name).exists():  # Else it is up to date.
                write_private(self.directory / name, text)
        write_private(self.directory / f"{CONFIG}.new", files.config)

    def _clean(self, files: Files) -> None:
        """What only older configurations name: the running workers have read it."""
        from edgek.network.ingress.updates import FILE

        for path in self.directory.iterdir():
            if FILE.fullmatch(path.name) and path.name not in files.others:
                path.unlink()

    # --- the process -------------------------------------------------------------------------

    def _master(self) -> int | None:
        numbers = (_text(self.directory / name).strip() for name in (PID, RELOADED))
        return next((int(n) for n in numbers if n.isdigit() and self._is_master(int(n))), None)

    def _is_master(self, pid: int) -> bool:
        """Numbers are used again. In the middle of an execve a process has a name, but no
        arguments."""
        if command := _text(Path(f"/proc/{pid}/cmdline")):
            return str(self.directory / CONFIG) in command.split("\0")
        return _text(Path(f"/proc/{pid}/comm")) == "haproxy\n" and not _has_ended(pid)

    async def _worker(self) -> str:
        """Return the number of the worker that takes new connections; "" if there is none."""
        listed = b""
        if (pid := await self.pid()) is not None and await self._reloads(pid):
            with trio.move_on_after(START_S):
                listed = await _ask(self.directory / MASTER, b"show proc\n")
        found = _WORKER.search(listed.partition(b"# old workers")[0])
        return found[1].decode() if found else ""

    async def _update(self, worker: str, loaded: str, running: str, wanted: str) -> bool:
        """Change the worker through the runtime API. Return False if a reload has to do it."""
        from edgek.network.ingress import updates  # A host without routes does without it.

        folder = self.directory
        commands = updates.commands(
            loaded, running, wanted, str(folder), lambda name: _text(folder / name)
        )
        if not commands or not worker or worker != await self._worker():
            return False
        return await self._send(MASTER, f"@!{worker} ", commands)

    async def _send(self, socket: str, to: str, commands: Iterable[Command]) -> bool:
        from edgek.network.ingress import updates

        version = ""
        with trio.move_on_after(START_S):
            for command in commands:
                line = command.line.replace(updates.VERSION, f"@{version}")
                payload = f" <<\n{command.payload}" if command.payload else ""
                said = await _ask(self.directory / socket, f"{to}{line}{payload}\n".encode())
                answer = said.decode(errors="replace").strip()
                done = re.fullmatch(command.success, answer, re.DOTALL)
                if not said or not done:  # Even silent success is an empty line.
                    log.warning("ingress.update_failed command=%r", line)  # Answers can quote keys.
                    return False
                version = done[1] if done.lastindex else version
            return True
        return False

    async def _start(self, haproxy: str) -> None:
        config, pid_file = self.directory / CONFIG, self.directory / PID
        if self._spawn:
            argv = [*_WITHOUT_RIGHTS, haproxy, "-W", "-D", "-f", str(config), "-p", str(pid_file)]
            await _run([*argv, "-S", str(self.directory / MASTER)], "start the proxy")
        with Inotify() as inotify, trio.move_on_after(START_S):
            inotify.add(self.directory, IN_CLOSE_WRITE | IN_MOVED_TO)
            while await self.pid() is None:
                await inotify.events()
            return
        raise Unavailable(
            "start the proxy: HAProxy did not start in time",
            hint="see `systemctl status edgek-ingress.service`; another program may be using "
            "http_port or https_port (edgek agent --help)",
        )

    async def _reload(self, pid: int) -> None:
        write_private(self.directory / RELOADED, f"{pid}\n")
        before = await self._reloads(pid)
        await self._bound_old_workers()
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGUSR2)
        with trio.move_on_after(START_S):
            while before is not None:
                now = await self._reloads(pid)
                if now is None or now.failed > before.failed:
                    break
                if now.total > before.total and not now.failed and await self._worker_answers():
                    return
                await trio.sleep(ASK_AGAIN_S)
        raise Unavailable("reload the proxy: HAProxy did not load the new configuration")

    async def _worker_answers(self) -> bool:
        """Whether the worker of the last reload has loaded its configuration."""
        listed = await _ask(self.directory / MASTER, b"show proc\n")
        found = _WORKER.search(listed.partition(b"# old workers")[0])
        if found is None or int(found[2]):
            return False
        said = b""
        with trio.move_on_after(ASK_S):
            said = await _ask(self.directory / MASTER, b"@!%s show info\n" % found[1])
        return b"\nPid: %s\n" % found[1] in said

    async def _bound_old_workers(self) -> None:
        """End old workers while they exceed their memory: first those with the fewest requests in
        progress, of those the oldest, and never the last."""
        listed = b""
        with trio.move_on_after(START_S):
            listed = await _ask(self.directory / MASTER, b"show proc\n")
        workers = sorted(_WORKER.findall(listed), key=lambda worker: int(worker[1]))
        old = workers[1:]  # After a failed reload, 3.1 lists even the one that serves as old.
        sizes = {int(pid): _memory_bytes(int(pid)) for pid, _ in old}
        if sum(sizes.values()) <= OLD_WORKERS_BYTES_MAX:
            return
        ranked = [(await self._requests(int(pid)), -int(age), int(pid)) for pid, age in old]
        for requests, _, pid in sorted(ranked)[:-1]:
            if sum(sizes.values()) <= OLD_WORKERS_BYTES_MAX:
                return
            log.warning("ingress.old_worker_ended requests=%d bytes=%d", requests, sizes.pop(pid))
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    async def _requests(self, worker: int) -> int:
        """How many requests and tunnels it has in progress; 0 if it does not answer."""
        listed = b""
        with trio.move_on_after(ASK_S):
            listed = await _ask(self.directory / MASTER, b"@!%d show sess\n" % worker)
        return listed.count(b" fe=ingress ")

    async def _reloads(self, pid: int) -> _Reloads | None:
        """Return the master's counts, or None if it has ended."""
        with trio.move_on_after(START_S):
            while not _has_ended(pid):
                said = _RELOADS.search(await _ask(self.directory / MASTER, b"show proc\n"))
                if said is not None:
                    return _Reloads(int(said[1]), int(said[2]))
                await trio.sleep(ASK_AGAIN_S)
        return None


_RELOADS = re.compile(rb"master +(\d+) \[failed: (\d+)\]")
_WORKER = re.compile(rb"^(\d+) +worker +(\d+)", re.MULTILINE)  # its pid, and the reloads since
DEFAULT_PEM = "usual.pem"


def write_private(path: Path, text: str) -> None:
    atomic.write(path, text.encode(), synced=False)  # The proxy's folder is in run_dir.


def _text(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _memory_bytes(pid: int) -> int:
    """Without the program and its libraries, which all workers share; 0 if it has ended."""
    found = re.findall(r"(?:RssAnon|VmSwap):\s+(\d+) kB", _text(Path(f"/proc/{pid}/status")))
    return 1024 * sum(map(int, found))


async def _wait_ended(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        fd = syscalls.pidfd_open(pid)
        try:
            await trio.lowlevel.wait_readable(fd)
        finally:
            os.close(fd)


def _has_ended(pid: int) -> bool:
    try:
        fd = syscalls.pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        return bool(select.select([fd], [], [], 0)[0])
    finally:
        os.close(fd)


async def _ask(path: Path, question: bytes) -> bytes:
    """What it answers; b"" if nobody does."""
    answer = b""
    with contextlib.suppress(OSError, trio.BrokenResourceError):
        async with await trio.open_unix_socket(path) as stream:
            await stream.send_all(question)
            await stream.send_eof()
            async for chunk in stream:
                answer += chunk
    return answer


async def _run(argv: list[str], what: str, error: type[Unavailable] = Unavailable) -> None:
    """Run a command. Raises `error` with its first alert; Unavailable if it is killed or slow."""
    with trio.move_on_after(CHECK_S) as patience:
        done = await trio.run_process(
            argv, stdin=subprocess.DEVNULL, capture_stderr=True, check=False
        )
    if patience.cancelled_caught:
        raise Unavailable(f"{what}: it took longer than {CHECK_S:.0f} s")
    if done.returncode:
        text = done.stderr.decode(errors="replace")
        alert = re.search(r"^\[ALERT\] +\(\d+\) : (.*\n(?:[^[].*\n)*)", text, re.MULTILINE)
        message = " ".join((alert[1] if alert else text).split())[-STDERR_CHARS_MAX:]
        message = message or f"it ended with status {done.returncode}"
        raise (error if done.returncode > 0 else Unavailable)(f"{what}: {message}")
