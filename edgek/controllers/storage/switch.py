"""Switches a claim from its volume to a successor with the next epoch. The functions are pure.

Moves, promotions and restores all end with a switch:

    commit(hold(volume, "a snapshot is being restored", snapshot))  # if its pods can be stopped
    await volumes.wait_stopped(volume)                              # on the volume's node
    new = successor(volume, node, snapshot)
    await copies.activate(name, new)                                # on the successor's node
    commit(switch([new], snapshot, keep=False))                     # or else release(volume, ...)

Of the volumes of a claim, the one with the highest epoch wins on every node (`cache/claims.py`).
The claim records that epoch, so it never falls back. A node that learns of the switch later stops
the pods that still use the superseded volume; `superseded.py` says what becomes of that.
If the volume of that epoch is missing, the claim is Lost.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Iterable, Iterator, Sequence

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume, PersistentVolumeStatus
from edgek.api.kinds.persistentvolumeclaim import (
    BIND_COMPLETED,
    EPOCH_PREFIX,
    FAILED_OVER_FROM,
    SELECTED_NODE,
    PersistentVolumeClaim,
)
from edgek.api.kinds.storageclass import PROVISIONER
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod, PodStatus
from edgek.api.podspec import mount_options
from edgek.api.stored.home import HOME_KEYS
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.store.api import Allocate, Delete, Write
from edgek.controllers.claims import folders
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.claims.space import storage_on
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.controllers.runtime.writes import create, delete, edit, with_annotations, with_finalizer
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Gap, Loss
from edgek.errors import Conflict

# On a pod without a controller that never restarts: a hold ended it, so it is created again.
INTERRUPTED = "edgek.dev/interrupted"
ENDS_WITH_SWITCH: dict[str, str | None] = dict.fromkeys(
    (
        pv.HOLD,
        pv.MOVE,
        pv.MOVE_CANCELLED,
        pv.MOVE_FAILED,
        pv.WITH_PROJECT,
        pv.DISCARD,
        pv.ACCOUNTED_UNTIL,
        pv.WRITTEN_AT,
        pv.STOPPED,
        pv.STOP_ASKED,
        pv.INTO_FOLDER,
        pv.INTO_PARTS,
        pv.PLACED,
    )
)
_INHERITED = (pv.UPDATES_PREFIX, pv.ONLY, *HOME_KEYS)


def successor(
    volume: PersistentVolume, node: str, snapshot: Snapshot, *, from_copy: str = "", home: str = ""
) -> PersistentVolume:
    """Return the volume on `node` that follows a local one. It is not stored yet.

    Its directory is never created empty. Either activate a copy before the switch, or name it in
    `from_copy`, and `node` activates it afterwards. Raises Conflict if the node lacks the class.
    `home` is the directory for a folder's successor, in place of that of its class.
    """
    epoch, class_name = next_epoch(volume, snapshot), claims.volume_class(volume, snapshot)
    found = snapshot.get(Node, "", node)
    storage = storage_on(found, class_name) if found is not None else None
    if node == volume.node() and volume.spec.host_path is not None and not volume.is_folder():
        directory = os.path.dirname(volume.spec.host_path.path)
    elif home:
        directory = home
    elif storage is not None:
        directory = storage.path
    else:
        raise Conflict(f"node {node} has not reported on storage class {class_name}")
    # A move that was undone may have left a directory, which a later one must not take for its own.
    suffix = f"-e{epoch}" + (f"-{zlib.crc32(from_copy.encode()):08x}" if from_copy else "")
    name = f"pvc-{volume.claim_uid()}-{node}"[: NAME_CHARS_MAX - len(suffix)].rstrip("-.") + suffix
    meta = ObjectMeta(
        name=name,
        labels=volume.metadata.labels,
        annotations=volume.metadata.annotations,
        finalizers=(pv.PROTECTION,),
    )
    source = HostPathVolumeSource(path=f"{directory.rstrip('/')}/{name}", type="")
    spec = evolve(volume.spec, host_path=source)
    marks = {pv.NODE: node, pv.EPOCH: str(epoch), pv.CREATED: "true", pv.PLACING: None}
    marks |= dict.fromkeys((pv.REWINDING, pv.REWOUND))
    if volume.is_folder():  # Its successor is an ordinary volume, which no manifest has made.
        kept = {k: v for k, v in meta.annotations.items() if k.startswith(_INHERITED)}
        meta = evolve(meta, labels={}, annotations=kept | {pv.PROVISIONED_BY: PROVISIONER})
        spec = evolve(
            spec,
            local=None,
            node_affinity=None,
            mount_options=mount_options.applied(spec.mount_options),
            storage_class_name=class_name,
            persistent_volume_reclaim_policy="Retain",
        )
    return with_annotations(
        PersistentVolume(metadata=meta, spec=spec, status=PersistentVolumeStatus()),
        {**ENDS_WITH_SWITCH, **marks, pv.FROM_COPY: from_copy or None},
    )


def switch(
    successors: Sequence[PersistentVolume],
    snapshot: Snapshot,
    *,
    keep: bool,
    gap: Gap | None = None,
    entry: str = "",
) -> tuple[Write, ...]:
    """Return the one commit that binds claims to their successors and replaces their pods.

    With `keep`, the old volumes stay as Released. Otherwise they go to the trash once the
    successors have their data. `gap` is needed unless the old volumes are held. `entry` is the one
    in the trash that the data came from. Raises Conflict if a claim is gone or has been switched
    meanwhile.
    """
    writes: list[Write] = []
    pods: dict[ObjectKey, Pod] = {}
    for given in successors:
        new = _naming_replaced(given, snapshot, gap) if gap else given
        claim = claims.claim_named_by(new, snapshot)
        if claim is None or claims.epoch_of(claim, snapshot) >= new.epoch():
            raise Conflict(f"switch {new.claim_key()}: it was deleted or switched meanwhile")
        stored = snapshot.get(PersistentVolume, "", new.metadata.name)
        is_reinstated = stored is not None and stored.metadata.uid == new.metadata.uid
        # Such data is used up by the switch, so whatever the folder did not take would be lost.
        is_whole = is_reinstated or bool(entry) or pv.FROM_COPY in new.metadata.annotations
        new = folders.aimed(new, claim, snapshot, whole=is_whole)
        writes += edit(stored, new, expected=True) if stored and is_reinstated else [create(new)]
        writes += _rebind(claim, new, snapshot, keep, gap, entry or new.metadata.name)
        pods |= {pod.key: pod for pod in claims.users_of(claim, snapshot) if pod.spec.node_name}
    return (*writes, *replace(pods.values()))


def reinstate(volume: PersistentVolume, snapshot: Snapshot, gap: Gap) -> tuple[Write, ...]:
    """Return the commit that makes a released or doubled volume its claim's only one, with a new
    epoch. Only the volume's node may make it. Raises Conflict."""
    name = volume.metadata.name
    if volume.metadata.deletion_timestamp is not None:
        raise Conflict(f"the volume {name} is being deleted", hint="try again from the trash")
    if problem := volume.is_folder() and folders.why_unfinished(volume, snapshot):
        raise Conflict(problem)
    if not volume.is_provisioned() and volume.is_shared():
        hint = "delete the claim's other volume with `edgek delete pv NAME`"
        raise Conflict(f"the volume {name} is static, so it has no epochs", hint=hint)
    marks = {**ENDS_WITH_SWITCH, pv.EPOCH: str(next_epoch(volume, snapshot))}
    return switch([with_annotations(volume, marks)], snapshot, keep=True, gap=gap)


def epoch_marks(claim: PersistentVolumeClaim, epoch: int) -> dict[str, str | None]:
    """Return the annotations that keep the claim from falling back below this epoch."""
    if epoch <= max(1, claim.recorded_epoch()):
        return {}
    lower = (name for name in claim.metadata.annotations if name.startswith(EPOCH_PREFIX))
    return {**dict.fromkeys(lower), f"{EPOCH_PREFIX}{epoch}": claim.metadata.uid}


def _naming_replaced(new: PersistentVolume, snapshot: Snapshot, gap: Gap) -> PersistentVolume:
    claim = claims.claim_named_by(new, snapshot)
    bound = claims.volumes_of(claim, snapshot) if claim is not None else ()
    words = (str(int(gap.until)), *(v.metadata.name for v in bound if v.key != new.key))
    return with_annotations(new, {pv.REPLACED: " ".join(words)})


def _rebind(
    claim: PersistentVolumeClaim,
    new: PersistentVolume,
    snapshot: Snapshot,
    keep: bool,
    gap: Gap | None,
    source: str,
) -> Iterator[Write]:
    """With a gap, a volume that waits to be discarded is kept: it may be newer than `new`."""
    bound, every = claims.volumes_of(claim, snapshot), claims.every_volume_of(claim, snapshot)
    waiting = [v for v in every if gap and v not in bound and pv.DISCARD in v.metadata.annotations]
    replaced = [volume for volume in (*bound, *waiting) if volume.key != new.key]
    ends = {**ENDS_WITH_SWITCH, pv.DISCARD: None if keep else "true"}
    ends[pv.ACCOUNTED_UNTIL] = str(int(gap.until)) if gap else None
    for volume in replaced:
        yield from edit(volume, with_annotations(volume, ends), expected=True)
    marks: dict[str, str | None] = {SELECTED_NODE: new.node(), BIND_COMPLETED: "yes"}
    if any(volume.node() != new.node() for volume in bound):
        marks[FAILED_OVER_FROM] = None
    reported = losses.regained(claim, source)
    if gap is not None and gap.since != gap.until:
        places = [(volume.node(), volume.metadata.name) for volume in replaced] or [("", "")]
        reported |= losses.marks(
            *(Loss(gap.cause, gap.since, gap.until, *at, reason=gap.reason) for at in places)
        )
    epoch = epoch_marks(claim, new.epoch())
    yield from edit(claim, with_annotations(claim, {**marks, **reported, **epoch}))
    yield Allocate(claim.key, {"spec.volumeName": new.metadata.name}, claim.metadata.uid)


def next_epoch(volume: PersistentVolume, snapshot: Snapshot) -> int:
    """A restore in place takes one more epoch when it ends, perhaps on a node that is cut off."""
    if (claim := claims.claim_named_by(volume, snapshot)) is None:
        return volume.epoch() + 1
    ends = any(pv.INTO_FOLDER in v.metadata.annotations for v in claims.volumes_of(claim, snapshot))
    return max(volume.epoch(), claims.epoch_of(claim, snapshot)) + 1 + ends


def hold(
    volumes: PersistentVolume | Sequence[PersistentVolume], reason: str, snapshot: Snapshot
) -> tuple[Write, ...]:
    """Return the commit that stops the volumes' pods until a switch or `release`.

    It outlasts reboots, so whoever holds a volume must also release it after a crash. A pod that
    never restarts cannot be resumed, so it is replaced, and its Job counts no failure.
    """
    writes: list[Write] = []
    for volume in _several(volumes):
        writes += edit(volume, with_annotations(volume, {pv.HOLD: reason}), expected=True)
    for pod in _placed_pods(volumes, snapshot):
        if pod.spec.restart_policy != "Never" or not podstate.is_active(pod):
            continue
        if pod.metadata.controller_ref() is None and not podstate.is_one_off(pod):
            writes += edit(pod, with_annotations(pod, {INTERRUPTED: "true"}))
        else:
            writes += (*edit(pod, with_finalizer(pod, TRACKING, present=False)), delete(pod))
    return tuple(writes)


def release(
    volumes: PersistentVolume | Sequence[PersistentVolume], snapshot: Snapshot
) -> tuple[Write, ...]:
    """Return the commit that ends a hold without a switch, so that the pods run again."""
    writes = [w for v in _several(volumes) for w in edit(v, with_annotations(v, {pv.HOLD: None}))]
    pods = _placed_pods(volumes, snapshot)
    return (*writes, *replace(pod for pod in pods if INTERRUPTED in pod.metadata.annotations))


def stranded(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that were placed on another node than the one that has the claim's volume.

    The scheduler did not know of a switch yet, or each side of a partition chose its own node for
    one static volume.
    """
    volume = claims.volume_of(claim, snapshot)
    if volume is None or not volume.node():
        return []
    elsewhere = [
        pod
        for pod in claims.users_of(claim, snapshot)
        if pod.spec.node_name not in (None, "", volume.node())
    ]
    if volume.epoch() > 1:  # A pod of a pinned workload would only come back to the same node.
        return [pod for pod in elsewhere if not _is_pinned_there(pod, snapshot)]
    if volume.is_folder():
        return [pod for pod in elsewhere if _would_be_rescheduled(pod, snapshot)]
    return []


def _is_pinned_there(pod: Pod, snapshot: Snapshot) -> bool:
    owner = workload_of(pod, snapshot)
    return owner is not None and owner.template().spec.node_name == pod.spec.node_name


def _would_be_rescheduled(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a workload would replace the pod and let the scheduler choose its node."""
    owner = workload_of(pod, snapshot)
    return owner is not None and not owner.template().spec.node_name


def replace(pods: Iterable[Pod]) -> Iterator[Write]:
    """Remove the pods at once, and create those again that have no controller to do so.

    There is no grace period, because they are stopped or write to a volume that no longer counts.
    Pods that have finished by themselves stay, and a one-off is not created again.
    """
    for pod in pods:
        meta = pod.metadata
        has_finished = podstate.is_terminal(pod) and not podstate.has_stopped(pod)
        if has_finished and INTERRUPTED not in meta.annotations:
            continue
        bare = meta.controller_ref() is None and meta.deletion_timestamp is None
        if meta.deletion_timestamp is None:
            kept = () if bare else tuple(name for name in meta.finalizers if name != TRACKING)
            yield from edit(pod, evolve(pod, metadata=evolve(meta, finalizers=kept)))
        elif meta.deletion_grace_period_seconds == 0:
            continue
        yield Delete(pod.key, uid=meta.uid, grace_s=0)
        if bare and not podstate.is_one_off(pod):
            yield create(_unplaced(pod))


def _unplaced(pod: Pod) -> Pod:
    meta = with_annotations(pod, {INTERRUPTED: None}).metadata
    return Pod(
        metadata=ObjectMeta(
            name=meta.name,
            namespace=meta.namespace,
            labels=meta.labels,
            annotations=meta.annotations,
            finalizers=meta.finalizers,
            owner_references=meta.owner_references,
        ),
        spec=evolve(pod.spec, node_name=None, ephemeral_containers=()),
        status=PodStatus(phase="Pending", qos_class=pod.status.qos_class),
    )


def _several(volumes: PersistentVolume | Sequence[PersistentVolume]) -> Sequence[PersistentVolume]:
    return (volumes,) if isinstance(volumes, PersistentVolume) else volumes


def _placed_pods(
    volumes: PersistentVolume | Sequence[PersistentVolume], snapshot: Snapshot
) -> Iterable[Pod]:
    found = filter(None, (claims.claim_of(volume, snapshot) for volume in _several(volumes)))
    users = (pod for claim in found for pod in claims.users_of(claim, snapshot))
    return {pod.key: pod for pod in users if pod.spec.node_name}.values()
