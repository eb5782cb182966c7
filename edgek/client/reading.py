"""Reads small files and standard input with a bound, because either may be endless."""

from __future__ import annotations

import errno
import io
import os
import stat
import sys
import time
from typing import BinaryIO

from edgek.client.failure import Failure

BYTES_MAX = 1 << 20  # of one object, as the agent allows
WRITER_S = 1.0  # for a program to open the other end of a pipe


def content(file: str | os.PathLike[str], hint: str = "", bytes_max: int = BYTES_MAX) -> bytes:
    """Raises Failure, with `hint` if the file is too large."""
    try:
        with open(file, "rb") as opened:
            data = opened.read(bytes_max + 1)
    except (OSError, ValueError) as error:
        raise Failure(f"read {file}: {getattr(error, 'strerror', error)}") from error
    if len(data) > bytes_max:
        raise Failure(f"{file} is larger than {bytes_max} bytes", hint)
    return data


def open_if_fed(path: str, bytes_max: int) -> BinaryIO:
    """Open a file, or read a pipe that a program feeds, as password managers do for `.env`.

    A pipe is read to just past `bytes_max`. Raises OSError, also if it has no writer."""
    if not stat.S_ISFIFO(os.stat(path).st_mode):
        return open(path, "rb")
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        first = pipe.read(1)  # It is None while a writer has not written yet.
        if first == b"":
            time.sleep(WRITER_S)
            first = pipe.read(1)
        if first == b"":
            message = "it is a pipe that no program writes to, not a regular file"
            raise OSError(errno.EINVAL, message, path)
        os.set_blocking(pipe.fileno(), True)
        return io.BytesIO((first or b"") + pipe.read(bytes_max))


def standard_input() -> bytes:
    """Raises Failure."""
    data = sys.stdin.buffer.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise Failure(f"standard input is larger than {BYTES_MAX} bytes")
    return data
