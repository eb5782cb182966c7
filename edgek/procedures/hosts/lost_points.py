"""Asks before a host joins with --import, which takes no restore point along."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from edgek.api.document import Doc
from edgek.client.console import Choice, Console, Question, decide

FLAG = "--discard-points"


def require_accepted(
    points: Iterable[Doc],
    stated: Collection[str],
    command: Callable[..., str],
    console: Console,
    *,
    yes: bool = False,
    dry_run: bool = False,
) -> list[str]:
    """Return the projects that lose these RestorePoints. Raises Undecided unless each is `stated`,
    or a person agrees. `command` returns the running command's line with further words."""
    projects = sorted({point["metadata"]["namespace"] for point in points})
    if due := [project for project in projects if project not in stated]:
        why = f"The present data of {', '.join(due)} is imported, but no restore point is."
        line = command(*(word for project in due for word in (FLAG, project)))
        go_on = Choice("1", "join without those restore points", line)
        otherwise = "let the other hosts join that one instead, which keeps them"
        decide(console, Question([why], [go_on], otherwise), yes=yes, dry_run=dry_run)
    return projects
