"""The commits of a restore in place, whose steps `folders.py` lists. The functions are pure."""

from __future__ import annotations

import math

from attrs import evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import marks_of
from edgek.cluster.store.api import Allocate, Write
from edgek.controllers.claims import folders
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.runtime.writes import create, delete, edit, with_annotations
from edgek.controllers.storage import losses, switch
from edgek.util.classes import frozen


@frozen(kw_only=True)
class Findings:
    """How a folder differs from the data that is to replace it."""

    note: str = ""  # see `pv.PLACED`
    edited: str = ""  # the names of a stale folder's files that are not merely out of date
    edited_at: float = 0
    is_equal: bool = False


def left_at(folder: PersistentVolume) -> float:
    """Return the time up to which a stale folder's changes are accounted for, or infinity."""
    known = (folder.time(pv.WRITTEN_AT), folder.time(pv.ACCOUNTED_UNTIL))
    return max(filter(None, known), default=math.inf)


def has_begun(volume: PersistentVolume) -> bool:
    return volume.metadata.annotations.get(pv.PLACING) == folders.target_of(volume)


def begin(
    volume: PersistentVolume,
    snapshot: Snapshot,
    *,
    trashed: bool,
    written_at: float = 0,
    found: Findings | None = None,
) -> tuple[Write, ...]:
    """With `trashed`, the writes that only the folder had are now in its entry of the trash. It is
    a loss if a stale folder was last written after the data had left it, or has edited files."""
    found = found or Findings()
    former = folders.former_of(volume, snapshot)
    mark = {pv.PLACING: folders.target_of(volume), pv.PLACED: found.note or None}
    marked = filter(None, (volume, former))
    writes = [w for v in marked for w in edit(v, with_annotations(v, mark), expected=True)]
    if former and (claim := claims.claim_named_by(volume, snapshot)):
        name, entry = former.key.name, folders.entry_name(former) if trashed else ""
        moved = [evolve(loss, copy=entry) for loss in losses.of(claim) if loss.copy == name]
        left = former.time(pv.WRITTEN_AT) or former.time(pv.ACCOUNTED_UNTIL) or written_at
        until = int(max(written_at, found.edited_at))
        if until > left or found.edited:
            cause = f"its data came back into {former.data_path()}, which had changed meanwhile"
            cause += f" ({found.edited})" if found.edited else ""
            since = left if until > left else losses.BEGINNING
            moved.append(losses.Loss(cause, since, until, former.node(), entry))
        changes = losses.regained(claim, name) | losses.marks(*moved)
        writes += edit(claim, with_annotations(claim, changes))
    return tuple(writes)


def end(volume: PersistentVolume, target: str, snapshot: Snapshot) -> tuple[Write, ...]:
    """The data is complete at `target`. The claim's pods are waiting, so none is replaced."""
    marks, claim = volume.metadata.annotations, claims.claim_of(volume, snapshot)
    if pv.INTO_FOLDER in marks and folders.target_of(volume) != target:
        return ()  # A person has named another place meanwhile.
    if claim is None or pv.INTO_FOLDER not in marks or claims.volume_of(claim, snapshot) != volume:
        here = snapshot.indexed(PersistentVolume, "node", volume.node())
        marked = (v for v in here if v.metadata.annotations.get(pv.PLACING) == target)
        done = dict.fromkeys((pv.PLACING, pv.PLACED, pv.INTO_FOLDER))
        return tuple(w for v in marked for w in edit(v, with_annotations(v, done)))
    former, epoch = folders.former_of(volume, snapshot), volume.epoch() + 1
    former = former if former and not former.metadata.deletion_timestamp else None
    updates = {
        key: evolve(marks_of(volume, key.removeprefix(pv.UPDATES_PREFIX)), epoch=epoch).encoded()
        for key in marks
        if key.startswith(pv.UPDATES_PREFIX)
    }
    began = str(int(times.to_epoch(made))) if (made := volume.metadata.creation_timestamp) else None
    new = with_annotations(
        former or _static(volume),
        {
            **switch.ENDS_WITH_SWITCH,
            **updates,
            pv.EPOCH: str(epoch),
            pv.CREATED: "true",
            pv.PLACING: None,
            pv.RESTORED_WITHOUT_DATA: None,
            pv.MOVED: f"{volume.epoch()}-{epoch}",
            pv.REPLACED: marks.get(pv.REPLACED, began),
            pv.PLACED: marks.get(pv.PLACED),
        },
    )
    return (
        *(edit(former, new, expected=True) if former else [create(new)]),
        *edit(claim, with_annotations(claim, switch.epoch_marks(claim, epoch))),
        Allocate(claim.key, {"spec.volumeName": new.key.name}, claim.metadata.uid),
        delete(volume, expected=True),
    )


def _static(volume: PersistentVolume) -> PersistentVolume:
    marks = volume.metadata.annotations
    source = HostPathVolumeSource(path=marks[pv.INTO_FOLDER], type="DirectoryOrCreate")
    own = (pv.PROVISIONED_BY, pv.FROM_COPY)
    meta = ObjectMeta(
        name=f"folder-{volume.key.name.removeprefix('pvc-')}"[:NAME_CHARS_MAX].rstrip("-."),
        labels=volume.metadata.labels,
        annotations={key: value for key, value in marks.items() if key not in own},
        finalizers=(pv.PROTECTION,),
    )
    spec = evolve(volume.spec, host_path=source, persistent_volume_reclaim_policy="Retain")
    return PersistentVolume(metadata=meta, spec=spec)
