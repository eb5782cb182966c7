"""Starts Podman's API service on demand, on hosts where no systemd user manager does.

This imitates socket activation (sd_listen_fds(3)). The agent listens on the socket, and starts
`podman system service` when a connection arrives. The service exits when it is idle, which frees 30
to 50 MB. Callers wait in the backlog while it starts. If it crashes, it is restarted after growing
pauses, during which callers are disconnected instead of timing out. Containers and conmon run in
their own sessions and outlive both the service and the agent.

The service runs in its own session without capabilities. It needs newuidmap, so the agent must run
without NoNewPrivileges.
"""

from __future__ import annotations

import logging
import os
import shutil
import socket
import subprocess
from pathlib import Path

import trio

from edgek.config import Config
from edgek.errors import RuntimeUnavailable
from edgek.host.runtime.podman import full_disk
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

IDLE_EXIT_S = 10  # as under systemd; longer holds Podman's memory, and shorter costs restarts
# For `/info`, Podman has dpkg search the files of all packages, once for each of its programs.
ENVIRONMENT = {"DPKG_ADMINDIR": "/nonexistent"}
BACKLOG = 64  # calls waiting for the service; the client sends at most podman_calls_max
RESTART_S_MIN = 0.2
RESTART_S_MAX = 30.0
HEALTHY_S = 10.0  # running this long resets the restart pause
STDERR_WAIT_S = 0.2  # how long to keep reading stderr after a crash
STOP_WAIT_S = 2.0  # for the service to finish its calls; after that it exits unattended
STDERR_BYTES_MAX = 4096  # how much of its stderr is kept for the log
_UNPRIVILEGED = ("setpriv", "--inh-caps=-all", "--ambient-caps=-all", "--")
# The shell knows its own pid before it becomes podman: LISTEN_PID must be podman's.
_ACTIVATE = 'LISTEN_PID=$$ LISTEN_FDS=1 exec "$@" 3<&0 0</dev/null'


class PodmanService:
    """Use as a context manager, and call `run`. There is one for each agent."""

    def __init__(self, config: Config) -> None:
        self._path = config.podman_socket
        self._argv = command(config)
        self._socket = _listen(self._path)
        self.starts = 0

    def __enter__(self) -> PodmanService:
        return self

    def __exit__(self, *exc: object) -> None:
        self._socket.close()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start the service whenever a client connects. When cancelled, send it SIGTERM, which lets
        it finish its calls."""
        task_status.started()
        pause_s = 0.0
        while True:
            await trio.lowlevel.wait_readable(self._socket)
            began = trio.current_time()
            try:
                failure = await self._serve()
            except OSError as error:
                failure = f"{self._argv[0]}: {error.strerror}"
            if trio.current_time() - began >= HEALTHY_S:
                pause_s = 0.0
            if failure is None:
                continue
            pause_s = next_backoff_s(pause_s, RESTART_S_MIN, RESTART_S_MAX)
            log.warning("podman.service_died pause_s=%.1f error=%r", pause_s, failure)
            await self._refuse_for(pause_s)

    async def _serve(self) -> str | None:
        """Run the service once. Return None after a clean exit, or else an error message."""
        self.starts += 1
        await trio.to_thread.run_sync(full_disk.skip_trials, self._argv, abandon_on_cancel=True)
        process = await trio.lowlevel.open_process(
            [*_unprivileged(), "sh", "-c", _ACTIVATE, "podman-service", *self._argv],
            stdin=self._socket.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env=os.environ | ENVIRONMENT,
            start_new_session=True,
        )
        log.info("podman.service_started pid=%d", process.pid)
        last = bytearray()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_keep_last, process.stderr, last)
                code = await process.wait()
                # The pipe may hold unread output, and child processes may keep it open.
                wait_s = STDERR_WAIT_S if code else 0.0
                nursery.cancel_scope.deadline = trio.current_time() + wait_s
        finally:
            with trio.CancelScope(shield=True):
                if process.returncode is None:
                    process.terminate()
                    with trio.move_on_after(STOP_WAIT_S):
                        await process.wait()
                if process.stderr is not None:
                    await process.stderr.aclose()
        if code == 0:
            return None
        return f"exit code {code}: {last.decode(errors='replace').strip()[-500:]}"

    async def _refuse_for(self, pause_s: float) -> None:
        """Hang up on callers until the pause is over."""
        with trio.move_on_after(pause_s):
            while True:
                await trio.lowlevel.wait_readable(self._socket)
                try:
                    connection, _ = self._socket.accept()
                except BlockingIOError:
                    continue
                connection.close()


def command(config: Config) -> list[str]:
    """Return the service's command line. It has no address, because it inherits the socket."""
    return [*_podman(config), "system", "service", f"--time={IDLE_EXIT_S}"]


def local_command(config: Config) -> list[str]:
    """Return the beginning of a command line that acts on the service's containers.

    The command outlives the agent, because Podman does not take up what it was killed in."""
    runtime = f"XDG_RUNTIME_DIR={config.podman_socket.parent.parent}"
    scope = ["env", runtime, "systemd-run", "--user", "--scope", "--quiet", "--collect", "--"]
    apart = ["setsid", "--fork", "--wait", *([] if config.podman_spawn else scope)]
    return [*_unprivileged(), *apart, *_podman(config)]


def _podman(config: Config) -> list[str]:
    return [
        shutil.which("podman") or "podman",
        *(["--cgroup-manager=cgroupfs"] if config.podman_spawn else []),
        "--events-backend=none",  # nobody reads them, and each would be a write to the card
        *(config.podman_storage if config.podman_spawn else ()),
    ]


def _unprivileged() -> tuple[str, ...]:
    """The agent's ambient capability must not reach Podman. Where setpriv is missing the agent
    has been started by hand, without any."""
    return _UNPRIVILEGED if shutil.which("setpriv") else ()


def _listen(path: Path) -> socket.socket:
    """Create a socket that only the agent's user can access, replacing one left by a crash. A
    service that still uses the old socket exits when it becomes idle."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        old = os.umask(0o177)
        try:
            listener.bind(str(path))
        finally:
            os.umask(old)
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise RuntimeUnavailable(
            f"listen on {path}: {error.strerror or error}",
            hint="podman_socket must be a path of at most 107 bytes in the agent's own directory",
        ) from error
    return listener


async def _keep_last(stream: trio.abc.ReceiveStream | None, into: bytearray) -> None:
    """Drain the stream for ever, keep its end."""
    if stream is None:
        return
    async for chunk in stream:
        into += chunk
        del into[:-STDERR_BYTES_MAX]
