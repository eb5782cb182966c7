"""Implements the service's side of systemd's notify protocol, which `edgek.supervise` also speaks.

It covers readiness, status, the watchdog and the file descriptor store, which keeps sockets open
while the agent restarts. Without NOTIFY_SOCKET, nothing is sent. Sources: sd_notify(3),
sd_listen_fds(3), sd_watchdog_enabled(3).
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
import re
import socket
from collections.abc import MutableMapping
from pathlib import Path

import trio

log = logging.getLogger(__name__)

LISTEN_FDS_START = 3  # SD_LISTEN_FDS_START
# The manager reads at once unless it is wedged. Then the message is lost (and logged), rather
# than the whole agent stalled.
SEND_TIMEOUT_S = 0.1
STATUS_CHARS_MAX = 1000  # systemd shows one line; the datagram must stay far below its 4 kB
FD_NAME = re.compile(r"[!-9;-~]{1,255}")  # printable ASCII but ":", which separates names


# Asked when the agent is stopped. systemd answers at once, but a slow board that ends everything at
# once takes seconds to start the program that asks; not to know costs the pods their orderly end. A
# manager that never answers is no reason to hold up a shutdown (TimeoutStopSec=20 of the unit).
STATE_TIMEOUT_S = 10.0
BOOTED = Path("/run/systemd/system")  # there where systemd is PID 1: sd_booted(3)
# While a command of root holds a lock on this file, the agent stops as it does at a shutdown.
ENDING_PODS = Path("/run/edgek-ending-pods")


async def host_is_stopping() -> bool:
    """Whether the whole machine goes down (or restarts), not only this service. False where
    nobody can tell."""
    if not await trio.Path(BOOTED).exists():
        return False
    if _is_locked(ENDING_PODS):
        return True
    with trio.move_on_after(STATE_TIMEOUT_S):
        try:
            told = await trio.run_process(
                ["systemctl", "is-system-running"],
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        except OSError as error:
            log.warning("systemd.not_asked error=%r", str(error))
            return False
        return told.stdout.strip() == b"stopping"
    return False


def _is_locked(path: Path) -> bool:
    try:
        with path.open() as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


class Notifier:
    """Tells the manager about us. Every method returns whether the message went out; with no
    manager it is False and nothing happened."""

    def __init__(self, address: str = "") -> None:
        """`address`: a path, "@name" for an abstract socket, "" for no manager."""
        self._address = "\0" + address[1:] if address.startswith("@") else address

    @classmethod
    def from_environment(cls, environ: MutableMapping[str, str]) -> Notifier:
        """Takes NOTIFY_SOCKET out of `environ`, so that no child process speaks for us."""
        return cls(environ.pop("NOTIFY_SOCKET", ""))

    @property
    def managed(self) -> bool:
        return bool(self._address)

    def ready(self, status: str = "") -> bool:
        """Everything has started. Once per process."""
        return self.send("READY=1", *_status(status))

    def status(self, text: str) -> bool:
        """One line for a person (`systemctl status`). Cut at STATUS_CHARS_MAX."""
        return self.send(*_status(text))

    def stopping(self) -> bool:
        return self.send("STOPPING=1")

    def extend(self, seconds: float) -> bool:
        """The stop takes so much longer, whatever TimeoutStopSec says."""
        return self.send(f"EXTEND_TIMEOUT_USEC={round(seconds * 1e6)}")

    def watchdog(self) -> bool:
        """Proof of life; see `watchdog.py`."""
        return self.send("WATCHDOG=1")

    def store(self, name: str, sock: socket.socket) -> bool:
        """FDSTORE: the manager keeps a duplicate of `sock` under `name`. Several may share a
        name. FDPOLL=0: it stays until we remove it, whatever poll() says of it."""
        _check_name(name)
        return self.send("FDSTORE=1", f"FDNAME={name}", "FDPOLL=0", fds=[sock.fileno()])

    def unstore(self, name: str) -> bool:
        """FDSTOREREMOVE: the manager forgets every descriptor of that name."""
        _check_name(name)
        return self.send("FDSTOREREMOVE=1", f"FDNAME={name}")

    def send(self, *lines: str, fds: list[int] | None = None) -> bool:
        """One datagram; order is kept between calls. A manager that is gone or wedged is logged,
        not raised: the agent's work does not depend on it."""
        if not self._address:
            return False
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                sock.settimeout(SEND_TIMEOUT_S)
                sock.connect(self._address)
                socket.send_fds(sock, ["\n".join(lines).encode()], fds or [])
        except OSError as error:
            log.warning("notify_failed message=%s cause=%r", lines[0], str(error))
            return False
        return True


class FdStore:
    """Sockets that outlive the process. `take` what an earlier agent kept; `keep` what the next
    one should find. A socket taken stays in the store: there is no need to keep it again."""

    def __init__(
        self, notifier: Notifier | None = None, stored: dict[str, list[socket.socket]] | None = None
    ) -> None:
        """Without arguments: a store that keeps nothing, for tests and unmanaged runs."""
        self._notifier = notifier or Notifier()
        self._stored = stored or {}
        self._names = set(self._stored)  # names the manager holds, taken or not

    @classmethod
    def from_environment(
        cls, environ: MutableMapping[str, str], notifier: Notifier, *, pid: int | None = None
    ) -> FdStore:
        """Picks up the descriptors from LISTEN_FDS_START on: makes them close-on-exec, and takes
        LISTEN_* out of `environ`. Descriptors that are no sockets, and those addressed to
        another process (LISTEN_PID), are left alone."""
        return cls(notifier, _listen_fds(environ, os.getpid() if pid is None else pid))

    @property
    def names(self) -> frozenset[str]:
        """Names the manager holds."""
        return frozenset(self._names)

    def take(self, name: str) -> socket.socket | None:
        """The socket kept under `name` by an earlier process, now the caller's to close; None if
        there is none (any more). It may be bound to what was right then: check, and `forget` it
        if it is not. Duplicates of a name are all closed but the first."""
        found = self._stored.pop(name, [])
        for other in found[1:]:
            other.close()
        return found[0] if found else None

    def keep(self, name: str, sock: socket.socket) -> bool:
        """Hands a duplicate of `sock` to the manager under `name`, instead of whatever it held
        under it. False when there is no manager: the socket then dies with this process."""
        if name in self._names:
            self.forget(name)
        kept = self._notifier.store(name, sock)
        if kept:
            self._names.add(name)
        return kept

    def forget(self, name: str) -> None:
        """Drops what the manager holds under `name` (and closes it here if it was not taken)."""
        for sock in self._stored.pop(name, []):
            sock.close()
        if name in self._names:
            self._names.discard(name)
            self._notifier.unstore(name)

    def forget_untaken(self) -> tuple[str, ...]:
        """After start-up: drops every socket nobody asked for (an older version's); their names."""
        left = tuple(sorted(self._stored))
        for name in left:
            self.forget(name)
        return left


def watchdog_interval_s(
    environ: MutableMapping[str, str], *, pid: int | None = None
) -> float | None:
    """How often to prove life: half of what the manager allows, None if it does not ask.
    Takes WATCHDOG_* out of `environ`."""
    usec = environ.pop("WATCHDOG_USEC", "")
    whom = environ.pop("WATCHDOG_PID", "")
    if not usec.isdigit() or int(usec) == 0:
        return None
    if whom and whom != str(os.getpid() if pid is None else pid):
        return None
    return int(usec) / 2e6


def _listen_fds(environ: MutableMapping[str, str], pid: int) -> dict[str, list[socket.socket]]:
    count = environ.pop("LISTEN_FDS", "")
    names = environ.pop("LISTEN_FDNAMES", "").split(":")
    if environ.pop("LISTEN_PID", "") != str(pid) or not count.isdigit():
        return {}
    stored: dict[str, list[socket.socket]] = {}
    for index in range(int(count)):
        fd = LISTEN_FDS_START + index
        name = names[index] if index < len(names) and names[index] else "unknown"
        with contextlib.suppress(OSError):  # not open, or not a socket: not ours
            os.set_inheritable(fd, False)
            stored.setdefault(name, []).append(socket.socket(fileno=fd))
    return stored


def _check_name(name: str) -> None:
    if not FD_NAME.fullmatch(name):
        raise ValueError(f"name a stored descriptor: {name!r} is not 1..255 printable characters")


def _status(text: str) -> list[str]:
    line = " ".join(text.split())[:STATUS_CHARS_MAX]
    return [f"STATUS={line}"] if line else []
