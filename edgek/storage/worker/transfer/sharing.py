"""Lets a new snapshot share its unchanged files with an earlier one, by hard links.

A shared file must never change. So `patcher.py` replaces a file that has a second link, a snapshot
is only ever removed by unlinking, and whatever makes a volume of a snapshot copies its files.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from edgek.storage.layout import on_disk
from edgek.storage.worker import host
from edgek.storage.worker.transfer import spare
from edgek.storage.worker.transfer.build import LISTING, UNSURE

_NO_LINK = (errno.EMLINK, errno.EPERM, errno.EOPNOTSUPP, errno.EXDEV, errno.ENAMETOOLONG)


def seed(place: str, basis: str) -> bool:
    """Fill the new snapshot at `place` with hard links to the files of the one at `basis`.

    Return False if the basis is gone or the file system refuses the links.
    """
    first = f"{place}/1"
    with suppress(FileNotFoundError), _locked(basis):
        record = on_disk.read_copy(basis)
        if record is None:
            return False
        model = f"{basis}/{record['generation']}"
        try:
            spare.link_tree(model, first)
            for name in (LISTING, UNSURE):
                shutil.copyfile(f"{model}/{name}", f"{first}/{name}")
        except OSError as error:
            host.remove(first)
            if error.errno in _NO_LINK:
                return False
            raise
        return True
    return False


@contextmanager
def _locked(place: str) -> Iterator[None]:
    """Keep other workers from renewing or removing the snapshot at `place` during the block."""
    fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(fd, fcntl.LOCK_SH)
        yield
    finally:
        os.close(fd)
