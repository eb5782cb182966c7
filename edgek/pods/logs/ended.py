"""The files with the end of the logs of pods that are gone.

    state_dir/pods/ended/HASH-UID/record.json          written last
                                  CONTAINER.last       the end of its last run, in conmon's format
                                  CONTAINER.previous   the end of the run before that

HASH is that of the pod's namespace and name. Nothing is synced, so a power cut may lose the newest.
The functions wait for the disk, and belong in a thread.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.errors import NotFound
from edgek.host.runtime.model import LogPosition
from edgek.pods.logs.ended_record import Record, decode
from edgek.pods.logs.origin import FOLDER
from edgek.pods.logs.reader import LogFile
from edgek.util import atomic

RUN_BYTES_MAX = 256 << 10
RECORD = "record.json"


class Run(NamedTuple):
    """Where the output of one run is."""

    log: Path
    start: LogPosition = (0, 0)
    end: LogPosition | None = None


def log_of(state_dir: Path, record: Record, container: str, *, previous: bool) -> Path:
    return _folder(state_dir, record) / f"{container}.{'previous' if previous else 'last'}"


def find(state_dir: Path, namespace: str, namespace_uid: str, name: str) -> Record | None:
    """Return the record of this host's last pod with that name or UID. Names are used again."""
    prefix = _hash(namespace, name)
    folders = (f for f in _folders(state_dir) if {prefix, name} & {*f.name.split("-", 1)})
    records = (r for r in map(_read, folders) if r and r.namespace_uid == namespace_uid)
    found = (record for record in records if name in (record.name, record.uid))
    return max(found, key=lambda record: record.running_s, default=None)


def load(state_dir: Path) -> list[Record]:
    """Return all records, oldest first. Remove the folders that a crash has left without one."""
    records = []
    for folder in _folders(state_dir):
        if record := _read(folder):
            records.append(record)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    return sorted(records, key=lambda record: record.running_s)


def save(state_dir: Path, record: Record, runs: Mapping[str, list[Run]]) -> Record:
    """Keep each container's runs, of which the last comes first. Return the record with their size.
    Raises OSError, and then leaves nothing."""
    folder, size = _folder(state_dir, record), 0
    try:
        folder.parent.mkdir(mode=0o700, exist_ok=True)
        folder.mkdir(mode=0o700)
        for container, its_runs in runs.items():
            for run, previous in zip(its_runs, (False, True), strict=False):
                with suppress(NotFound):
                    size += _save_end(run, log_of(state_dir, record, container, previous=previous))
        record = record._replace(size=size)
        atomic.write(folder / RECORD, record.encode(), synced=False)
    except OSError:
        remove(state_dir, record)
        raise
    return record


def remove(state_dir: Path, record: Record) -> None:
    shutil.rmtree(_folder(state_dir, record), ignore_errors=True)


def _save_end(run: Run, target: Path) -> int:
    """Link a short log, or copy the last whole lines of a long one. Return the size."""
    with LogFile(run.log) as file:
        start = file.offset_of(run.start)
        end = file.size() if run.end is None else file.offset_of(run.end)
        if start == 0 and end == file.size() == run.log.stat().st_size <= RUN_BYTES_MAX:
            os.link(run.log, target)
            return end
        cut = max(start, end - RUN_BYTES_MAX)
        data = file.read(max(0, end - cut), cut)
    if cut > start:
        data = data.partition(b"\n")[2]
    atomic.write(target, data, synced=False)
    return len(data)


def _hash(namespace: str, name: str) -> str:
    return hashlib.sha256(f"{namespace}/{name}".encode()).hexdigest()[:16]


def _folder(state_dir: Path, record: Record) -> Path:
    return state_dir / FOLDER / f"{_hash(record.namespace, record.name)}-{record.uid}"


def _folders(state_dir: Path) -> Iterator[Path]:
    return (state_dir / FOLDER).glob("*-*")


def _read(folder: Path) -> Record | None:
    try:
        return decode((folder / RECORD).read_bytes())
    except OSError:
        return None
