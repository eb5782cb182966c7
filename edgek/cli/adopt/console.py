"""Prints what `edgek adopt` does, and asks its questions."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

import click

from edgek.client.failure import Failure, from_os_error, printable
from edgek.errors import EdgekError

Say = Callable[[str], None]


def write(text: str) -> None:
    """Print a line without control characters, and ignore a failure to print it."""
    with suppress(OSError):  # The terminal may be gone.
        click.echo(printable(text))


def say(project: str, text: object) -> None:
    """Print a message that begins with the project's name."""
    write(f"{project}: {indented(text)}")


def indented(text: object) -> str:
    """Return the text with every line but the first indented."""
    return str(text).replace("\n", "\n  ")


def is_confirmed(question: str) -> bool:
    """Ask a question on the terminal, and return whether the answer is yes."""
    write(f"{question} [y/N]")
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def accept(project: str, doubts: Iterable[str]) -> None:
    """Ask whether to go on despite each doubt. Raises Failure unless the user agrees."""
    for doubt in doubts:
        if not is_confirmed(f"{project}: {doubt}\nGo on?"):
            raise Failure("it stays as it is")


def command(*words: str) -> str:
    """Return the command line of `edgek adopt` with these arguments."""
    return f"sudo edgek adopt {shlex.join(words)}"


@contextmanager
def reporting(failed: set[str], *projects: str) -> Iterator[None]:
    """Print a failure in the block and add the projects to `failed`, so that others can go on."""
    try:
        yield
    except (Failure, EdgekError, OSError) as error:
        say(", ".join(projects), from_os_error(error) if isinstance(error, OSError) else error)
        write("")
        failed.update(projects)


def is_held_back(group: Sequence[str], failed: set[str], *flags: str) -> bool:
    """Return whether a project of the group has failed. If so, the others count as failed too, and
    the command that moves them alone is printed."""
    others = [project for project in group if project not in failed]
    if len(others) == len(group):
        return False
    if others:
        refused = ", ".join(project for project in group if project in failed)
        write(f"{', '.join(others)}: not moved either, because of {refused} in the same network.")
        write(f"  Alone, they no longer reach {refused} by name, and a proxy loses those routes.")
        write(f"  To accept that, run: {command(*flags, '--alone', *others)}\n")
    failed.update(others)
    return True
