"""How a procedure or the client talks to a person. `cli/console.py` has the terminal's console.

A command asks two kinds of question. `require_consent` asks whether to carry out the plan that the
command names, and --yes answers that. `decide` asks about data: which copy to take, or whether to
accept a loss that the command did not name. Only a person, or a command that states the choice,
answers that.
"""

from __future__ import annotations

import re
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


class Choice(NamedTuple):
    key: str  # what a person types to choose it among several
    text: str  # what it does, as it reads after "To", such as "start empty"
    command: str  # the command line that states it, and so is not asked this question


class Question(NamedTuple):
    """A question about data. To change nothing is always a further choice."""

    facts: Sequence[str]  # the sentences that say why it is asked
    choices: Sequence[Choice]
    otherwise: str = ""  # how to remove the cause, such as "put the folder back"
    default: Choice | None = None  # what Enter chooses, which must lose nothing of value


class Undecided(Failure):
    """No choice was made, so the project must stay as it is. A command goes on with the others."""


def decide(console: Console, question: Question, *, yes: bool, dry_run: bool) -> Choice:
    """Return what a person at a terminal chooses. Call it before anything changes.

    Raises Undecided if the person declines, and for a script, --yes and a dry run, which are told
    the command for each choice. The question may be unexpected, so it is asked only where it is
    seen."""
    if yes or dry_run or not (console.can_ask and console.is_live and question.choices):
        if dry_run:
            question = question._replace(choices=[*map(_after_dry_run, question.choices)])
        raise refusal(question)
    for fact in question.facts:
        console.note(one_line(fact))
    if choice := _ask(console, question):
        return choice
    raise Undecided("nothing was changed", one_line(question.otherwise))


def refusal(question: Question) -> Undecided:
    """Return the error that has the facts, and each choice's command on a line of its own."""
    first, *lines = map(one_line, question.facts)
    for choice in question.choices:
        lines += [f"To {one_line(choice.text)}:", f"  {one_line(choice.command)}"]
    if question.otherwise:
        advice = one_line(question.otherwise)
        lines.append(f"Or {advice}." if question.choices else f"{_capitalised(advice)}.")
    return Undecided(f"nothing was changed: {first}", "\n  ".join(lines))


def _after_dry_run(choice: Choice) -> Choice:
    """A line of several steps acts from its first one, so it must not look like a dry run."""
    if " && " not in choice.command:
        return choice
    command = re.sub(r" --dry-run(=\w+)?(?= |$)", "", choice.command)
    return Choice(choice.key, f"{choice.text}, which is no dry run", command)


def _ask(console: Console, question: Question) -> Choice | None:
    if len(question.choices) == 1:
        (choice,) = question.choices
        text = f"{_capitalised(one_line(choice.text))}?"
        return choice if console.confirm(text, default=choice == question.default) else None
    by_key = {choice.key: choice for choice in question.choices}
    for key, choice in by_key.items():
        console.note(f"  {key}  {one_line(choice.text)}")
    console.note("  n  change nothing")
    default = question.default.key if question.default else "n"
    return by_key.get(console.prompt("Which?", default=default, choices=[*by_key, "n"]))


def _capitalised(text: str) -> str:
    return text[:1].upper() + text[1:]
