"""Decides which projects' histories a restore of a backup brings back. The functions are pure.

A history describes its project's data, so it comes back exactly if that data does. A backup has no
snapshots, so no restore point comes back.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.codec import structure_lenient
from edgek.api.core import Secret
from edgek.api.document import Document
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import point_requests, project_record, saved_config
from edgek.api.stored.group_record import REVERTING
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import key_in
from edgek.projects.recovery import portable_history
from edgek.projects.updates import history
from edgek.projects.updates.records.saved_files import LAST_RUN
from edgek.storage.backup import open_updates
from edgek.util.classes import frozen


@frozen
class Selection:
    docs: list[Document]  # the backup's objects that may be restored
    outdated: dict[ObjectKey, Object]  # the cluster's objects that describe data which is gone
    warnings: list[str]


def select(docs: Sequence[Document], namespace: str, snapshot: Snapshot) -> Selection:
    """Choose among a backup's objects, for the restore of one namespace or with "" of all."""
    with_claims = {key_in(d).namespace for d in docs if d["kind"] == PersistentVolumeClaim.KIND}
    selection = Selection([], {}, [])
    restored = (doc for doc in docs if namespace in ("", key_in(doc).namespace))
    new = (doc for doc in restored if snapshot.find(key_in(doc)) is None)
    selection.warnings.extend(sorted(set(map(open_updates.warning, new)) - {""}))
    for doc in map(open_updates.closed, docs):
        key = key_in(doc)
        if _belongs_to_point(doc):
            continue
        if not _belongs_to_history(doc) or namespace not in ("", key.namespace):
            selection.docs.append(doc)
        elif snapshot.list(PersistentVolumeClaim, key.namespace):
            continue  # The cluster's claims stay, so the saved history is not theirs.
        elif key.kind == ProjectHistory.KIND:
            selection.docs.append(portable_history.of(doc))
            selection.warnings.extend(_warnings(doc))
            if key.namespace in with_claims:
                selection.outdated.update((o.key, o) for o in _records(key.namespace, snapshot))
        else:
            selection.docs.append(doc)
    return selection


def _belongs_to_point(doc: Document) -> bool:
    """Return whether the object is a restore point, or has a point's values or files."""
    key = key_in(doc)
    if project_record.is_record(key):
        return key.name.partition(".")[2] not in ("", LAST_RUN)
    annotations = doc["metadata"].get("annotations") or {}
    return key.kind == RestorePoint.KIND or saved_config.POINT in annotations


def _belongs_to_history(doc: Document) -> bool:
    """Return whether the object is a history, or one of its saved copies."""
    annotations = doc["metadata"].get("annotations") or {}
    return doc["kind"] == ProjectHistory.KIND or saved_config.WORKLOAD in annotations


def _records(project: str, snapshot: Snapshot) -> Iterator[Object]:
    """Yield the project's restore points, its history and the history's Secrets."""
    yield from snapshot.list(RestorePoint, project)
    if own := history.of(project, snapshot):
        yield from snapshot.owned(Secret, own.metadata.uid or "")
        yield own


def _warnings(doc: Document) -> Iterator[str]:
    """Warn if the history was saved while a restore replaced the project's data."""
    saved = structure_lenient(doc)
    assert isinstance(saved, ProjectHistory)
    attempt = point_requests.attempt_of(saved)
    if attempt and attempt.group and attempt.group.phase == REVERTING:
        yield (
            f"this backup was made during a restore of the project {saved.key.namespace}, so "
            "that project's data may be newer than its versions; prefer another backup"
        )
