"""Reads the files of a source, and remembers them so that their changes can be followed."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from typing import BinaryIO

from edgek.api.files.documents import FILE_BYTES_MAX
from edgek.errors import FieldError, Invalid
from edgek.util import input_files

KUSTOMIZATIONS = ("kustomization.yaml", "kustomization.yml", "Kustomization")
Stamp = tuple[int, ...]  # changes whenever the file does; empty if it is missing


def stamp(path: str) -> Stamp:
    """The time of the last change in nanoseconds comes first. "FOLDER/*" is a folder's entries."""
    try:
        status = os.stat(path.removesuffix("/*"))
    except OSError:
        return ()
    return status.st_ctime_ns, status.st_ino, status.st_size


def kustomization_in(folder: str) -> str:
    paths = (os.path.normpath(os.path.join(folder, name)) for name in KUSTOMIZATIONS)
    return next(filter(os.path.lexists, paths), "")


def refusal(file: str, message: str, hint: str = "") -> Invalid:
    """An error about a whole file or folder."""
    return Invalid(f"read {file}", (FieldError("", f"{file}: {message}", hint),))


def _open(path: str) -> BinaryIO:
    return open(path, "rb")


class Tree:
    """With a `root`, every method raises OSError for a path that leads out of it."""

    def __init__(self, root: str = "", opener: Callable[[str], BinaryIO] = _open) -> None:
        self._open = opener
        self.root = root and os.path.realpath(root)
        self.reads_pipes = False  # Only with an opener that does not wait for a writer.
        self.inputs: dict[str, Stamp] = {}  # by absolute path, also those that were missing

    def check(self, path: str) -> None:
        if "\0" in path:
            raise OSError(errno.EINVAL, "a path cannot contain a null character")
        if self.root and os.path.commonpath((self.root, os.path.realpath(path))) != self.root:
            raise OSError(errno.EXDEV, "it leads out of the source's tree")

    def note(self, path: str) -> bool:
        """Records that the result depends on a path, and returns whether that exists."""
        self.check(path)
        return bool(self.inputs.setdefault(os.path.join(os.getcwd(), path), stamp(path)))

    def read(self, path: str) -> bytes | None:
        self.note(path)
        if not os.path.lexists(path):
            return None
        input_files.require_regular(path, or_pipe=self.reads_pipes)
        with self._open(path) as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise OSError(
                errno.EFBIG, f"more than the limit of {FILE_BYTES_MAX} bytes for one file"
            )
        return data

    def needed(self, path: str) -> bytes:
        """Like `read`, but raises Invalid, also for a missing file."""
        try:
            data = self.read(path)
        except OSError as error:
            raise refusal(path, str(error.strerror)) from None
        if data is None:
            raise refusal(path, "no such file or folder")
        return data

    def names(self, path: str) -> list[str] | None:
        self.note(path)
        if not os.path.isdir(path):
            return None
        self.note(f"{path}/*")
        return sorted(os.listdir(path))

    def executable(self, path: str) -> bool:
        return self.note(path) and bool(os.stat(path).st_mode & stat.S_IXUSR)
