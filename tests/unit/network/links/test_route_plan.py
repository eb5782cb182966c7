"""The plan of how peers are reached: from objects, the view and our own interfaces."""

from __future__ import annotations

from ipaddress import IPv4Network

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Node, NodeAddress
from edgek.api.meta import ObjectMeta
from edgek.cluster.membership import Peer, State, View
from edgek.network import route_plan
from edgek.network.route_plan import (
    ForwardingEntry,
    How,
    Interface,
    KernelRoute,
    Neighbour,
    RoutePlan,
    neighbours,
    plan,
)

CLUSTER = "10.42.0.0/16"
LAN = Interface(2, "192.0.2.1/24")


def member(name: str, *blocks: str) -> Member:
    made = Member(metadata=ObjectMeta(name=name))
    return evolve(made, spec=evolve(made.spec, blocks=AddressBlocks(pods=blocks)))


def node(name: str, block: str | None, address: str = "") -> Node:
    made = Node(metadata=ObjectMeta(name=name))
    known = (NodeAddress(type="InternalIP", address=address),) if address else ()
    return evolve(
        made,
        spec=evolve(made.spec, pod_cidr=block),
        status=evolve(made.status, addresses=(NodeAddress(type="Hostname", address=name), *known)),
    )


def around(*nodes: Node, view: View | None = None, owned: str = CLUSTER) -> list[Neighbour]:
    everyone = [member(n.metadata.name, owned) for n in nodes]
    return list(neighbours("n1", everyone, {n.metadata.name: n for n in nodes}, view, CLUSTER))


def planned(
    *known: Neighbour, links: tuple[Interface, ...] = (LAN,), address="192.0.2.1", ipv6=False
) -> RoutePlan:
    return plan(
        known,
        own_block="10.42.1.0/24",
        own_address=address,
        interfaces=links,
        pod_cidr=CLUSTER,
        ipv6=ipv6,
    )


def test_a_lone_node_plans_nothing() -> None:
    assert planned() == RoutePlan()


def test_a_peer_on_our_segment_is_reached_directly() -> None:
    found = planned(Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True))
    assert found.routes == {
        KernelRoute("10.42.2.0/24", How.DIRECT, "192.0.2.2", 2),
        KernelRoute(CLUSTER, How.UNREACHABLE),
    }
    assert found.entries == frozenset()
    assert found.ends == {"192.0.2.1", "192.0.2.2"}
    assert found.device == ForwardingEntry("10.42.1.0", "02:ee:0a:2a:01:00", "192.0.2.1")
    assert found.problems == ()


def test_a_peer_beyond_a_router_is_reached_through_the_tunnel() -> None:
    found = planned(Neighbour("n2", "10.42.2.0/24", "198.51.100.2", True))
    assert KernelRoute("10.42.2.0/24", How.TUNNEL, "10.42.2.0") in found.routes
    assert found.entries == {ForwardingEntry("10.42.2.0", "02:ee:0a:2a:02:00", "198.51.100.2")}


def test_the_narrowest_network_decides_the_device() -> None:
    links = (Interface(2, "192.0.0.1/16"), Interface(3, "192.0.2.1/24"))
    found = planned(Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True), links=links)
    assert KernelRoute("10.42.2.0/24", How.DIRECT, "192.0.2.2", 3) in found.routes


def test_ipv6_takes_the_tunnel_to_whoever_is_reached_in_the_clear() -> None:
    known = (
        Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True),
        Neighbour("n3", "10.42.3.0/24", "198.51.100.3", True),
        Neighbour("n4", "10.42.4.0/24", "192.0.2.4", False),
    )
    found = planned(*known, ipv6=True)
    assert found.routes == planned(*known).routes, "IPv4's are as ever"
    assert {e.outer for e in found.entries} == {"192.0.2.2", "198.51.100.3"}
    assert route_plan.ipv6_routes(found.routes, "fd65:6467:6b::/96") == {
        KernelRoute("fd65:6467:6b::a2a:200/120", How.TUNNEL, "fe80::a2a:200"),
        KernelRoute("fd65:6467:6b::a2a:300/120", How.TUNNEL, "fe80::a2a:300"),
        KernelRoute("fd65:6467:6b::a2a:400/120", How.UNREACHABLE),
        KernelRoute("fd65:6467:6b::a2a:0/112", How.UNREACHABLE),
    }


@pytest.mark.parametrize(
    ("address", "live"), [("192.0.2.2", False), ("", True), ("192.0.2.1", True)]
)
def test_who_is_away_or_has_no_address_or_ours_is_unreachable(address: str, live: bool) -> None:
    found = planned(Neighbour("n2", "10.42.2.0/24", address, live))
    assert KernelRoute("10.42.2.0/24", How.UNREACHABLE) in found.routes
    assert found.entries == frozenset()
    assert bool(found.problems) == (live and not address)


def test_without_an_address_of_our_own_the_tunnel_is_missed() -> None:
    found = planned(Neighbour("n2", "10.42.2.0/24", "198.51.100.2", True), address="")
    assert found.device is None
    assert found.problems == ("this node has no address, so it cannot tunnel to other networks",)


def test_one_block_is_routed_once_and_never_our_own() -> None:
    found = planned(
        Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True),
        Neighbour("n3", "10.42.2.0/24", "192.0.2.3", True),
        Neighbour("n4", "10.42.1.0/24", "192.0.2.4", True),
    )
    assert {r.via for r in found.routes} == {"", "192.0.2.2"}
    assert found.problems == (
        "n3 has the pod block of n2: not routed",
        "n4 has the pod block of this node: not routed",
    )


def test_too_many_members_are_said() -> None:
    many = [
        Neighbour(f"n{n:05}", f"10.{n // 256}.{n % 256}.0/24", "192.0.2.2", True)
        for n in range(route_plan.PEERS_MAX + 1)
    ]
    found = planned(*many)
    assert len(found.routes) <= route_plan.PEERS_MAX + 1
    assert "more than 4096" in found.problems[0]


def test_neighbours_are_members_with_a_block_that_they_own() -> None:
    found = around(node("n1", "10.42.1.0/24"), node("n2", "10.42.2.0/24", "192.0.2.2"))
    assert found == [Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True, own="192.0.2.2")]
    assert around(node("n2", None)) == []
    assert around(node("n2", "10.42.2.0/24"), owned="10.42.128.0/17") == []
    assert list(neighbours("n1", [member("n2", CLUSTER)], {}, None, CLUSTER)) == []


@settings(deadline=None)
@given(st.text(max_size=20))
def test_whatever_a_node_claims_it_gets_only_what_is_its_own(block: str) -> None:
    for neighbour in around(node("n2", block), owned="10.42.2.0/24"):
        assert IPv4Network(neighbour.block).subnet_of(IPv4Network("10.42.2.0/24"))


@pytest.mark.parametrize("block", ["0.0.0.0/0", "10.42.0.0/15", "10.42.2.7/24", "192.0.2.0/24"])
def test_a_block_outside_of_the_clusters_is_not_believed(block: str) -> None:
    assert around(node("n2", block), owned="0.0.0.0/0") == []


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255", "169.254.1.1", "x", "::1"]
)
def test_an_address_that_leads_nowhere_is_none(address: str) -> None:
    (found,) = around(node("n2", "10.42.2.0/24", address))
    assert found.address == ""


def test_gossip_knows_better_where_a_peer_is_and_whether() -> None:
    def view(state: State, address: str) -> View:
        peer = Peer(name="n2", node_id="2", address=address, state=state)
        return View(me="n1", peers={"n2": peer})

    there = node("n2", "10.42.2.0/24", "192.0.2.2")
    for state, address, expected in (
        (State.ALIVE, "192.0.2.9", ("192.0.2.9", True)),
        (State.SUSPECT, "", ("192.0.2.2", True)),
        (State.DEAD, "", ("192.0.2.2", False)),
        (State.LEFT, "192.0.2.9", ("192.0.2.9", False)),
    ):
        (found,) = around(there, view=view(state, address))
        assert (found.address, found.live) == expected
    (found,) = around(there, view=View(me="n1"))
    assert not found.live
    adrift = Peer(name="n2", node_id="2", address="192.0.2.9", adrift=True)
    (found,) = around(there, view=View(me="n1", peers={"n2": adrift}))
    assert found.live, "its pods answer, though nobody hears of them"


names = st.sampled_from(["n2", "n3", "n4"])
addresses = st.sampled_from(["", "192.0.2.2", "192.0.2.3", "198.51.100.2", "192.0.2.1"])
blocks = st.sampled_from(["10.42.1.0/24", "10.42.2.0/24", "10.42.3.0/24", "10.42.4.0/24"])


@settings(deadline=None)
@given(st.lists(st.builds(Neighbour, names, blocks, addresses, st.booleans()), max_size=6))
def test_every_block_has_one_route_and_every_tunnel_its_entry(known: list[Neighbour]) -> None:
    found = planned(*known)
    routed = [r.block for r in found.routes]
    assert len(routed) == len(set(routed))
    assert {r.via for r in found.routes if r.how is How.TUNNEL} == {e.inner for e in found.entries}
    assert planned(*reversed(known)) == found or len({n.block for n in known}) < len(known)


def test_no_route_leads_into_a_lan():
    around = [Neighbour(f"n{n}", f"10.42.{n}.0/24", f"192.0.2.{n}", True) for n in (2, 3)]
    made = plan(
        around, own_block="10.42.1.0/24", own_address="192.0.2.1", interfaces=[LAN],
        pod_cidr=CLUSTER, lans=[IPv4Network("10.42.2.0/24")],
    )  # fmt: skip
    assert {route.block for route in made.routes} == {CLUSTER, "10.42.3.0/24"}
