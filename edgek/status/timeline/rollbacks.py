"""Finds the changes that took a workload back to images that it had before."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api import event_facts as facts
from edgek.api.kinds.replicaset import ReplicaSet
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.controllers.workloads.deployment import REVISION, REVISION_HISTORY
from edgek.status.timeline import sentences
from edgek.util.classes import evolve
from edgek.util.tasks.sliced import Sliced


def marking(occurrences: Sequence[Occurrence], snapshot: Snapshot) -> Sliced[list[Occurrence]]:
    """`rollout undo` is an ordinary patch, so only the workload's past shows what it was."""
    marked = list(occurrences)
    had: dict[Subject, set[str]] = {}
    latest: dict[Subject, int] = {}  # the change of image that made each present template
    for position, it in enumerate(occurrences):
        yield
        if it.reason != facts.CHANGED:
            continue
        action, before = it.facts.get(facts.ACTION), had.setdefault(it.about, set())
        if facts.FIELDS in it.facts or action == facts.RESTARTED:
            latest.pop(it.about, None)
        if facts.IMAGE in it.facts:
            images = set(it.facts[facts.IMAGE].split(", "))
            if action == facts.UPDATED:
                latest[it.about] = position
                marked[position] = _as_rollback(it) if images <= before else it
            before |= images
    for about, position in latest.items():
        if _runs_earlier_revision(about, snapshot):
            marked[position] = _as_rollback(occurrences[position])
        yield
    return marked


def _as_rollback(it: Occurrence) -> Occurrence:
    return evolve(it, facts={**it.facts, facts.ACTION: sentences.ROLLED_BACK})


def _runs_earlier_revision(about: Subject, snapshot: Snapshot) -> bool:
    """A Deployment's newest ReplicaSet lists the revisions that it has been before."""
    revisions = (it.metadata.annotations for it in snapshot.owned(ReplicaSet, about.uid))
    numbered = [notes for notes in revisions if notes.get(REVISION, "").isdecimal()]
    return bool(numbered) and REVISION_HISTORY in max(numbered, key=lambda it: int(it[REVISION]))
