"""Chooses the host that announces each LoadBalancer address. Pure.

Rendezvous hashing lets all nodes agree without talking, and a failure moves only the addresses of
the failed node. A node needs no endpoint to be chosen, because an address that moved with every
rolling update would break its connections. The exception is `externalTrafficPolicy: Local`.

A host that serves an address keeps it, because moving it breaks its connections. Each host lists
its claims in a condition of its Node. A claim has an epoch above all that its host saw when it took
the address. The highest one wins, so the stale claim of a returning host takes nothing back.

Witnesses, nodes with a broken pod network and nodes with Kubernetes' exclusion label are never
chosen. An IPv6 address is announced only by a node that reports an IPv6 address of its own.
A node that reports only other networks is passed over. One that has not reported yet is not, so an
upgrade moves no address that works.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from edgek.api import parsed_texts
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.node import ANNOUNCING, ON_NETWORKS
from edgek.api.machinery.dualstack import IPV4, family
from edgek.api.meta import get_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.membership import View
from edgek.cluster.ownership import owner_node

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"

Claims = Mapping[str, Mapping[str, int]]  # node -> address -> epoch


class Unannounced(NamedTuple):
    """An address that a host cannot announce."""

    address: str
    why: str
    is_outside_pools: bool = False

    @property
    def message(self) -> str:
        return f"{self.address} is not announced: {self.why}"


def unannounced_facts(problems: Sequence[Unannounced]) -> dict[str, str]:
    """Return the facts of a node's NetworkUnavailable: each address's message, and a list."""
    messages = {problem.address: problem.message for problem in problems}
    outside = (problem.address for problem in problems if problem.is_outside_pools)
    return {**messages, "outsidePools": " ".join(outside)}


def announcers(snapshot: Snapshot, view: View | None, of: str = IPV4) -> frozenset[str]:
    """Names of the nodes that may announce addresses of that family. `view` None: everybody counts
    as live."""
    able = frozenset(
        node.metadata.name
        for node in snapshot.list(Node)
        if _able(node, snapshot.get(Member, "", node.key.name))
        and (of == IPV4 or any(family(a.address) == of for a in node.status.addresses))
    )
    if view is None:
        return able
    if view.removed_by:  # the members announce them, on this very segment
        return frozenset()
    # One that is adrift is still heard on the segment. It and the others have to choose alike, or
    # each address would be answered for twice.
    live = {peer.name: peer.adrift for peer in view.peers.values() if peer.live}
    live.setdefault(view.me, False)
    return able & {n for n, adrift in live.items() if not adrift} or able & live.keys()


def networks_of(node: Node) -> Mapping[str, str]:
    condition = get_condition(node.status.conditions, ON_NETWORKS)
    return condition.facts if condition is not None else {}


def devices_near(address: str, snapshot: Snapshot) -> dict[str, str]:
    """Return each node's device on the address's network, or "" if it has none. Nodes that have
    not reported are left out."""
    ip, found = ip_address(address), {}
    for node in snapshot.list(Node):
        if facts := networks_of(node):
            networks = (ip_network(text) for text in facts if "/" in text)
            near = [(net.prefixlen, facts[str(net)]) for net in networks if ip in net]
            found[node.key.name] = max(near)[1] if near else ""
    return found


def announced(
    addresses: Iterable[str], me: str, able: frozenset[str], claims: Claims | None = None
) -> frozenset[str]:
    """The addresses that are `me`'s to announce. The hash decides between equal claims."""
    return frozenset(a for a in addresses if owner_node(a, _newest(a, able, claims or {})) == me)


def heeds_claims(view: View | None, able: frozenset[str]) -> bool:
    """Whether all these nodes know each other's claims. Otherwise none may follow them."""
    peers = (p for p in view.peers.values() if p.name in able) if view is not None else ()
    return not any(p.adrift for p in peers)


def claim(standing: Mapping[str, bool], me: str, claims: Claims) -> dict[str, int]:
    """Return `me`'s claims. `standing` has its addresses, and whether each one's link is up.

    A host without a link takes every address and serves nobody, so it gets the lowest epoch.
    """
    own = claims.get(me, {})
    return {
        a: own.get(a, 1 + max((c.get(a, 0) for c in claims.values()), default=0)) if up else 0
        for a, up in standing.items()
    }


def read_claims(node: Node) -> dict[str, int]:
    condition = get_condition(node.status.conditions, ANNOUNCING)
    if condition is not None and condition.facts:
        return {
            address: int(epoch) for address, epoch in condition.facts.items() if epoch.isdecimal()
        }
    text = (condition.message or "") if condition is not None else ""
    return parsed_texts.announced_epochs(text)


def _newest(address: str, able: frozenset[str], claims: Claims) -> list[str]:
    epochs = {name: claims.get(name, {}).get(address, -1) for name in able}
    highest = max(epochs.values(), default=-1)
    return [name for name, epoch in epochs.items() if epoch == highest]


def _able(node: Node, member: Member | None) -> bool:
    if EXCLUDED in node.metadata.labels or node.metadata.deletion_timestamp is not None:
        return False
    if member is not None and (member.spec.witness or member.metadata.deletion_timestamp):
        return False
    away = get_condition(node.status.conditions, "NetworkUnavailable")
    return away is None or away.status != "True"
