"""The note that names the only paths in which a replica's spare tree may differ from a generation.

Until the replaced generation is renamed, that is the spare tree. The note is written when both
trees are on the disk, and stays true while the spare catches up. It is removed durably before
anything else happens to either tree. A release that does not know it removes it before its pass.
"""

from __future__ import annotations

import hashlib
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
    damaged = suppress(OSError, ValueError, KeyError, TypeError, AttributeError)
    with damaged, open(f"{place}/{NAME}", "rb") as file:
        note = json.load(file)
        paths = {path.encode("latin-1") for path in note["paths"]}
        if note == _note(generation, paths):
            return paths
    return None


def write(place: str, generation: int, paths: Iterable[bytes]) -> None:
    with suppress(OSError):  # Without it, the next pass only takes longer.
        on_disk.write(f"{place}/{NAME}", _note(generation, paths))


def _note(generation: int, paths: Iterable[bytes]) -> dict[str, object]:
    """It has a checksum, because a damaged path would leave an outdated file in the copy."""
    ordered = sorted(paths)
    return {
        "version": VERSION,
        "generation": generation,
        "paths": [path.decode("latin-1") for path in ordered],
        "sha256": hashlib.sha256(b"\0".join([b"%d" % generation, *ordered])).hexdigest(),
    }


def remove(place: str) -> None:
    if os.path.lexists(f"{place}/{NAME}"):
        os.unlink(f"{place}/{NAME}")
        on_disk.sync(place)
