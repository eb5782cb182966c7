"""Chooses the node that reconciles a workload, by rendezvous hashing over the live members.

Nodes with the same member list agree without communicating. When a member leaves, only its
workloads move. The hash is of the root owner (the Deployment, not the ReplicaSet), so one node
handles a whole workload. An object with a home node belongs to that node while it is live. A pod
that waits for a decision about a claim belongs to the claim's home node until it is placed.

Source: Thaler and Ravishankar, 1998.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import lru_cache
from hashlib import blake2b

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME

Find = Callable[[ObjectKey], Object | None]

AT_HOME = "@"  # begins the shard of all objects that have the same home node
OWNERS_DEPTH_MAX = 16  # a chain of owner references longer than this is a loop
WEIGHTS_KEPT = 8192  # cached, as every reconcile needs the same few; about 200 bytes each


def weight(uid: str, member: str) -> int:
    return int.from_bytes(blake2b(f"{uid}\0{member}".encode(), digest_size=8).digest())


# Only for shards: the scheduler weighs each new pod once, which would fill the cache for nothing.
_shard_weight = lru_cache(WEIGHTS_KEPT)(weight)


def owner_node(shard: str, members: Collection[str]) -> str | None:
    """Return the shard's home node if it is a member, or the member with the highest weight."""
    if shard.startswith(AT_HOME) and shard[1:] in members:
        return shard[1:]
    return max(members, key=lambda member: (_shard_weight(shard, member), member), default=None)


def shard_of(obj: Object, find: Find) -> str:
    """Return what selects the object's owner: its home node, or else its root owner's uid."""
    top = root(obj, find)
    for holder in (top, obj):
        if KINDS.of(type(holder)).home and (home := holder.metadata.annotations.get(HOME)):
            return AT_HOME + home
    if isinstance(obj, Pod) and (shard := claim_shard(obj, find)):
        return shard
    ref = top.metadata.controller_ref()
    return ref.uid if ref is not None else top.metadata.uid or ""


def claim_shard(pod: Pod, find: Find) -> str:
    """Return the shard of the claim that decides where an unplaced pod goes, or "" if none does.

    That is a claim without a volume, or else one whose users must be placed one at a time.
    """
    if pod.spec.node_name or pod.metadata.deletion_timestamp is not None:
        return ""
    deciding = []
    for name in pod.claim_names():
        claim = find(ObjectKey(PersistentVolumeClaim.KIND, pod.metadata.namespace or "", name))
        if not isinstance(claim, PersistentVolumeClaim):
            continue
        if not claim.is_decided() or _is_exclusive(claim, find):
            shard = shard_of(claim, find)
            deciding += [(claim.is_decided(), shard)] if shard.startswith(AT_HOME) else []
    return min(deciding, default=(False, ""))[1]


def root(obj: Object, find: Find) -> Object:
    """Return the end of the chain of managing owners, as far as it is known."""
    for _ in range(OWNERS_DEPTH_MAX - 1):
        ref = obj.metadata.controller_ref()
        if ref is None:
            break
        owner = find(ObjectKey(ref.kind, obj.metadata.namespace or "", ref.name))
        if owner is None or owner.metadata.uid != ref.uid:
            break
        obj = owner
    return obj


def _is_exclusive(claim: PersistentVolumeClaim, find: Find) -> bool:
    volume = find(ObjectKey(PersistentVolume.KIND, "", claim.spec.volume_name or ""))
    shared = isinstance(volume, PersistentVolume) and volume.is_shared()
    return "ReadWriteOncePod" in claim.spec.access_modes or (shared and claim.is_single_node())
