"""Reports the cordons and drains that clients ask this host for.

A drain is a series of ordinary requests, from `edgek drain` or from kubectl. It begins with the
first eviction or replacement of a pod on a cordoned node, and ends when only the pods of DaemonSets
are left there.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import event_facts as ef
from edgek.api.kinds.node import Node
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.runtime.types import Notice
from edgek.status.changes.edits import Writer


def cordon(node: Node, by: Writer) -> Notice:
    """Report that the node was cordoned or uncordoned."""
    if node.spec.unschedulable:
        return Notice(node, "Normal", ef.CORDONED, f"Cordoned by {by.name}", by.facts)
    return Notice(node, "Normal", ef.UNCORDONED, f"Uncordoned by {by.name}", by.facts)


def eviction(pod: Pod, snapshot: Snapshot, by: Writer) -> Notice:
    host = pod.spec.node_name or ""
    cause = ef.DRAIN if _cordoned(host, snapshot) else ef.EVICTION
    facts = {ef.FROM_HOST: host, ef.CAUSE: cause, **by.facts}
    why = f", to drain {host}" if cause == ef.DRAIN else ""
    return Notice(pod, "Normal", ef.EVICTED, f"Evicted by {by.name}{why}", facts)


def begin(host: str, draining: set[str], snapshot: Snapshot, by: Writer) -> Iterator[Notice]:
    """A pod of `host` is being evicted or replaced. Add the host to `draining` if it is new."""
    if host not in draining and (node := _cordoned(host, snapshot)):
        draining.add(host)
        yield Notice(node, "Normal", ef.DRAINING, f"A drain was begun by {by.name}", by.facts)


def ends(draining: set[str], snapshot: Snapshot) -> Iterator[Notice]:
    """Remove the hosts from `draining` that are empty now, or no longer cordoned."""
    for host in sorted(draining):
        node = _cordoned(host, snapshot)
        if node is None:
            draining.remove(host)
        elif all(map(_stays, unended_on(snapshot, host))):
            draining.remove(host)
            yield Notice(node, "Normal", ef.DRAINED, "The drain has ended")


def _cordoned(host: str, snapshot: Snapshot) -> Node | None:
    node = snapshot.get(Node, "", host)
    return node if node is not None and node.spec.unschedulable else None


def _stays(pod: Pod) -> bool:
    owner = pod.metadata.controller_ref()
    return owner is not None and owner.kind == "DaemonSet"
