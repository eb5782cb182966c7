"""Lets a node under pressure bind the pods that an older member has refused to put there.

Below feature level 5, a scheduler takes a node's pressure for a taint. If such a member owns a
workload whose only possible node is nearly full, the workload's next pod would stay Pending.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.cluster.cache.claims import pinned_node
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import claim_shard
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.scheduler.controller import result_of
from edgek.controllers.scheduler.placement import place
from edgek.controllers.scheduler.priority import SCHEDULED, is_queued
from edgek.controllers.scheduling.filters import pressure

LEVEL = 5


def make(node_name: str) -> Controller:

    def is_refused(pod: Pod, snapshot: Snapshot) -> bool:
        scheduled = get_condition(pod.status.conditions, SCHEDULED)
        if pod.spec.node_name or scheduled is None or scheduled.status != "False" or is_queued(pod):
            return False
        node = snapshot.get(Node, "", node_name)
        is_short = node is not None and bool(pressure(pod, node))
        return is_short and bool(levels.lacking(LEVEL, snapshot.list(Member), node_name))

    def keys(_: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
        has_older = levels.lacking(LEVEL, snapshot.list(Member), node_name)
        return (p.key for p in snapshot.on_node("") if has_older and is_refused(p, snapshot))

    def keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
        if is_refused(pod, snapshot):
            yield pod.key
        elif pod.spec.node_name == node_name:  # It may have freed a port or some capacity.
            yield from keys(pod, snapshot)

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        pod = snapshot.get(Pod, key.namespace, key.name)
        if pod is None or not is_refused(pod, snapshot) or snapshot.owns(pod):
            return DONE
        placement = place(pod, snapshot)
        if placement.node != node_name or placement.volumes or claim_shard(pod, snapshot.find):
            return DONE  # Only a claim's home node may choose its volume.
        is_pinned = pinned_node(pod, snapshot) == node_name  # No member can choose another node.
        if is_pinned or home.may_bind(pod, snapshot, node_name, now).open:
            return result_of(pod, placement, snapshot, now)
        return DONE

    return Controller("short-node", reconcile, {Pod: keys_of_pod, Node: keys}, local=True)
