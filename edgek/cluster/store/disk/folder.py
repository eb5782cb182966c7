"""Prepares the store's directory: owned by this user, private, and locked against other agents."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

from edgek.errors import StoreUnavailable
from edgek.util.files import is_read_only


def lock_folder(folder: Path) -> int:
    """Create and lock the folder, and return the lock's descriptor. Raises StoreUnavailable."""
    try:
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        for path in (folder.parent, folder, folder / "data.mdb"):
            _check_owner(path, folder.parent)
        fd = _open_lock(folder / "edgek.lock")
    except OSError as error:
        raise StoreUnavailable(
            f"open store: {folder}: {error.strerror}",
            hint="the state directory must exist and belong to the user edgek runs as",
        ) from error
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(fd)
        raise StoreUnavailable(
            f"open store: {folder} is in use by another edgek",
            hint="only one agent can use a state directory; stop the other one",
        ) from error
    return fd


def _open_lock(path: Path) -> int:
    flags = os.O_RDONLY if is_read_only(path.parent) else os.O_RDWR | os.O_CREAT
    return os.open(path, flags | os.O_CLOEXEC, 0o600)


def _check_owner(path: Path, state_dir: Path) -> None:
    me = os.geteuid()
    owner = path.stat().st_uid if path.exists() else me
    if owner != me:
        raise StoreUnavailable(
            f"open store: {path} belongs to uid {owner}, edgek runs as {me}",
            hint=f"chown -R --from={owner} {me} {state_dir}",  # Not containers' files.
        )
