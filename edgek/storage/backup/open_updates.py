"""Closes the updates that were under way when a backup was made. The functions are pure.

Their leader and their restore point are gone, so they could neither end nor be rolled back. Each
workload continues with the version that last ran on its data. One that had yet to switch begins its
update again, with a new point.
"""

from __future__ import annotations

from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.document import Document
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.stored import update_record
from edgek.api.stored.group_record import REVERTING
from edgek.api.stored.update_record import PASSED, ROLLED_BACK, Update
from edgek.api.workload import WORKLOADS, Workload
from edgek.controllers.runtime.naming import template_hash
from edgek.projects.updates.records import versions
from edgek.util.classes import evolve


def closed(doc: Document) -> Document:
    """Return a workload or a ProjectHistory without an open update, and any other object as is."""
    if doc["kind"] == ProjectHistory.KIND:
        return _of_history(doc)
    annotations = doc["metadata"].get("annotations") or {}
    update = update_record.merged(annotations) if doc["kind"] in WORKLOADS else None
    if update is None or not _is_open(update):
        return doc
    workload = structure_lenient(doc)
    assert isinstance(workload, Workload)
    runs = update_record.as_run(workload).template()
    ended = evolve(update, state=ROLLED_BACK, good=runs, group=None, new=None)
    if not update.fault:  # With one, it has stayed on its good template since an earlier failure.
        ended = evolve(ended, state=PASSED, revision=template_hash(runs))
    kept = {
        key: text for key, text in annotations.items() if not key.startswith(update_record.PREFIX)
    }
    kept[f"{update_record.PREFIX}restored"] = ended.text()
    return {**doc, "metadata": {**doc["metadata"], "annotations": kept}}


def warning(doc: Document) -> str:
    """Return a warning if the workload's new version was on probation, or ""."""
    annotations = doc["metadata"].get("annotations") or {}
    update = update_record.merged(annotations) if doc["kind"] in WORKLOADS else None
    if not (update and update.new and update.group and update.group.runs_new):
        return ""
    return (
        f"this backup was made during an update of the project {doc['metadata']['namespace']}; "
        "the new version runs, and only an older backup can undo that update"
    )


def _of_history(doc: Document) -> Document:
    """Return the history, with each service that is down set to the version that it ran last."""
    history = structure_lenient(doc)
    assert isinstance(history, ProjectHistory)
    entries = tuple(
        versions.last_run(entry) if _is_open(update_record.merged(entry.records)) else entry
        for entry in history.spec.workloads
    )
    if entries == history.spec.workloads:
        return doc
    return {**doc, "spec": unstructure_part(evolve(history.spec, workloads=entries))}


def _is_open(update: Update | None) -> bool:
    """Return whether a leader has yet to decide the update. No version fits the data of one that
    was being rolled back, so that is left for a person."""
    group = update.group if update else None
    return group is not None and group.is_led and group.phase != REVERTING
