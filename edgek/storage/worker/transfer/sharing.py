"""Lets a new snapshot share its unchanged files with an earlier one, by hard links.

A shared file must never change. So `patcher.py` replaces a file that has a second link, a snapshot
is only ever removed by unlinking, and whatever makes a volume of a snapshot copies its files.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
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
        twin = _Twin(model, first)
        found = damage.Damage(model, twin.add)  # One walk both checks and links the files.
        if found.lacks_listing:
            host.remove(first)
            return None
        try:
            twin.finish()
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


class _Twin:
    """A new tree of hard links to the files of the generation `model`. It replaces what an
    interrupted snapshot has left in the directory `twin`."""

    def __init__(self, model: str, twin: str) -> None:
        host.remove(twin)
        os.mkdir(twin)
        self._model = os.fsencode(f"{model}/")
        self._twin = os.fsencode(f"{twin}/")
        self._directories = list[bytes]()
        self._error: OSError | None = None

    def add(self, path: bytes, status: os.stat_result) -> None:
        """Link a file of the working directory, or make a directory. `finish` raises its error."""
        if self._error:
            return
        try:
            if stat.S_ISDIR(status.st_mode):
                os.mkdir(self._twin + path)
                self._directories.append(path)
            else:
                os.link(path, self._twin + path, follow_symlinks=False)
        except OSError as error:
            self._error = error

    def finish(self) -> None:
        """Give the directories their attributes, now that no link changes their times."""
        if self._error:
            raise self._error
        for path in self._directories:
            spare.copy_attributes(self._model + path, self._twin + path)
