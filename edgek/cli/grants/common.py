"""What the commands that give a grant share."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click

from edgek.api.grant import Grant
from edgek.cli.console import Terminal
from edgek.host.install.grants import ledger
from edgek.procedures.hosts import grants_lock
from edgek.procedures.install_errors import as_failure as as_failure

Confirm = Callable[[str, bool | None], bool]  # It takes a question and its default, if any.


class _Unanswered(Exception):
    """Its arguments are a question that the person has not been asked yet, and its default."""


@contextmanager
def locked() -> Iterator[None]:
    """Wait for other commands that change grants, and keep them out. It also is a decorator."""
    with ExitStack() as stack:
        if os.geteuid() == 0:
            with as_failure():
                stack.enter_context(grants_lock.held(Terminal()))
        yield


def locked_between_questions(change: Callable[[Confirm], None]) -> None:
    """Run `change` under the lock. It must ask all its questions before it changes anything.

    Each new question ends it, and is asked without the lock. Then it starts again from the grants
    as they are by now. So an answer counts only if the same question comes up again."""
    answers: dict[str, bool] = {}
    used: list[str] = []

    def confirm(question: str, default: bool | None) -> bool:
        if question not in answers:
            raise _Unanswered(question, default)
        used.append(question)
        return answers[question]

    while True:
        used.clear()
        try:
            with locked():
                return change(confirm)
        except _Unanswered as unanswered:
            question, default = unanswered.args
        answers = {each: answers[each] for each in used}
        answers[question] = _ask(question, default)


def _ask(text: str, default: bool | None) -> bool:
    """Without a default, repeat the last line of the text until it is answered."""
    terminal = Terminal()
    if default is not None:
        return terminal.confirm(text, default=default)
    facts, _, question = text.rpartition("\n")
    if facts:
        terminal.note(facts)
    answer = ""
    while answer not in ("y", "yes", "n", "no"):
        answer = terminal.prompt(f"{question} Type y or n").strip().lower()
    return answer.startswith("y")


def give(grant: Grant, secrets: Mapping[Path, str] = {}) -> None:
    with as_failure():
        ledger.give(grant, secrets)
    click.echo(f"Granted: {grant} {options_text(grant)}".rstrip())
    if warning := ledger.type_of(grant).warning:
        click.echo(warning)


def options_text(grant: Grant) -> str:
    return " ".join(f"{key}={value}" for key, value in grant.options.items())
