"""Reads the files of restore points on a host's disks, without asking edgek."""

import hashlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

Files = dict[str, str]  # by path: the mode, owner, time and a hash of the content


def read(snapshots: Iterable[Path]) -> Files:
    """Describe every file and folder in these snapshots."""
    files: Files = {}
    for data in snapshots:
        for folder, folders, names in os.walk(data):
            for path in (Path(folder, name) for name in (*folders, *names)):
                files[f"{data.parent.parent.name}/{path.relative_to(data)}"] = _describe(path)
    return files


def _describe(path: Path) -> str:
    try:
        about = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(about.st_mode) else b""
    except FileNotFoundError:  # The point is being removed.
        return "gone"
    digest = hashlib.sha256(content).hexdigest()
    return f"{about.st_mode:o} {about.st_uid}:{about.st_gid} {about.st_mtime_ns} {digest}"
