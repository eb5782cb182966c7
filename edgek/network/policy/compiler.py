"""Compiles NetworkPolicies and pods into the elements of the maps in `chains`. Pure.

Peers that match the same terms form a class, and pods with the same rules share a profile.
The maps hold classes and profiles, so they do not grow with pods times policies. Both are named by
a digest of their content, which stays the same across restarts.

The host's DNS server counts as a pod with k8s-app=kube-dns in kube-system, on port 53. Sources:
k8s.io/api/networking/v1; "NetworkPolicy" in the Kubernetes documentation.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b
from itertools import permutations

from edgek.api.core import Namespace
from edgek.api.kinds.namespace import NAMESPACE_LABEL
from edgek.api.meta import LabelSelector, ObjectKey, StrMap
from edgek.api.networkpolicy import IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort
from edgek.api.pod import Pod
from edgek.api.results import is_off_network
from edgek.api.selectors import matches, selector_text
from edgek.errors import Invalid
from edgek.network.addresses.ipam import contains, relay
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import (
    ALLOWED,
    BLOCKS,
    BLOCKS6,
    ISOLATED,
    PEERS,
    PORTS,
    RELAYED,
    TCP,
    UDP,
)
from edgek.network.nftables.policy_chains import ANYBODY, EGRESS, INGRESS
from edgek.network.nftables.render import DNS_PORT, packed
from edgek.network.policy.ranges import (
    EVERY_PORT,
    PORT_MAX,
    Class,
    Profile,
    Rule,
    Span,
    Terms,
    holds,
    named_ports,
    opened,
    partition,
    port_span,
    resolved,
    with_dns_rules,
)
from edgek.util.classes import define, field, frozen

LABEL_SETS_MAX = 10_000  # remembered with the terms that match them; more: it begins anew
DNS_NAMESPACE, DNS_LABELS = "kube-system", {"k8s-app": "kube-dns"}
_UNREAD = b"\0\0\0\0"  # the first word of every map's data
_ALL_IPV6 = "::/0 except "  # the term of that ipBlock
_FAMILIES = {4: BLOCKS, 6: BLOCKS6}  # an address of one is never in a block of the other

Pieces = tuple[tuple[int, int, Terms], ...]  # first and last address, and the blocks that hold them


@frozen
class Compiled:
    """`rules`: direction -> its rules; a direction the policy is not about is not there."""

    name: str
    selector: LabelSelector
    rules: Mapping[bytes, tuple[Rule, ...]]


@frozen
class PodTerm:
    namespace: str  # "": by labels
    namespaces: LabelSelector | None
    pods: LabelSelector | None


@define
class _Policies:
    """What all policies say, and the terms they name."""

    by_namespace: dict[str, list[Compiled]] = field(factory=dict)
    pod_terms: dict[str, PodTerm] = field(factory=dict)
    blocks: dict[bytes, dict[str, IPBlock]] = field(factory=lambda: {INGRESS: {}, EGRESS: {}})
    names: set[tuple[str, int]] = field(factory=set)  # of ports, in egress rules

    def add(self, policy: NetworkPolicy) -> None:
        spec, namespace = policy.spec, policy.metadata.namespace or ""
        rules: dict[bytes, tuple[Rule, ...]] = {}
        if "Ingress" in spec.policy_types:
            inward = ((r.from_, r.ports) for r in spec.ingress)
            rules[INGRESS] = tuple(self._rule(namespace, INGRESS, *r) for r in inward)
        if "Egress" in spec.policy_types:
            outward = ((r.to, r.ports) for r in spec.egress)
            rules[EGRESS] = tuple(self._rule(namespace, EGRESS, *r) for r in outward)
        found = Compiled(policy.metadata.name, spec.pod_selector, rules)
        self.by_namespace.setdefault(namespace, []).append(found)

    def _rule(
        self,
        namespace: str,
        direction: bytes,
        peers: tuple[NetworkPolicyPeer, ...],
        ports: tuple[NetworkPolicyPort, ...],
    ) -> Rule:
        terms = frozenset(self._term(namespace, direction, p) for p in peers) if peers else None
        found = tuple(sorted({port_span(p) for p in ports}, key=str))
        if direction == EGRESS:
            self.names |= {(name, proto) for proto, name, _ in found if isinstance(name, str)}
        return Rule(terms, found)

    def _term(self, namespace: str, direction: bytes, peer: NetworkPolicyPeer) -> str:
        block = peer.ip_block
        if block is not None:
            text = f"{block.cidr} except {' '.join(block.except_)}"
            self.blocks[direction][text] = block
            return text
        by_labels = peer.namespace_selector
        where = f"({selector_text(by_labels)})" if by_labels is not None else namespace
        text = f"{where}/{selector_text(peer.pod_selector)}"
        own = namespace if by_labels is None else ""
        self.pod_terms[text] = PodTerm(own, by_labels, peer.pod_selector)
        return text


class PolicyGuard:
    """What this node must enforce. Tell it what changed, then `write`. `dns_ips`: the DNS Service's
    address, and its IPv6 one if it has one."""

    def __init__(self, node: str, pod_cidr: str, dns_ips: Iterable[str], dns_port: int) -> None:
        self._node = node
        self._pod_cidr = pod_cidr
        self._dns_ips = tuple(dns_ips)
        self._dns_port = dns_port
        self._gateway = b""
        self._policies = _Policies()
        self._namespaces: Mapping[str, StrMap] = {}
        self._known: dict[tuple[str, frozenset[tuple[str, str]]], Terms] = {}
        self._peers: dict[ObjectKey, tuple[bytes, Class]] = {}  # pod -> its address and class
        self._local: dict[ObjectKey, dict[bytes, Profile]] = {}  # address+direction -> profile
        self._remote: dict[ObjectKey, tuple[str, str, Profile]] = {}  # node, address, ingress
        self._pod_blocks: Mapping[str, str] = {}  # by node
        self._relays: set[bytes] = set()  # other hosts' relay addresses that are in `peers`
        self._classes: Counter[Class] = Counter()
        self._wanted: dict[bytes, tuple[ObjectKey, bytes]] = {}  # `peers`: address -> whose, data
        self._moved: set[bytes] = set()  # addresses in it that changed since the last `write`
        self._stale = True  # profiles or classes came or went

    def reload(
        self,
        policies: Iterable[NetworkPolicy],
        namespaces: Iterable[Namespace],
        pods: Iterable[Pod],
    ) -> None:
        """Policies or namespaces changed: everything anew."""
        self._policies = _Policies()
        for policy in policies:
            self._policies.add(policy)
        self._namespaces = {n.metadata.name: n.metadata.labels for n in namespaces}
        self._moved |= self._wanted.keys()
        self._known, self._peers, self._local, self._wanted = {}, {}, {}, {}
        self._classes, self._remote = Counter(), {}
        self._stale = True
        if self._policies.by_namespace:
            for pod in pods:
                self.put(pod.key, pod)

    def put(self, key: ObjectKey, pod: Pod | None) -> None:
        """The pod as it is now; None: it is gone."""
        if not self._policies.by_namespace:
            return
        address = packed(pod.status.pod_ip or "") if pod is not None else None
        if pod is None or address is None or is_off_network(pod) or not self._routed(pod):
            self._be_peer(key, None)
            self._isolate(key, {})
            self._check_for(key, None)
            return
        self._be_peer(key, (address, Class(self._terms(pod), self._names(pod))))
        local = pod.spec.node_name == self._node
        self._isolate(key, dict(self._profiles(pod, address)) if local else {})
        self._check_for(key, None if local else pod)

    def admits_all_ipv6(self, key: ObjectKey, port: int) -> bool:
        """Return whether the policies let every IPv6 client reach a TCP port of a local pod."""
        profiles = self._local.get(key, {})
        inward = next((profiles[at] for at in profiles if at[4:] == INGRESS), None)
        if inward is None:
            return True
        spans = opened(inward, Class(frozenset({_ALL_IPV6})))
        return any(low <= TCP <= high and first <= port <= last for low, high, first, last in spans)

    def udp_pairs(self, pods: Iterable[Pod]) -> Iterator[tuple[Pod, Pod]]:
        """Yield each two of these pods, of any host, of which the policies let the first reach
        every UDP port of the second."""
        ends = []
        for pod in filter(self._routed, pods):
            classes = {}
            for direction, blocks in self._policies.blocks.items():
                within = {text for text in blocks if holds(blocks[text], pod.status.pod_ip or "")}
                classes[direction] = Class(self._terms(pod) | within, self._names(pod))
            ends.append((pod, dict(self._profiles(pod, b"")), classes))
        for (sender, outward, as_source), (listener, inward, as_target) in permutations(ends, 2):
            may_send = _opens_udp(outward.get(EGRESS), as_target[EGRESS])
            if may_send and _opens_udp(inward.get(INGRESS), as_source[INGRESS]):
                yield sender, listener

    def set_hosts(self, pod_blocks: Mapping[str, str]) -> None:
        """Each node's pod block."""
        if pod_blocks != self._pod_blocks:
            self._pod_blocks, self._stale = pod_blocks, True

    def serve_dns(self, gateway: str) -> None:
        """This node's own address among the pods, where its DNS server answers."""
        address = packed(gateway) or b""
        if address != self._gateway:
            self._moved.add(self._gateway)
            self._gateway, self._stale = address, True

    def write(self, desired: DesiredState) -> None:
        """Makes the desired maps match the policies."""
        for address in self._moved - {b""}:
            found = self._wanted.get(address)
            desired.put_element(PEERS.name, address, found[1] if found is not None else None)
        self._moved = set()
        if self._stale:
            self._stale = False
            self._write_classes(desired)

    def _write_classes(self, desired: DesiredState) -> None:
        isolated = {k: profile for found in self._local.values() for k, profile in found.items()}
        isolated = {**self._write_relays(desired), **isolated}
        desired.set_elements(ISOLATED.name, {k: _name(k[4:], p) for k, p in isolated.items()})
        blocks: dict[bytes, list[Class]] = {INGRESS: [], EGRESS: []}
        for version, map_ in _FAMILIES.items():
            pieces = {d: self._pieces(d, version) for d in blocks} if isolated else {}
            desired.set_elements(map_.name, dict(_block_elements(pieces, map_.ranges[0])))
            for direction, found in pieces.items():
                blocks[direction] += [Class(terms) for _, _, terms in found]
        if self._gateway:
            dns = _name("dns", self._dns_class()) if isolated else None
            desired.put_element(PEERS.name, self._gateway, dns)
        allowed: dict[bytes, bytes] = {}
        sets: dict[bytes, tuple[Span, ...]] = {}
        for direction, profile in {(k[4:], p) for k, p in isolated.items()}:
            for class_, spans in self._openings(direction, profile, blocks[direction]):
                name = _name(spans)
                allowed[_name(direction, profile)[4:] + class_] = name
                sets[name[4:]] = spans
        desired.set_elements(ALLOWED.name, allowed)
        desired.set_elements(PORTS.name, dict.fromkeys(_port_elements(sets), b""))

    def _write_relays(self, desired: DesiredState) -> dict[bytes, Profile]:
        """Returns the profiles of the other hosts' pods that are checked here."""
        relays: dict[str, bytes] = {}
        for node, block in self._pod_blocks.items() if self._policies.blocks[INGRESS] else ():
            with suppress(Invalid):  # Such a block gets no route either.
                relays[node] = packed(relay(block)) or b""
        isolated, relayed = {}, {}
        for node, text, profile in self._remote.values():
            if node in relays and contains(self._pod_blocks[node], text):
                address = packed(text) or b""
                isolated[address + INGRESS] = profile
                if self._node in relays:
                    relayed[address] = relays[self._node]
        desired.set_elements(RELAYED.name, relayed)
        others = {address for node, address in relays.items() if node != self._node}
        for address in self._relays | others:
            desired.put_element(PEERS.name, address, _name("relay") if address in others else None)
        self._relays = others
        return isolated

    def _pieces(self, direction: bytes, version: int) -> Pieces:
        return tuple(partition(self._policies.blocks[direction], version))

    def _openings(
        self, direction: bytes, profile: Profile, of_blocks: Iterable[Class]
    ) -> Iterator[tuple[bytes, tuple[Span, ...]]]:
        """The name of each class that the profile opens something for, and what."""
        anybody = opened(profile, Class())
        if anybody:
            yield ANYBODY, anybody
        for class_ in {*self._classes, *of_blocks}:
            spans = opened(profile, class_)
            if spans and spans != anybody:
                yield _name(class_)[4:], spans
        if direction == INGRESS and self._relays:
            spans = opened(profile, Class(frozenset(self._policies.blocks[INGRESS])))
            if spans != anybody:
                yield _name("relay")[4:], spans
        if direction == EGRESS:
            dns = self._dns_class()
            yield _name("dns", dns)[4:], with_dns_rules(opened(profile, dns), self._dns_port)

    # --- pods ------------------------------------------------------------------------------------

    def _routed(self, pod: Pod) -> bool:
        """Whether its address is its own. A pod in its node's network is that node, to policies."""
        return contains(self._pod_cidr, pod.status.pod_ip or "")

    def _be_peer(self, key: ObjectKey, now: tuple[bytes, Class] | None) -> None:
        was = self._peers.get(key)
        if was == now:
            return
        if was is not None:
            del self._peers[key]
            self._count(was[1], -1)
            if self._wanted.get(was[0], (None,))[0] == key:  # else another has the address by now
                del self._wanted[was[0]]
                self._moved.add(was[0])
        if now is not None:
            self._peers[key] = now
            self._count(now[1], 1)
            if now[1] != Class():
                self._wanted[now[0]] = key, _name(now[1])
                self._moved.add(now[0])

    def _count(self, class_: Class, by: int) -> None:
        before = self._classes[class_]
        self._classes[class_] += by
        if not self._classes[class_]:
            del self._classes[class_]
        self._stale = self._stale or not before or before + by == 0

    def _isolate(self, key: ObjectKey, profiles: dict[bytes, Profile]) -> None:
        if profiles == self._local.get(key, {}):
            return
        self._stale = True
        if profiles:
            self._local[key] = profiles
        else:
            del self._local[key]

    def _check_for(self, key: ObjectKey, pod: Pod | None) -> None:
        """Notes another host's pod if its ingress rules depend on the client's address."""
        was, blocks = self._remote.pop(key, None), self._policies.blocks[INGRESS]
        if pod is not None and blocks:
            profile = dict(self._profiles(pod, b"")).get(INGRESS, frozenset())
            if any(term in blocks for rule in profile for term in rule.terms or ()):
                self._remote[key] = pod.spec.node_name or "", pod.status.pod_ip or "", profile
        self._stale = self._stale or was != self._remote.get(key)

    def _profiles(self, pod: Pod, address: bytes) -> Iterator[tuple[bytes, Profile]]:
        """Of each direction in which it is isolated."""
        mine = selecting(self._policies.by_namespace, pod)
        for direction in (INGRESS, EGRESS):
            rules = [p.rules[direction] for p in mine if direction in p.rules]
            if rules:
                whole = (r for of_policy in rules for r in of_policy)
                if direction == INGRESS:
                    whole = (Rule(r.terms, resolved(r.ports, named_ports(pod))) for r in whole)
                yield address + direction, frozenset(whole)

    def _terms(self, pod: Pod) -> Terms:
        return self._matching(pod.metadata.namespace or "", pod.metadata.labels)

    def _matching(self, namespace: str, labels: StrMap) -> Terms:
        key = namespace, frozenset(labels.items())
        found = self._known.get(key)
        if found is None:
            if len(self._known) >= LABEL_SETS_MAX:
                self._known.clear()
            around = {NAMESPACE_LABEL: namespace, **self._namespaces.get(namespace, {})}
            found = self._known[key] = frozenset(
                text
                for text, term in self._policies.pod_terms.items()
                if (
                    term.namespace == namespace
                    if term.namespaces is None
                    else matches(term.namespaces, around)
                )
                and (term.pods is None or matches(term.pods, labels))
            )
        return found

    def _names(self, pod: Pod) -> tuple[tuple[str, int, int], ...]:
        wanted = self._policies.names
        if not wanted:
            return ()
        ports = named_ports(pod).items()
        return tuple(sorted((*named, number) for named, number in ports if named in wanted))

    # --- DNS -------------------------------------------------------------------------------------

    def _dns_class(self) -> Class:
        terms = self._matching(DNS_NAMESPACE, DNS_LABELS)
        blocks = self._policies.blocks[EGRESS].items()
        terms |= {text for text, block in blocks if any(holds(block, a) for a in self._dns_ips)}
        return Class(terms, (("dns", UDP, DNS_PORT), ("dns-tcp", TCP, DNS_PORT)))


def _opens_udp(profile: Profile | None, class_: Class) -> bool:
    spans = EVERY_PORT if profile is None else opened(profile, class_)
    return any(a <= UDP <= b and first <= 1 and last == PORT_MAX for a, b, first, last in spans)


def selecting(policies: Mapping[str, Iterable[Compiled]], pod: Pod) -> list[Compiled]:
    mine = policies.get(pod.metadata.namespace or "", ())
    return [p for p in mine if matches(p.selector, pod.metadata.labels)]


# --- elements ------------------------------------------------------------------------------------


def _block_elements(
    blocks: Mapping[bytes, Pieces], address_bytes: int
) -> Iterator[tuple[bytes, bytes]]:
    for direction, pieces in blocks.items():
        for ends in pieces:
            first, last = (n.to_bytes(address_bytes, "big") + direction for n in ends[:2])
            yield first + last, _name(Class(ends[2]))


def _port_elements(sets: Mapping[bytes, tuple[Span, ...]]) -> Iterator[bytes]:
    for name, spans in sets.items():
        for low, high, first, last in spans:
            yield name + _slot(low, first) + name + _slot(high, last)


def _slot(protocol: int, port: int) -> bytes:
    return bytes((protocol, 0, 0, 0, port >> 8, port & 0xFF, 0, 0))


def _name(*what: object) -> bytes:
    """Data of a map: the unread word, and the thing's name of eight bytes."""
    return _UNREAD + blake2b(_text(what).encode(), digest_size=8).digest()


def _text(what: object) -> str:
    """The same for equal things, whatever order a set has today."""
    match what:
        case frozenset():
            return "{" + ",".join(sorted(map(_text, what))) + "}"
        case tuple():
            return "(" + ",".join(map(_text, what)) + ")"
        case Rule(terms, ports):
            return f"{_text(terms)}:{_text(ports)}"
        case Class(terms, names):
            return f"{_text(terms)}@{_text(names)}"
        case _:
            return repr(what)
