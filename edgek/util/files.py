"""Reads and atomically replaces small files that only the agent may read.

After a crash, a file has either its old or its new content. Writes are small and rare, so they do
not use a thread. A file that others can read is made private again with a warning, because refusing
it would keep the agent from starting.
"""

from __future__ import annotations

import errno
import json
import logging
import os
import stat
from pathlib import Path
from typing import Any

from edgek.errors import Invalid, StoreUnavailable
from edgek.util import atomic

log = logging.getLogger(__name__)

MODE = 0o600
FAILING_DISK = (
    "that disk may be failing, so first copy each volume's files to another disk with "
    "`edgek volume cp CLAIM:/ FOLDER`; `sudo dmesg` shows its errors"
)
FILE_BYTES_MAX = 16 << 20  # objects saved for a join are the largest; the rest are a few kB


def is_read_only(path: Path) -> bool:
    """Return whether a path's file system takes no writes. Raises OSError.

    Since Linux 6.15, an ext4 that has stopped writing after an error says so only in its options.
    """
    from edgek.util import mountinfo  # Most commands never need it.

    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return True
    device = path.stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    return any(it.device == number and it.has_stopped_writing for it in mountinfo.entries())


def write_private(path: Path, data: bytes, *, synced: bool = True) -> None:
    """Replaces `path`; on disk when it returns, unless it need not be `synced`. Raises
    StoreUnavailable; then the old one stays."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        atomic.write(path, data, mode=MODE, synced=synced)
    except OSError as error:
        owner = f"does {path.parent} belong to another user than uid {os.geteuid()}"
        hint = FAILING_DISK if error.errno == errno.EROFS else f"is the disk full, or {owner}?"
        raise StoreUnavailable(f"write {path}: {error.strerror or error}", hint=hint) from error


def read_private(path: Path) -> bytes | None:
    """None when there is none. Raises StoreUnavailable, and Invalid for a file beyond
    FILE_BYTES_MAX."""
    try:
        with path.open("rb") as file:
            _make_private(file.fileno(), path)
            data = file.read(FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StoreUnavailable(
            f"read {path}: {error.strerror or error}",
            hint=f"it must belong to uid {os.geteuid()}, which edgek runs as",
        ) from error
    if len(data) > FILE_BYTES_MAX:
        raise Invalid(f"read {path}: larger than {FILE_BYTES_MAX} bytes")
    return data


def remove(path: Path) -> None:
    """Gone for good when it returns; what was not there is no error. Raises StoreUnavailable."""
    try:
        path.unlink()
        atomic.sync_directory(path.parent)
    except FileNotFoundError:
        return
    except OSError as error:
        raise StoreUnavailable(f"remove {path}: {error.strerror or error}") from error


def dump(document: dict[str, Any], version: int) -> bytes:
    """A JSON document that says its format."""
    return json.dumps({"format": version, **document}).encode()


def load(data: bytes, version: int, what: str) -> dict[str, Any]:
    """The document of `dump`. Raises Invalid for what is not one, or of another format."""
    try:
        document = json.loads(data)
        found = document.pop("format")
    except (ValueError, KeyError, AttributeError, TypeError) as error:
        raise Invalid(f"read {what}: not a valid edgek file ({error})") from error
    if found != version:
        raise Invalid(
            f"read {what}: it has format {found}, this edgek understands {version}",
            hint="it was written by a newer edgek: run that version or newer",
        )
    return dict(document)


def _make_private(fd: int, path: Path) -> None:
    mode = stat.S_IMODE(os.fstat(fd).st_mode)
    if mode & 0o077:
        log.warning("file.private path=%s mode=%o: others could read it", path, mode)
        os.fchmod(fd, MODE)
