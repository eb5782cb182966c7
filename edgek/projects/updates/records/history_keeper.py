"""Copies the update records of a project's services into its ProjectHistory. It is pure.

While a service exists, its own records count. Its entry serves once it has been deleted.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, WorkloadVersion
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests, update_record
from edgek.api.stored.update_record import PASSED, Update, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import Result
from edgek.controllers.runtime.writes import edit
from edgek.projects.project import compose_name, updatable
from edgek.projects.updates import history
from edgek.projects.updates.records import (
    good_template,
    overtaken,
    restored_by_hand,
    saved_config,
    saved_files,
    versions,
)
from edgek.util.classes import evolve

# `delete -f` deletes the services one by one. The remaining ones may pass their probation in
# between, which therefore counts only after this long.
DELETING_S = 60.0


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    """Update a ProjectHistory's entries, and delete unneeded saved files and configuration."""
    if hosts.may_lack_news(snapshot):
        return Result(requeue_after_s=BACK_S)
    writes = saved_files.remove_surplus(key.namespace, snapshot)
    own = history.of(key.namespace, snapshot)
    if own is None:
        return Result(tuple(writes))
    entries = _entries_to_keep(own, snapshot)
    wait_s = None
    for workload in filter(compose_name, updatable(snapshot, key.namespace)):
        update = update_of(workload)
        if not (update and update.good):
            continue
        left_s = times.left_s(update.since, DELETING_S, now)
        if left_s and _passed_without_member(update, entries, snapshot):
            wait_s = left_s
            continue
        version = versions.version_of(workload, update.good)
        records = _records(workload, update)
        stored = entries.get(workload.key)
        if stored and _decoded(stored.records) == _decoded(records):
            records = stored.records
        entries[workload.key] = evolve(version, records=records)
    spec = evolve(own.spec, workloads=tuple(entry for _, entry in sorted(entries.items())))
    writes += edit(own, evolve(own, spec=spec), expected=True)
    writes += restored_by_hand.forget_if_outdated(own, snapshot)
    writes += overtaken.forget_finished(own, snapshot)
    writes += saved_config.remove_orphans(own, snapshot)
    return Result(tuple(writes), requeue_after_s=wait_s)


def _entries_to_keep(own: ProjectHistory, snapshot: Snapshot) -> dict[ObjectKey, WorkloadVersion]:
    """Return the history's entries, without those of deleted services whose data is deleted too.
    The data of a service without a claim is that of the whole project."""
    namespace = own.key.namespace
    of_project = {name for entry in own.spec.workloads for name in _claims(entry)}
    entries = {}
    for entry in own.spec.workloads:
        key = entry.key_in(namespace)
        names = _claims(entry) or of_project
        claims = (ObjectKey(PersistentVolumeClaim.KIND, namespace, name) for name in names)
        if snapshot.find(key) or not names or not all(map(snapshot.is_deleted, claims)):
            entries[key] = entry
    return entries


def _claims(entry: WorkloadVersion) -> set[str]:
    sources = (volume.persistent_volume_claim for volume in entry.template.spec.volumes)
    return {source.claim_name for source in sources if source}


def _passed_without_member(
    update: Update, entries: Mapping[ObjectKey, WorkloadVersion], snapshot: Snapshot
) -> bool:
    """Return whether the update has passed after one of its members was deleted."""
    left = (
        update_record.merged(entry.records)
        for key, entry in entries.items()
        if not snapshot.find(key)
    )
    return update.state == PASSED and any(
        u and u.is_open and u.number == update.number for u in left
    )


def _records(workload: Workload, update: Update) -> Mapping[str, str]:
    """Return the records of an update that has switched or was rolled back, as annotations."""
    is_early = update.group is not None and update.group.phase in good_template.BEFORE_SWITCH
    if update.state == PASSED or is_early:
        return {}
    return {update_record.PREFIX: update.text(), digests.PREFIX: digests.record_of(workload).text()}


def _decoded(records: Mapping[str, str]) -> tuple[Update | None, digests.Digests]:
    """Return what the records say. Releases write the same record as different texts, so a
    comparison of texts would rewrite it after an upgrade."""
    return update_record.merged(records), digests.merged(records)
