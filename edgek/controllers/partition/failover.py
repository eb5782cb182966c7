"""Recreates a fenced bare pod under the same name when its node is unreachable.

This applies to `onPartition: witness`, once the node has been unreachable for longer than both the
policy's timeout and one lease period with its drift bound. A node that returns sooner, such as
after an agent restart, keeps its pod. One transaction deletes the pod and creates it with the same
spec, the next uid and no node. This requires a live majority of voters: without one no lease could
be granted, and the old pod may still be running.

Admission treats this as an update, so rules for new pods do not refuse it.

The new pod waits for its lease (`edgek/cluster/fencing`), and the old one is stopped by the end of
its own, so only one runs even if the failover was a mistake. If two nodes fail over the same pod,
they create the same object, because the uid is derived from the name and a counter. The second
deletion finds the first one's tombstone.

Pods that have a local volume or finalizers, are being deleted or have terminated are left alone. A
node name set by the user looks the same as the scheduler's choice and is not kept. Use a
nodeSelector to pin a pod.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

import attrs

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.api.workload import OnNodeLost, on_node_lost
from edgek.cluster.cache import node_liveness
from edgek.cluster.cache.claims import keeps_data_on_node
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Delete
from edgek.controllers.policies import ends_by_itself, lost_after_s
from edgek.controllers.runtime.creator_grace import MADE_BY
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, Wake, through_pods
from edgek.controllers.runtime.writes import create

WAITING_MAX = 4096  # The most pods that are remembered while they wait for a majority of voters.


class Voters(Protocol):
    """What this node knows about the voters that grant leases."""

    def outlook(self) -> float | None:
        """Return the seconds after which an unrenewed lease has expired on every clock.

        The result is None unless a majority of the voters is live.
        """
        ...

    def voters_known(self) -> tuple[str, ...]:
        """Return the names of the current voters, or () while they are unknown."""
        ...

    def is_first_list(self) -> bool:
        """Return whether the voters are still those that the cluster began with."""
        ...

    def widen(self, names: Sequence[str]) -> None:
        """Request that these become the voters, provided that the list is still the first one."""
        ...

    def listen(self, changed: Callable[[], None]) -> None:
        """Register a callback for whenever the result of `outlook` may have changed."""
        ...


def make(node_name: str, voters: Voters) -> Controller:
    waiting: set[ObjectKey] = set()

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        waiting.discard(key)
        pod = snapshot.get(Pod, key.namespace, key.name)
        if pod is None or not may_fail_over(pod, snapshot):
            return DONE
        expiry_s = voters.outlook()
        if expiry_s is None:
            if len(waiting) < WAITING_MAX:
                waiting.add(key)
            return DONE
        return fail_over(pod, snapshot, now, expiry_s, node_name)

    def wakes(wake: Wake) -> None:
        def requeue_waiting() -> None:
            for key in tuple(waiting):
                wake(key)

        voters.listen(requeue_waiting)

    return Controller(
        name="moving",
        reconcile=reconcile,
        watches={
            Pod: _key_of_pod,
            Node: through_pods(_key_of_pod),
            WorkloadPolicy: _keys_of_policy,
        },
        wakes=wakes,
    )


def may_fail_over(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod is eligible to be recreated once its timeout has passed."""
    return (
        away_since(pod, snapshot.presence) is not None
        and snapshot.presence.cut_off is None
        and on_node_lost(pod) is OnNodeLost.STAY
        and ends_by_itself(pod, snapshot)
        and podstate.is_active(pod)
        and not pod.metadata.finalizers
        and not keeps_data_on_node(pod, snapshot)
    )


def fail_over(pod: Pod, snapshot: Snapshot, now: float, expiry_s: float, node_name: str) -> Result:
    """Recreate the pod once it is due. An unrenewed lease has expired after `expiry_s`."""
    away = away_since(pod, snapshot.presence)
    if away is None:
        return DONE
    left_s = max(expiry_s, lost_after_s(pod, snapshot)) - away.for_s(now)
    if left_s > 0:
        return Result(requeue_after_s=left_s)
    absence = node_liveness.away_message(pod.spec.node_name or "", away)
    message = f"{absence}, and the pod's lease has expired: recreated the pod for another node"
    return Result(
        (Delete(pod.key, uid=pod.metadata.uid), create(_replacement(pod, node_name))),
        (Notice(pod, "Normal", "Moved", message),),
    )


def _replacement(pod: Pod, node_name: str) -> Pod:
    """Return an unbound copy of the pod with only the fields that its author specified."""
    old = pod.metadata
    return Pod(
        metadata=ObjectMeta(
            name=old.name,
            namespace=old.namespace,
            labels=old.labels,
            annotations={**old.annotations, MADE_BY: node_name},
            owner_references=old.owner_references,
        ),
        spec=attrs.evolve(pod.spec, node_name=None),
    )


def _key_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    if may_fail_over(pod, snapshot):
        yield pod.key


def _keys_of_policy(policy: WorkloadPolicy, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for pod in snapshot.list(Pod, policy.metadata.namespace):
        yield from _key_of_pod(pod, snapshot)
