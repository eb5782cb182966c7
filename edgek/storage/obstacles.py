"""Says why a pod's containers may not start yet, because of its claims or of another pod."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api.kinds.persistentvolume import FROM_COPY, HOLD, WITH_PROJECT, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored import holds
from edgek.api.volume import Volume
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class Obstacle:
    """Why a pod's containers may not run. It is all empty if they may."""

    message: str = ""  # why its volumes cannot be prepared
    facts: Mapping[str, str] = field(factory=dict)  # of `message`
    switching: bool = False  # that is because of a switch to another volume, which is no fault
    stop: str = ""  # why even running containers must stop
    is_urgent: bool = False  # `stop` is for a promotion or a failed disk, and waits for no peer
    unheard: str = ""  # why nothing starts before this node has heard from others


def may_conflict(one: Pod, other: Pod) -> bool:
    """Return whether one of the pods might have to wait for the other."""
    if one.metadata.namespace != other.metadata.namespace:
        return False
    shared = set(one.claim_names()).intersection(other.claim_names())
    if COMPOSE_SERVICE in one.metadata.labels and COMPOSE_SERVICE in other.metadata.labels:
        paths = [{v.host_path.path for v in p.spec.volumes if v.host_path} for p in (one, other)]
        shared |= paths[0] & paths[1]
    return one.metadata.name == other.metadata.name or bool(shared)


def find(pod: Pod, rivals: Iterable[Pod], snapshot: Snapshot, node: str) -> Obstacle:
    """Return what keeps the pod's containers from running on this node.

    `rivals` are other pods on this node whose containers run, or may yet be started.
    """
    if snapshot.presence.removed and _uses_data(pod):
        why = "this host was removed from the cluster, so its data may be out of date"
        return Obstacle(message=why, stop=why, is_urgent=True)
    stop = why_stopped(pod, snapshot, node)
    why = _why_arriving(pod, snapshot, node) or stop
    if why:
        is_urgent = bool(stop) and not _is_planned_stop(pod, snapshot, node)
        return Obstacle(message=why, switching=True, stop=stop, is_urgent=is_urgent)
    return Obstacle(message=_why_blocked(pod, rivals, snapshot, node))


def _uses_data(pod: Pod) -> bool:
    """Return whether the pod has a claim, or is a Compose service with a path of the host."""
    is_service = COMPOSE_SERVICE in pod.metadata.labels
    return any(v.persistent_volume_claim or (is_service and v.host_path) for v in pod.spec.volumes)


def _is_planned_stop(pod: Pod, snapshot: Snapshot, node: str) -> bool:
    """Return whether the pod's data is still on this node, and none of it is being recovered."""
    for claim in filter(None, claims.claims_of(pod, snapshot).values()):
        volume = claims.volume_of(claim, snapshot)
        if volume is None or volume.node() not in ("", node):
            return False
        if holds.of(volume).cause is holds.Cause.RECOVERY:
            return False
    return True


def _why_blocked(pod: Pod, rivals: Iterable[Pod], snapshot: Snapshot, node: str) -> str:
    """Return why the pod cannot mount a claim or must wait for a rival pod, or ""."""
    for volume in pod.spec.volumes:
        if not pod.claim_name(volume):
            continue
        if why := _why_unmountable(pod, volume, snapshot, node):
            return f'cannot mount volume "{volume.name}": {why}'
    for rival in rivals:
        if rival.key == pod.key:
            uid = rival.metadata.uid
            return f"an earlier pod with this name (uid {uid}) is still running on this node"
        for name, claim in claims.claims_of(pod, snapshot).items():
            exclusive = claim is not None and "ReadWriteOncePod" in claim.spec.access_modes
            if exclusive and name in rival.claim_names():
                return f"the claim {name} is ReadWriteOncePod, and pod {rival.key.name} is using it"
    return ""


def _why_arriving(pod: Pod, snapshot: Snapshot, node: str) -> str:
    """Return a message if the data of one of the pod's claims is being put in place, or ""."""
    for name, claim in claims.claims_of(pod, snapshot).items():
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        if volume and volume.node() == node and FROM_COPY in volume.metadata.annotations:
            return f"the data of the claim {name} is being put in place"
    if not pod.claim_names() or not snapshot.derived(_is_any_project_moving):
        return ""
    for other in snapshot.list(PersistentVolumeClaim, pod.key.namespace):
        for volume in claims.volumes_of(other, snapshot):
            marks = volume.metadata.annotations
            if WITH_PROJECT in marks and FROM_COPY in marks:
                return f"the data of the project's claim {other.key.name} is being put in place"
            if WITH_PROJECT in marks and HOLD in marks and not why_stopped(pod, snapshot, node):
                return "its project is being moved"
    return ""


def _is_any_project_moving(snapshot: Snapshot) -> bool:
    return any(WITH_PROJECT in v.metadata.annotations for v in snapshot.list(PersistentVolume))


def why_stopped(pod: Pod, snapshot: Snapshot, node: str) -> str:
    """Return why even running containers must stop: a volume is held or superseded. Else ""."""
    for name, claim in claims.claims_of(pod, snapshot).items():
        volumes = claims.volumes_of(claim, snapshot) if claim is not None else ()
        for volume in volumes:
            reason = holds.of(volume).message()
            if reason and volume.node() == node:
                return f"the claim {name} is on hold: {reason}"
        if volumes and all(v.epoch() > 1 and v.node() not in ("", node) for v in volumes):
            return f"the claim {name} has been switched to node {volumes[0].node()}"
        if claim is not None and not volumes and claims.every_volume_of(claim, snapshot):
            return f"the claim {name} has been switched to a volume that does not exist"
    return ""


def _why_unmountable(pod: Pod, source: Volume, snapshot: Snapshot, node: str) -> str:
    """Return why the pod cannot mount the claim of `source` on this node, or ""."""
    name = pod.claim_name(source)
    claim = snapshot.get(PersistentVolumeClaim, pod.metadata.namespace or "", name)
    if claim is None:
        return f"the claim {name} does not exist"
    owners = [owner.uid for owner in claim.metadata.owner_references]
    if source.ephemeral is not None and pod.metadata.uid not in owners:
        return f"the claim {name} was not created for this pod"
    volume = claims.volume_of(claim, snapshot)
    if volume is None:
        names = [each.metadata.name for each in claims.volumes_of(claim, snapshot)]
        state = f"has several volumes ({', '.join(names)})" if len(names) > 1 else "is not bound"
        return f"the claim {name} {state}; see `edgek why pvc/{name}`"
    if volume.is_shared() or volume.node() == node:
        return ""
    if not volume.node():
        return f"the volume of the claim {name} has not been assigned to a node"
    return f"the data of the claim {name} is on node {volume.node()}, so the pod can only run there"
