"""The program that uses the client. It may set `current` once, before its first request."""

from __future__ import annotations

import shlex
from collections.abc import Collection

ARGUMENTS = "ARGUMENTS"  # Among the options to leave out, it means all words that are no option.


class Caller:
    def name(self) -> str:
        """For example, "edgek scale". The agent records it as the writer of a change."""
        return "edgek"

    def again(self, *added: str, without: Collection[str] = ()) -> str:
        """Return the running command's line with these words, and without those options."""
        return shlex.join([*self.name().split(), *added])

    def other(self, *words: str) -> str:
        """Return the line of another edgek command, for the same user and the same cluster."""
        return shlex.join(["edgek", *words])

    def sibling(self, *words: str) -> str:
        """Return the line of another verb of this one's group, with the options of that group."""
        return shlex.join([*self.name().split()[:-1], *words])

    def has_yes(self) -> bool:
        """Return whether the running command has --yes."""
        return False

    def accepted_damage(self) -> Collection[str]:
        """Return the values of the running command's --accept-damage."""
        return ()

    def warn(self, text: str) -> None:
        """Pass on a warning that came with an answer."""

    def show_progress(self, report: str) -> None:
        """Show the agent's report on a slow answer, which is JSON. An empty one erases it."""


current = Caller()
