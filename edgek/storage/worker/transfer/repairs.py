"""Mends the damage that `damage.py` finds: at once for directories, or else in a replica's next
pass."""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from contextlib import chdir, suppress

from edgek.storage.layout import on_disk
from edgek.storage.worker import host, listing
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer.damage import Answer, Damage, claim_of, top_of
from edgek.storage.worker.transfer.generation import (
    LISTING,
    REFETCH,
    UNSURE,
    Records,
    complete,
    locked,
)
from edgek.storage.worker.transfer.skipped import write_skipped


def mend_directories(place: str, within: str = ".") -> Answer:
    """Give a copy's directories their listed owners and modes, and return the damage that is left.
    A directory that could not be mended then counts as damaged with all of its files."""
    with locked(place):
        generation = complete(place)
        for path, entry in Damage(generation).directories.items():
            with chdir(generation), suppress(PermissionError):  # It may be a host user's now.
                os.chown(path, entry.uid, entry.gid)
                os.chmod(path, stat.S_IMODE(entry.mode))
        found = Damage(generation)
        found.directories.clear()
        return found.answer(top_of(generation, within), claim_of(place))


def refetch(place: str, paths: Sequence[str]) -> None:
    """Have a replica's next pass take these paths, and all that are damaged, from the source.

    They do not become unsure, because they must count as damaged until that pass is complete."""
    with locked(place):
        records = (on_disk.read_copy(place), on_disk.read_copy(place, on_disk.STAGED_RECORD))
        for generation in {f"{place}/{record['generation']}" for record in records if record}:
            mend_listing(generation)
            with open(f"{generation}/{REFETCH}", "ab") as file:
                file.writelines(b"\0" + os.fsencode(path) for path in paths)
                file.flush()
                os.fsync(file.fileno())
            on_disk.sync(generation)


def mend_listing(generation: str) -> None:
    """Replace an unreadable listing with one that has a pass compare all contents. It names a file
    that does not exist, so that the generation still counts as damaged."""
    if not Damage(generation).lacks_listing:
        return
    with chdir(generation):
        entries = (entry._replace(inode=0, unstable=True) for entry in listing.walk())
        lost = Entry(
            ROOT + b"/(the original listing)", stat.S_IFREG, 0, 0, 0, 0, 0, 0, False, True, 0
        )
        listing.write(listing.updated(entries, {lost.path: lost}), f"{LISTING}.new")
        on_disk.create_host_path(f"./{UNSURE}", file=True)
        write_skipped(".", {})
        host.sync_file_system(".")
        os.rename(f"{LISTING}.new", LISTING)


def to_refetch(generation: str) -> set[bytes]:
    """Return the paths that the next pass must fetch anew, if `refetch` has asked for any.
    A name that the listing lacks comes from a damaged request, and is ignored."""
    with suppress(FileNotFoundError), open(f"{generation}/{REFETCH}", "rb") as file:
        named = {listing.path_of(os.fsdecode(path)) for path in file.read().split(b"\0")}
        listed = (entry.path for entry in Records(generation).entries())
        return named.intersection(listed) | Damage(generation).problems.keys()
    return set()
