"""What the verdict and `edgek why` say of a workload that restarts for changed configuration."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.apps import ReplicaSet
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.stored.restarts import STAMP, restarts_of
from edgek.api.stored.update_record import ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, SETTLING, Verdict
from edgek.projects.updates.restarts import compare


def settled(workload: Workload, snapshot: Snapshot, verdict: Verdict) -> Verdict:
    """A restart changes no generation, so the status cannot tell that one is about to begin."""
    if workload.metadata.deletion_timestamp:
        return verdict
    record, uid = restarts_of(workload), workload.metadata.uid or ""
    if changed := compare(workload, record, snapshot)[1]:
        return Verdict(SETTLING, f"its pods will restart for a change of {' and '.join(changed)}")
    templates = (
        *(rs.template().metadata for rs in snapshot.owned(ReplicaSet, uid)),
        *(r.data.spec.template.metadata for r in snapshot.owned(ControllerRevision, uid)),
    )
    stamps = (meta.annotations.get(STAMP) for meta in templates)
    if verdict.state == SETTLED and record.stamp and record.stamp not in stamps:
        return Verdict(SETTLING, "its pods will restart for changed configuration")
    return verdict


def why(workload: Workload, snapshot: Snapshot) -> Iterator[str]:
    if names := " or ".join(compare(workload, restarts_of(workload), snapshot)[0]):
        yield f"its pods restart when {names} changes"
        if (update := update_of(workload)) and update.state == ROLLED_BACK:
            yield "a change of one of those tries the template in the spec again"
