"""Which host announces which external address."""

from __future__ import annotations

from ipaddress import IPv6Network, ip_address

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.cluster import Member
from edgek.api.codec import unstructure
from edgek.api.core import Node, NodeAddress, NodeStatus
from edgek.api.kinds.node import ON_NETWORKS, WIRELESS
from edgek.api.machinery.dualstack import IPV6
from edgek.api.meta import Condition, ObjectMeta
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Peer, State, View
from edgek.errors import Invalid
from edgek.network.addresses.blocks import POOL_MAX, address_spans
from edgek.network.addresses.external import (
    EXCLUDED,
    announced,
    announcers,
    claim,
    devices_near,
    heeds_claims,
)
from edgek.network.links.announce import device_of, is_ours
from edgek.network.nftables.headers import surrogate

ADDRESSES = [f"192.0.2.{n}" for n in range(200, 232)]


def node(name: str, *addresses: str, **labels: str) -> Node:
    made = Node(metadata=ObjectMeta(name=name, labels=labels))
    shown = tuple(NodeAddress(type="InternalIP", address=a) for a in addresses)
    return evolve(made, status=evolve(made.status, addresses=shown))


def snapshot_of(*objects):
    cache = Cache()
    for obj in objects:
        cache._put(obj.key, unstructure(obj))
    return cache.snapshot


def on_networks(name: str, networks: dict[str, str]) -> Node:
    condition = Condition(type=ON_NETWORKS, status="True", facts={**networks, WIRELESS: ""})
    return evolve(node(name), status=NodeStatus(conditions=(condition,)))


def broken(name: str) -> Node:
    made = node(name)
    condition = Condition(type="NetworkUnavailable", status="True")
    return evolve(made, status=evolve(made.status, conditions=(condition,)))


@settings(deadline=None)
@given(st.sets(st.sampled_from(["n1", "n2", "n3", "n4"]), min_size=1))
def test_each_address_has_exactly_one_announcer(able: set[str]) -> None:
    shares = [announced(ADDRESSES, name, frozenset(able)) for name in ("n1", "n2", "n3", "n4")]
    assert sum(map(len, shares)) == len(ADDRESSES)
    assert frozenset().union(*shares) == set(ADDRESSES)


def test_a_death_moves_only_what_the_dead_one_had() -> None:
    before = announced(ADDRESSES, "n1", frozenset({"n1", "n2", "n3"}))
    after = announced(ADDRESSES, "n1", frozenset({"n1", "n2"}))
    assert before
    assert before < after


@given(st.lists(st.frozensets(st.sampled_from(["n1", "n2", "n3"]), min_size=1)))
def test_an_address_moves_only_when_its_host_goes(history):
    """A host that is away leaves its stale claim behind, and returns without the address."""
    address, claims, holder = ADDRESSES[0], {}, None
    for live in history:
        (chosen,) = (n for n in live if announced([address], n, live, claims))
        assert chosen == holder or holder not in live
        if chosen != holder:
            claims[chosen] = claim({address: True}, chosen, {**claims, chosen: {}})
        holder = chosen


@pytest.mark.parametrize(("serving", "unplugged"), [("n1", "n2"), ("n2", "n1")])
def test_a_host_whose_cable_was_out_gives_way(serving, unplugged):
    claims = {serving: dict.fromkeys(ADDRESSES, 1)}
    claims[unplugged] = claim(dict.fromkeys(ADDRESSES, False), unplugged, claims)
    assert announced(ADDRESSES, serving, frozenset(claims), claims) == set(ADDRESSES)


def test_claims_count_only_if_every_announcer_knows_them():
    peers = {"n1": Peer(name="n1", node_id="1"), "n2": Peer(name="n2", node_id="2", adrift=True)}
    view = View(me="n1", peers=peers)
    assert not heeds_claims(view, frozenset(peers))
    assert heeds_claims(view, frozenset({"n1"}))


def test_who_may_announce() -> None:
    witness = Member(metadata=ObjectMeta(name="n3"))
    nodes = (node("n1"), node("n2", **{EXCLUDED: ""}), node("n3"), broken("n4"), node("n5"))
    snapshot = snapshot_of(*nodes, evolve(witness, spec=evolve(witness.spec, witness=True)))
    assert announcers(snapshot, None) == {"n1", "n5"}
    dead = Peer(name="n5", node_id="5", state=State.DEAD)
    assert announcers(snapshot, View(me="n1", peers={"n5": dead})) == {"n1"}
    # who gets no objects is still heard on the segment: he and the others must choose alike
    n1, n5 = (Peer(name=n, node_id=n) for n in ("n1", "n5"))
    adrift = {"n1": n1, "n5": evolve(n5, adrift=True)}
    for me in adrift:
        assert announcers(snapshot, View(me=me, peers=adrift)) == {"n1"}
    both = {name: evolve(peer, adrift=True) for name, peer in adrift.items()}
    for me in both:
        assert announcers(snapshot, View(me=me, peers=both)) == {"n1", "n5"}


def test_an_address_of_ipv6_is_announced_by_who_has_one() -> None:
    nodes = (
        node("n1", "192.0.2.1"),
        node("n2", "192.0.2.2", "2001:db8::2"),
        node("n3", "192.0.2.3", "2001:db8::3", **{EXCLUDED: ""}),
    )
    snapshot = snapshot_of(*nodes)
    assert announcers(snapshot, None) == {"n1", "n2"}
    assert announcers(snapshot, None, IPV6) == {"n2"}


@pytest.mark.parametrize(
    ("address", "devices"),
    [
        ("192.0.2.200", {"n1": "eth0", "n2": "", "n3": ""}),
        ("192.0.2.9", {"n1": "eth1", "n2": "", "n3": ""}),
        ("2001:db8::200", {"n1": "", "n2": "eth0", "n3": ""}),
        ("203.0.113.1", {"n1": "", "n2": "", "n3": ""}),
    ],
)
def test_which_device_of_each_host_is_on_an_addresss_network(address, devices) -> None:
    """n3 has only an address without a network, as in some clouds, and n4 has not reported."""
    snapshot = snapshot_of(
        on_networks("n1", {"192.0.2.0/24": "eth0", "192.0.2.0/28": "eth1"}),
        on_networks("n2", {"198.51.100.0/24": "eth0", "2001:db8::/64": "eth0"}),
        on_networks("n3", {}),
        node("n4"),
    )
    assert devices_near(address, snapshot) == devices


def test_nobody_may_and_nothing_is_announced() -> None:
    assert announced(ADDRESSES, "n1", frozenset()) == frozenset()


def test_devices_have_names_of_their_own() -> None:
    names = {device_of(a) for a in ADDRESSES}
    assert len(names) == len(ADDRESSES)
    assert all(is_ours(n) and len(n) < 16 for n in names)
    assert not is_ours("ek0123456789a")
    assert not is_ours("edgek0")


def test_a_pool_is_ranges_and_networks() -> None:
    spans = address_spans(["192.0.2.8/30", "192.0.2.12-192.0.2.13", "192.0.2.99/32"])
    assert [end - first for first, end in spans] == [6, 1]


def test_a_pool_has_addresses_of_both_families() -> None:
    spans = address_spans(["2001:db8::20e-2001:db8::211", "192.0.2.8/31", "2001:db8::200/124"])
    ends = [(str(ip_address(first)), str(ip_address(end - 1))) for first, end in spans]
    assert ends == [("192.0.2.8", "192.0.2.9"), ("2001:db8::200", "2001:db8::211")]


def test_what_stands_for_an_address_tells_those_of_one_network_apart() -> None:
    """And is nobody's own: of 240.0.0.0/4."""
    networks = [IPv6Network(f"2001:db8:{n:x}::/116") for n in range(8)]
    found = [surrogate(a.packed) for net in networks for a in net]
    assert len(set(found)) == len(found) == 8 * 4096
    assert {one[0] >> 4 for one in found} == {0xF}


@pytest.mark.parametrize(
    "text",
    [
        "x", "192.0.2.9-192.0.2.8", "192.0.2.1-x", "192.0.2.1/24", "-", "2001:db8::1/64",
        "2001:db8::9-2001:db8::8", "192.0.2.1-2001:db8::1", "::1", "2001:db8::/64", "::2-::3",
    ],
)  # fmt: skip
def test_a_bad_pool_is_refused(text: str) -> None:
    with pytest.raises(Invalid):
        address_spans([text])


def test_a_pool_has_a_limit() -> None:
    with pytest.raises(Invalid, match=f"more than {POOL_MAX}"):
        address_spans(["10.0.0.0/8"])
