"""The note that names the only paths in which a replica's spare tree may differ from a generation.

Until the replaced generation is renamed, that is the spare tree. The note is written when both
trees are on the disk, and stays true while the spare catches up. It is removed durably before
anything else happens to either tree. A release that does not know it removes it before its pass.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from contextlib import suppress

from edgek.storage.layout import on_disk

NAME = "spare.json"
VERSION = 1
PATHS_MAX = 50_000


def read(place: str, generation: int) -> set[bytes] | None:
    """Return the paths that may differ from this generation, or None if any may."""
    with suppress(FileNotFoundError, ValueError), open(f"{place}/{NAME}", "rb") as file:
        note = json.load(file)
        if note["version"] == VERSION and note["generation"] == generation:
            return {path.encode("latin-1") for path in note["paths"]}
    return None


def write(place: str, generation: int, paths: Iterable[bytes]) -> None:
    names = sorted(path.decode("latin-1") for path in paths)
    note = {"version": VERSION, "generation": generation, "paths": names}
    with suppress(OSError):  # Without it, the next pass only takes longer.
        on_disk.write(f"{place}/{NAME}", note)


def remove(place: str) -> None:
    if os.path.lexists(f"{place}/{NAME}"):
        os.unlink(f"{place}/{NAME}")
        on_disk.sync(place)
