"""Asks the questions about one project's data as one, so that one command answers them all."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from itertools import product

from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide

_AND = "&&"
_MARK = "\0"  # No argument has it.


def decide_all(
    console: Console, questions: Sequence[Question], *, yes: bool, dry_run: bool
) -> Sequence[Choice]:
    """Return a choice for each question. Raises Undecided, as `decide` does."""
    if len(questions) < 2:
        return [decide(console, it, yes=yes, dry_run=dry_run) for it in questions]
    combinations = {_combined(each): each for each in product(*(it.choices for it in questions))}
    whole = Question(
        facts=[fact for it in questions for fact in it.facts],
        choices=list(combinations),
        otherwise="; and ".join(it.otherwise for it in questions if it.otherwise),
    )
    return combinations[decide(console, whole, yes=yes, dry_run=dry_run)]


def _combined(choices: Sequence[Choice]) -> Choice:
    """Return the choice that makes all of these: their other steps, and then the running command
    with the options that each adds to it."""
    steps: list[list[str]] = []
    options: list[str] = []
    for choice in choices:
        *first, last = _steps(choice.command)
        added = _added_options(last)
        steps += first if added is not None else [*first, last]
        options += added or ()
    return Choice(
        key="".join(choice.key for choice in choices),
        text=", and ".join(choice.text for choice in choices),
        command=f" {_AND} ".join([*map(_line, steps), caller.current.again(*options)]),
    )


def _steps(command: str) -> list[list[str]]:
    steps: list[list[str]] = [[]]
    for word in shlex.split(command):
        if word == _AND:
            steps.append([])
        else:
            steps[-1].append(word)
    return steps


def _line(words: Sequence[str]) -> str:
    return " ".join(word if word == "|" else shlex.quote(word) for word in words)


def _added_options(words: list[str]) -> list[str] | None:
    """Return what a step adds to the running command, or None if it is another command."""
    typed = shlex.split(caller.current.again(_MARK))
    verb, rest = typed[: typed.index(_MARK)], typed[typed.index(_MARK) + 1 :]
    end = len(words) - len(rest)
    is_same_command = end >= len(verb) and words[: len(verb)] == verb and words[end:] == rest
    return words[len(verb) : end] if is_same_command else None
