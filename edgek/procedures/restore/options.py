"""What a person asks of a restore."""

from __future__ import annotations

from typing import NamedTuple

from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide


class RestoreOptions(NamedTuple):
    """Without `point` and `at`, it goes to the point before the last update."""

    project: str
    point: str = ""
    at: str | None = None  # a local time, as a person writes it
    to: str | None = None  # the folder for one file, or the new folder of a project that is lost
    force: bool = False  # The project's unreachable host is switched off.
    discards: bool = False  # The present data is not saved first.
    ignores_images: bool = False
    yes: bool = False
    dry_run: bool = False
    surviving: str | None = None  # "keep" or "replace" what a deleted project has left
    request_id: str = ""  # see `projects.new_request_id`

    def decide(self, console: Console, question: Question) -> Choice:
        return decide(console, question, yes=self.yes, dry_run=self.dry_run)

    def with_point(self, name: str, *flags: str) -> str:
        """Return the running command with a point's name in place of a time."""
        without = [caller.ARGUMENTS, "--at", "--namespace"]
        return caller.current.again(self.project, name, *flags, without=without)
