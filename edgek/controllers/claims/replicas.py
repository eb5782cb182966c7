"""The rules for VolumeReplicas: where a copy goes, how long it stays, and who waits for it.

The volume's node chooses the target, stores that choice durably, and then sends the passes. Both it
and the copy's node write the status, and each only moves `status.copy` forward. The functions are
pure; `edgek/storage/replicas` applies them.
"""

from __future__ import annotations

from collections.abc import Collection

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.replicapolicy import PART_TIME_HOSTS, ReplicaPolicy
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import weight
from edgek.cluster.replication.copies import Copies
from edgek.controllers.claims import folders, matching
from edgek.controllers.claims.protection import consumers
from edgek.controllers.claims.space import data_bytes, report_on, storage_on
from edgek.util.humanize import binary_size

NOBODY = Copies()
PREFIX = "replica-"  # of a copy's name, which the VolumeReplica's uid follows


def copy_name(replica: VolumeReplica, snapshot: Snapshot) -> str:
    """The name includes the claim's uid, so that a new claim never replaces an old one's copy."""
    claim = claim_of(replica, snapshot)
    return f"{PREFIX}{replica.metadata.uid}-{((claim and claim.metadata.uid) or '')[:8]}"


def replicas_of(claim: ObjectKey, snapshot: Snapshot) -> list[VolumeReplica]:
    return list(snapshot.indexed(VolumeReplica, "claim", f"{claim.namespace}/{claim.name}"))


def claim_of(replica: VolumeReplica, snapshot: Snapshot) -> PersistentVolumeClaim | None:
    return snapshot.get(PersistentVolumeClaim, replica.key.namespace, replica.spec.claim_name)


def volume_of(replica: VolumeReplica, snapshot: Snapshot) -> PersistentVolume | None:
    claim = claim_of(replica, snapshot)
    return claims.volume_of(claim, snapshot) if claim is not None else None


def is_newer(one: ReplicaCopy, other: ReplicaCopy | None) -> bool:
    return other is None or (one.epoch, one.time) > (other.epoch, other.time)


def confirmed(name: str, node: str, snapshot: Snapshot) -> dict[str, float]:
    """Return the time that a status gives for a node's copy, by its point, or {}.

    A pass that finds no change keeps the point, and records its time only in the status."""
    for replica in snapshot.list(VolumeReplica) if name.startswith(PREFIX) else ():
        copy = replica.status.copy
        if copy and copy.point and copy.node == node and copy_name(replica, snapshot) == name:
            return {copy.point: times.to_epoch(copy.time)}
    return {}


def age_s(copy: ReplicaCopy, now: float) -> float:
    """Return the copy's age, which is negative if this node's clock is behind."""
    return now - times.to_epoch(copy.time)


def is_lost(node: str, snapshot: Snapshot) -> bool:
    return node in snapshot.presence.away or hosts.is_removed(node, snapshot)


def disk_problem(replica: VolumeReplica, name: str, snapshot: Snapshot) -> str:
    """Return what that node reports to be wrong with the disk for the replica's copy, or ""."""
    node, claim = snapshot.get(Node, "", name), claim_of(replica, snapshot)
    if node is None or claim is None:
        return ""
    storage = storage_on(node, folder_class(claim, snapshot) or claims.class_name(claim, snapshot))
    return storage.problem or "" if storage is not None else ""


def folder_class(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return the class for the copies of a claim that is or was on a folder, or else ""."""
    known = claims.every_volume_of(claim, snapshot)
    own = claims.storage_class(claims.class_name(claim, snapshot), snapshot)
    has_left = claim.recorded_epoch() > 1 and not (own and own.provisions())
    if not (claim.folder() or has_left or any(volume.is_folder() for volume in known)):
        return ""
    newest = max(known, key=PersistentVolume.epoch, default=None)
    return claims.local_class((newest and newest.spec.storage_class_name) or "", snapshot)


def why_unsupported(volume: PersistentVolume, snapshot: Snapshot) -> str:
    if volume.is_shared():
        return f"{volume.title()} is on a file server, and only local volumes have replicas"
    problem = folders.why_fixed(volume, snapshot)
    return f"{volume.title()} cannot have a replica: {problem}" if problem else ""


def siblings(
    replica: VolumeReplica, volume: PersistentVolume, snapshot: Snapshot
) -> list[tuple[VolumeReplica, PersistentVolume]]:
    """Return the replicas and volumes of the project's other claims on the volume's node."""
    found = []
    for other in snapshot.list(VolumeReplica, replica.key.namespace):
        source = volume_of(other, snapshot)
        is_beside = source is not None and source.node() == volume.node() and source != volume
        if source and is_beside and source.has_data() and not why_unsupported(source, snapshot):
            found.append((other, source))
    return found


def may_choose(node: Node, namespace: str, snapshot: Snapshot) -> bool:
    """Return whether a policy's replica may go to the node. A part-time host needs a person's
    consent, because the volume's node waits for it after a boot."""
    policies = (policy for policy in snapshot.list(ReplicaPolicy) if policy.covers(namespace))
    answers = (policy.metadata.annotations.get(PART_TIME_HOSTS) for policy in policies)
    return not node.is_part_time() or "true" in answers


def target(
    replica: VolumeReplica,
    volume: PersistentVolume,
    snapshot: Snapshot,
    now: float,
    noun: str = "node",
) -> tuple[str, str]:
    """Return the node that should get the next pass, or "" and why there is none.

    A chosen node is kept until it has been unreachable for so long that its copy is stale, because
    another one needs the whole volume. It gives way to the node of the project's other replicas.
    """
    named, current = replica.spec.node_name, replica.status.node or ""
    away = snapshot.presence.away
    if named and named != volume.node():
        node = snapshot.get(Node, "", named)
        if node is None:
            return "", f"there is no {noun} {named}; correct or remove spec.nodeName"
        if named in away:
            return "", f"{noun} {named} is unreachable"
        problem = _why_unfit(node, volume, snapshot, has_copy=named == current)
        return ("", f"{noun} {named} {problem}") if problem else (named, "")
    if current in away and away[current].for_s(now) < replica.spec.stale_after_s():
        return "", f"{noun} {current} is unreachable"
    others = (r for r in replicas_of(claim_key(replica), snapshot) if r.key != replica.key)
    # Of two replicas that chose one node at the same time, the one with the lower name keeps it.
    taken = {
        r.spec.node_name or r.status.node
        for r in others
        if r.spec.node_name or r.status.node != current or r.key < replica.key
    }
    beside = siblings(replica, volume, snapshot)
    in_use = {current, *(other.status.node for other, _ in beside)}
    is_of_policy, namespace = bool(replica.metadata.owner_references), replica.key.namespace
    fit, problems = [], []
    for node in snapshot.list(Node):
        name = node.metadata.name
        if name == volume.node() or hosts.is_removed(name, snapshot):
            continue
        if name in away or name in taken:
            problem = "is unreachable" if name in away else "has another replica of the claim"
        elif node.spec.unschedulable and name not in in_use:
            problem = "is cordoned"
        elif is_of_policy and name not in in_use and not may_choose(node, namespace, snapshot):
            problem = "is a part-time host"
        else:
            problem = _why_unfit(node, volume, snapshot, has_copy=name == current)
        if problem:
            problems.append(f"{name} {problem}")
        else:
            fit.append(node)
    if not fit:
        reasons = "; ".join(problems[:3]) or f"the cluster has no other {noun}"
        return "", f"no {noun} can keep the copy: {reasons}"
    best = fit[0] if len(fit) == 1 else _best(fit, [(replica, volume), *beside], snapshot)
    return best.metadata.name, ""


def _best(
    nodes: list[Node], project: list[tuple[VolumeReplica, PersistentVolume]], snapshot: Snapshot
) -> Node:
    """Return the node for the first of these replicas. Each of them gives the same order, so they
    come together on one node."""
    first, _ = project[0]
    used = filter(None, (claim_of(replica, snapshot) for replica, _ in project))
    selectors = [pod.spec.node_selector for claim in used for pod in consumers(claim, snapshot)]

    def rank(node: Node) -> tuple[bool, bool, bool, int, bool, int]:
        name, labels = node.metadata.name, node.metadata.labels.items()
        takes_all = not any(
            _why_unfit(node, volume, snapshot, has_copy=replica.status.node == name)
            for replica, volume in project
        )
        is_named = any(replica.spec.node_name == name for replica, _ in project)
        present = sum(replica.status.node == name for replica, _ in project)
        runs_pods = all(selector.items() <= labels for selector in selectors)
        tie_break = weight(first.key.namespace, name)
        return takes_all, is_named, not node.is_part_time(), present, runs_pods, tie_break

    return max(nodes, key=rank)


def is_being_promoted(name: str, snapshot: Snapshot) -> bool:
    every = snapshot.list(PersistentVolume)
    return any(volume.metadata.annotations.get(pv.FROM_COPY) == name for volume in every)


def is_unexpected(name: str, claim_uid: str, me: str, snapshot: Snapshot) -> bool:
    """Return whether no further pass of that copy will come to this node."""
    uid = name.removeprefix(PREFIX).rpartition("-")[0]
    if snapshot.tombstoned(uid) or snapshot.tombstoned(claim_uid):
        return True
    found = (r.status for r in snapshot.list(VolumeReplica) if r.metadata.uid == uid)
    return any(me not in (s.node, s.copy and s.copy.node) for s in found)


def is_intact(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node is reachable and finds nothing wrong with it."""
    node = snapshot.get(Node, "", volume.node())
    if node is None or is_lost(volume.node(), snapshot) or snapshot.presence.unheard:
        return False
    report = report_on(node, volume)
    return report is None or not report.problem


def holders(claim: ObjectKey, snapshot: Snapshot, me: str) -> frozenset[str]:
    """Return the other nodes on which a copy of the claim could be promoted."""
    found = (r.status for r in replicas_of(claim, snapshot))
    names = (name for s in found for name in (s.node, s.copy.node if s.copy else None))
    return frozenset(n for n in names if n and n != me and not hosts.is_removed(n, snapshot))


def has_heard_enough(
    holding: Collection[str], heard: Collection[str], copies: Copies, snapshot: Snapshot
) -> bool:
    """Return whether a node that has just started would know of a promotion by now.

    `heard` are the peers whose writes it has read completely at some time since its start. In a
    large cluster it has streams to a few members only, and these relay the writes of the rest.
    """
    if set(holding) <= set(heard) or hosts.is_majority_with_me(heard, snapshot):
        return True
    presence = snapshot.presence
    is_sure = not (presence.unheard or presence.starting or copies.awaited or copies.unlinked)
    return hosts.reaches_majority(snapshot) and is_sure and len(copies.confirmed) > 1


def claim_key(replica: VolumeReplica) -> ObjectKey:
    return ObjectKey(PersistentVolumeClaim.KIND, replica.key.namespace, replica.spec.claim_name)


def _why_unfit(node: Node, volume: PersistentVolume, snapshot: Snapshot, *, has_copy: bool) -> str:
    class_name = claims.volume_class(volume, snapshot)
    storage, of_class = storage_on(node, class_name), claims.storage_class(class_name, snapshot)
    if of_class is not None and not matching.allows(of_class, node):
        return f"is outside the allowedTopologies of storage class {class_name}"
    if storage is None:
        return f"has not reported on storage class {class_name}"
    if storage.problem:
        return f"cannot use storage class {class_name}: {storage.problem}"
    if not has_copy and (storage.free_bytes or 0) < (needed := data_bytes(volume, snapshot)):
        return f"has less than {binary_size(needed)} free"
    return ""
