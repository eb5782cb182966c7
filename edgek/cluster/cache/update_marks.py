"""What a volume remembers of a workload's updates: whose data it has, and its snapshots.

Only the volume's node writes this annotation (`storage/attempts`). A revision is named by the label
that its pods have.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence

from edgek.api.apps import TEMPLATE_HASH
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import REVISION, StatefulSet
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod, PodSpec
from edgek.api.stored.update_record import Update
from edgek.api.workload import Workload
from edgek.util.classes import asdict, evolve, frozen

# On a workload, after `rollout undo --with-data`: the revision to restore, the number of the
# update before the undo, and the names of the snapshots.
RESTORE_RECORD = "record.edgek.dev/restore"
Find = Callable[[ObjectKey], Object | None]


@frozen(kw_only=True)
class Taken:
    """A snapshot from before an update."""

    name: str
    epoch: int
    at: float
    revision: str = ""  # whose last data it has; "" once that revision has run again
    attempt: int = 0  # the `Update.first` whose rollback restores it
    served: bool = False  # clients could reach a later pod, so they may have written since
    # The leader copies these into a restore point.
    size_bytes: int | None = None
    written_bytes: int | None = None
    left_out: Sequence[str] | None = None
    is_removed: bool | None = None  # A restore found the folder removed, so there is no snapshot.


@frozen(kw_only=True)
class Marks:
    node: str
    epoch: int
    revision: str = ""  # the only one that may run on the data; "" if that is not known yet
    snapshots: tuple[Taken, ...] = ()  # oldest first
    problem: str = ""  # why the last snapshot or restore failed
    # The remaining fields are only for restore points. Releases cannot read marks that have them.
    lacks_room: bool | None = None  # The problem is a lack of room.
    scope: str | None = None  # identifies the update's point that lacks the room
    fits_without: Sequence[str] | None = None  # the sub-folders, or else claims, that it could omit
    is_unsaved: bool | None = None  # The problem only keeps a restore from saving the present.
    restored: str | None = None  # names the last restore that has put the data back

    def before(self, attempt: int) -> Taken | None:
        """Return the snapshot for an attempt, unless it is lost and can be taken again."""
        found = (t for t in self.snapshots if t.attempt == attempt)
        return next((t for t in found if t.epoch == self.epoch or self.has_left(t)), None)

    def has_left(self, taken: Taken) -> bool:
        """Return whether another revision has got the data since the snapshot."""
        return taken.revision not in ("", self.revision)

    def without_problem(self) -> Marks:
        return evolve(
            self, problem="", lacks_room=None, scope=None, fits_without=None, is_unsaved=None
        )

    def encoded(self) -> str:
        """Return the annotation's text, without the fields that are None."""
        doc = asdict(self, filter=lambda _, value: value is not None)
        return json.dumps(doc, separators=(",", ":"))


def marks_of(volume: PersistentVolume, uid: str) -> Marks:
    """A successor inherits its annotations. On another node it has the same revision's data. On
    the same node a person has chosen other data, which any revision may use."""
    now = Marks(node=volume.node(), epoch=volume.epoch())
    try:
        doc = json.loads(volume.metadata.annotations[UPDATES_PREFIX + uid])
        marks = Marks(**{**doc, "snapshots": tuple(Taken(**each) for each in doc["snapshots"])})
    except KeyError, TypeError, ValueError:
        return now
    if marks.node == now.node and marks.epoch != now.epoch:
        plain = (evolve(each, revision="", attempt=0) for each in marks.snapshots)
        return evolve(now, snapshots=tuple(plain))
    return evolve(marks, node=now.node, epoch=now.epoch)


def asked_by_hand(workload: Workload) -> tuple[str, int, list[str]]:
    """Return the parts of RESTORE_RECORD."""
    revision, number, *names = workload.metadata.annotations.get(RESTORE_RECORD, " 0").split(" ")
    return revision, int(number), names


def ordered(workload: Workload, update: Update, marks: Marks) -> list[Taken]:
    """Return the snapshots whose restore a rollback or a person has ordered, oldest first. Later
    snapshots have other attempts and names, so an order is carried out once."""
    names = asked_by_hand(workload)[2]
    return [t for t in marks.snapshots if t.attempt in update.undone or t.name in names]


def without(volume: PersistentVolume, snapshot_name: str) -> dict[str, str | None]:
    """Return the changes of annotations that forget a snapshot."""
    changes: dict[str, str | None] = {}
    for key in volume.metadata.annotations:
        marks = marks_of(volume, key.removeprefix(UPDATES_PREFIX))
        kept = tuple(each for each in marks.snapshots if each.name != snapshot_name)
        if kept != marks.snapshots:
            changes[key] = evolve(marks, snapshots=kept, problem="").encoded()
    return changes


def revision_of(pod: Pod) -> str:
    owner = pod.metadata.controller_ref()
    is_stateful = owner is not None and owner.kind == StatefulSet.KIND
    return pod.metadata.labels.get(REVISION if is_stateful else TEMPLATE_HASH, "")


def written_by(spec: PodSpec, namespace: str, find: Find) -> dict[str, PersistentVolume]:
    """Return the volumes that a pod can write to, by their claims' names."""
    mounts = [mount for container in spec.every_container for mount in container.volume_mounts]
    only_read = {m.name for m in mounts} - {m.name for m in mounts if not m.read_only}
    sources = (v.persistent_volume_claim for v in spec.volumes if v.name not in only_read)
    names = (source.claim_name for source in sources if source and not source.read_only)
    return {name: volume for name in names if (volume := volume_named(namespace, name, find))}


def volume_named(namespace: str, claim_name: str, find: Find) -> PersistentVolume | None:
    claim = find(ObjectKey(PersistentVolumeClaim.KIND, namespace, claim_name))
    if isinstance(claim, PersistentVolumeClaim):
        volume = find(ObjectKey(PersistentVolume.KIND, "", claim.spec.volume_name or ""))
        if isinstance(volume, PersistentVolume) and volume.claim_uid() == claim.metadata.uid:
            return volume
    return None


def volumes_of(
    workload: Workload, spec: PodSpec, find: Find
) -> Iterator[tuple[str, PersistentVolume]]:
    """Like `written_by`, for all the pods that a workload would make from `spec`."""
    specs = [spec]
    if isinstance(workload, StatefulSet):
        added = (workload.claim_volumes(f"{workload.key.name}-{n}") for n in workload.ordinals())
        specs = [evolve(spec, volumes=(*own, *spec.volumes)) for own in added]
    for each in specs:
        yield from written_by(each, workload.key.namespace, find).items()


def why_not_restorable(claim: str, volume: PersistentVolume, taken: Taken | None) -> str:
    """Return why a snapshot of a claim cannot be restored, or ""."""
    if taken is None:
        return f"the claim {claim} has no snapshot from before the update"
    if taken.epoch != volume.epoch():
        return f"the claim {claim} has been moved or replaced since its snapshot {taken.name}"
    return ""
