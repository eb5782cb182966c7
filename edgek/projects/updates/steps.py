"""Decides what must happen to a pod's volumes before it may run. The functions are pure.

A volume names the one revision that may run on it (`cache/update_marks.py`). Its own node changes
that name in the commit that records the snapshot or switches to the restored data. So a version
never starts on another's data, whenever the power is cut and in whichever order changes replicate.

Clients could reach a failed pod if it was ever ready, or has a host port, the host's network, a LAN
address or a Service with publishNotReadyAddresses. Its data then stays in the trash until it is
dismissed. A replica keeps that data until its next pass. A restore makes earlier snapshots unfit
for an undo, but `edgek volume recover` still takes them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum

from edgek.api import parsed_texts
from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Service
from edgek.api.kinds import hostports
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.workloadpolicy import KEEP_SNAPSHOTS
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.stored import restarts
from edgek.api.stored.update_record import (
    OFF,
    PASSED,
    ROLLED_BACK,
    Update,
    as_run,
    update_of,
    wanted,
)
from edgek.api.workload import Workload
from edgek.cluster.cache import claims, update_marks
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.cache.update_marks import (
    Marks,
    Taken,
    marks_of,
    ordered,
    revision_of,
    why_not_restorable,
    written_by,
)
from edgek.cluster.store.api import Write
from edgek.controllers.policies import lan_policy
from edgek.controllers.runtime.naming import short_hash, template_hash
from edgek.controllers.runtime.writes import delete, edit, with_annotations
from edgek.controllers.storage import switch
from edgek.controllers.storage.losses import ROLLBACK, Gap
from edgek.controllers.workloads import snapshots
from edgek.projects.updates import probation
from edgek.projects.updates.records import saved_config
from edgek.util.classes import evolve, field, frozen

Top = Deployment | StatefulSet


class Do(Enum):
    WAIT = "wait"
    NOTE = "update the record"
    SNAPSHOT = "take a snapshot"
    RESTORE = "restore the snapshot"
    PRUNE = "remove an old snapshot"


@frozen
class Item:
    """One of a pod's volumes in a VolumeStep."""

    claim: str
    volume: PersistentVolume
    marks: Marks  # as they are, or for NOTE as they are to be
    taken: Taken | None = None  # the snapshot to take, restore or remove


@frozen
class VolumeStep:
    """The next thing to do to a pod's volumes."""

    do: Do
    workload: Workload | None = None
    items: Sequence[Item] = ()
    why: str = ""  # why the pod may not start meanwhile; "" if it may
    facts: Mapping[str, str] = field(factory=dict)  # of `why`

    @property
    def annotation(self) -> str:
        """The key of the volume annotation with the workload's snapshots and permitted revision."""
        assert self.workload is not None
        return f"{UPDATES_PREFIX}{self.workload.metadata.uid}"


def next_step(pod: Pod, snapshot: Snapshot) -> VolumeStep | None:
    """Return what is due for the pod's volumes, such as a snapshot or a restore, or None."""
    owner = workload_of(pod, snapshot)
    top = _top_owner(pod, snapshot)
    if not isinstance(top, Deployment | StatefulSet):
        is_unknown = top is None and (owner or pod).metadata.controller_ref() is not None
        waits = is_unknown and revision_of(pod)
        return (
            VolumeStep(Do.WAIT, why="this node does not know its workload yet") if waits else None
        )
    uid = top.metadata.uid or ""
    rules = snapshots.restoring(top, snapshot)
    revision = revision_of(pod)
    volumes = written_by(pod.spec, pod.key.namespace, snapshot.find)
    items = [
        Item(name, volume, marks_of(volume, uid))
        for name, volume in volumes.items()
        if not volume.is_shared() and volume.node() == pod.spec.node_name
        if rules or UPDATES_PREFIX + uid in volume.metadata.annotations
    ]
    update = update_of(top) or Update(number=0, state=OFF, since=0)
    unmarked = [item for item in items if not item.marks.revision]
    if unmarked:
        if rules and _is_left_over(pod, top, update, snapshot):
            return VolumeStep(Do.WAIT, why="its revision has been rolled back with its data")
        if rules:
            return _revision_step(pod, top, unmarked, revision)
        items = [item for item in items if item not in unmarked]
    if not items or not podstate.is_active(pod):
        return None
    exposed = is_exposed(pod, snapshot)
    if step := _restore_step(revision, top, update, items, exposed):
        return step
    foreign = [item for item in items if item.marks.revision != revision]
    if foreign and not rules:  # Nothing keeps two revisions apart any more.
        return _revision_step(pod, top, foreign, "")
    if foreign and not _is_wanted(pod, top, update, snapshot):
        return VolumeStep(Do.WAIT, why=f"the claim {foreign[0].claim} has another revision's data")
    if rules and _repeats_the_update(pod, top, update, snapshot):
        return VolumeStep(
            Do.WAIT,
            why=(
                "it would get the changed ConfigMap or Secret too, and no rollback would protect "
                f"its data; correct the value, or try it again: {command('rollout retry', top.key)}"
            ),
        )
    if snapshots.guarded(top, snapshot):
        step = _snapshot_step(pod, top, update, items, foreign)
        if step:
            return step
    if step := _revision_step(pod, top, items, revision, update, exposed):
        return step
    keep = (rules.keep_snapshots or KEEP_SNAPSHOTS) if rules else 0
    surplus = [evolve(i, taken=t) for i in items for t in i.marks.snapshots[:-keep]]
    return VolumeStep(Do.PRUNE, top, surplus) if surplus else None


def is_exposed(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether clients can reach the pod although it is not ready."""
    if pod.spec.host_network or hostports.host_ports(pod) or lan_policy(pod, snapshot):
        return True
    services = snapshot.selecting(Service, pod.key.namespace, pod.metadata.labels)
    return any(service.spec.publish_not_ready_addresses for service in services)


def _top_owner(pod: Pod, snapshot: Snapshot) -> Object | None:
    """Return the workload that owns the pod, looking through a ReplicaSet."""
    owner = workload_of(pod, snapshot)
    return workload_of(owner, snapshot) if isinstance(owner, ReplicaSet) else owner


def _restore_step(
    revision: str, top: Top, update: Update, items: list[Item], exposed: bool
) -> VolumeStep | None:
    """Return the step that restores a rollback's snapshots, or waits if they are gone, or None.

    A restore comes before anything else, even if the workload has moved on since."""
    is_undone = update.state == ROLLED_BACK and update.data
    # The marks that an earlier release has stored may not say that the pod was ready.
    served = exposed or (is_undone and update.was_ready)
    owed = {
        item.claim: evolve(item, taken=evolve(t, served=t.served or served))
        for item in items
        for t in reversed(ordered(top, update, item.marks))
        if item.marks.has_left(t)
    }
    lost = (why_not_restorable(item.claim, item.volume, item.taken) for item in owed.values())
    why = next(filter(None, lost), "")
    if owed and not why:
        return VolumeStep(Do.RESTORE, top, [*owed.values()], "its data is being restored")
    foreign = next((item for item in items if item.marks.revision != revision), None)
    if foreign is None or not _rejects_data_of(foreign.marks.revision, top, update):
        return None
    why = why or why_not_restorable(foreign.claim, foreign.volume, None)
    why = f"its data is another revision's, and {why}"
    remedy = (
        f"choose its data with `edgek volume recover {top.key.namespace}/{foreign.claim}`, "
        f"or start the older version on the newer data: {command('rollout undo', top.key)}"
    )
    facts = {"cause": "NotRestored", "why": why, "remedy": remedy}
    return VolumeStep(Do.WAIT, why=f"{why}; {remedy}", facts=facts)


def _repeats_the_update(pod: Pod, top: Top, update: Update, snapshot: Snapshot) -> bool:
    """Return whether starting this old pod would give it the untested configuration too.

    After a restart for changed values, a pod of the good template is the same as a new one, unless
    its own values were saved."""
    is_unproven = update.data and update.state != PASSED and not update.was_ready
    if not is_unproven or update.good is None or pod.status.phase != podstate.PENDING:
        return False
    has_copies = saved_config.copies_in_use(top, update.good, snapshot)
    if has_copies and not saved_config.unsaved(top, update.good, snapshot):
        return False
    is_held_back = top.spec.paused if isinstance(top, Deployment) else top.partition()
    is_old = pod.metadata.annotations.get(restarts.STAMP, "") != restarts.restarts_of(top).stamp
    return is_old and not is_held_back and probation.is_restart(top, update.good)


def _snapshot_step(
    pod: Pod, top: Top, update: Update, items: list[Item], foreign: list[Item]
) -> VolumeStep | None:
    """Return the step that takes the update's snapshots or keeps the old pod stopped, or None.

    A snapshot is due when the controller stops an old pod, or at the latest before a new one."""
    asked = pod.metadata.annotations.get(snapshots.STOP_FOR) == str(update.number)
    asked = asked and not (isinstance(top, Deployment) and top.spec.paused)
    candidates = items if asked else foreign
    lacking = [item for item in candidates if not item.marks.before(update.first)]
    if lacking:
        planned = [evolve(item, taken=_planned_snapshot(item, top, update)) for item in lacking]
        return VolumeStep(
            Do.SNAPSHOT, top, planned, "a snapshot of its data is due" if foreign else ""
        )
    return VolumeStep(Do.WAIT, why="it has been stopped for an update") if asked else None


def _rejects_data_of(revision: str, top: Top, update: Update) -> bool:
    """Return whether this update is a rollback with data, or a manual undo to other data than this
    revision's. The pods of an undo need not have the revision of its data: a restart for changed
    values makes a new one."""
    if update.state == ROLLED_BACK and update.data:
        return True
    asked, number, _ = update_marks.asked_by_hand(top)
    is_current = update.number <= number + 1 and update.state != OFF
    return is_current and asked not in ("", revision)


def _is_left_over(pod: Pod, top: Top, update: Update, snapshot: Snapshot) -> bool:
    """Return whether this is a new pod of a revision that is being rolled back with its data.

    A recovery replaces the pods, and their controller may not have gone back yet. Such a pod must
    not take the recovered data, or the revision that is to run would refuse it."""
    if pod.status.phase != podstate.PENDING or not _rejects_data_of(revision_of(pod), top, update):
        return False
    return not _is_to_run(pod, top, snapshot)


def _is_wanted(pod: Pod, top: Top, update: Update, snapshot: Snapshot) -> bool:
    """Return whether the update is recorded, and the pod has the template that is to run.

    A pod can arrive before the record that says what to do with its data."""
    is_recorded = update.revision == template_hash(wanted(top))
    return is_recorded and _is_to_run(pod, top, snapshot)


def _is_to_run(pod: Pod, top: Top, snapshot: Snapshot) -> bool:
    """Return whether the pod has the template that the workload's controller acts on."""
    return any(p.key == pod.key for p in probation.pods_of(as_run(top), snapshot).new)


def _planned_snapshot(item: Item, top: Top, update: Update) -> Taken:
    """Return the record of the snapshot that is to be taken of this volume.

    A repetition after a crash gets the same name, and so resumes the copy."""
    revision = item.marks.revision
    epoch = item.marks.epoch
    suffix = short_hash(f"{top.metadata.uid} {revision} {epoch}", length=8)
    name = f"update-{update.number}-{suffix}"
    return Taken(name=name, epoch=epoch, at=0, revision=revision, attempt=update.first)


def _revision_step(
    pod: Pod,
    top: Top,
    items: list[Item],
    revision: str,
    update: Update | None = None,
    exposed: bool = False,
) -> VolumeStep | None:
    """Return the step that records which revision may run on the volumes, or None if nothing
    changes. The pod must wait if the step changes what a restore does."""
    key = f"{UPDATES_PREFIX}{top.metadata.uid}"
    ready = podstate.is_ready(pod)
    changed = []
    waits = False
    for item in items:
        marks = _assigned(item.marks, revision, ordered(top, update, item.marks) if update else ())
        waits = waits or evolve(item.marks, problem="") != marks
        if exposed and pod.status.phase == podstate.PENDING:  # A client may come at once.
            waits = waits or not all(t.served for t in marks.snapshots)
        served = (evolve(t, served=t.served or ready or exposed) for t in marks.snapshots)
        marks = evolve(marks, snapshots=tuple(served))
        if marks.encoded() != item.volume.metadata.annotations.get(key):
            changed.append(evolve(item, marks=marks))
    why = "its revision is being recorded on its volumes" if waits else ""
    return VolumeStep(Do.NOTE, top, changed, why) if changed else None


def _assigned(marks: Marks, revision: str, undone: Sequence[Taken] = ()) -> Marks:
    """Return a volume's update annotation with `revision` as the one that may run on it.

    Once a revision runs again, its earlier snapshot must never be restored automatically."""
    stale = {t for t in marks.snapshots if revision in ("", t.revision) or t in undone}
    kept = (evolve(t, revision="", attempt=0) if t in stale else t for t in marks.snapshots)
    return evolve(marks, revision=revision, snapshots=tuple(kept), problem="")


# --- commits -----------------------------------------------------------------------------------


def record_marks(step: VolumeStep, problem: str = "") -> list[Write]:
    """Return the commit of the step's update annotations, with any problem, on its volumes."""
    return [w for i in step.items for w in _store(step, i, evolve(i.marks, problem=problem))]


def record_snapshots(step: VolumeStep, pod: Pod, now: float) -> list[Write]:
    """Return the commit that records the snapshots of all of the pod's volumes."""
    writes = list[Write]()
    for item in step.items:
        assert item.taken is not None
        marks = _assigned(item.marks, item.marks.revision)
        earlier = (each for each in marks.snapshots if each.name != item.taken.name)
        taken = (*earlier, evolve(item.taken, at=now))
        marks = evolve(marks, snapshots=taken)
        writes += _store(step, item, _assigned(marks, revision_of(pod)) if step.why else marks)
    owner = pod.metadata.controller_ref()
    if not step.why and owner is not None and owner.kind == StatefulSet.KIND:
        writes.append(delete(pod))  # Its home node may be out of reach by now.
    return writes


def record_restore(
    step: VolumeStep, successors: Sequence[PersistentVolume], snapshot: Snapshot, now: float
) -> Sequence[Write]:
    """Return the commit that switches all of the pod's claims to the restored data."""
    marked = []
    gap = None
    for item, new in zip(step.items, successors, strict=True):
        assert item.taken is not None
        marks = evolve(_assigned(item.marks, item.taken.revision), epoch=new.epoch())
        marked.append(with_annotations(new, {step.annotation: marks.encoded()}))
        claim = claims.claim_of(item.volume, snapshot)
        tops = (
            (_top_owner(pod, snapshot) for pod in claims.users_of(claim, snapshot)) if claim else ()
        )
        is_shared = any(
            not top or not step.workload or top.key != step.workload.key for top in tops
        )
        if item.taken.served or is_shared:  # A loss keeps the replaced data until it is dismissed.
            gap = Gap(parsed_texts.ROLLED_BACK, item.taken.at, now, reason=ROLLBACK)
    return switch.switch(marked, snapshot, keep=False, gap=gap)


def _store(step: VolumeStep, item: Item, marks: Marks) -> tuple[Write, ...]:
    """Return the write of a volume's update annotation, which fails if the volume has changed."""
    marked = with_annotations(item.volume, {step.annotation: marks.encoded()})
    return edit(item.volume, marked, expected=True)
