"""The progress bar of a transfer. It is drawn on standard error if that is a terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from edgek.cli import options
from edgek.client.console import Bar


@contextmanager
def progress_bar(phase: str = "", total: int | None = None) -> Iterator[Bar]:
    if not options.on_terminal(sys.stderr):
        yield Bar(lambda _: None, lambda *_: None)
        return
    from rich import progress  # It is slow to import.
    from rich.console import Console

    columns = (
        progress.TextColumn("{task.description}", markup=False),
        progress.BarColumn(),
        progress.DownloadColumn(binary_units=True),
        progress.TimeRemainingColumn(),
        progress.TransferSpeedColumn(),
    )
    console = Console(file=sys.__stderr__)  # sys.stderr would escape its control codes.
    with progress.Progress(*columns, console=console, transient=True, redirect_stdout=False) as bar:
        task = bar.add_task(phase, total=total)

        def show(phase: str, done: int, total: int) -> None:
            bar.tasks[0].total = max(total, done) if total else None  # `update` ignores None.
            bar.update(task, description=phase, completed=done)

        yield Bar(lambda count: bar.advance(task, count), show)
