"""The form of what `edgek adopt` says and asks about each of several projects."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from edgek.client.console import Console
from edgek.client.failure import Failure, from_os_error
from edgek.errors import EdgekError

Say = Callable[[str], None]


def say(console: Console, project: str, text: object) -> None:
    """Print a message that begins with the project's name."""
    console.say(f"{project}: {indented(text)}")


def indented(text: object) -> str:
    """Return the text with every line but the first indented."""
    return str(text).replace("\n", "\n  ")


def command(*words: str) -> str:
    """Return the command line of `edgek adopt` with these arguments."""
    return f"sudo edgek adopt {shlex.join(words)}"


@contextmanager
def reporting(console: Console, failed: set[str], *projects: str) -> Iterator[None]:
    """Print a failure in the block and add the projects to `failed`, so that others can go on."""
    try:
        yield
    except (Failure, EdgekError, OSError) as error:
        failure = from_os_error(error) if isinstance(error, OSError) else error
        say(console, ", ".join(projects), failure)
        console.say("")
        failed.update(projects)


def is_held_back(console: Console, group: Sequence[str], failed: set[str], *flags: str) -> bool:
    """Return whether a project of the group has failed. If so, the others count as failed too, and
    the command that moves them alone is printed."""
    others = [project for project in group if project not in failed]
    if len(others) == len(group):
        return False
    if others:
        refused = ", ".join(project for project in group if project in failed)
        console.say(
            f"{', '.join(others)}: not moved either, because of {refused} in the same network."
        )
        console.say(
            f"  Alone, they no longer reach {refused} by name, and a proxy loses those routes."
        )
        console.say(f"  To accept that, run: {command(*flags, '--alone', *others)}\n")
    failed.update(others)
    return True
