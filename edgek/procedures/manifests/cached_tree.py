"""The files of a Compose project, as one command has read them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import BinaryIO

from edgek.sources.tree import Tree


class CachedTree(Tree):
    """Reads each file once, because it may be a pipe and errors take a second pass."""

    def __init__(self, opener: Callable[[str], BinaryIO]) -> None:
        super().__init__(opener=opener)
        self.known: dict[str, bytes | None] = {}

    def read(self, path: str) -> bytes | None:
        if path not in self.known:
            self.known[path] = super().read(path)
        return self.known[path]

    @contextmanager
    def with_pipes(self) -> Iterator[None]:
        """Accept pipes for Compose files, env files and secrets. One that a service mounts is
        never read, because that would take its data from the service."""
        self.reads_pipes = True
        try:
            yield
        finally:
            self.reads_pipes = False
