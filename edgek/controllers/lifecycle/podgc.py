"""Completes the deletion of pods that were never bound or whose node was removed.

Pods on other nodes are left to those nodes' agents, and an absent Node object is no proof of
removal. A finalizer holds a deleted Node until its pods are gone. If its host is still live, its
own agent handles the deletion by registering again. A pod that the other side of a partition bound
to a removed node is deleted once both the Node and the Member are known to be deleted.
A Node that outlives its Member is deleted too. A removed host that still runs registers it again,
and a member that has not heard of the removal passes that on.
It also deletes the one-off pods that ask to be removed when they have ended.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import ONE_OFF
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Delete, Write
from edgek.controllers.nodes.node import PODS_FINALIZER
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import edit, revision, with_finalizer
from edgek.util.classes import frozen

DELETES_MAX = 500  # per transaction; the next event brings the rest
# A new host may have the name of a removed one, and its Node may arrive before its Member.
LEFTOVER_S = 60.0


@frozen
class _Leftover:
    uid: str | None
    since: float  # when this agent first saw that Node without a Member


def make(node_name: str) -> Controller:
    """Build the controller. It leaves the Node and pods of this host (`node_name`) alone."""
    leftovers: dict[str, _Leftover] = {}  # by name

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        if key.kind == Node.KIND:
            node = snapshot.get(Node, "", key.name)
            seen = leftovers.pop(key.name, None)
            if node is None or node.metadata.name == node_name:
                return DONE
            if _is_leftover(node, snapshot):
                uid = node.metadata.uid
                if seen is None or seen.uid != uid:
                    seen = _Leftover(uid, now)
                leftovers[key.name] = seen
                if wait_s := times.left_s(seen.since, LEFTOVER_S, now):
                    return Result(requeue_after_s=wait_s)
                return Result((Delete(node.key, uid=uid),))
            return reconcile_removed(node, snapshot)
        pod = snapshot.get(Pod, key.namespace, key.name)
        return DONE if pod is None else reconcile_pod(pod, snapshot)

    return Controller(
        name="podgc",
        reconcile=reconcile,
        watches={Pod: _keys_of_pod, Node: _key_of_node, Member: _key_of_member},
    )


def reconcile_pod(pod: Pod, snapshot: Snapshot) -> Result:
    if _is_orphan(pod, snapshot):
        return Result(_remove(pod))
    if _is_removable_one_off(pod):
        return Result((Delete(pod.key, uid=pod.metadata.uid),))
    if not podstate.is_deleting(pod) or pod.spec.node_name:
        return DONE
    # The delete is conditional: if the pod was just bound, its node must stop it first.
    return Result((Delete(pod.key, uid=pod.metadata.uid, expected=revision(pod)),))


def reconcile_removed(node: Node, snapshot: Snapshot) -> Result:
    if node.metadata.deletion_timestamp is None or PODS_FINALIZER not in node.metadata.finalizers:
        return DONE
    if is_live(node, snapshot):
        return DONE
    pods = snapshot.on_node(node.metadata.name)
    if not pods:
        return Result(edit(node, with_finalizer(node, PODS_FINALIZER, present=False)))
    message = f"Deleting {len(pods)} pods of the removed node {node.metadata.name}"
    return Result(
        writes=tuple(write for pod in pods[:DELETES_MAX] for write in _remove(pod)),
        notices=(Notice(node, "Normal", "DeletingPods", message),),
    )


def _remove(pod: Pod) -> tuple[Write, ...]:
    return disrupt(pod, "DeletionByPodGC", Delete(pod.key, uid=pod.metadata.uid))


def _is_removable_one_off(pod: Pod) -> bool:
    """Return whether it is a one-off pod that has ended and is not to be kept.

    One that its node has refused stays for its client, which reads the cause and deletes it."""
    if not any(status.state.terminated for status in pod.status.container_statuses):
        return False
    is_removed = podstate.is_one_off(pod) and pod.metadata.annotations[ONE_OFF] == "remove"
    return is_removed and podstate.is_terminal(pod) and not podstate.is_deleting(pod)


def _is_orphan(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether both the Node and the Member of the pod's host are known to be deleted."""
    name = pod.spec.node_name
    return bool(name) and all(
        snapshot.find(key) is None and snapshot.is_deleted(key)
        for key in (ObjectKey(Node.KIND, "", name or ""), ObjectKey(Member.KIND, "", name or ""))
    )


def _is_leftover(node: Node, snapshot: Snapshot) -> bool:
    """Return whether the Node's Member is known to be deleted, and the Node is not."""
    member = ObjectKey(Member.KIND, "", node.metadata.name)
    is_removed = snapshot.find(member) is None and snapshot.is_deleted(member)
    return is_removed and node.metadata.deletion_timestamp is None


def is_live(node: Node, snapshot: Snapshot) -> bool:
    """Return whether a live member, which has not been removed, has the Node's name."""
    member = snapshot.get(Member, "", node.metadata.name)
    return member is not None and node.metadata.name not in snapshot.presence.away


def _keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    is_unbound = podstate.is_deleting(pod) and not pod.spec.node_name
    if is_unbound or _is_orphan(pod, snapshot) or _is_removable_one_off(pod):
        yield pod.key
    elif pod.spec.node_name:
        node = snapshot.get(Node, "", pod.spec.node_name)
        if node is not None and node.metadata.deletion_timestamp is not None:
            yield node.key


def _key_of_member(member: Member, snapshot: Snapshot) -> Iterator[ObjectKey]:
    node = snapshot.get(Node, "", member.metadata.name)
    if node is not None:
        yield from _key_of_node(node, snapshot)
        return
    for pod in snapshot.on_node(member.metadata.name):
        if _is_orphan(pod, snapshot):
            yield pod.key


def _key_of_node(node: Node, snapshot: Snapshot) -> Iterator[ObjectKey]:
    if node.metadata.deletion_timestamp is not None or _is_leftover(node, snapshot):
        yield node.key
    if snapshot.find(node.key) is None:
        for pod in snapshot.on_node(node.metadata.name):
            if _is_orphan(pod, snapshot):
                yield pod.key
