"""Remembers the mount points whose disks pods have used, so that a missing disk is noticed.

`state_dir/disks` has a file for each, with the mount point as its content. `edgek host forget-disk`
adds the suffix `.removed` to its name. The agent and that command never change a file's content.
A directory `pool-*` in it has the same kind of file for each disk that a mergerfs pool has had.
"""

from __future__ import annotations

import hashlib
import os
import sys
from pathlib import Path

from edgek.util import atomic

_REMOVED = ".removed"


class SeenDisks:
    def __init__(self, state_dir: Path, pool: Path | None = None) -> None:
        self._state_dir = state_dir
        self._directory = state_dir / "disks" / (f"pool-{_name(pool)}" if pool else "")

    def of_pool(self, pool: Path) -> SeenDisks:
        return SeenDisks(self._state_dir, pool)

    def all(self) -> set[Path]:
        files = (file for file in self._directory.glob("[0-9a-f]*") if not file.suffix)
        return {Path(os.fsdecode(file.read_bytes())) for file in files}

    def add(self, point: Path) -> None:
        self._write(point, "")
        self._file(point, _REMOVED).unlink(missing_ok=True)

    def forget(self, point: Path) -> None:
        self._write(point, _REMOVED)
        self._file(point, "").unlink(missing_ok=True)
        self.leave_pools(point)

    def is_in_pool(self, point: Path) -> bool:
        return bool(self._in_pools(point))

    def leave_pools(self, point: Path) -> None:
        for file in self._in_pools(point):
            file.unlink(missing_ok=True)

    def is_forgotten(self, point: Path) -> bool:
        return self._file(point, _REMOVED).exists()

    def _in_pools(self, point: Path) -> list[Path]:
        return list(self._directory.glob(f"pool-*/{_name(point)}"))

    def _write(self, point: Path, suffix: str) -> None:
        self._directory.mkdir(0o700, parents=True, exist_ok=True)
        atomic.write(self._file(point, suffix), bytes(point))

    def _file(self, point: Path, suffix: str) -> Path:
        return self._directory / f"{_name(point)}{suffix}"


def _name(point: Path) -> str:
    return hashlib.sha256(bytes(point)).hexdigest()[:16]


if __name__ == "__main__":  # Root has the user edgek run this, since the directory is edgek's.
    seen = SeenDisks(Path(sys.argv[2]))
    {"forget": seen.forget, "leave-pools": seen.leave_pools}[sys.argv[1]](Path(sys.argv[3]))
