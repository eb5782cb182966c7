"""The durable state of moving volumes to another node, and the writes of each step. It is pure.

| step                         | written by | state afterwards                                     |
|------------------------------|------------|------------------------------------------------------|
| `request`                    | any node   | MOVE on the volumes; the source copies               |
| `hold`                       | the source | HOLD; the pods stop, the rest is copied and verified |
| `finish`                     | the source | the claims have successors with FROM_COPY            |
| `confirm`                    | the target | no FROM_COPY; the pods start; see `superseded.py`    |
| `cancel`                     | any node   | MOVE_CANCELLED, which the source answers by          |
| `give_up`, instead of finish | the source | MOVE_FAILED; the pods run, the target drops its copy |

Only the source chooses between `finish` and `give_up`, in one commit to its own store. It therefore
never runs the pods after a switch, whatever it has heard from other nodes.

The move of a whole project (`projects/recovery/move_plan.py`) takes the same steps, and names the
folder into which each claim's data goes.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.stored import holds
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.claims.known_copies import advice
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import switch
from edgek.util.classes import asdict, evolve, frozen

CANCELLED = "it was cancelled"
INCOMPLETE = "one of the volumes that move together was deleted or given another move"
PROGRESS, PROBLEM = "Moving", "MoveStalled"  # a volume's status.reason, with a status.message


@frozen(kw_only=True)
class Move:
    id: str
    node: str  # the target
    volumes: tuple[str, ...]  # all that move together
    bytes_per_s: int = 0
    asked_at: int = 0  # seconds since the epoch, only to show its age
    failure: str = ""  # only in MOVE_FAILED
    project: str = ""  # if all of it moves
    path: str = ""  # that project's new folder
    directories: tuple[str, ...] = ()  # for each of `volumes`: its folder there, or ""

    def directory(self, volume: PersistentVolume) -> str:
        """Return the folder on the target into which the volume's data goes, or ""."""
        return dict(zip(self.volumes, self.directories, strict=False)).get(volume.key.name, "")

    def copy_name(self, volume: PersistentVolume) -> str:
        return f"move-{self.id}-{volume.claim_uid()}"

    def encoded(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"))


def id_in(copy_name: str) -> str:
    """Return the id of the move that a copy belongs to."""
    return copy_name.split("-")[1]


def move_of(volume: PersistentVolume, annotation: str = pv.MOVE) -> Move | None:
    """Return the move in progress, or with MOVE_FAILED the last one that was given up."""
    try:
        doc = json.loads(volume.metadata.annotations[annotation])
        return Move(
            id=str(doc["id"]),
            node=str(doc["node"]),
            volumes=tuple(map(str, doc["volumes"])),
            bytes_per_s=max(0, int(doc["bytes_per_s"])),
            asked_at=int(doc["asked_at"]),
            failure=str(doc["failure"]),
            project=str(doc.get("project", "")),
            path=str(doc.get("path", "")),
            directories=tuple(map(str, doc.get("directories", ()))),
        )
    except KeyError, OverflowError, TypeError, ValueError:
        return None


def members(move: Move, snapshot: Snapshot) -> list[PersistentVolume]:
    """Return the volumes that still take part in the move."""
    found = (snapshot.get(PersistentVolume, "", name) for name in move.volumes)
    return [volume for volume in found if volume is not None and move_of(volume) == move]


def is_held(volume: PersistentVolume) -> bool:
    return holds.of(volume).cause is holds.Cause.MOVE


def why_over(move: Move, snapshot: Snapshot) -> str:
    """Return why the move must be given up even before the next pass, or ""."""
    volumes = members(move, snapshot)
    if any(v.metadata.annotations.get(pv.MOVE_CANCELLED) == move.id for v in volumes):
        return CANCELLED
    if len(volumes) < len(move.volumes):
        return INCOMPLETE
    for volume in volumes:
        claim = claims.claim_of(volume, snapshot)
        if claim is None or claim.metadata.deletion_timestamp is not None:
            return "the claim was deleted or has a newer volume"
    return ""


def request(move: Move, volumes: Sequence[PersistentVolume]) -> tuple[Write, ...]:
    marks = {pv.MOVE: move.encoded(), pv.MOVE_CANCELLED: None, pv.MOVE_FAILED: None}
    marks[pv.WITH_PROJECT] = "true" if move.project else None
    return _mark(volumes, marks, expected=True)


def cancel(move: Move, snapshot: Snapshot) -> tuple[Write, ...]:
    return _mark(members(move, snapshot), {pv.MOVE_CANCELLED: move.id})


def hold(move: Move, snapshot: Snapshot) -> tuple[Write, ...]:
    return switch.hold(members(move, snapshot), holds.Hold(holds.Cause.MOVE).encode(), snapshot)


def staging(directory: str, node: str, snapshot: Snapshot) -> str:
    """Return where data arrives on the disk of a node's folder, or "" if there is no such place."""
    from edgek.host.mounts.folders import Folders  # An idle agent does not need its memory.

    found = snapshot.get(Node, "", node)
    granted = Folders(found.status.grants if found else ()).holding(Path(directory))
    return granted.snapshots if granted else ""


def successor(move: Move, volume: PersistentVolume, snapshot: Snapshot) -> PersistentVolume:
    """Return the volume that gets the data on the target. It is not stored yet."""
    new = switch.successor(volume, move.node, snapshot, from_copy=move.copy_name(volume))
    marks: dict[str, str | None] = {pv.MOVED: f"{volume.epoch()}-{new.epoch()}"}
    marks[pv.WITH_PROJECT] = "true" if move.project else None
    if directory := move.directory(volume):
        claim = claims.claim_named_by(volume, snapshot)
        marks[pv.INTO_FOLDER] = directory
        marks[pv.ONLY] = claim.metadata.annotations.get(pv.ONLY) if claim else None
        beside = staging(directory, move.node, snapshot)
        source = HostPathVolumeSource(path=f"{beside}/{new.key.name}", type="")
        spec = evolve(new.spec, persistent_volume_reclaim_policy="Retain")
        new = evolve(new, spec=evolve(spec, host_path=source) if beside else spec)
    return with_annotations(new, marks)


def finish(move: Move, snapshot: Snapshot, copied_until: int | None = None) -> tuple[Write, ...]:
    """The target must have complete copies, taken while the pods were stopped.

    They hold all changes up to the end of the second `copied_until`, which each folder records."""
    successors = [successor(move, volume, snapshot) for volume in members(move, snapshot)]
    writes = switch.switch(successors, snapshot, keep=False)
    for volume in members(move, snapshot):
        if volume.is_folder() and copied_until is not None:
            writes += edit(volume, with_annotations(volume, {pv.WRITTEN_AT: str(copied_until)}))
    return writes


def confirm(volume: PersistentVolume) -> tuple[Write, ...]:
    return _mark([volume], {pv.FROM_COPY: None, pv.WITH_PROJECT: None})


def give_up(move: Move, why: str, snapshot: Snapshot) -> tuple[Write, ...]:
    volumes, failed = members(move, snapshot), evolve(move, failure=why).encoded()
    marks = {pv.MOVE: None, pv.MOVE_CANCELLED: None, pv.MOVE_FAILED: failed, pv.WITH_PROJECT: None}
    return *_mark(volumes, marks), *switch.release([*filter(is_held, volumes)], snapshot)


def state(volume: PersistentVolume, snapshot: Snapshot, noun: str = "node") -> tuple[str, bool]:
    """Describe the volume's move, or return "". The flag says whether it needs attention."""
    status, away = volume.status, snapshot.presence.away
    stalled = status.reason == PROBLEM
    if pv.FROM_COPY in volume.metadata.annotations:
        node = volume.node()
        if node not in away and pv.REWINDING in volume.metadata.annotations:
            if stalled:
                return f"its data cannot be restored: {status.message}", True
            doing = status.message if status.reason == PROGRESS else "restoring"
            return f"{noun} {node} is {doing}", False
        if node not in away and pv.INTO_FOLDER in volume.metadata.annotations:
            path = folders.target_of(volume)
            if stalled:
                return f"its data cannot be put into {path}: {status.message}", True
            return f"its data is being put into {path} on {noun} {node}", False
        if node not in away and not stalled:
            return f"switched to {noun} {node}, which is putting the data in place", False
        problem = "is unreachable" if node in away else f"cannot use its copy ({status.message})"
        claim = claims.claim_named_by(volume, snapshot)
        remedy = f"; if that lasts, {advice(claim, snapshot)}" if claim is not None else ""
        return f"switched to {noun} {node}, which {problem}{remedy}", True
    if (move := move_of(volume)) is None:
        return "", False
    what = f"moving from {noun} {volume.node()} to {noun} {move.node}"
    if move.path and move.node == volume.node():
        what = f"moving to {move.path} on {noun} {move.node}"
    if volume.metadata.annotations.get(pv.MOVE_CANCELLED) == move.id:
        what = f"cancelling the move to {noun} {move.node}"
    for node in (volume.node(), move.node):
        if node in away:
            return f"{what}: waiting for {noun} {node}, which is unreachable", True
    known = status.reason in (PROGRESS, PROBLEM)
    return f"{what}: {status.message if known else 'starting'}", stalled


def _mark(
    volumes: Sequence[PersistentVolume], marks: dict[str, str | None], *, expected: bool = False
) -> tuple[Write, ...]:
    return tuple(w for v in volumes for w in edit(v, with_annotations(v, marks), expected=expected))
