"""Deletes a pod of this node whose image is built only for other nodes that can take it."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.scheduler.architectures import built_for, cannot_pull, mixed
from edgek.controllers.scheduler.placement import place
from edgek.controllers.scheduling.images import architecture, suits


def make(node: str) -> Controller:
    def keys(changed: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
        is_live = isinstance(changed, Pod) and podstate.is_active(changed)
        pods = (changed,) if isinstance(changed, Pod) and is_live else unended_on(snapshot, node)
        return (pod.key for pod in pods if pod.spec.node_name == node and cannot_pull(pod))

    def reconcile(snapshot: Snapshot, key: ObjectKey, _: float) -> Result:
        from edgek.controllers.nodes.device_moves import why_it_stays

        pod, me = snapshot.get(Pod, key.namespace, key.name), snapshot.get(Node, "", node)
        if not (pod and me and pod.spec.node_name == node and cannot_pull(pod) and mixed(snapshot)):
            return DONE
        own = architecture(me)
        fits = all(suits(own, built_for(c.image or "", snapshot)) for c in pod.spec.every_container)
        if fits or not podstate.is_active(pod) or why_it_stays(pod, snapshot):
            return DONE
        if (other := place(pod, snapshot).node) in (None, node):
            return DONE
        message = f"Deleting the pod, because its image is built for node {other}, not {node}"
        return Result(
            disrupt(pod, "WrongArchitecture"),
            (Notice(pod, "Normal", "WrongArchitecture", message),),
        )

    return Controller("architectures", reconcile, {Pod: keys, Node: keys}, local=True)
