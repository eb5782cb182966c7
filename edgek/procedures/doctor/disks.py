"""Checks that the disks of the state directory, Podman's store and granted folders have room."""

from __future__ import annotations

import os
import threading
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from edgek.api.kinds.node import LACKS_INODES
from edgek.api.remedies.advice import largest_folders
from edgek.config import Config
from edgek.host.facts import grant_file
from edgek.host.facts.disk import FOLDER_S, FULL, DiskShortage, Room, exhausted, read_room
from edgek.host.facts.findings import ERROR, Finding
from edgek.host.install import storage_driver
from edgek.host.mounts.folders import FOLDER
from edgek.host.mounts.table import Table
from edgek.util.mountinfo import entries


def read(config: Config) -> tuple[DiskShortage, ...]:
    """Return the disks that are full, each once. Other checks report what cannot be read."""
    state = config.state_dir
    paths = [state, state / storage_driver.STORE, state / "storage", *_moved_store(state)]
    with suppress(OSError, ValueError):
        grants = (entry.grant for entry in grant_file.read(config.grants_file))
        table = Table(entries())
        for folder in (Path(grant.name) for grant in grants if grant.type == FOLDER):
            paths += [folder, *(entry.point for entry in table.below(folder))]
    disks: dict[int, tuple[Path, Room]] = {}

    def look(path: Path) -> None:
        with suppress(OSError):
            disks.setdefault(os.stat(path).st_dev, (path, read_room(path)))

    for path in paths:
        thread = threading.Thread(target=look, args=(path,), daemon=True)  # A server may hang.
        thread.start()
        thread.join(FOLDER_S)
    found = (DiskShortage(FULL, exhausted(room), path, room) for path, room in list(disks.values()))
    return tuple(lack for lack in found if lack.what and not lack.room.is_read_only)


def _moved_store(home: Path) -> list[Path]:
    """Return where the agent's user has put Podman's store, if its settings say so."""
    try:
        settings = tomllib.loads((home / storage_driver.CONF).read_text())
        return [Path(settings["storage"]["graphroot"])]
    except OSError, ValueError, KeyError, TypeError:
        return []


def check(full: Iterable[DiskShortage]) -> Iterator[Finding]:
    for lack in full:
        unit = "--inodes" if lack.what == LACKS_INODES else "-h"
        message = f"A disk is full: {lack.message}. Find what fills it, and remove some of that."
        yield Finding("directories", ERROR, message, (str(largest_folders(str(lack.path), unit)),))
