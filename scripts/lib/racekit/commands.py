"""Runs programs, and waits for what has just been started."""

from __future__ import annotations

import http.client
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.polling import until

PATIENCE_S = 180


class RaceError(Exception):
    """A program or an API has refused, or an engine did not do its work."""


def run(*argv: str | Path, stdin: bytes = b"", check: bool = True, cwd: Path | None = None) -> str:
    done = subprocess.run(argv, input=stdin, capture_output=True, cwd=cwd)
    if check and done.returncode:
        words = done.stderr.decode(errors="replace").strip()[-600:]
        raise RaceError(f"{' '.join(map(str, argv))} failed: {words}")
    return done.stdout.decode(errors="replace")


def say(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, file=sys.stderr, flush=True)


def until_accepted(request: Callable[[], object], what: str, every_s: float = 0.1) -> None:
    """Repeat a request to a daemon that is still starting, until it raises no error."""
    errors: list[Exception] = []

    def is_accepted() -> bool:
        try:
            request()
        except (OSError, RaceError, http.client.HTTPException) as error:
            errors[:] = [error]
            return False
        return True

    until(is_accepted, lambda: f"{what}: {errors[0]}", PATIENCE_S, every_s)
