"""The decisions of `edgek volume recover`: what a copy would lose, and the commits. It is pure.

The node that has the chosen copy holds the claim's volumes until their pods have stopped, and then
switches the claim. That node may die in between, so its hold ends by itself at a stated time.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence

from attrs import evolve

from edgek.api import parsed_texts
from edgek.api.copies import BACKUP, BOUND, EMPTY, RELEASED, REPLICA, KnownCopy, is_covered
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume, PersistentVolumeSpec
from edgek.api.kinds.persistentvolumeclaim import BIND_COMPLETED, BOUND_CLASS, PersistentVolumeClaim
from edgek.api.kinds.pod_state import created_at
from edgek.api.kinds.storageclass import PROVISIONER
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.api.stored import holds
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders, replicas
from edgek.controllers.claims.known_copies import problem_of
from edgek.controllers.claims.space import storage_on
from edgek.controllers.runtime.types import Result
from edgek.controllers.runtime.writes import pod_grace_s, with_annotations
from edgek.controllers.storage import losses, promotion, rewinds, switch
from edgek.controllers.storage.losses import Gap
from edgek.errors import Conflict

STOP_S = 30.0  # for pods to stop, beyond their grace period


def short_name(copy: KnownCopy) -> str:
    if copy.kind == BACKUP:  # It has the same name on every node, and in the project's history.
        return f"{BACKUP}-{copy.point or copy.name.rpartition('/')[2]}"
    return f"{copy.kind}-{zlib.crc32(f'{copy.node}/{copy.name}'.encode()) >> 8:06x}"


def former_volumes(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[KnownCopy]:
    """Yield the volumes that deleted claims of this name have left. Their epochs mean nothing."""
    for volume in snapshot.indexed(
        PersistentVolume, "claim", f"{claim.key.namespace}/{claim.key.name}"
    ):
        if volume.claim_uid() not in ("", claim.metadata.uid):
            static = "" if volume.is_provisioned() else "it is static; see `edgek help volumes`"
            yield KnownCopy(
                kind=RELEASED,
                name=volume.metadata.name,
                node=volume.node(),
                time=None,
                epoch=0,
                reachable=not replicas.is_lost(volume.node(), snapshot),
                problem=static or problem_of(volume, snapshot),
                origin=(volume.claim_uid(), volume.epoch()),
            )


def lost_since(
    claim: PersistentVolumeClaim,
    copy: KnownCopy,
    snapshot: Snapshot,
    now: float,
    among: Sequence[KnownCopy] = (),
) -> float | None:
    """Return the time from which the claim would lack writes, or None if it would lack none."""
    bound = claims.volumes_of(claim, snapshot)
    others = [v for v in bound if (copy.kind, copy.name) != (BOUND, v.metadata.name)]
    if bound and not others:
        return None
    if not bound and BIND_COMPLETED not in claim.metadata.annotations:
        return None if _is_last_volume(copy, among) else copy.time
    if copy.kind == EMPTY or copy.foreign:
        return losses.BEGINNING  # A restored, cloned or imported claim has data from before it.
    replica = promotable(claim, copy, snapshot)
    shown = replica.status.copy if replica is not None else None
    if (
        replica
        and shown
        and shown.node == copy.node
        and promotion.is_final(replica, shown, snapshot)
    ):
        return None
    # Unless it was taken from the claim's one volume, the copy has nothing that was written there.
    is_taken = len(bound) == 1 and copy.epoch == bound[0].epoch() and copy.kind != RELEASED
    # A replaced volume may have been written to later, but it has nothing of any successor's.
    later = [v for v in claims.every_volume_of(claim, snapshot) if v.epoch() > copy.epoch]
    starts = [] if is_taken else [_made(v) for v in (*others, *later)]
    own = snapshot.get(PersistentVolume, "", copy.name)
    if own is None and not copy.time:
        return losses.BEGINNING  # Nothing tells its age.
    replaced_at = own.time(pv.ACCOUNTED_UNTIL) if own is not None else None
    first = min(filter(None, starts), default=now)
    # One that had a rival also lacks what the rival's side wrote before it made its own switch.
    if own is not None and (copy.kind == BOUND or first < (replaced_at or 0)):
        starts.append(_made(own))
    if own is not None and copy.kind == RELEASED and _has_diverged(own):
        starts.append(created_at(claim))
    ends = [copy.time or now, replaced_at or now, *filter(None, starts)]
    if not is_taken:
        # The copy also lacks what its own recovery left out, and the other side of a partition may
        # have gone on with that.
        began = began_at(own) if own is not None else copy.time or now
        before = (loss for loss in losses.of(claim) if int(loss.until) <= began)
        ends += [loss.since for loss in before if loss.copy != copy.name]
    return min(now - 1, *(promotion.complete_until(claim, end, now) for end in ends))


def _is_last_volume(copy: KnownCopy, among: Sequence[KnownCopy]) -> bool:
    """Return whether, of all that deleted claims have left, the copy is the one that is complete:
    a volume that was written last, and that no volume of a later epoch has replaced."""
    uid, epoch = copy.origin
    own = [each for each in among if not (each.foreign or is_covered(each, among))]
    is_older = any((each.time or 0) > (copy.time or 0) for each in own)
    same_claim = (each for each in own if (each.cluster, each.origin[0]) == (copy.cluster, uid))
    is_replaced = any(each.origin[1] > epoch for each in same_claim)
    return not (copy.taken or is_older or is_replaced)


def _has_diverged(released: PersistentVolume) -> bool:
    """Return whether the claim may have writes that the recovery of this volume left out: it was
    reinstated, or no later switch knew it. After a dismissal, nothing tells how old those are."""
    marks = released.metadata.annotations
    if pv.REPLACED not in marks:
        return False
    # A folder that a move has left keeps neither mark.
    was_known = pv.ACCOUNTED_UNTIL in marks or pv.DISCARD in marks or released.is_folder()
    return began_at(released) > _made(released) or not was_known


def _made(volume: PersistentVolume) -> float:
    """Return when the volume got its first data. After a restore in place, that is its time."""
    if rewinds.last_target(volume) or (volume.is_folder() and folders.is_moved(volume)):
        return began_at(volume)
    return created_at(volume)


def began_at(volume: PersistentVolume) -> float:
    """Return when the volume last became its claim's."""
    word = volume.metadata.annotations.get(pv.REPLACED, "").partition(" ")[0]
    return max(int(word) if word.isdecimal() else 0, created_at(volume))


def gap(claim: PersistentVolumeClaim, copy: KnownCopy, snapshot: Snapshot, now: float) -> Gap:
    source = "an empty volume" if copy.kind == EMPTY else f"the copy {short_name(copy)}"
    source += " of another cluster" if copy.foreign else ""
    since = lost_since(claim, copy, snapshot, now)
    return Gap(f"{parsed_texts.RECOVERED_FROM} {source} on host {copy.node}", since or now, now)


def promotable(
    claim: PersistentVolumeClaim, copy: KnownCopy, snapshot: Snapshot
) -> VolumeReplica | None:
    """Return the copy's VolumeReplica if this is a plain promotion, from a node that is lost."""
    volume = claims.volume_of(claim, snapshot)
    if copy.kind != REPLICA or volume is None or not replicas.is_lost(volume.node(), snapshot):
        return None
    node = snapshot.get(Node, "", copy.node)
    storage = storage_on(node, claims.volume_class(volume, snapshot)) if node is not None else None
    if storage is None or storage.problem:  # A promotion would put the volume on that disk.
        return None
    return snapshot.get(VolumeReplica, claim.key.namespace, copy.name)


def risk(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Say why pods may go on writing to a volume that a recovery replaces, or return ""."""
    for volume in claims.volumes_of(claim, snapshot):
        node = volume.node()
        if node not in snapshot.presence.away or hosts.is_removed(node, snapshot):
            continue
        if not promotion.is_given_up(volume, snapshot):
            return (
                f"node {node} is unreachable, but it may still be running the pods, and what they "
                "write there would not reach the recovered volume"
            )
    return ""


def check(claim: PersistentVolumeClaim, snapshot: Snapshot) -> None:
    """Raise Conflict if the claim cannot be given another volume now."""
    name = f"{claim.key.namespace}/{claim.key.name}"
    if claim.metadata.deletion_timestamp is not None:
        hint = (
            f"recover it when it is gone; `edgek why pvc/{claim.key.name}` says what it waits for"
        )
        raise Conflict(f"the claim {name} is being deleted", hint=hint)
    for volume in _reachable(claim, snapshot):
        marks = volume.metadata.annotations
        is_usable = claim.folder() and not problem_of(volume, snapshot)
        if is_usable and (problem := folders.why_fixed(volume, snapshot)):
            hint = "stop that first, or copy the files that you need with `edgek volume cp`"
            raise Conflict(f"the claim {name} stays as it is, because {problem}", hint=hint)
        if pv.REWINDING in marks:
            hint = f"try again when that has ended; {rewinds.give_up(volume)}"
            raise Conflict(f"the claim {name} is being restored", hint=hint)
        if pv.MOVE in marks:
            hint = f"first run `edgek volume move --cancel {name}`"
            raise Conflict(f"the claim {name} is being moved", hint=hint)
        if pv.HOLD in marks and holds.of(volume).cause is not holds.Cause.RECOVERY:
            hint = "try again when that has ended"
            raise Conflict(f"the claim {name} is on hold: {holds.of(volume).message()}", hint=hint)


def disk_problem(node: str, directory: str, snapshot: Snapshot) -> str:
    """Return why the node can put no volume into a class's directory, or ""."""
    found = snapshot.get(Node, "", node)
    reports = found.status.storage if found is not None else ()
    return next((each.problem for each in reports if each.path == directory and each.problem), "")


def class_name(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return the class for the claim's next volume, also if it names none and has no volume."""
    if name := replicas.folder_class(claim, snapshot):
        return name
    name = claims.class_name(claim, snapshot)
    if name or claim.spec.storage_class_name is not None:
        return name
    return claim.metadata.annotations.get(BOUND_CLASS) or claims.default_class(snapshot)


def successor(
    claim: PersistentVolumeClaim,
    copy: KnownCopy,
    directory: str,
    recorded: PersistentVolume | None,
    snapshot: Snapshot,
) -> PersistentVolume:
    """Return the claim's next volume, in the class directory that has the copy, whose disk is known
    to work. `recorded` is the volume in the copy's record. Raises Conflict."""
    bound = claims.volumes_of(claim, snapshot)
    if any(volume.is_shared() for volume in bound):
        raise Conflict(
            f"the claim {claim.key.name} has a shared volume, which a local one cannot replace",
            hint="put the copy beside it, with `edgek volume clone` or `edgek volume adopt --as`",
        )
    known = (*bound, *claims.every_volume_of(claim, snapshot), *filter(None, [recorded]))
    former = next((v for v in known if v.is_provisioned() and not v.is_shared()), None)
    spec = PersistentVolumeSpec(
        access_modes=claim.spec.access_modes,
        capacity={"storage": claim.spec.resources.requests["storage"]},
        persistent_volume_reclaim_policy="Retain",
        storage_class_name=class_name(claim, snapshot),
        volume_mode="Filesystem",
    )
    if former is not None and former.spec.capacity:
        spec = former.spec
    if of_folder := replicas.folder_class(claim, snapshot):
        spec = evolve(spec, storage_class_name=of_folder)  # A record has the folder's own class.
    marks = {pv.PROVISIONED_BY: PROVISIONER, pv.NODE: copy.node, pv.EPOCH: "1"}
    source = HostPathVolumeSource(path=f"{directory}/former")
    template = PersistentVolume(
        metadata=ObjectMeta(labels=former.metadata.labels if former else {}, annotations=marks),
        spec=evolve(spec, claim_ref=claim.reference(), host_path=source),
    )
    # The name depends on the copy, so that it never meets the remains of another attempt.
    new = switch.successor(template, copy.node, snapshot, from_copy=f"{copy.name}-{copy.time}")
    created = None if copy.kind == EMPTY else "true"
    return with_annotations(new, {pv.FROM_COPY: None, pv.CREATED: created})


def running(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that still run on the claim's volumes, on nodes that can stop them."""
    nodes = {volume.node() for volume in _reachable(claim, snapshot)}
    return [
        pod
        for pod in claims.users_of(claim, snapshot)
        if pod.spec.node_name in nodes
        and any(each.state.running for each in podstate.container_statuses(pod))
    ]


def stop_s(claim: PersistentVolumeClaim, snapshot: Snapshot) -> float:
    return STOP_S + max(map(pod_grace_s, claims.users_of(claim, snapshot)), default=0)


def hold(claim: PersistentVolumeClaim, snapshot: Snapshot, now: float) -> tuple[Write, ...]:
    check(claim, snapshot)
    until = times.epoch_to_wire(now + stop_s(claim, snapshot) + STOP_S)
    held = holds.Hold(holds.Cause.RECOVERY, until)
    return switch.hold(_reachable(claim, snapshot), held.encode(), snapshot)


def release(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[Write, ...]:
    held = [volume for volume in claims.volumes_of(claim, snapshot) if _held_until(volume)]
    return switch.release(held, snapshot)


def limit_hold(result: Result, volume: PersistentVolume, snapshot: Snapshot, now: float) -> Result:
    """Add the end of a recovery's hold to the volume controller's result."""
    until = _held_until(volume)
    if until is None or result.writes:
        return result
    if now >= until:
        return evolve(result, writes=switch.release(volume, snapshot))
    return evolve(result, requeue_after_s=min(until - now, result.requeue_after_s or STOP_S))


def _held_until(volume: PersistentVolume) -> float | None:
    held = holds.of(volume)
    if held.cause is not holds.Cause.RECOVERY:
        return None
    try:
        return times.to_epoch(times.from_wire(held.detail))
    except ValueError:
        return None


def _reachable(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[PersistentVolume]:
    bound = claims.volumes_of(claim, snapshot)
    return [v for v in bound if v.node() and not replicas.is_lost(v.node(), snapshot)]
