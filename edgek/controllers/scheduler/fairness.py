"""How much of the cluster each namespace's Jobs use, which orders the queue within one priority.

Use is the dominant share: the largest share of one resource of all hosts that the namespace's bound
and unfinished pods request, of those that run to an end. It follows from the objects, so members
that have the same objects derive the same order.

A pod on a host that is away does not count. It may stay there all night after it has been replaced,
and would keep its namespace from the hosts that are left.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.results import is_copying
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.scheduler.priority import Rank, runs_to_end, takes_turns
from edgek.controllers.scheduling.demand import demand, room

FairRank = tuple[int, bool, float, Rank]  # The lowest goes first.


def use_by_namespace(snapshot: Snapshot) -> dict[str, float]:
    nodes = snapshot.list(Node)
    requested: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for name in {node.key.name for node in nodes} - snapshot.presence.away.keys():
        for pod in filter(podstate.is_active, unended_on(snapshot, name)):
            if snapshot.memo(runs_to_end, pod) and not is_copying(pod):
                requested[pod.key.namespace].update(snapshot.memo(demand, pod))
    empty = [room(node, ()) for node in nodes]
    resources = {resource for amounts in requested.values() for resource in amounts}
    totals = {resource: sum(host.capacity(resource) for host in empty) for resource in resources}
    return {
        namespace: max((n / totals[name] for name, n in amounts.items() if totals[name]), default=0)
        for namespace, amounts in requested.items()
    }


def fair_rank(rank: Rank, namespace: str, use: Mapping[str, float]) -> FairRank:
    """Put the namespace's use after the priority and before the age, for a pod that takes turns."""
    return rank[0], rank[1], use.get(namespace, 0.0) if takes_turns(rank) else 0.0, rank
