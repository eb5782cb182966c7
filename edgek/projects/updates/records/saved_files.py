"""Keeps copies of the record of a project's own files (`api/stored/project_record.py`). Pure.

A copy is named like the record, with a dot and the name of its restore point. The apply that edits
a tag replaces the record before the point is taken, so one more copy has the files that last ran.
"""

from __future__ import annotations

from edgek.api.core import Secret
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.stored import digests, project_record
from edgek.api.stored.project_record import NAMESPACE, ProjectRecord
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import create, delete, edit
from edgek.projects.project import updatable
from edgek.projects.updates import history
from edgek.util.classes import evolve

CURRENT = ""  # In place of a point's name, it means the record itself.
LAST_RUN = "last.run"


def read(project: str, point: str, snapshot: Snapshot) -> ProjectRecord | None:
    """Return the project's Compose files as a restore point has saved them, if it has."""
    copy = _find(project, point, snapshot)
    if copy is None:
        return None
    meta = evolve(copy.metadata, name=_name(project, CURRENT))
    return project_record.read(evolve(copy, metadata=meta))


def last_run(project: str, snapshot: Snapshot) -> ProjectRecord | None:
    """Return the Compose files of the versions that last ran, if they were recorded."""
    return read(project, CURRENT if _runs_current(project, snapshot) else LAST_RUN, snapshot)


def save_before_apply(project: str, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that saves the running versions' Compose files before an apply."""
    return _copy(project, CURRENT, LAST_RUN, snapshot) if _runs_current(project, snapshot) else ()


def capture(project: str, point: str, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that saves the Compose files that last ran with a new restore point."""
    source = CURRENT if _runs_current(project, snapshot) else LAST_RUN
    return _copy(project, source, point, snapshot)


def record_restore(project: str, point: str, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write which notes that the project runs the files of this point again."""
    return _copy(project, point, LAST_RUN, snapshot)


def remove_surplus(project: str, snapshot: Snapshot) -> list[Write]:
    """Return the deletions of the saved Compose files whose restore point or history is deleted."""
    prefix = _name(project, CURRENT) + "."
    is_gone = snapshot.is_deleted(ObjectKey(ProjectHistory.KIND, project, HISTORY))
    writes = list[Write]()
    for copy in snapshot.list(Secret, NAMESPACE):
        point = ObjectKey(RestorePoint.KIND, project, copy.key.name.removeprefix(prefix))
        if copy.key.name.startswith(prefix) and (is_gone or snapshot.is_deleted(point)):
            writes.append(delete(copy))
    return writes


def _runs_current(project: str, snapshot: Snapshot) -> bool:
    """Return whether every workload runs the tags that its spec names."""
    return all(
        digests.names_in(history.running(workload, snapshot))
        == digests.names_in(workload.template())
        for workload in updatable(snapshot, project)
    )


def _copy(project: str, source: str, target: str, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that copies the Compose files saved as `source`, if any, to `target`."""
    original = _find(project, source, snapshot)
    if original is None or project_record.MARK not in original.metadata.annotations:
        return ()
    if old := _find(project, target, snapshot):
        return edit(old, evolve(old, data=original.data))
    marks = {project_record.MARK: project}
    meta = ObjectMeta(name=_name(project, target), namespace=NAMESPACE, annotations=marks)
    return (create(evolve(original, metadata=meta)),)


def _find(project: str, point: str, snapshot: Snapshot) -> Secret | None:
    """Return the Secret with a restore point's Compose files, if it exists."""
    return snapshot.get(Secret, NAMESPACE, _name(project, point))


def _name(project: str, point: str) -> str:
    """Return the name of the Secret with a restore point's Compose files."""
    name = project_record.key_of(project).name
    return f"{name}.{point}" if point else name
