"""Makes the `edgek host` commands run one at a time, as when a script starts several projects.

The installation's own lock does not wait, because an upgrade replaces the code of a command that
waits for it. It is also released between reading the grants and writing a changed one.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path

from edgek.client.console import Console
from edgek.client.failure import Failure

FILE = Path("/run/lock/edgek-grants.lock")
WAIT_S = 120.0
POLL_S = 0.1


@contextlib.contextmanager
def held(console: Console) -> Iterator[None]:
    """Hold the lock. Raises Failure if other commands keep it for longer than WAIT_S."""
    fd = os.open(FILE, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        if not _try_lock(fd):
            console.note("Waiting for another `edgek host` command to end")
            _wait(fd)
        yield
    finally:
        os.close(fd)


def _wait(fd: int) -> None:
    deadline = time.monotonic() + WAIT_S
    while not _try_lock(fd):
        if time.monotonic() > deadline:
            raise Failure(
                "nothing was changed, because another `edgek host` command is still running",
                "try again when it has ended",
            )
        time.sleep(POLL_S)


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
