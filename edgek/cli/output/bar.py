"""The progress bar of a transfer. It is drawn on standard error if that is a terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import click

from edgek.cli import options
from edgek.client.console import Bar
from edgek.client.failure import one_line
from edgek.util.humanize import binary_size

_ERASE_LINE_ABOVE = "\033[F\033[K"


@contextmanager
def progress_bar(phase: str = "", total: int | None = None) -> Iterator[Bar]:
    if not options.on_terminal(sys.stderr):
        yield Bar(lambda _: None, lambda *_: None)
        return
    with closing(_Phases(phase, total or 0)) as phases:
        yield Bar(phases.advance, phases.show)


class _Phases:
    """Draws a new bar for each phase, and erases it at its end. A total of 0 is unknown."""

    def __init__(self, phase: str, total: int) -> None:
        self._drawn = ExitStack()
        self._begin(phase, total)

    def advance(self, count: int) -> None:
        self._done += count
        self._bar.update(count)

    def show(self, phase: str, done: int, total: int) -> None:
        if (phase, total) != (self._phase, self._total) or done < self._done:
            self.close()
            self._begin(phase, total)
        self.advance(done - self._done)

    def close(self) -> None:
        self._drawn.close()

    def _begin(self, phase: str, total: int) -> None:
        self._phase, self._done, self._total = phase, 0, total
        bar = click.progressbar(
            range(total or sys.maxsize),  # Without a total, the bar stays empty.
            show_percent=bool(total),
            show_eta=bool(total),
            label=one_line(phase),
            item_show_func=lambda _: self._sizes(),
            width=0,  # It fills the line, so a warning begins on the next one.
            file=sys.__stderr__,  # sys.stderr would escape its control codes.
        )
        self._drawn.callback(click.echo, _ERASE_LINE_ABOVE, file=sys.__stderr__, nl=False)
        self._bar = self._drawn.enter_context(bar)

    def _sizes(self) -> str:
        if not self._total:
            return binary_size(self._done)
        return f"{binary_size(self._done)} of {binary_size(max(self._done, self._total))}"
