"""A controller's part in the snapshots of an update. The functions are pure.

It asks an old pod's node to stop the pod for the snapshot, and deletes the pod only afterwards. So
the old version goes on if the snapshot fails. The data's safety does not depend on this, because
the node also takes the snapshot before a new pod that comes unannounced (`storage/attempts`).
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.statefulset import ROLLING, StatefulSet
from edgek.api.kinds.workloadpolicy import RESTORE, PolicyRollback
from edgek.api.pod import Pod
from edgek.api.stored.update_record import OFF, ROLLED_BACK, Update, as_run, group_of, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import marks_of, written_by
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.policies import policy_for, rollback_of, takes_points
from edgek.controllers.runtime.writes import edit, with_annotations

STOP_FOR = "edgek.dev/stop-for-snapshot"  # on an old pod: the number of the update that asks


def restoring(workload: Workload, snapshot: Snapshot) -> PolicyRollback | None:
    """Return the workload's rules for rollbacks, if they ask for snapshots and its strategy stops
    an old pod before it starts the new one. A group has snapshots of its own."""
    if isinstance(workload, Deployment):
        stops = workload.spec.strategy is not None and workload.spec.strategy.type == "Recreate"
    else:
        stops = isinstance(workload, StatefulSet) and workload.spec.update_strategy.type == ROLLING
    together = policy_for(workload, "together", snapshot)
    is_apart = together is not None and not together.spec.together
    is_member = group_of(workload) or (takes_points(workload, snapshot) and not is_apart)
    rules = rollback_of(workload, snapshot) if stops and not is_member else None
    return rules if rules is not None and rules.data == RESTORE else None


def guarded(workload: Workload, snapshot: Snapshot) -> Update | None:
    """Return the workload's update, if its pods get their data only after a snapshot."""
    update = update_of(workload)
    if update is None or not update.data or update.state in (ROLLED_BACK, OFF):
        return None
    return update if restoring(workload, snapshot) else None


def ask(workload: Workload, pod: Pod, snapshot: Snapshot) -> tuple[Write, ...] | None:
    """Return the writes with which an outdated pod waits for a snapshot, or None if it may go."""
    update, revision = guarded(workload, snapshot), update_marks.revision_of(pod)
    if update is None or not (revision and pod.spec.node_name and podstate.is_active(pod)):
        return None
    volumes = written_by(pod.spec, pod.key.namespace, snapshot.find).values()
    if any(why_fixed(volume, snapshot) for volume in volumes):
        return ()
    if pod.status.phase == podstate.PENDING:  # It serves nobody, and the new pod's node takes over.
        return None
    marks = (marks_of(volume, workload.metadata.uid or "") for volume in volumes)
    own = (m for m in marks if m.node == pod.spec.node_name and m.revision in ("", revision))
    if all(each.before(update.first) for each in own):
        return None
    return edit(pod, with_annotations(pod, {STOP_FOR: str(update.number)}))


def problem(workload: Workload, snapshot: Snapshot) -> tuple[str, str] | None:
    """Return what keeps a snapshot or a restore of the workload from succeeding, and the remedy."""
    update = guarded(workload, snapshot)
    old = update.good if update and update.is_open else None
    for template in filter(None, (old, as_run(workload).template())):
        for name, volume in update_marks.volumes_of(workload, template.spec, snapshot.find):
            if template is old and (why := why_fixed(volume, snapshot)):
                return (
                    f"the update waits: edgek could not restore the claim {name}, because {why}",
                    "give the workload a policy with `data: Keep`",
                )
            if found := marks_of(volume, workload.metadata.uid or "").problem:
                return found, "remove that cause; edgek tries again by itself"
    return None


def why_fixed(volume: PersistentVolume, snapshot: Snapshot) -> str:
    return "its volume is shared" if volume.is_shared() else folders.why_fixed(volume, snapshot)


def why_not_restorable(
    workload: Workload, update: Update, new: Iterable[Pod], snapshot: Snapshot
) -> str:
    """Return why the good revision could not get its data back from the `new` pods, or ""."""
    assert update.good is not None
    revisions = set(map(update_marks.revision_of, new))
    for name, volume in update_marks.volumes_of(workload, update.good.spec, snapshot.find):
        marks = marks_of(volume, workload.metadata.uid or "")
        taken = marks.before(update.first)
        is_touched = marks.revision in revisions or (taken is not None and marks.has_left(taken))
        why = update_marks.why_not_restorable(name, volume, taken)
        if why and (is_touched or why_fixed(volume, snapshot)):
            return why
    return ""
