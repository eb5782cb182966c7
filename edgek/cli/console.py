"""The console of a command: standard output for results, and standard error for all else."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager

import click

from edgek.cli import options
from edgek.cli.output.bar import progress_bar
from edgek.cli.output.live import Live
from edgek.client.console import Bar
from edgek.client.failure import printable


class Terminal:
    """With `is_document`, standard output is left to a JSON or YAML document.

    Questions go to standard error, except in the few commands that pass `asks_on_stdout`."""

    def __init__(self, *, is_document: bool = False, asks_on_stdout: bool = False) -> None:
        self._is_document = is_document
        self._asks_on_stderr = not asks_on_stdout
        self._live = Live()

    @property
    def can_ask(self) -> bool:
        return bool(sys.stdin) and options.on_terminal(sys.stdin)  # It is None if closed.

    @property
    def is_live(self) -> bool:
        return options.on_terminal(sys.stderr)

    def say(self, text: str) -> None:
        self._live.clear()
        click.echo(printable(text), err=self._is_document)

    def note(self, text: str) -> None:
        self._live.clear()
        click.echo(printable(text), err=True)

    def progress(self, lines: Sequence[str]) -> None:
        if lines:
            self._live.show(lines)
        else:
            self._live.clear()

    def bar(self, phase: str = "", total: int | None = None) -> AbstractContextManager[Bar]:
        return progress_bar(phase, total)

    def confirm(self, question: str, *, default: bool = False) -> bool:
        self._live.clear()
        return click.confirm(printable(question), default=default, err=self._asks_on_stderr)

    def confirm_as_docker(self, question: str) -> bool:
        """Ask once. The answer may be piped in, and none means no."""
        click.echo(f"{question} [y/N] ", nl=False, err=True)
        return bool(sys.stdin) and sys.stdin.readline().strip().lower() in ("y", "yes")

    def prompt(
        self,
        question: str,
        *,
        default: str | None = None,
        choices: Sequence[str] = (),
        hidden: bool = False,
        twice: bool = False,
    ) -> str:
        self._live.clear()
        answer = click.prompt(
            printable(question),
            default=default,
            type=click.Choice(choices, case_sensitive=False) if choices else None,
            hide_input=hidden,
            show_default=bool(default),
            confirmation_prompt=twice,
            err=self._asks_on_stderr,
        )
        return str(answer)
