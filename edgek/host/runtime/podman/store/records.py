"""Reads and writes the store's lists of layers, images and containers."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from edgek.util import atomic

Record = dict[str, Any]
KINDS = ("layers", "images", "containers")  # in the order in which Podman locks them
CONVERSION = "edgek-conversion"  # a folder in the store, until its conversion is complete
_WRITER_BYTES = 64


class Records(NamedTuple):
    """The methods raise OSError, or ValueError for a list that is not JSON."""

    root: Path
    driver: str

    def folder(self, kind: str) -> Path:
        return self.root / f"{self.driver}-{kind}"

    def layer_folder(self, id: str) -> Path:
        return self.root / "vfs/dir" / id if self.driver == "vfs" else self.root / self.driver / id

    def layer_files(self, id: str) -> Path:
        return self.layer_folder(id) if self.driver == "vfs" else self.layer_folder(id) / "diff"

    def tar_split(self, id: str) -> Path:
        """Return the file that has a layer's archive, less the content of its files."""
        return self.folder("layers") / f"{id}.tar-split.gz"

    def read(self, kind: str, *, volatile: bool = False) -> dict[str, Record]:
        """Return the records by id. Podman 5 has a second, `volatile` list that it never syncs."""
        name = f"volatile-{kind}.json" if volatile else f"{kind}.json"
        try:
            content = (self.folder(kind) / name).read_bytes()
        except FileNotFoundError:
            return {}
        return {record["id"]: record for record in json.loads(content or b"[]") or ()}

    def read_all(self, kind: str) -> dict[str, Record]:
        return self.read(kind) | self.read(kind, volatile=True)

    def write(self, kind: str, records: Sequence[Record]) -> None:
        atomic.write(self.folder(kind) / f"{kind}.json", json.dumps(records).encode())

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep Podman out of the store, and make it read the lists again afterwards."""
        with ExitStack() as stack:
            for kind in KINDS:
                lock = os.open(self.folder(kind) / f"{kind}.lock", os.O_RDWR | os.O_CREAT, 0o644)
                stack.callback(os.close, lock)
                fcntl.lockf(lock, fcntl.LOCK_EX)
                os.pwrite(lock, os.urandom(_WRITER_BYTES), 0)  # It names the last writer.
            yield


def chain(layers: Mapping[str, Record], top: str) -> list[str]:
    """Return the ids of a layer and of those below it. The last one may have no record."""
    ids: list[str] = []
    while top and top not in ids:
        ids.append(top)
        top = layers.get(top, {}).get("parent", "")
    return ids
