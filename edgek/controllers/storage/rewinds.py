"""The record of a volume that is rewound in place to a restore point. The functions are pure.

One commit gives the volume its next epoch, REWINDING and FROM_COPY. Its pods then wait as for any
data that is being put in place, until its node has written the files and removed both annotations.
"""

from __future__ import annotations

import json
from collections.abc import Sequence

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import switch
from edgek.util.classes import asdict, frozen


@frozen(kw_only=True)
class Rewind:
    """What a node must write into a volume. Paths are relative to the volume."""

    target: str  # the snapshot that is restored
    saved: str  # the snapshot with the files that are replaced, or "" if they are discarded
    abandoned: Sequence[str]  # this restore's former targets, whose files the volume may have
    parts: Sequence[str]  # these three as in `projects.spared_files.Scope`
    own: Sequence[str]
    spared: Sequence[str]
    left_out: Sequence[str]  # the sub-folders that stay as they are
    note: str  # see `pv.PLACED`


def of(volume: PersistentVolume) -> Rewind | None:
    """Return the volume's unfinished rewind, or None if it has no readable record of one."""
    try:
        plan = Rewind(**json.loads(volume.metadata.annotations[pv.REWINDING]))
    except KeyError, TypeError, ValueError:
        return None
    lists = (plan.abandoned, plan.parts, plan.own, plan.spared, plan.left_out)
    if not all(isinstance(paths, list) for paths in lists):
        return None
    texts = [plan.target, plan.saved, plan.note]
    texts += (path for paths in lists for path in paths)
    return plan if all(isinstance(text, str) for text in texts) else None


def snapshots_in_use(volume: PersistentVolume) -> list[str]:
    """Return the snapshots that the volume's unfinished rewind needs."""
    plan = of(volume)
    return [name for name in (plan.target, plan.saved, *plan.abandoned) if name] if plan else []


def last_target(volume: PersistentVolume) -> str:
    """Return the restore point with which the volume's epoch began, or ""."""
    epoch, _, name = volume.metadata.annotations.get(pv.REWOUND, "").partition(" ")
    return name if epoch == str(volume.epoch()) else ""


def targets_since(volume: PersistentVolume, epoch: int) -> list[str]:
    """Return the snapshots whose files rewinds may have left in the volume since this epoch."""
    if plan := of(volume):
        return sorted({*plan.abandoned, plan.target})
    target = last_target(volume)
    return [target] if target and volume.epoch() > epoch else []


def why_outdated(volume: PersistentVolume, epoch: int) -> str:
    """Say that a copy from this epoch has data that a rewind has taken back, or return ""."""
    began, _, point = volume.metadata.annotations.get(pv.REWOUND, "").partition(" ")
    if not began.isdecimal() or epoch >= int(began):
        return ""
    return (
        f"the copy was made before the project went back to {point}, so that point's versions "
        "would start on data that newer ones may have changed"
    )


def successor(
    volume: PersistentVolume, plan: Rewind, snapshot: Snapshot, now: float
) -> PersistentVolume:
    """Return the volume as `switch.switch` must store it to begin a rewind."""
    epoch = switch.next_epoch(volume, snapshot)
    marks = {
        **switch.ENDS_WITH_SWITCH,
        pv.EPOCH: str(epoch),
        pv.FROM_COPY: pv.IN_DIRECTORY,
        pv.REWINDING: json.dumps(asdict(plan)),
        pv.REWOUND: f"{epoch} {plan.target}",
        pv.REPLACED: str(int(now)),
        pv.PLACED: plan.note or None,
    }
    return with_annotations(volume, marks)


def end(volume: PersistentVolume, epoch: int) -> tuple[Write, ...]:
    """Return the commit that lets pods use a volume whose files have been written for this epoch.

    It is empty if another rewind has begun meanwhile."""
    if volume.epoch() != epoch:
        return ()
    ended = with_annotations(volume, {pv.REWINDING: None, pv.FROM_COPY: None})
    return edit(volume, ended, expected=True)


def give_up(volume: PersistentVolume) -> str:
    """Return the advice on how to abandon a rewind that cannot end."""
    return (
        "to give it up and leave the files half restored, stop the project and run "
        f"`edgek annotate pv {volume.key.name} {pv.REWINDING}-`"
    )
