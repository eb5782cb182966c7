"""The file of this host's grants. Root writes it, and the agent only reads it.

It lies outside the agent's directories, because whoever can write it decides what root mounts and
deletes. The installer uses this module too, so it must import no compiled library.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from edgek.api.grant import KEEPS, Grant
from edgek.util import atomic
from edgek.util.classes import asdict, frozen

VERSION = 1
# The type under which a folder grant that keeps owners is stored. Older agents ignore an unknown
# type, but would take a "folder" for a login's.
_KEEPING = "folder-with-owners"


@frozen
class GrantEntry:
    grant: Grant
    files: tuple[str, ...] = ()  # What root made for it. A directory ends in "/".
    pending: bool = False  # It is being given or revoked, so pods must not rely on it.


def read(path: Path) -> list[GrantEntry]:
    """Return the entries, oldest first. Raises OSError, and ValueError with a remedy."""
    try:
        stored = json.loads(path.read_bytes())
        if stored["version"] == VERSION:
            return [_entry(row) for row in stored["grants"]]
    except FileNotFoundError:
        return []
    except (ValueError, KeyError, TypeError) as error:
        raise ValueError(f"{path} is damaged ({error!r}). Correct or restore it.") from error
    raise ValueError(f"{path} was written by a newer edgek. Install that version again.")


def _entry(row: dict[str, Any]) -> GrantEntry:
    options = {key: str(value) for key, value in dict(row["options"]).items()}
    type_ = "folder" if row["type"] == _KEEPING else str(row["type"])
    grant = Grant(type=type_, name=str(row["name"]), options=options)
    return GrantEntry(grant, tuple(row["files"]), bool(row["pending"]))


def write(path: Path, entries: Iterable[GrantEntry]) -> None:
    """Replace the file. Without entries, remove it."""
    rows = [{**asdict(e.grant), "files": e.files, "pending": e.pending} for e in entries]
    rows = [row | {"type": _KEEPING} if KEEPS in row["options"] else row for row in rows]
    if rows:
        text = json.dumps({"version": VERSION, "grants": rows}, indent=1)
        atomic.write(path, f"{text}\n".encode(), mode=0o644)
    else:
        path.unlink(missing_ok=True)
        atomic.sync_directory(path.parent)
