"""The hosts that waiting pods keep in `status.nominatedNodeName`.

The fair order changes whenever a pod starts or ends. The room that is saved up for the first pod
would then go to whichever pod is first next. So a pod that is first for a host, and finds too
little room there, is nominated for it. No other pod of its priority that takes turns starts there
until it is bound, the host is away, or it would not fit there even without Jobs.

A namespace has at most one nomination. Two home nodes may each write one at the same time. Then the
one of the earlier pod counts on every member, and the other is taken back.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduler.placement import room_of
from edgek.controllers.scheduler.priority import Rank, priority_in, runs_to_end, takes_turns
from edgek.controllers.scheduler.waiting import Waiting
from edgek.controllers.scheduling.demand import demand


class Contender(NamedTuple):
    """The first of the waiting pods of one shape, if they take room."""

    waiting: Waiting
    rank: Rank
    hosts: frozenset[str]  # where it fits once the Jobs there have ended
    waits_for: str  # the host that it reserves because it fits nowhere now, or ""


class Nominations:
    """The nominations that count. `stated` are the pods that have one, in the order of rank."""

    def __init__(
        self,
        stated: Iterable[tuple[Rank, Waiting]],
        hosts_of: Callable[[Pod], frozenset[str]],
        snapshot: Snapshot,
    ) -> None:
        self._snapshot = snapshot
        self.host_of: dict[ObjectKey, str] = {}
        self._hosts: dict[int, frozenset[str]] = {}  # by priority
        self._priority_in: dict[str, int] = {}  # by namespace
        for rank, each in stated:
            host, priority = each.nominated, priority_in(rank)
            is_taken = each.key.namespace in self._priority_in or host in self.hosts(priority)
            if not is_taken and host not in snapshot.presence.away and host in hosts_of(each.pod):
                self.host_of[each.key] = host
                self._hosts[priority] = self.hosts(priority) | {host}
                self._priority_in[each.key.namespace] = priority

    def hosts(self, priority: int) -> frozenset[str]:
        return self._hosts.get(priority, frozenset())

    def new(self, contenders: Sequence[Contender]) -> Iterator[tuple[Waiting, str]]:
        """Yield the pods that are due a nomination, each with its host. `contenders` is in order.

        A pod that only follows another one on its host, and that no other namespace competes with,
        gets none. Otherwise a sweep would always hold the next free slot before anyone else came.
        """
        namespaces: defaultdict[str, set[str]] = defaultdict(set)  # that wait for each host
        for contender in contenders:
            for host in contender.hosts:
                namespaces[host].add(contender.waiting.key.namespace)
        wanted: set[str] = set()  # by earlier pods
        served = dict(self._priority_in)
        for each, rank, hosts, host in contenders:
            namespace, priority = each.key.namespace, priority_in(rank)
            is_first = host in hosts - wanted and host not in self._snapshot.presence.away
            wanted |= hosts
            has_one = namespace in served and served[namespace] >= priority
            if not is_first or has_one or not takes_turns(rank):
                continue
            if len(namespaces[host]) > 1 or not self._fits_after_one_end(each.pod, host):
                served[namespace] = priority
                yield each, host

    def _fits_after_one_end(self, pod: Pod, host: str) -> bool:
        node = self._snapshot.get(Node, "", host)
        assert node is not None
        here = room_of(node, self._snapshot)
        lacking = {name: asked - here.left(name) for name, asked in demand(pod).items()}
        freed = (demand(other) for other in here.pods if runs_to_end(other))
        return any(all(each.get(name, 0) >= n for name, n in lacking.items()) for each in freed)
