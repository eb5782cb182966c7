"""Progress lines that are redrawn on a terminal, and printed once for each change in a pipe."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from edgek.cli import options
from edgek.cli.output.formats import paint
from edgek.cli.terminal import Verbatim
from edgek.client.failure import printable


class Live:
    """Writes to standard error, so that standard output stays for results."""

    def __init__(self) -> None:
        self._terminal = options.on_terminal(sys.stderr)
        self._colours = self._terminal and options.colours()
        self._height = 0
        self._printed: frozenset[str] = frozenset()  # without their ages

    def show(self, lines: Sequence[str]) -> None:
        """Show the current lines. A pipe gets only new lines; a changed age does not count."""
        lines = [printable(line) for line in lines]
        if not self._terminal:
            self._append(lines)
            return
        from shutil import get_terminal_size  # These are slow to import.
        from textwrap import TextWrapper

        width, height = get_terminal_size()
        wrapper = TextWrapper(max(width - 1, 10), subsequent_indent="    ", break_on_hyphens=False)
        lines = [row for line in lines for row in wrapper.wrap(line) or [""]]
        shown = lines[: max(1, height - 2)]
        if len(lines) > len(shown):
            shown[-1] = f"... and {len(lines) - len(shown) + 1} more lines"
        up = f"\033[{self._height}F" if self._height else ""
        body = "".join(f"\033[K{paint(s) if self._colours else s}\n" for s in shown)
        sys.stderr.write(Verbatim(f"{up}{body}\033[J"))
        sys.stderr.flush()
        self._height = len(shown)

    def _append(self, lines: Sequence[str]) -> None:
        fresh = [line for line in lines if _ageless(line) not in self._printed]
        sys.stderr.write("".join(f"{line}\n" for line in fresh))
        sys.stderr.flush()
        self._printed = frozenset(map(_ageless, lines))

    def clear(self) -> None:
        """Erase the progress lines from the terminal."""
        if self._terminal and self._height:
            sys.stderr.write(Verbatim(f"\033[{self._height}F\033[J"))
            sys.stderr.flush()
            self._height = 0


def _ageless(line: str) -> str:
    """A line without the "(12s)" at its end."""
    return line.rpartition(" (")[0] if line.endswith(")") else line
