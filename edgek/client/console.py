"""How a procedure or the client talks to a person. `cli/console.py` has the terminal's console."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, Protocol

from edgek.client.failure import Failure, one_line


class Bar(NamedTuple):
    advance: Callable[[int], None]  # takes the number of further bytes
    show: Callable[[str, int, int], None]  # takes the phase, and the bytes that are done and in all


class Console(Protocol):
    """Every text may quote other people's, so a console makes its control characters visible."""

    @property
    def can_ask(self) -> bool:
        """Whether a person is there to answer."""

    @property
    def is_live(self) -> bool:
        """Whether progress is redrawn in place. A log keeps every line of it."""

    def say(self, text: str) -> None:
        """Print a part of the result."""

    def note(self, text: str) -> None:
        """Print a warning or a remark, which is no part of the result."""

    def progress(self, lines: Sequence[str]) -> None:
        """Show these lines in place of the previous ones. No lines erase them."""

    def bar(self, phase: str = "", total: int | None = None) -> AbstractContextManager[Bar]:
        """Show the progress of a transfer of `total` bytes while the block runs."""

    def confirm(self, question: str, *, default: bool = False) -> bool:
        """Ask a question, and return whether the answer is yes."""

    def prompt(
        self,
        question: str,
        *,
        default: str | None = None,
        choices: Sequence[str] = (),
        hidden: bool = False,
    ) -> str:
        """Ask for a text, or for one of the `choices`. A `hidden` answer is not echoed."""


class Noting:
    """Makes notes of all that a step says, because its result is not that of the command."""

    def __init__(self, console: Console) -> None:
        self._console = console

    def say(self, text: str) -> None:
        self._console.note(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._console, name)


def say_lines(console: Console, lines: Iterable[str]) -> None:
    """Say each as one line, so that a name with a line break cannot pass for another."""
    for line in lines:
        console.say(one_line(line))


def require_consent(console: Console, question: str = "Go on?", *, yes: bool) -> None:
    """Raises Failure unless the person agrees, or has agreed beforehand with --yes."""
    if yes:
        return
    if not console.can_ask:
        raise Failure("nothing was changed: there is no terminal to ask", "to agree, add --yes")
    if not console.confirm(question):
        raise Failure("nothing was changed")
