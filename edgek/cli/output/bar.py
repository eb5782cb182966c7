"""The progress bar of a transfer. It is drawn on standard error if that is a terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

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
    with ExitStack() as drawn:
        current = (phase, total or 0)
        bar = _draw(drawn, *current) if phase or total else None

        def show(phase: str, done: int, total: int) -> None:
            nonlocal bar, current
            if bar is None or (phase, total) != current or done < bar.pos:  # It only goes forward.
                drawn.close()
                current = (phase, total)
                bar = _draw(drawn, phase, total)
            bar.update(done - bar.pos)

        def advance(count: int) -> None:
            show(current[0], count + (bar.pos if bar else 0), current[1])

        yield Bar(advance, show)


def _draw(drawn: ExitStack, phase: str, total: int) -> Any:
    """Return click's bar for one phase. Closing `drawn` erases it. A total of 0 is unknown."""
    bar: Any = click.progressbar(
        length=total or sys.maxsize,  # Without a total, the bar stays empty.
        show_percent=bool(total),
        show_eta=bool(total),
        label=one_line(phase),
        item_show_func=lambda _: _sizes(bar.pos, total),
        width=0,  # It fills the line, so a warning begins on the next one.
        file=sys.__stderr__,  # sys.stderr would escape its control codes.
    )
    drawn.callback(click.echo, _ERASE_LINE_ABOVE, file=sys.__stderr__, nl=False)
    return drawn.enter_context(bar)


def _sizes(done: int, total: int) -> str:
    return f"{binary_size(done)} of {binary_size(max(done, total))}" if total else binary_size(done)
