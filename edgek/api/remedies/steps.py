"""A remedy as a value: the steps that a person can take, and their commands.

The host that shows a step computes it. It is never stored or read from an object, since an editor
could then choose what an administrator runs. Advice that an object holds is a step without a
command.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable
from typing import TYPE_CHECKING

from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.api.meta import ObjectKey


class Expanded(str):
    """A part of a command that is written for the shell, such as a pipeline. It is not quoted."""

    __slots__ = ()


class FileName(str):
    """A word with a file's name, which may have any bytes. It is shown as `shell_word` has it."""

    __slots__ = ()


def shell_word(name: str) -> str:
    """Quote a file's name such that it is safe in a shell, on a terminal and between backticks."""
    if name.isprintable() and set(name).isdisjoint("`'\\"):
        return shlex.quote(name)
    plain = (c if c.isalnum() or c in " ./:-_" else _escaped(c) for c in name)
    return f"$'{''.join(plain)}'"


def _escaped(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in os.fsencode(character))


def _typed(word: str) -> str:
    if isinstance(word, Expanded):
        return word
    return shell_word(word) if isinstance(word, FileName) else shlex.quote(word)


@frozen
class Command:
    """A command as its words. Its `str` is the line that a person types."""

    words: tuple[str, ...] = ()
    # The object whose manifest it changes. `projects/origins.py` names that one's file instead.
    changes: ObjectKey | None = field(default=None, eq=False)

    def __bool__(self) -> bool:
        return bool(self.words)

    def __str__(self) -> str:
        return " ".join(map(_typed, self.words))

    def plus(self, *words: str) -> Command:
        return Command((*self.words, *words), self.changes)

    def argv(self) -> list[str]:
        if any(isinstance(word, FileName) and not word.isprintable() for word in self.words):
            return ["bash", "-c", str(self)]  # JSON cannot hold every byte, and dash has no $''.
        needs_shell = any(isinstance(word, Expanded) for word in self.words)
        return ["sh", "-c", str(self)] if needs_shell else list(self.words)


def edgek(*words: str) -> Command:
    return Command(("edgek", *words))


def sudo_edgek(*words: str) -> Command:
    return Command(("sudo", "edgek", *words))


@frozen
class Step:
    """It reads "CONDITION, on host HOST, SENTENCE `COMMAND`AFTER; then THEN"."""

    sentence: str
    command: Command = Command()
    after: str = ""  # begins with its own space or punctuation
    host: str = field(default="", kw_only=True)  # where to take it, unless any member will do
    condition: str = field(default="", kw_only=True)  # such as "if it is gone for good"
    then: Step | None = field(default=None, kw_only=True)
    is_choice: bool = field(default=False, kw_only=True)  # It is never the next step.

    def text(self, *, is_remedy: bool = False) -> str:
        """In a `remedy`, a command that follows a colon has no backticks."""
        text = self.sentence
        if self.command:
            is_bare = is_remedy and (not text or text.endswith(":"))
            shown = str(self.command) if is_bare else f"`{self.command}`"
            text = f"{text} {shown}{self.after}".lstrip()
        place = self.host and f"on host {self.host}"
        text = ", ".join(filter(None, (self.condition, place, text)))
        return f"{text}; then {self.then.text(is_remedy=is_remedy)}" if self.then else text

    def parts(self) -> tuple[Step, ...]:
        return (self, *self.then.parts()) if self.then else (self,)


Steps = tuple[Step, ...]  # alternatives, of which the first is the next step


def steps_of(advice: str | Step | Iterable[Step]) -> Steps:
    """A text is one plain step. One that says nothing, as from an empty hint, is left out."""
    given = Step(advice) if isinstance(advice, str) else advice
    steps = (given,) if isinstance(given, Step) else given
    return tuple(step for step in steps if step.sentence or step.command)


def remedy_of(steps: Iterable[Step]) -> str:
    """Return all the alternatives as one line, which is the key `remedy` of an answer."""
    line = ""
    for step in steps:
        if line:
            line += "; " if step.condition else ", or "
        line += step.text(is_remedy=True)
    return line
