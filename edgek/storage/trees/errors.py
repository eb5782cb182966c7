"""The errors of work on a user's tree, whose messages name the place."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

_START_CHARS, _END_CHARS = 200, 100  # of a long path in a message


class Refused(Exception):
    """The message is for the user."""


class FileError(OSError):
    """An OSError whose `filename` is the path that the user knows."""


@contextmanager
def naming(path: str) -> Iterator[None]:
    """Turn an OSError into a FileError that names `path`."""
    try:
        yield
    except OSError as error:
        raise named(error, path) from None


def named(error: OSError, path: str) -> FileError:
    """Return the error as a FileError that names `path`, unless it is one already."""
    if isinstance(error, FileError):
        return error
    return FileError(error.errno, error.strerror, shortened(path or "."))


def shortened(path: str) -> str:
    """Return a path for a message. A long one loses its middle."""
    if len(path) <= _START_CHARS + len("...") + _END_CHARS:
        return path
    return f"{path[:_START_CHARS]}...{path[-_END_CHARS:]}"
