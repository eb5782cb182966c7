"""Lets a new snapshot share its unchanged files with an earlier one, by hard links.

A shared file must never change. So `patcher.py` replaces a file that has a second link, a snapshot
is only ever removed by unlinking, and whatever makes a volume of a snapshot copies its files.
"""

from __future__ import annotations

import errno
import shutil
from contextlib import suppress

from edgek.storage.layout import on_disk
from edgek.storage.worker import host
from edgek.storage.worker.transfer import damage, digests, spare
from edgek.storage.worker.transfer.generation import LISTING, UNSURE, Records, locked
from edgek.storage.worker.transfer.skipped import write_skipped

_NO_LINK = (errno.EMLINK, errno.EPERM, errno.EOPNOTSUPP, errno.EXDEV, errno.ENAMETOOLONG)


def seed(place: str, basis: str) -> set[bytes] | None:
    """Fill the new snapshot at `place` with hard links to the files of the one at `basis`.

    Return the paths that are damaged there, or None if the basis is gone, its listing cannot be
    read, or the file system refuses the links.
    """
    first = f"{place}/1"
    with suppress(FileNotFoundError), locked(basis):
        record = on_disk.read_copy(basis)
        if record is None:
            return None
        model = f"{basis}/{record['generation']}"
        found = damage.Damage(model)
        if found.lacks_listing:
            return None
        try:
            spare.link_tree(model, first)
            for name in (LISTING, UNSURE):
                shutil.copyfile(f"{model}/{name}", f"{first}/{name}")
            write_skipped(first, Records(model).skipped())
            digests.begin(first, model)
        except OSError as error:
            host.remove(first)
            if error.errno in _NO_LINK:
                return None
            raise
        return set(found.problems)
    return None
