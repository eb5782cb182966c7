"""Plans the rules that copy multicast and broadcast to a group of pods. Pure.

The sender's host makes a copy for each of its pods that may hear it, and for each other host with
such a pod, which copies it on. A copy passes no forward hook, so the plan applies the policies.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network

from edgek.api.core import Namespace
from edgek.api.kinds.service import NETWORK_LABEL
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.api.results import is_off_network
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.nftables import expressions as nft
from edgek.network.nftables.expressions import Chain, Compare, Meta, Rule
from edgek.network.nftables.headers import Family
from edgek.network.nftables.rules import ANNOUNCED
from edgek.network.policy.compiler import PolicyGuard

LABEL = "edgek.dev/multicast"  # With "true", a namespace's pods are a group.
PODS_MAX = 100  # A larger group gets no copies.
RATE_MAX = 2000  # packets a second from one pod
_IPV4 = Family(source=12, target=16)
_DESTINATIONS = (IPv4Network("224.0.0.0/4"), IPv4Network("255.255.255.255/32"))
_PRIORITY = -290  # after the main table has dropped forged sources, and before conntrack
_FROM_A_POD = (Meta("iifname", 0), Compare(0, b"ek"), Compare(0, ANNOUNCED, negate=True))


def groups(pods: Iterable[Pod], snapshot: Snapshot) -> dict[str, list[Pod]]:
    """Return these pods by group, such as "network shop-default" or "namespace lab"."""
    spaces = (namespace.metadata for namespace in snapshot.list(Namespace))
    asking = {meta.name for meta in spaces if meta.labels.get(LABEL) == "true"}
    found: dict[str, list[Pod]] = {}
    for pod in pods:
        labels = (key for key in pod.metadata.labels if key.startswith(NETWORK_LABEL))
        names = [f"network {key.removeprefix(NETWORK_LABEL)}" for key in labels]
        if pod.key.namespace in asking:
            names.append(f"namespace {pod.key.namespace}")
        if names and pod.status.pod_ip and not pod.spec.host_network and not is_off_network(pod):
            for name in names:
                found.setdefault(name, []).append(pod)
    return found


def policies(snapshot: Snapshot) -> PolicyGuard:
    """Return the snapshot's policies, to be asked about the pods of any host."""
    guard = PolicyGuard("", "0.0.0.0/0", (), 0)
    guard.reload(snapshot.list(NetworkPolicy), snapshot.list(Namespace), ())
    return guard


def program(
    every: Iterable[Sequence[Pod]], guard: PolicyGuard, me: str, gateways: Mapping[str, str]
) -> nft.Program | None:
    """Return None if this host copies nothing. `gateways` has the other hosts that take part."""
    targets: dict[tuple[str, bool], set[str]] = {}  # by the sender, and whether it is local
    for group in (group for group in every if len(group) <= PODS_MAX):
        for sender, listener in guard.udp_pairs(group):
            source, host = sender.status.pod_ip or "", listener.spec.node_name or ""
            target = listener.status.pod_ip if host == me else gateways.get(host)
            if target and sender.spec.node_name == me:
                # With the sender among its own targets, a group's local pods share one chain.
                targets.setdefault((source, True), {source}).add(target)
            elif target and host == me and sender.spec.node_name in gateways:
                targets.setdefault((source, False), set()).add(target)
    chains: dict[frozenset[str], Chain] = {}
    senders: list[Rule] = []
    for (source, is_local), to in sorted(targets.items()):
        if (key := frozenset(to)) not in chains:
            chains[key] = Chain(f"copies-{len(chains)}", tuple(map(_copy, sorted(to))))
        sent = (*_source(source), *(_FROM_A_POD if is_local else ()))
        copy = (nft.Limit(RATE_MAX, RATE_MAX), nft.Jump(chains[key].name))
        senders.append(Rule("pod in a group", (*sent, *copy)))
        if not is_local:
            senders.append(Rule("not for this host's programs", (*sent, nft.Drop())))
    udp = (Meta("l4proto", 0), Compare(0, bytes([nft.UDP])), nft.Goto("senders"))
    entry = tuple(Rule(str(to), (*_IPV4.within(_IPV4.target, to), *udp)) for to in _DESTINATIONS)
    hook = Chain("prerouting", entry, "filter", "prerouting", _PRIORITY)
    whole = (hook, Chain("senders", tuple(senders)), *chains.values())
    return nft.Program("edgek multicast", whole, maps=()) if senders else None


def _copy(target: str) -> Rule:
    copy = (nft.Load(0, IPv4Address(target).packed), nft.Duplicate(0))
    return Rule("copy", (*_source(target, negate=True), *copy))


def _source(address: str, *, negate: bool = False) -> tuple[nft.Step, ...]:
    return *_IPV4.key(_IPV4.source, 0), Compare(0, IPv4Address(address).packed, negate)
