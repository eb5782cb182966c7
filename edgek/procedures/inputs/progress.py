"""Shows how far a phase of the upload is: as a bar at a terminal, and in a few lines in a log."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from edgek.client.console import Console
from edgek.util.humanize import binary_size

REDRAW_S = 0.1
FIRST_LINE_S, NEXT_LINE_S = 5.0, 30.0

Report = Callable[[int, int], None]  # takes the bytes that are done and in all


@contextmanager
def shown(console: Console, phase: str) -> Iterator[Report]:
    """A phase that is over quickly shows nothing."""
    is_live = console.is_live
    due = time.monotonic() + (REDRAW_S if is_live else FIRST_LINE_S)
    with console.bar() as bar:

        def report(done: int, total: int) -> None:
            nonlocal due
            if time.monotonic() < due:
                return
            due = time.monotonic() + (REDRAW_S if is_live else NEXT_LINE_S)
            if is_live:
                bar.show(phase, done, total)
            else:
                console.note(f"{phase}: {binary_size(done)} of {binary_size(total)}")

        yield report
