"""Keeps other people's text from controlling the terminal.

While a verb runs, all text written to `sys.stdout` and `sys.stderr` has its control characters and
bidirectional overrides replaced by visible escapes. There are two ways around this:

- `Verbatim` text is written as it is. Use it for edgek's own colours and cursor movements.
- Bytes written to `sys.stdout.buffer` stay raw, as logs, exec, attach and cp need.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from edgek.util.safe_text import escape_unsafe


class Verbatim(str):
    """Text that is not escaped. Any string operation on it gives an ordinary string again."""

    __slots__ = ()


def escape(text: str) -> str:
    r"""Replace unsafe characters by escapes such as \x1b and \u202e.

    JSON keeps its values: it has no raw C0 characters, and it understands \uXXXX."""
    return text if isinstance(text, Verbatim) else escape_unsafe(text)


@contextmanager
def escaping() -> Iterator[None]:
    """Escape all text that is written to standard output and standard error."""
    streams = sys.stdout, sys.stderr
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Manifests are UTF-8 in any locale. A terminal might take its bytes for control characters.
        encoding = None if sys.stdout.isatty() else "utf-8"
        sys.stdout.reconfigure(encoding=encoding, errors="backslashreplace")
    sys.stdout, sys.stderr = _EscapingStream(sys.stdout), _EscapingStream(sys.stderr)
    try:
        yield
    finally:
        sys.stdout, sys.stderr = streams


class _EscapingStream:
    encoding = "utf-8"  # click would write past a stream that says ASCII.

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        self._stream.write(escape(text))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
