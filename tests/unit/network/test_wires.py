"""Which peers the encrypted link has and who is reached by it; the messages that say so."""

from __future__ import annotations

import base64
from ipaddress import IPv4Network

from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Node
from edgek.api.meta import ObjectMeta
from edgek.config import Encryption
from edgek.network.links.wireguard_netlink import (
    GET_DEVICE,
    PEERS_PER_MESSAGE_MAX,
    SET_DEVICE,
    Held,
    PeerChange,
    WireGuardNetlink,
    message,
    read_device,
)
from edgek.network.route_plan import (
    How,
    Interface,
    Neighbour,
    Offer,
    RoutePlan,
    WireGuardPeer,
    neighbours,
    plan,
)

CLUSTER = "10.42.0.0/16"
OFF, AUTO, WANTED, REQUIRED = Encryption
ONE, TWO = Offer("one", 51871), Offer("two", 4242)
N2 = Neighbour("n2", "10.42.2.0/24", "192.0.2.2", True, ONE)
N3 = Neighbour("n3", "10.42.3.0/24", "198.51.100.3", True, TWO)


def planned(
    *known: Neighbour, how: Encryption = WANTED, key: str = "mine", own="192.0.2.1"
) -> RoutePlan:
    return plan(
        known,
        own_block="10.42.1.0/24",
        own_address=own,
        interfaces=(Interface(2, "192.0.2.1/24"),),
        pod_cidr=CLUSTER,
        encryption=how,
        own_key=key,
    )


def hows(found: RoutePlan) -> dict[str, How]:
    return {r.block: r.how for r in found.routes if r.block != CLUSTER}


def test_whoever_can_is_reached_through_the_link_near_or_far():
    found = planned(N2, N3)
    assert set(hows(found).values()) == {How.ENCRYPTED}
    assert found.wg_peers == {
        WireGuardPeer("one", N2.block, N2.address, 51871),
        WireGuardPeer("two", N3.block, N3.address, 4242),
    }
    assert found.entries == frozenset()
    assert found.problems == found.plain == ()
    assert found.device is not None, "who does not know of our offer yet may still come by tunnel"


def test_who_offers_nothing_is_reached_in_the_clear_or_not_at_all():
    bare = (evolve(N2, offer=None), evolve(N3, offer=None))
    open_ = planned(*bare)
    assert hows(open_) == {N2.block: How.DIRECT, N3.block: How.TUNNEL}
    assert open_.plain == (
        "n2 does not use WireGuard: its pods are reached without encryption",
        "n3 does not use WireGuard: its pods are reached without encryption",
    )
    closed = planned(*bare, how=REQUIRED)
    assert set(hows(closed).values()) == {How.UNREACHABLE}
    assert [p.partition(":")[0] for p in closed.problems] == [
        "n2 does not use WireGuard",
        "n3 does not use WireGuard",
    ]
    assert closed.device is None
    assert closed.ends == closed.entries == frozenset()


def test_without_a_link_of_our_own_that_is_not_said_of_every_peer():
    assert planned(N2, N3, key="").plain == ()
    assert planned(N2, N3, key="", how=REQUIRED).problems == ()
    assert set(hows(planned(N2, N3, key="", how=REQUIRED)).values()) == {How.UNREACHABLE}


def test_off_is_as_if_nobody_offered():
    assert planned(N2, N3, how=OFF, key="") == planned(
        evolve(N2, offer=None), evolve(N3, offer=None), how=OFF, key=""
    )


def test_a_key_belongs_to_one_node_and_never_ours_to_another():
    copied = evolve(N3, offer=ONE)
    found = planned(N2, copied, how=REQUIRED)
    assert hows(found) == {N2.block: How.ENCRYPTED, N3.block: How.UNREACHABLE}
    assert found.problems[0].startswith("n3 has another node's WireGuard key")
    assert planned(evolve(N2, offer=Offer("mine", 1))).wg_peers == frozenset()


def test_who_is_away_keeps_its_entry_and_gets_no_route():
    found = planned(evolve(N2, live=False), evolve(N3, address=""))
    assert set(hows(found).values()) == {How.UNREACHABLE}
    assert {w.address for w in found.wg_peers} == {"192.0.2.2", ""}
    assert found.plain == ()
    assert planned().wg_peers == frozenset()


def test_only_a_believed_offer_is_carried_along():
    member = Member(metadata=ObjectMeta(name="n2"))
    owned = evolve(member, spec=evolve(member.spec, blocks=AddressBlocks(pods=(CLUSTER,))))
    node = Node(metadata=ObjectMeta(name="n2"))
    node = evolve(node, spec=evolve(node.spec, pod_cidr="10.42.2.0/24"))
    (found,) = neighbours("n1", [owned], {"n2": node}, None, CLUSTER, lambda m: ONE)
    assert found.offer == ONE
    (found,) = neighbours("n1", [owned], {"n2": node}, None, CLUSTER)
    assert found.offer is None


offers = st.none() | st.builds(Offer, st.sampled_from(["one", "two", "mine"]), st.just(51871))
peers = st.builds(
    Neighbour,
    st.sampled_from(["n2", "n3", "n4"]),
    st.sampled_from([f"10.42.{n}.0/24" for n in range(1, 5)]),
    st.sampled_from(["", "192.0.2.1", "192.0.2.2", "198.51.100.2"]),
    st.booleans(),
    offers,
)


@settings(deadline=None)
@given(
    st.lists(peers, max_size=6),
    st.sampled_from(Encryption),
    st.sampled_from(["", "mine"]),
    st.sampled_from(["", "192.0.2.1"]),
)
def test_what_must_hold_of_every_plan(
    known: list[Neighbour], how: Encryption, key: str, own: str
) -> None:
    if how is OFF:
        key = ""
    found = planned(*known, how=how, key=key, own=own)
    by_block = {w.block: w for w in found.wg_peers}
    assert len(by_block) == len({w.key for w in found.wg_peers}) == len(found.wg_peers)
    assert len({r.block for r in found.routes}) == len(found.routes)
    for route in found.routes:
        if route.how is How.ENCRYPTED:
            assert by_block[route.block].address not in ("", own)
            assert (route.via, route.index) == ("", 0)
        elif how is REQUIRED:
            assert route.how is How.UNREACHABLE
        elif route.how in (How.DIRECT, How.TUNNEL):
            assert route.block not in by_block, "in the clear only who cannot"
    for wire in found.wg_peers:
        assert key
        assert wire.key != key
        assert IPv4Network(wire.block) != IPv4Network("10.42.1.0/24")
    assert bool(found.plain) <= (how is WANTED)


# --- the messages ------------------------------------------------------------------------------

KEYS = [base64.b64encode(bytes([n]) * 32).decode() for n in range(4)]


class Recorder:
    """A netlink socket that keeps what it is asked."""

    prid = 30

    def __init__(self) -> None:
        self.asked: list = []

    def nlm_request(self, request, msg_type, msg_flags):
        request["header"]["type"], request["header"]["flags"] = msg_type, msg_flags
        request.encode()
        self.asked.append(request)
        return ()

    def close(self) -> None:
        pass


def sent(*changes: PeerChange) -> list:
    """The messages as another program would read them."""
    from pyroute2.netlink.generic.wireguard import wgmsg

    kernel = WireGuardNetlink()
    kernel._socket = Recorder()
    kernel.set_peers("edgek-wg", changes)
    found = [wgmsg(request.data) for request in kernel._socket.asked]
    for one in found:
        one.decode()
    return found


def test_a_peer_is_said_whole_in_one_message_with_others():
    (one,) = sent(
        PeerChange(KEYS[1], frozenset({"10.42.2.0/24"}), ("192.0.2.2", 51871)),
        PeerChange(KEYS[2], frozenset({"10.42.3.0/24", "fd65:6467:6b::a2a:300/120"})),
    )
    assert one["cmd"] == SET_DEVICE
    assert one.get_attr("WGDEVICE_A_IFNAME") == "edgek-wg"
    assert dict(read_device([one]).peers) == {
        KEYS[1]: Held(("192.0.2.2", 51871), frozenset({"10.42.2.0/24"})),
        KEYS[2]: Held(None, frozenset({"10.42.3.0/24", "fd65:6467:6b::a2a:300/120"})),
    }
    first = one.get_attr("WGDEVICE_A_PEERS")[0]
    assert first.get_attr("WGPEER_A_FLAGS") == 2, "its addresses are replaced, not added"
    assert first.get_attr("WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL") == 0, "idle is silent"


def test_removal_says_the_key_alone():
    (one,) = sent(PeerChange(KEYS[1], None))
    (peer,) = one.get_attr("WGDEVICE_A_PEERS")
    assert peer.get_attr("WGPEER_A_FLAGS") == 1
    assert peer.get_attr("WGPEER_A_ALLOWEDIPS") is None


def test_many_peers_go_in_as_few_messages_as_fit():
    many = [
        PeerChange(base64.b64encode(n.to_bytes(32)).decode(), frozenset(blocks(n)))
        for n in range(2 * PEERS_PER_MESSAGE_MAX + 1)
    ]
    found = sent(*many)
    assert len(found) == 3
    assert set(read_device(found).peers) == {c.key for c in many}
    assert max(len(m.data) for m in found) < 1 << 16


def blocks(n: int) -> tuple[str, str]:
    return f"10.{n >> 8}.{n & 255}.0/24", f"fd65:6467:6b::a{n >> 8:02x}:{n & 255:x}00/120"


def test_a_peer_that_a_dump_splits_is_one():
    parts = sent(PeerChange(KEYS[1], frozenset({"10.42.2.0/24"}), ("192.0.2.2", 5)))
    parts += sent(PeerChange(KEYS[1], frozenset({"10.42.9.0/24"})))
    held = read_device(parts).peers[KEYS[1]]
    assert held == Held(("192.0.2.2", 5), frozenset({"10.42.2.0/24", "10.42.9.0/24"}))


def test_a_device_without_key_and_peers_is_read():
    from pyroute2.netlink.generic.wireguard import wgmsg

    asked = message("edgek-wg", GET_DEVICE)
    asked.encode()
    answer = wgmsg(asked.data)
    answer.decode()
    read = read_device([answer])
    assert (read.public, read.port, dict(read.peers)) == ("", 0, {})
