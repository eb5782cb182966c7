"""Tells whether the agent's last run ended in order. An empty file exists during each run."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from edgek.util import atomic

RUNNING_FILE = "running"


def begin(state_dir: Path) -> bool:
    """Note that a run begins, and return whether the last one ended in order."""
    path = state_dir / RUNNING_FILE
    if path.exists():
        return False
    with suppress(OSError):  # The agent must start on a full disk too.
        path.touch(mode=0o600)
        atomic.sync_directory(state_dir)
    return True


def end(state_dir: Path) -> None:
    with suppress(OSError):
        (state_dir / RUNNING_FILE).unlink()
        atomic.sync_directory(state_dir)
