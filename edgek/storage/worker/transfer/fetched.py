"""The worker's job that makes a copy of the files which were fetched from a backup or a replica."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from edgek.storage.layout import on_disk
from edgek.storage.worker import host, listing
from edgek.storage.worker.transfer import stored
from edgek.storage.worker.transfer.generation import LISTING, UNSURE, Records

GENERATION = 1


def keep(directory: str, name: str, source: str, only: str, record: Mapping[str, Any]) -> None:
    """Move the synced tree `source`, in the class directory, into the new snapshot `name`."""
    place = stored.lock(directory, name)
    if on_disk.read_copy(place):
        return
    host.remove(f"{place}/{on_disk.COPY_RECORD}")
    stored.keep_only(place)
    generation = f"{place}/{GENERATION}"
    on_disk.make_directories(generation, 0o700)
    os.chdir(os.path.dirname(source))
    listing.write(listing.walk(only=os.fsencode(only)), f"{generation}/{LISTING}")
    on_disk.create_host_path(f"{generation}/{UNSURE}", file=True)
    entries = Records(generation).entries()
    size = sum({entry.inode: entry.used for entry in entries}.values())
    host.sync_file_system(place)
    on_disk.move(source, f"{generation}/{listing.ROOT.decode()}")
    sizes = {"size_bytes": size, "written_bytes": size}
    on_disk.write(f"{place}/{on_disk.COPY_RECORD}", {**record, **sizes, "generation": GENERATION})
