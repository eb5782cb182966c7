"""Parses and filters container log lines in the format of conmon's k8s-file driver.

    2026-11-23T05:23:01.123456789+00:00 stdout F a whole line, or the end of one\\n
    2026-11-23T05:23:01.123456789+00:00 stderr P a part of a line; more of it follows\\n

Partial lines are passed on as they arrive, so a prompt without a newline appears at once and memory
use is bounded. Lines in another format, such as those torn by a power cut, are skipped.

Source: conmon, ctr_logging.c; kubelet's CRI log format.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from edgek.util.classes import frozen

# conmon writes at most 8 KiB of message on a line, so a line longer than this is corrupt.
LINE_BYTES_MAX = 64 << 10
_STREAMS = (b"stdout", b"stderr")


@frozen
class Line:
    time: bytes  # as written: RFC 3339 with nanoseconds
    stream: bytes  # b"stdout", b"stderr"
    partial: bool  # more of the same line follows
    message: bytes


def parse_line(raw: bytes) -> Line | None:
    """Parse one line without its newline. Return None if it is malformed."""
    parts = raw.split(b" ", 3)
    if len(parts) != 4 or parts[1] not in _STREAMS or not parts[0]:
        return None
    tag = parts[2].split(b":", 1)[0]  # further tags may be added behind a colon
    if tag not in (b"F", b"P"):
        return None
    return Line(parts[0], parts[1], tag == b"P", parts[3])


class Assembler:
    """Turns chunks of a log file into the output that a reader asked for.

    The output begins with the first line that is not older than `since` (Unix time), and has all
    later ones, since the clock may have gone back. `timestamps` prefixes each line with its time.
    The output ends after `limit_bytes`."""

    def __init__(
        self,
        *,
        since: float | None = None,
        timestamps: bool = False,
        limit_bytes: int | None = None,
    ) -> None:
        self._since = since
        self._timestamps = timestamps
        self._left = limit_bytes
        self._rest = b""  # an incomplete line from the previous chunk
        self._skipping = False  # inside a line that is too long
        self._inside: dict[bytes, bool] = {}  # stream -> its last part ended without newline
        self._clock = _Clock()

    def full(self) -> bool:
        """Return whether the byte limit is reached."""
        return self._left == 0

    def feed(self, data: bytes) -> bytes:
        """Return the output for the next chunk of the file. Chunks may be split anywhere."""
        out = b"".join(self._lines(data))
        if self._left is not None:
            out = out[: self._left]
            self._left -= len(out)
        return out

    def go_live(self) -> None:
        """Pass all further lines. They are being written now, whatever the clock says."""
        self._since = None

    def restart(self) -> None:
        """Discard an incomplete line, because the file was rotated."""
        self._rest, self._skipping = b"", False

    def _lines(self, data: bytes) -> Iterator[bytes]:
        lines = data.split(b"\n")
        lines[0] = self._rest + lines[0]
        self._rest = lines.pop()
        if lines and self._skipping:
            del lines[0]
            self._skipping = False
        if len(self._rest) > LINE_BYTES_MAX or self._skipping:
            self._rest, self._skipping = b"", True
        for raw in lines:
            line = parse_line(raw)
            if line is not None and self._wanted(line):
                yield from self._render(line)

    def _wanted(self, line: Line) -> bool:
        if self._since is None:
            return True
        at = self._clock.seconds(line.time)
        if at is not None and at >= self._since:
            self._since = None
        return at is None or self._since is None

    def _render(self, line: Line) -> Iterator[bytes]:
        if self._timestamps and not self._inside.get(line.stream):
            yield line.time + b" "
        yield line.message
        if not line.partial:
            yield b"\n"
        self._inside[line.stream] = line.partial


class _Clock:
    """Converts timestamps to Unix time, caching the whole seconds of the last one."""

    def __init__(self) -> None:
        self._key = b""
        self._base = 0.0

    def seconds(self, text: bytes) -> float | None:
        zone = text[-6:] if text[-1:] != b"Z" else b"Z"
        key = text[:19] + zone
        if key != self._key:
            try:
                whole = key.decode("ascii").replace("Z", "+00:00")
                self._base = datetime.fromisoformat(whole).timestamp()
            except ValueError, OverflowError:
                return None
            self._key = key
        fraction = text[19 : -len(zone)]
        try:
            return self._base + (float(fraction) if len(fraction) > 1 else 0.0)
        except ValueError:
            return self._base


class TailCounter:
    """Finds the start of the last `lines` lines by reading a file backwards.

    Partial entries of one line count once, and an unfinished last line counts too."""

    def __init__(self, lines: int, size: int) -> None:
        self._lines = lines
        self._counted = 0
        self._end = size  # everything after this offset is counted
        self._carry = b""  # the end of a line whose start has not been read, up to `_end`
        self._last = True  # no line was seen yet

    def prepend(self, piece: bytes) -> int | None:
        """Add the chunk before those given so far. Return the start offset once it is known."""
        if self._lines <= 0:
            return self._end
        data = piece + self._carry
        while (cut := data.rfind(b"\n", 0, max(0, len(data) - 1))) >= 0:
            if self._over(data[cut + 1 :]):
                return self._end
            self._end -= len(data) - cut - 1
            data = data[: cut + 1]
        if len(data) > LINE_BYTES_MAX:  # corrupt
            self._end -= len(data)
            data = b""
        self._carry = data
        return None

    def finish(self) -> int:
        """Return the start offset after the beginning of the file was reached."""
        return self._end if self._over(self._carry) else 0

    def _over(self, raw: bytes) -> bool:
        """Count a line, and return whether it is one more than wanted."""
        line = parse_line(raw.rstrip(b"\n"))
        if line is None:
            return False
        first, self._last = self._last, False
        if line.partial and not first:
            return False  # the beginning of a line that was counted at its end
        self._counted += 1
        return self._counted > self._lines
