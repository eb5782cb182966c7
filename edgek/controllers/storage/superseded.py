"""What becomes of a volume after its claim was switched to another. The functions are pure.

Only the volume's own node decides, each time in one commit to its own store. It therefore never
both discards a volume and gives it back to its claim, whatever it has heard from other nodes.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod_state import created_at
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import delete, edit, with_annotations
from edgek.controllers.storage import losses, promotion, switch
from edgek.controllers.storage.losses import Gap, Loss


def dispose(volume: PersistentVolume, snapshot: Snapshot, now: float) -> tuple[Write, ...]:
    """Return the next commit for a volume that a move or a restore has given up, if any is due.

    It goes to the trash once the successor's node has confirmed that it has the data. If a person
    deletes the successor before that, the claim gets this volume back, with a new epoch.
    """
    claim = claims.claim_named_by(volume, snapshot)
    if claim is None or pv.DISCARD not in volume.metadata.annotations:
        return ()
    current = claims.volume_of(claim, snapshot)
    if current is None or current.epoch() <= volume.epoch() or volume.metadata.deletion_timestamp:
        return ()
    confirmed = pv.FROM_COPY not in current.metadata.annotations
    if current.metadata.deletion_timestamp is None and volume.is_folder():  # It stays, as stale.
        written_at = volume.time(pv.WRITTEN_AT) or created_at(current)
        left = {pv.DISCARD: None, pv.WRITTEN_AT: str(int(written_at))}
        return edit(volume, with_annotations(volume, left), expected=True) if confirmed else ()
    if current.metadata.deletion_timestamp is None:
        # The node moves only the directory of a volume with this policy to the trash.
        doomed = evolve(volume, spec=evolve(volume.spec, persistent_volume_reclaim_policy="Delete"))
        return (edit(volume, doomed) or (delete(volume, expected=True),)) if confirmed else ()
    if confirmed or pv.PLACING in volume.metadata.annotations:  # It is too late to go back.
        return edit(volume, with_annotations(volume, {pv.DISCARD: None}), expected=True)
    since = min(promotion.complete_until(claim, created_at(current), now), now - 1)
    gap = Gap(f"its move to node {current.node()} was undone", since, now)
    return switch.reinstate(volume, snapshot, gap)


def is_unexamined(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node has yet to look for writes that its claim lacks."""
    marks = volume.metadata.annotations.keys()
    if marks & {pv.WRITTEN_AT, pv.DISCARD, pv.FROM_COPY, pv.PLACING} or not volume.has_data():
        return False
    is_local = volume.is_provisioned() or volume.is_folder()
    return is_local and claims.is_superseded(volume, snapshot)


def account(volume: PersistentVolume, written_at: float, snapshot: Snapshot) -> tuple[Write, ...]:
    """Record when a superseded volume was last written. It is a loss if that is later than the
    switch knew, as after a partition, or if the switch did not know the volume at all. The
    two times may come from different hosts, so the result depends on their clocks.

    The claim reports these writes even if the loss at the switch has been dismissed."""
    claim = claims.claim_named_by(volume, snapshot)
    if claim is None or not is_unexamined(volume, snapshot):
        return ()
    marked = with_annotations(volume, {pv.WRITTEN_AT: str(int(written_at))})
    writes = edit(volume, marked, expected=True)
    # One that no switch knew also has what its predecessor got after a rival had replaced that.
    rivals = (v for v in claims.every_volume_of(claim, snapshot) if v.epoch() >= volume.epoch())
    known = volume.time(pv.ACCOUNTED_UNTIL) or min(map(created_at, (volume, *rivals)))
    return *writes, *_report(claim, volume, known, written_at)


def was_deleted_unexamined(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether a superseded volume was deleted before its node could look at it, as when
    that node was away. `volume` may be from a record on disk, which can be a little out of date."""
    claim = claims.claim_named_by(volume, snapshot)
    if claim is None or volume.metadata.annotations.keys() & {pv.WRITTEN_AT, pv.DISCARD}:
        return False
    moves = (v.metadata.annotations.get(pv.MOVED, "") for v in claims.volumes_of(claim, snapshot))
    is_final = any(moved.startswith(f"{volume.epoch()}-") for moved in moves)
    return not is_final and claims.is_superseded(volume, snapshot)


def account_deleted(
    volume: PersistentVolume, written_at: float, snapshot: Snapshot
) -> tuple[Write, ...]:
    """Like `account`, for such a volume. Its node may never have seen ACCOUNTED_UNTIL."""
    claim = claims.claim_named_by(volume, snapshot)
    if claim is None:
        return ()
    told = [loss.until for loss in losses.of(claim) if loss.copy == volume.metadata.name]
    for later in claims.every_volume_of(claim, snapshot):
        until, *names = later.metadata.annotations.get(pv.REPLACED, "").split(" ")
        if volume.metadata.name in names and until.isdecimal():
            told.append(int(until))
    known = volume.time(pv.ACCOUNTED_UNTIL) or created_at(volume) or created_at(claim)
    return _report(claim, volume, max((known, *told)), written_at)


def account_reassigned(
    volume: PersistentVolume, former: str, snapshot: Snapshot, now: float
) -> tuple[Write, ...]:
    """Report the writes that stay on the node `former`, which used a static volume that now belongs
    to another node. This replaces an earlier report about the files of that other node.

    If the claim has another volume by now, nothing records from which of the two it came. So the
    files of both nodes are named.
    """
    claim = claims.claim_named_by(volume, snapshot)
    if claim is None:
        return ()
    name = volume.metadata.name
    if claims.is_superseded(volume, snapshot):
        nodes = (former, volume.node())
        cause = f"its former volume was used on both node {former} and node {volume.node()}"
        both = (Loss(cause, losses.BEGINNING, int(now), node, name) for node in nodes)
        return edit(claim, with_annotations(claim, losses.marks(*both)))
    cause = f"its volume was used on node {former} but now belongs to node {volume.node()}"
    loss = Loss(cause, losses.BEGINNING, int(now), former, name)
    changes = losses.regained(claim, name, volume.node()) | losses.marks(loss)
    return edit(claim, with_annotations(claim, changes))


def _report(
    claim: PersistentVolumeClaim, volume: PersistentVolume, known: float, written_at: float
) -> tuple[Write, ...]:
    if int(written_at) <= known:
        return ()
    cause = f"node {volume.node()} wrote to a volume that another has replaced"
    loss = Loss(cause, known, int(written_at), volume.node(), volume.metadata.name)
    return losses.report(claim, loss)
