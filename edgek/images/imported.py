"""Stores the names of imported images in a file in the state directory.

These images are never garbage-collected or pulled. A name is written before Podman stores its
image, so a crash cannot leave an imported image unprotected.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import trio

from edgek.errors import Unavailable
from edgek.host.runtime import image_names
from edgek.util import atomic

FILE = "imported-images"  # one full name a line, the newest last


class Imported:
    def __init__(self, state_dir: Path, file: str = FILE) -> None:
        """Another `file` holds another list of words."""
        self.state_dir = state_dir
        self._path = state_dir / file
        self._names: tuple[str, ...] | None = None
        self._writing = trio.Lock()
        self.importing = trio.Lock()  # held during an import; they take turns

    @property
    def names(self) -> tuple[str, ...]:
        """The newest last. Raises Unavailable when the file cannot be read."""
        if self._names is None:
            try:
                self._names = tuple(self._path.read_text("ascii", "replace").split())
            except FileNotFoundError:
                self._names = ()
            except OSError as error:
                raise Unavailable(f"read {self._path}: {error.strerror}") from error
        return self._names

    def meanings(self, reference: str) -> list[str]:
        """The stored names that `reference` may mean, the one imported last first."""
        names = self.names
        rank = {n: names.index(n) if n in names else -1 for n in image_names.meanings(reference)}
        return sorted(rank, key=lambda name: -rank[name])

    async def change(self, *, add: Iterable[str] = (), remove: Iterable[str] = ()) -> None:
        """Update the file and sync it to disk. If this raises Unavailable, nothing has changed."""
        added = dict.fromkeys(add)
        leaving = {*added, *remove}
        async with self._writing:
            names = (*(name for name in self.names if name not in leaving), *added)
            if names == self.names:
                return
            try:
                await trio.to_thread.run_sync(self._write, names)
            except OSError as error:
                raise Unavailable(f"write {self._path}: {error.strerror}") from error
            self._names = names

    def _write(self, names: Iterable[str]) -> None:
        atomic.write(self._path, "".join(f"{name}\n" for name in names).encode(), mode=0o666)
