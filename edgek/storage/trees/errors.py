"""The errors of work on a user's tree, whose messages name the place."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager


class Refused(Exception):
    """The message is for the user."""


class FileError(OSError):
    """An OSError whose `filename` is the path that the user knows."""


@contextmanager
def naming(path: str) -> Iterator[None]:
    """Turn an OSError into a FileError that names `path`."""
    try:
        yield
    except FileError:
        raise
    except OSError as error:
        raise FileError(error.errno, error.strerror, path or ".") from None
