"""Reads small files and standard input with a bound, because either may be endless."""

from __future__ import annotations

import os
import sys

from edgek.cli.failure import Failure

BYTES_MAX = 1 << 20  # of one object, as the agent allows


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


def standard_input() -> bytes:
    """Raises Failure."""
    data = sys.stdin.buffer.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise Failure(f"standard input is larger than {BYTES_MAX} bytes")
    return data
