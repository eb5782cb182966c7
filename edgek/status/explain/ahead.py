"""Who is ahead of a Job in the queue, as far as one reader may know.

The answer differs between readers, so it is never part of a verdict, a condition or an Event.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.kinds.job import Job
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduler.queue import Queue
from edgek.util.humanize import counted

NAMES_MAX = 3

May = Callable[[str, ObjectKey], bool]  # whether the reader may do this verb to that object


def _first_places(snapshot: Snapshot) -> dict[ObjectKey, list[tuple[int, ObjectKey]]]:
    """Return the first few in the queue of each kind and namespace, under a key without a name."""
    found: dict[ObjectKey, list[tuple[int, ObjectKey]]] = {}
    for place, turn in enumerate(snapshot.derived(Queue).next_turns.values(), 1):
        key, owner = turn.waiting.key, turn.pod.metadata.controller_ref()
        key = ObjectKey(Job.KIND, key.namespace, owner.name) if owner else key
        first = found.setdefault(key._replace(name=""), [])
        if len(first) < NAMES_MAX:
            first.append((place, key))
    return found


def ahead_of(uid: str, snapshot: Snapshot, may: May) -> str:
    """Name or count those before the Job or bare pod of this uid. Return "" if there are none."""
    own = snapshot.derived(Queue).places.get(uid, 1)
    if own == 1:
        return ""
    groups = snapshot.derived(_first_places).items()
    listed = (each for group, first in groups if may("list", group) for each in first)
    names = [str(key) for place, key in sorted(listed) if place < own][:NAMES_MAX]
    more = own - 1 - len(names)
    if not names:
        return f"{counted(more, 'Job')} that you may not list"
    return ", ".join(names) + (f" and {more} more" if more else "")
