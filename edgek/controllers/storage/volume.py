"""The volume controller: gives a free volume to one claim, protects it, and reclaims it.

A claim asks for a volume by naming it. Only the volume's home node answers, so two claims never get
the same one. A volume is deleted only if edgek provisioned it, its reclaim policy is Delete, and
its claim has a tombstone. A claim that is merely absent proves nothing. That too is left to the
home node: it may hold a claim of that name which outlives the deletion, and other nodes learn of
the volume before they learn of that.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api import volume_features
from edgek.api.cluster import Member
from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolume import HOLD, PROTECTION, RETAINING, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import (
    BIND_COMPLETED,
    SELECTED_NODE,
    PersistentVolumeClaim,
)
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate, Write
from edgek.controllers.claims.matching import mismatch
from edgek.controllers.claims.planner import pinned
from edgek.controllers.claims.protection import consumers
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import (
    delete,
    edit,
    put_status,
    with_annotations,
    with_finalizer,
)


def make(me: str) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        volume = snapshot.get(PersistentVolume, "", key.name)
        if volume is None:
            return DONE
        result = _reconcile(volume, snapshot, me, now)
        if HOLD not in volume.metadata.annotations:
            return result
        from edgek.controllers.storage import recovery

        return recovery.limit_hold(result, volume, snapshot, now)

    return Controller(
        name="volume",
        reconcile=reconcile,
        watches={
            **home.watches(PersistentVolume),
            PersistentVolume: _keys_of_volume,
            PersistentVolumeClaim: _keys_of_claim,
        },
    )


def applicants(volume: PersistentVolume, snapshot: Snapshot) -> list[PersistentVolumeClaim]:
    """Return the claims that ask for a free volume. One that had it before comes first."""
    if volume.claim_uid():
        return []
    found = [
        claim
        for claim in snapshot.indexed(PersistentVolumeClaim, "volume", volume.metadata.name)
        if claim.metadata.deletion_timestamp is None
        and not mismatch(volume, claim)
        and (volume.is_shared() or volume.node() or SELECTED_NODE in claim.metadata.annotations)
    ]
    return sorted(found, key=lambda claim: BIND_COMPLETED not in claim.metadata.annotations)


def _reconcile(volume: PersistentVolume, snapshot: Snapshot, me: str, now: float) -> Result:
    member = ObjectKey(Member.KIND, "", volume.node())
    if RETAINING in volume.metadata.finalizers and snapshot.is_deleted(member):
        return Result(edit(volume, with_finalizer(volume, RETAINING, present=False)))
    claim = claims.claim_of(volume, snapshot)
    if volume.metadata.deletion_timestamp is not None:
        return Result(_finish_deletion(volume, claim, snapshot))
    uid = volume.claim_uid()
    if claim is None and is_abandoned(volume, snapshot) and home.is_at_home(volume, snapshot, me):
        return Result((delete(volume, expected=True),))
    asking = applicants(volume, snapshot)
    gate = home.gate(volume, snapshot, me, now, due=bool(asking))
    if gate.result.writes:
        return gate.result
    if gate.open and asking:
        return Result(_grant(volume, asking[0]))
    phase = "Bound" if claim is not None else "Released" if uid else "Available"
    status = volume.status
    if phase != status.phase:
        status = evolve(status, phase=phase, last_phase_transition_time=times.from_epoch(now))
    features = volume_features.of_volume(volume, snapshot.list(Node))
    status = evolve(status, features=volume_features.as_status(features))
    protected = with_finalizer(volume, PROTECTION)
    return gate.plus(Result((*edit(volume, protected), *put_status(volume, status))))


def is_abandoned(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume is to follow its deleted claim. A claim that outlived a deletion on
    the other side of a partition has a new uid, but still names its volume."""
    uid = volume.claim_uid()
    if not (uid and volume.is_deleted_with_claim() and snapshot.tombstoned(uid)):
        return False
    naming = snapshot.indexed(PersistentVolumeClaim, "volume", volume.metadata.name)
    return all(claim.key != volume.claim_key() for claim in naming)


def _grant(volume: PersistentVolume, claim: PersistentVolumeClaim) -> tuple[Write, ...]:
    bound = pinned(volume, claim.metadata.annotations.get(SELECTED_NODE, ""))
    bound = evolve(bound, spec=evolve(bound.spec, claim_ref=claim.reference()))
    return (
        *edit(volume, with_finalizer(bound, PROTECTION), expected=True),
        *edit(claim, with_annotations(claim, {BIND_COMPLETED: "yes"}), expected=True),
    )


def _finish_deletion(
    volume: PersistentVolume, claim: PersistentVolumeClaim | None, snapshot: Snapshot
) -> tuple[Write, ...]:
    """A bound volume stays until its claim is gone, unless the claim has another one.

    The claim then names the other. Pods on the wrong node are deleted, so that their controllers
    create them again beside the remaining volume.
    """
    release = edit(volume, with_finalizer(volume, PROTECTION, present=False))
    if claim is None or not release:
        return release
    others = [v for v in claims.volumes_of(claim, snapshot) if v.key != volume.key]
    if claim.spec.volume_name == volume.metadata.name:
        if not others:
            return ()
        name = others[0].metadata.name
        release += (Allocate(claim.key, {"spec.volumeName": name}, claim.metadata.uid),)
    elif not others:
        return release if claim.spec.volume_name else ()
    if any(other.node() == volume.node() for other in others):
        return release
    stranded = (
        pod
        for pod in consumers(claim, snapshot)
        if pod.spec.node_name == volume.node() and pod.metadata.controller_ref() is not None
    )
    return (*release, *map(delete, stranded))


def _keys_of_volume(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[ObjectKey]:
    yield volume.key
    if (claim := claims.claim_named_by(volume, snapshot)) is not None:
        yield from _keys_of_claim(claim, snapshot)


def _keys_of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[ObjectKey]:
    if claim.spec.volume_name:
        yield ObjectKey(PersistentVolume.KIND, "", claim.spec.volume_name)
    name = f"{claim.metadata.namespace}/{claim.metadata.name}"
    yield from (volume.key for volume in snapshot.indexed(PersistentVolume, "claim", name))
