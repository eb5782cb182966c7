"""Who hears whom by the planned rules of all hosts, and what `why` says of it."""

from __future__ import annotations

from collections import Counter
from ipaddress import IPv4Address
from itertools import permutations

from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.core import Namespace, Node, NodeStatus
from edgek.api.kinds.node import MULTICAST_COPIED
from edgek.api.meta import Condition, ObjectMeta
from edgek.network import multicast
from edgek.network.nftables.expressions import UDP, Compare, Jump, Load
from edgek.network.policy.compiler import PolicyGuard
from edgek.status.behaviours.pod_why import _multicast
from tests.support.network.nethost_child import ToldCache
from tests.support.network.policies import NAMESPACES, GuardedTable, grouped, pod, policy

GATEWAYS = {f"n{n}": f"10.42.{n}.1" for n in (1, 2, 3)}


def guard_of(*policies):
    guard = PolicyGuard("n1", "10.42.0.0/16", (), 0)
    guard.reload(policies, NAMESPACES, ())
    return guard


def world_of(*objects):
    world = ToldCache()
    for each in objects:
        world.put(each)
    return world


def asking(name):
    return Namespace(metadata=ObjectMeta(name=name, labels={multicast.LABEL: "true"}))


def heard(programs, node, source):
    """Follow a packet through the hosts' rules, and count its copies by address."""
    chains = {c.name: c.rules for c in programs[node].chains} if programs[node] else {}
    packed, found = IPv4Address(source).packed, Counter()
    for rule in chains.get("senders", ()):
        if Compare(0, packed) in rule.steps and isinstance(jump := rule.steps[-1], Jump):
            for copy in (r for r in chains[jump.chain] if Compare(0, packed, True) not in r.steps):
                (to,) = (str(IPv4Address(s.value)) for s in copy.steps if isinstance(s, Load))
                host = next((name for name, gateway in GATEWAYS.items() if gateway == to), None)
                found += heard(programs, host, source) if host else Counter([to])
    return found


PLACES = st.tuples(st.sampled_from([*GATEWAYS]), st.sets(st.sampled_from("abc")), st.booleans())


@given(st.lists(PLACES, max_size=8), st.sets(st.sampled_from([*GATEWAYS])))
def test_a_pod_hears_each_pod_of_its_groups_once(places, apart):
    pods = [
        grouped(number, node, *networks, namespace="lab" if in_lab else "d")
        for number, (node, networks, in_lab) in enumerate(places, 2)
    ]
    groups, programs = multicast.groups(pods, world_of(asking("lab"))).values(), {}
    for me in GATEWAYS:
        others = {n: g for n, g in GATEWAYS.items() if n != me and not {me, n} & apart}
        programs[me] = multicast.program(groups, guard_of(), me, others)
    for sender, (origin, networks, in_lab) in zip(pods, places, strict=True):
        expected = Counter(
            listener.status.pod_ip
            for listener, (node, its_networks, is_in_lab) in zip(pods, places, strict=True)
            if listener is not sender
            and (networks & its_networks or (in_lab and is_in_lab))
            and (node == origin or not {node, origin} & apart)
        )
        assert heard(programs, origin, sender.status.pod_ip) == expected


APPS = ("web", "db", "cache")
PEERS = [{"podSelector": {"matchLabels": {"app": app}}} for app in APPS]
PEERS += [{"ipBlock": {"cidr": "10.42.0.0/16", "except": ["10.42.0.3/32"]}}]
SPANS = [{"protocol": "TCP"}, {"protocol": "UDP"}, {"protocol": "UDP", "port": 53}]
SPANS += [{"protocol": "UDP", "port": a, "endPort": b} for a, b in ((1, 999), (1000, 65535))]
RULES = st.tuples(*(st.lists(st.sampled_from(each), max_size=2) for each in (PEERS, SPANS)))
POLICIES = st.tuples(st.sampled_from(APPS), st.booleans(), st.lists(RULES, max_size=2))


@given(st.lists(POLICIES, max_size=3))
def test_a_pod_hears_another_exactly_if_the_main_table_admits_every_udp_port(stated):
    policies = []
    for number, (app, inward, rules) in enumerate(stated):
        type_, side = ("Ingress", "from") if inward else ("Egress", "to")
        spec = {type_.lower(): [{side: peers, "ports": ports} for peers, ports in rules]}
        policies.append(policy(f"p{number}", app, policyTypes=[type_], **spec))
    pods = [pod(app, f"10.42.0.{number}") for number, app in enumerate(APPS, 2)]
    table = GuardedTable(*policies, pods=pods)
    assert [*table.guard.udp_pairs(pods)] == [
        (a, b)
        for a, b in permutations(pods, 2)
        if all(table.ask(a.status.pod_ip, b.status.pod_ip, port, UDP) for port in (1, 65535))
    ]


def test_a_pod_without_an_address_of_its_own_is_in_no_group():
    one = grouped(2, "n1", "a")
    pods = (
        evolve(one, spec=evolve(one.spec, host_network=True)),
        evolve(one, status=evolve(one.status, pod_ip=None)),
        evolve(one, status=evolve(one.status, phase="Succeeded")),
    )
    assert multicast.groups(pods, world_of(asking("d"))) == {}


def test_a_group_that_is_too_large_gets_no_copies_and_why_says_so():
    pods = [grouped(2 + n, "n1", "a") for n in range(multicast.PODS_MAX + 1)]
    assert multicast.program([pods[1:]], guard_of(), "n1", {}) is not None
    assert multicast.program([pods], guard_of(), "n1", {}) is None
    assert [*_multicast(pods[0], world_of(*pods))] == [
        "no multicast in the network a: it has more than 100 pods"
    ]


def test_why_names_each_limit():
    pods = [grouped(2, "n1", "a"), grouped(3, "n2", "a"), grouped(4, "n3", "a")]
    assert not [*_multicast(pods[0], world_of(pods[0]))]
    problem = Condition(type=MULTICAST_COPIED, status="False", message="its kernel refuses")
    refusing = Node(metadata=ObjectMeta(name="n3"), status=NodeStatus(conditions=(problem,)))
    world = world_of(*pods, refusing, policy(app="p4", policyTypes=["Ingress"]))
    assert [*_multicast(pods[0], world)] == [
        "shares multicast and broadcast with the network a: only UDP over IPv4, and 2000 packets "
        "a second from each pod",
        "multicast does not pass both ways with pod p4: "
        "NetworkPolicies do not allow every UDP port",
        "switches must let multicast pass between its groups' hosts, which is not checked",
        "multicast is limited on node n3: its kernel refuses",
    ]
