"""What pods need of the inputs."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from edgek.errors import NotFound, Unavailable

Progress = Callable[[int, int], None]  # done and total bytes of the files that this host lacks


class InputsAway(Unavailable):
    """No reachable host has the tree, but one of these `nodes` may."""

    def __init__(self, nodes: tuple[str, ...]) -> None:
        names = ", ".join(nodes)
        super().__init__(f"no reachable host has the inputs; they may be on {names}")
        self.nodes = nodes


class InputsLost(NotFound):
    """Every host has answered that it lacks the tree."""

    def __init__(self) -> None:
        super().__init__("no host has the inputs", hint="send them again")


class Inputs(Protocol):
    async def ensure(self, namespace: str, digest: str, progress: Progress) -> Path:
        """Return the directory with the tree's files, after fetching it if this host lacks it. It
        stays while an unfinished pod of this host names it.

        Raises InputsAway, InputsLost, or another EdgekError after which a later call resumes.
        """
