"""Asks whether a group of projects may move despite its doubts.

A script accepts them by piping in the word that the refusal prints. That word is made from the
doubts' texts, so it accepts no other loss if it is left in the script.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Callable, Mapping, Sequence

from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide
from edgek.procedures.adopt.common import messages
from edgek.util.classes import frozen

_SIZE = re.compile(r"[\d.]+ ([KMGTP]i)?B\b")  # Sizes differ from one run to the next.


@frozen
class Answers:
    console: Console
    piped_line: Callable[[], str]  # It is read only if there is a doubt.
    yes: bool
    dry_run: bool

    def declined(
        self, groups: Sequence[Sequence[str]], doubts: Mapping[str, Sequence[str]], verb: str
    ) -> set[str]:
        """Return the projects of the groups whose doubts are not accepted, and say why.

        `doubts` is by project, and `verb` says what happens to a group, such as "take over"."""
        doubted = [group for group in groups if any(map(doubts.get, group))]
        stated = self.piped_line().split() if doubted else []
        words = {tuple(group): _word(group, doubts) for group in doubted}
        accepted = [word for word in words.values() if word in stated]
        declined = set[str]()
        for group, word in words.items():
            if word in accepted:
                continue
            again = caller.current.again("--yes", without=["--yes", "--dry-run"])
            command = f"echo {shlex.join([*accepted, word])} | {again}"
            choice = Choice("y", f"accept that, and {verb} {', '.join(group)}", command)
            with messages.reporting(self.console, declined, *group):
                question = Question(_facts(group, doubts), [choice])
                decide(self.console, question, yes=self.yes, dry_run=self.dry_run)
        return declined


def _facts(group: Sequence[str], doubts: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the lines of a group's doubts. With several projects, each doubt names its own."""
    facts = []
    for project in group:
        for doubt in doubts.get(project, ()):
            facts += (f"{project}: {doubt}" if len(group) > 1 else doubt).split("\n")
    return facts


def _word(group: Sequence[str], doubts: Mapping[str, Sequence[str]]) -> str:
    """Return the word that accepts these very doubts, such as blog:3fa2c1d0."""
    text = _SIZE.sub("", "\n".join(sorted(_facts(group, doubts))))
    digest = hashlib.sha256(text.encode(errors="replace")).hexdigest()
    return f"{','.join(group)}:{digest[:8]}"
