"""Decides what a node must do to its volumes for a restore point, and records the result. Pure.

`storage/attempts/point_work.py` does the work. The leader reads the records on the volumes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from edgek.api.kinds.persistentvolume import SKIPPED, PersistentVolume
from edgek.api.stored.group_record import REVERTING, STOPPING, Group
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import Taken
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import switch
from edgek.projects.updates.attempts import groups, project_attempts
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.points import point_requests
from edgek.util.classes import evolve


def is_due(claim: str, volume: PersistentVolume, group: Group) -> bool:
    """Return whether this phase has yet to save or to rewind the claim's volume."""
    if group.phase == STOPPING:
        return not groups.is_saved(volume, group)
    is_rewound = group.phase == REVERTING and bool(group.target) and claim in group.rewound
    return is_rewound and not project_attempts.is_restored(volume, group)


def record_snapshots(
    attempt: Attempt,
    taken: Mapping[str, Taken],
    snapshot: Snapshot,
    skipped: Mapping[str, str] = {},
) -> list[Write]:
    """Return the commit that records the snapshots, which are given by the names of their claims.

    A volume's record keeps only the snapshots that an open attempt needs. The points list all.
    What a snapshot has `skipped` is noted apart, since 2026.12.6 refuses a record with more."""
    needed = point_requests.points_in_use(attempt.namespace, snapshot) - {attempt.group.snapshot}
    volumes = attempt.volumes(snapshot)
    writes = list[Write]()
    for claim, newest in taken.items():
        volume = volumes[claim]
        marks = groups.marks_of(volume, attempt.group).without_problem()
        earlier = (other for other in marks.snapshots if other.name in needed)
        marks = evolve(marks, snapshots=(*earlier, newest))
        note = f"{newest.name} {skipped[claim]}" if skipped.get(claim) else None
        marked = with_annotations(groups.with_marks(volume, attempt.group, marks), {SKIPPED: note})
        writes += edit(volume, marked, expected=True)
    return writes


def record_restore(
    group: Group, successors: Sequence[PersistentVolume], snapshot: Snapshot
) -> Sequence[Write]:
    """Return the commit that switches the claims to their rewound volumes."""
    marked = []
    for volume in successors:
        marks = groups.marks_of(volume, group).without_problem()
        marks = evolve(marks, snapshots=(), restored=project_attempts.restore_id(group))
        marked.append(groups.with_marks(volume, group, marks))
    return switch.switch(marked, snapshot, keep=False)
