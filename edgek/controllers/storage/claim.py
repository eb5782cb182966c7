"""The claim controller: protects a claim in use, reports its status and expands its volume.

The scheduler binds most claims, together with their first pod. This controller binds those that
leave no node to choose: the pod already has one, or the volume is shared or tied to one node.

One node must choose for all claims of a pod. If their home nodes differ, each hands its unbound
claim over to the node that places the pod.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    BOUND_CLASS,
    PROTECTION,
    SELECTED_NODE,
    PersistentVolumeClaim,
    PersistentVolumeClaimStatus,
)
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, set_condition
from edgek.api.pod import Pod
from edgek.api.results import claim_key
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import AT_HOME, shard_of
from edgek.cluster.store.api import Allocate
from edgek.controllers.claims import matching
from edgek.controllers.claims.planner import VolumeChoice, VolumePlanner, pinned
from edgek.controllers.claims.problems import why_lost, why_not_expanded
from edgek.controllers.claims.protection import consumers, holders
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, every
from edgek.controllers.runtime.writes import edit, put_status, with_annotations, with_finalizer
from edgek.controllers.storage import switch

SINGLE_NODE, RESIZING = "SingleNode", "Resizing"  # condition types


def make(me: str) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        claim = snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
        return DONE if claim is None else _reconcile(claim, snapshot, me, now)

    return Controller(
        name="claim",
        reconcile=reconcile,
        watches={
            **home.watches(PersistentVolumeClaim),
            PersistentVolumeClaim: _keys_of_claim,
            PersistentVolume: _keys_of_volume,
            StorageClass: every(PersistentVolumeClaim),
            Pod: _keys_of_pod,
        },
    )


def _reconcile(claim: PersistentVolumeClaim, snapshot: Snapshot, me: str, now: float) -> Result:
    deleting = claim.metadata.deletion_timestamp is not None
    if deleting and not holders(claim, snapshot):
        return Result(edit(claim, with_finalizer(claim, PROTECTION, present=False)))
    result = DONE
    if not deleting:
        due = not claim.is_decided() and bool(
            consumers(claim, snapshot) or claims.senders_to(claim, snapshot)
        )
        gate = home.gate(claim, snapshot, me, now, due=due)
        result = gate.plus(_decide(claim, snapshot, me) if gate.open else DONE)
        if not result.writes:
            result = evolve(result, writes=edit(claim, with_finalizer(claim, PROTECTION)))
    if not result.writes:
        result = evolve(result, writes=tuple(switch.replace(switch.stranded(claim, snapshot))))
    status = _status(claim, snapshot, now)
    notices = result.notices
    if status.phase == "Lost" != claim.status.phase:
        notices += (Notice(claim, "Warning", "ClaimLost", why_lost(claim, snapshot)),)
    return Result((*result.writes, *put_status(claim, status)), notices, result.requeue_after_s)


def _decide(claim: PersistentVolumeClaim, snapshot: Snapshot, me: str) -> Result:
    bound = claims.volumes_of(claim, snapshot)
    if len(bound) > 1:
        return DONE
    if bound:
        return _keep_bound(claim, bound[0], snapshot)
    if _was_refused(claim, snapshot):
        cleared = with_annotations(
            claim, dict.fromkeys((BOUND_BY_CONTROLLER, BOUND_CLASS, SELECTED_NODE))
        )
        forget = Allocate(claim.key, {"spec.volumeName": None}, claim.metadata.uid)
        return Result((*edit(claim, cleared, expected=True), forget))
    if claim.is_decided():
        return DONE
    choice = immediate_choice(claim, snapshot)
    if choice is None:
        return _hand_over(claim, snapshot, me)
    return choice.result(home.inherited(claim, snapshot))


def _keep_bound(
    claim: PersistentVolumeClaim, volume: PersistentVolume, snapshot: Snapshot
) -> Result:
    name, named = volume.metadata.name, claim.spec.volume_name
    if named != name:
        other = ObjectKey(PersistentVolume.KIND, "", named or "")
        if named and snapshot.find(other) is None and not snapshot.is_deleted(other):
            return DONE  # The volume that it names may still arrive.
        return Result((Allocate(claim.key, {"spec.volumeName": name}, claim.metadata.uid),))
    marks = {BIND_COMPLETED: "yes", SELECTED_NODE: volume.node() or None}
    marks |= switch.epoch_marks(claim, volume.epoch())
    writes = edit(claim, with_annotations(claim, marks))
    size = claim.spec.resources.requests["storage"]
    if int(size) <= volume.capacity_bytes() or why_not_expanded(claim, volume, snapshot):
        return Result(writes)
    larger = evolve(volume, spec=evolve(volume.spec, capacity={"storage": size}))
    notice = Notice(claim, "Normal", "VolumeResizeSuccessful", f"Expanded volume {name} to {size}")
    return Result((*writes, *edit(volume, larger)), (notice,))


def _was_refused(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    """Return whether the static volume that edgek asked for went to another claim, or is gone."""
    marks, name = claim.metadata.annotations, claim.spec.volume_name
    if not name or BOUND_BY_CONTROLLER not in marks or BIND_COMPLETED in marks:
        return False
    volume = snapshot.get(PersistentVolume, "", name)
    if volume is None:
        return snapshot.is_deleted(ObjectKey(PersistentVolume.KIND, "", name))
    return bool(matching.mismatch(volume, claim))


def immediate_choice(claim: PersistentVolumeClaim, snapshot: Snapshot) -> VolumeChoice | None:
    """Choose a volume if that needs no decision of the scheduler."""
    nodes, planner = snapshot.list(Node), VolumePlanner(snapshot)
    if claims.senders_to(claim, snapshot) and not consumers(claim, snapshot):
        return _for_results(claim, snapshot)
    placed = [pod.spec.node_name for pod in consumers(claim, snapshot) if pod.spec.node_name]
    if placed and not claim.folder():
        nodes = tuple(node for node in nodes if node.metadata.name == placed[0])
    else:
        of_class = claims.storage_class(claims.class_name(claim, snapshot), snapshot)
        delayed = of_class is not None and of_class.volume_binding_mode == "WaitForFirstConsumer"
        for volume in matching.candidates(claim, snapshot)[:1]:
            if delayed and not claim.spec.volume_name and volume.spec.claim_ref is None:
                return None
            return _without_pod(claim, volume, nodes)
        if not claim.folder() and (delayed or of_class is None or not of_class.is_shared()):
            return None
    found = (planner.choose((claim,), node) for node in nodes)
    return next((chosen[0] for chosen in found if not isinstance(chosen, str)), None)


def _for_results(claim: PersistentVolumeClaim, snapshot: Snapshot) -> VolumeChoice | None:
    """Choose the full-time host with the most room. A site without any takes another."""
    nodes = [node for node in snapshot.list(Node) if not node.is_part_time()] or snapshot.list(Node)
    found = []
    for node in (node for node in nodes if node.key.name not in snapshot.presence.away):
        chosen = VolumePlanner(snapshot).choose((claim,), node)
        if not isinstance(chosen, str):
            room = chosen[0].room_bytes  # A volume that exists has none, and is best.
            found.append(((not node.spec.unschedulable, room is None, room or 0), chosen[0]))
    return max(found, key=lambda entry: entry[0])[1] if found else None


def _without_pod(
    claim: PersistentVolumeClaim, volume: PersistentVolume, nodes: tuple[Node, ...]
) -> VolumeChoice | None:
    if volume.is_shared() or volume.node():
        return VolumeChoice(claim, volume)
    allowed = [node.metadata.name for node in nodes if not matching.refusal(volume, node)]
    if volume.spec.node_affinity is None or len(allowed) != 1:
        return None
    return VolumeChoice(claim, pinned(volume, allowed[0]))


def _hand_over(claim: PersistentVolumeClaim, snapshot: Snapshot, me: str) -> Result:
    """Give the claim to the node that places its pod.

    A workload's own home node comes first. Otherwise the lowest name wins, so this cannot cycle.
    """
    wanted = [
        (not home.home_of(pod, snapshot), shard.removeprefix(AT_HOME))
        for pod in consumers(claim, snapshot)
        if not pod.spec.node_name and (shard := shard_of(pod, snapshot.find)).startswith(AT_HOME)
    ]
    target = min(wanted, default=(False, me))[1]
    if target == me or target in snapshot.presence.away:
        return DONE
    if home.holder_of(claim, snapshot) is not claim or snapshot.get(Node, "", target) is None:
        return DONE
    moved = with_annotations(claim, dict.fromkeys(home.inherited(claim, snapshot), target))
    return Result(edit(claim, moved, expected=True))


def _status(
    claim: PersistentVolumeClaim, snapshot: Snapshot, now: float
) -> PersistentVolumeClaimStatus:
    if why_lost(claim, snapshot):
        return PersistentVolumeClaimStatus(phase="Lost")
    bound = claims.volumes_of(claim, snapshot)
    volume = next((v for v in bound if v.metadata.name == claim.spec.volume_name), None)
    if volume is None:
        return PersistentVolumeClaimStatus(phase="Pending")
    wanted = {}
    if volume.node() and not claim.is_single_node():
        wanted[SINGLE_NODE] = "LocalVolume", f"all its pods run on node {volume.node()}"
    if problem := why_not_expanded(claim, volume, snapshot):
        wanted[RESIZING] = "CannotExpand", problem
    conditions = tuple(c for c in claim.status.conditions if c.type in wanted)
    for name, (reason, message) in wanted.items():
        condition = Condition(type=name, status="True", reason=reason, message=message)
        conditions = set_condition(conditions, condition, times.from_epoch(now))
    return PersistentVolumeClaimStatus(
        phase="Bound",
        access_modes=volume.spec.access_modes,
        capacity=volume.spec.capacity,
        conditions=conditions,
    )


def _keys_of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A claim's home node also decides where the other claims of its pods go."""
    yield claim.key
    for pod in claims.users_of(claim, snapshot):
        yield from _keys_of_pod(pod, snapshot)


def _keys_of_volume(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A volume affects its claim, those that name it, and those that wait for a volume or room."""
    if (key := volume.claim_key()) is not None:
        yield key
    for name in (volume.metadata.name, ""):
        yield from (c.key for c in snapshot.indexed(PersistentVolumeClaim, "volume", name))


def _keys_of_pod(pod: Pod, _: Snapshot) -> Iterator[ObjectKey]:
    if pod.spec.results is not None:
        yield claim_key(pod)
    for name in pod.claim_names():
        yield ObjectKey(PersistentVolumeClaim.KIND, pod.key.namespace, name)
