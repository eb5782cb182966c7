"""Checks Podman's store: its driver, and the files of volumes that have no container."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import NamedTuple

from edgek.host.facts.findings import WARNING, Finding
from edgek.host.install import storage_driver
from edgek.host.runtime.podman.store.volumes import LEFTOVERS


class ImageStore(NamedTuple):
    needs_conversion: bool = False
    leftovers: tuple[Path, ...] = ()


def read(home: Path) -> ImageStore:
    """Raises OSError for a user who may not look into the store."""
    places = (home / storage_driver.STORE / LEFTOVERS, home / "storage" / LEFTOVERS)
    leftovers = tuple(place for place in places if place.is_dir() and any(place.iterdir()))
    return ImageStore(storage_driver.needs_conversion(home), leftovers)


def check(store: ImageStore, systemd: bool) -> list[Finding]:
    found = []
    if store.needs_conversion and systemd:
        found.append(Finding("podman", WARNING, storage_driver.VFS, (storage_driver.CONVERT,)))
    for place in store.leftovers:
        message = (
            f"{place} has the files that removed containers left in their images' VOLUMEs. "
            "No pod uses them. Copy out what you need, because the fix deletes them."
        )
        found.append(
            Finding("podman", WARNING, message, (f"sudo rm -r {shlex.quote(str(place))}",))
        )
    return found
