"""Asks whether a project may be frozen for as long as its replicas turn out to need.

The agent has timed the last changes without a freeze. It keeps what it has copied, and goes on when
the limit is raised. Whoever is not asked finds the command for that in the replica's problem.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from edgek.api.document import Doc
from edgek.api.duration import Duration
from edgek.api.kinds.volumereplica import FREEZE_LIMIT, INTERVAL, VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.client.console import Choice, Console, Question, Undecided, decide
from edgek.client.http import Client
from edgek.controllers.claims import freeze_limits
from edgek.procedures.kit import site


class LongFreezes:
    def __init__(self, client: Client, console: Console, *, yes: bool) -> None:
        self._client = client
        self._console = console
        self._yes = yes
        self._undecided = set[str]()  # the projects that are not asked about again

    def ask(self) -> bool:
        """Ask about each project that exceeds its limit. Return whether a limit was raised."""
        by_project = defaultdict[str, list[Doc]](list)
        for replica in site.every(self._client, VolumeReplica.KIND):
            if _needed_s(replica) and not is_allowed(replica):
                by_project[replica["metadata"]["namespace"]].append(replica)
        due = sorted(by_project.keys() - self._undecided)
        answers = [self._ask_about(project, by_project[project]) for project in due]
        return any(answers)

    def _ask_about(self, project: str, replicas: Sequence[Doc]) -> bool:
        limit_s = freeze_limits.advised_s(max(map(_needed_s, replicas)))
        if limit_s is None:
            return False
        self._console.progress(())
        try:
            question = _question(project, replicas, limit_s)
            decide(self._console, question, yes=self._yes, dry_run=False)
        except Undecided:
            self._undecided.add(project)
            return False
        for name in map(site.name_of, replicas):
            patch = freeze_limits.patch(limit_s)
            site.patch(self._client, VolumeReplica.KIND, project, name, patch)
        return True


def is_allowed(replica: Doc) -> bool:
    """Return whether a replica's problem is a long freeze that its limit allows by now."""
    return 0 < _needed_s(replica) < _limit_s(replica)


def _question(project: str, replicas: Sequence[Doc], limit_s: int) -> Question:
    intervals = (replica["spec"].get("interval", str(INTERVAL)) for replica in replicas)
    interval = min(intervals, key=lambda text: Duration.parse(text).seconds)
    needed_s = max(map(_needed_s, replicas))
    facts = [
        f"To renew the replicas of {project}, its containers must be frozen for about "
        f"{needed_s:g} s every {interval}. The limit is {max(map(_limit_s, replicas)):g} s."
    ]
    if unwatched := replicas[0]["status"].get("unwatched"):
        facts.append(f"Each freeze lists all files, because {unwatched}.")
    facts.append("The data that has been copied is kept in either case.")
    key = ObjectKey(VolumeReplica.KIND, project, site.name_of(replicas[0]))
    command = str(freeze_limits.patch_command(key, limit_s))
    return Question(facts, [Choice("y", f"allow freezes of up to {limit_s} s", command)])


def _needed_s(replica: Doc) -> float:
    """Return the freeze for which the latest pass was refused, or 0."""
    status = replica.get("status", {})
    is_refused = "problem" in status and "neededFreeze" in status
    return Duration.parse(status["neededFreeze"]).seconds if is_refused else 0


def _limit_s(replica: Doc) -> float:
    return Duration.parse(replica["spec"].get("freezeLimit", str(FREEZE_LIMIT))).seconds
