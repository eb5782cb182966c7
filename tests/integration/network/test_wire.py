"""The encrypted link's device, peers and routes: over a WireGuard in memory, whose manners the
contract holds to the kernel's (`tests/machine/test_wireguard.py`), and real routes and rules."""

from __future__ import annotations

import socket
import time
from pathlib import Path

import pytest
from attrs import evolve

from edgek.errors import NetworkUnavailable
from edgek.network.links.host import Links
from edgek.network.links.peers import PeerLinks
from edgek.network.links.wireguard import WG_DEVICE, WireGuardLink
from edgek.network.links.wireguard_netlink import WireGuardNetlink
from edgek.network.route_plan import EncryptionNeed, Neighbour, Offer, mac, plan
from tests.support.network import wirecontract
from tests.support.network.nethosts import introduce, lan, meet, member, restart, routed, upgrade
from tests.support.network.netns import Echo, Namespace, ask, sh, skip_unless_possible
from tests.support.network.wirecontract import CONTRACT, MINE, PORT, A, B, link_of
from tests.support.network.wirefake import FakeWire

pytestmark = pytest.mark.netns


@pytest.fixture
def links():
    skip_unless_possible()
    with Namespace("wire") as space, space.entered():
        made = Links()
        yield made
        made.close()


@pytest.fixture
def hosts():
    skip_unless_possible()
    with lan("n1", "n2", "n3") as made:
        yield made


def begin(hosts, mode: str, folder: Path, **more) -> None:
    """Each host gets a state directory of its own, and that mode."""
    for name, host in hosts.items():
        (folder / name).mkdir(exist_ok=True)
        state = str(folder / name)
        host.start(network_encryption=mode, state_dir=state, fake_wire=True, **more)


def route(host, block: str) -> str:
    return host.space.sh(f"ip route show {block}")


# --- the device --------------------------------------------------------------------------------


@pytest.mark.parametrize("part", CONTRACT, ids=lambda part: part.__name__)
def test_the_fake_keeps_the_contract(links, part):
    part(links, FakeWire())


def test_a_kernel_without_wireguard_is_named_and_one_with_it_works(links):
    """Whichever this machine has."""
    kernel, refusal = WireGuardNetlink(), None
    try:
        wirecontract.stands_with_key_port_and_address(links, kernel)
    except NetworkUnavailable as e:
        refusal = e
    kernel.close()
    if refusal is None:
        assert links.link(WG_DEVICE) is not None
        return
    assert "this kernel has no WireGuard" in refusal.message
    assert "CONFIG_WIREGUARD" in refusal.hint
    assert links.link(WG_DEVICE) is None


def test_nothing_is_sent_to_the_kernel_when_nothing_differs(links):
    kernel = FakeWire()
    link = link_of(links, kernel)
    link.put({A, B})
    before = len(kernel.changes)
    link.put({B, A})
    link.sweep({A, B})
    assert len(kernel.changes) == before == 2


def test_a_peer_that_roamed_is_followed_until_membership_says_something_new(links):
    kernel = FakeWire()
    link = link_of(links, kernel)
    link.put({A})
    kernel.roams(WG_DEVICE, A.key, ("203.0.113.9", 7))
    link.put({A})
    assert kernel.read(WG_DEVICE).peers[A.key].endpoint == ("203.0.113.9", 7)
    moved = wirecontract.WireGuardPeer(A.key, A.block, "192.0.2.200", A.port)
    link.put({moved})
    assert kernel.read(WG_DEVICE).peers[A.key].endpoint == ("192.0.2.200", A.port)


def test_a_device_of_another_kind_makes_way(links):
    how = {"ifname": WG_DEVICE, "kind": "vxlan", "vxlan_id": 5, "vxlan_port": 4799}
    links.do("create", WG_DEVICE, "link", "add", **how)
    wirecontract.stands_with_key_port_and_address(links, FakeWire())


def test_pods_get_the_smaller_mtu_as_soon_as_the_link_stands_and_teardown_takes_it(links):
    assert PeerLinks(links).pod_mtu() == 1500
    link_of(links, FakeWire()).put(())
    assert PeerLinks(links).pod_mtu() == 1440
    assert PeerLinks(links).remove()
    assert links.link(WG_DEVICE) is None
    assert not PeerLinks(links).remove()


def test_a_path_too_narrow_for_ipv6_does_not_end_the_link(links):
    links.do("create", "up0", "link", "add", ifname="up0", kind="bridge")
    index = links.link("up0")["index"]
    links.do("raise", "up0", "link", "set", index=index, mtu=1280, state="up")
    links.do("address", "up0", "addr", "add", index=index, address="192.0.2.1", prefixlen=24)
    link = WireGuardLink(links, MINE, PORT, FakeWire(), "fd65:6467:6b::/96")
    for _ in range(2):  # it stands, and is looked at again
        link.bring_up("10.42.1.0")
        link.put({evolve(A, address="192.0.2.2")})
    assert links.link(WG_DEVICE).get_attr("IFLA_MTU") == 1280


def test_the_private_key_is_in_no_words(links):
    kernel = FakeWire()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("", PORT))
        link = WireGuardLink(links, MINE, PORT, kernel)
        with pytest.raises(NetworkUnavailable) as caught:
            link.bring_up("10.42.1.0")
    assert MINE.private not in str(caught.value) + repr(MINE) + repr(kernel.read(WG_DEVICE))


# --- hosts -------------------------------------------------------------------------------------


def test_peers_that_encrypt_are_routed_through_the_link(hosts, tmp_path):
    begin(hosts, "wireguard", tmp_path)
    meet(hosts)
    n1 = hosts["n1"]
    answer = n1.tell()
    assert answer["health"]["encrypted"] == 2
    assert answer["health"]["plain"] == answer["health"]["peers"] == []
    assert "dev edgek-wg proto 108 scope link src 10.42.1.1" in route(n1, "10.42.2.0/24")
    assert "mtu 1440" in n1.space.sh("ip link show edgek-wg")
    assert (tmp_path / "n1" / "wireguard.key").stat().st_mode & 0o777 == 0o600


def test_who_does_not_offer_it_is_reached_in_the_clear_and_named(hosts, tmp_path):
    n3 = hosts.pop("n3")
    begin(hosts, "wireguard", tmp_path)
    hosts["n3"] = n3
    n3.start()
    meet(hosts)
    answer = hosts["n1"].tell()
    assert answer["health"]["encrypted"] == 1
    assert answer["health"]["plain"] == [
        "n3 does not use WireGuard: its pods are reached without encryption"
    ]
    assert answer["said"] == {
        "ok": True,
        "reason": "NotEncrypted",
        "message": "n3 does not use WireGuard: its pods are reached without encryption",
        "facts": {"encryption": "wireguard", "wireguardPort": "51871"},
    }
    assert "via 192.0.2.3 dev up0" in route(hosts["n1"], "10.42.3.0/24")
    # it begins to, and ends to: changed live
    n3.stop()
    begin({"n3": n3}, "wireguard", tmp_path)
    meet(hosts)
    assert "dev edgek-wg" in route(hosts["n1"], "10.42.3.0/24")
    n3.stop()
    n3.start()
    meet(hosts)
    assert "via 192.0.2.3 dev up0" in route(hosts["n1"], "10.42.3.0/24")
    assert "edgek-wg" not in n3.space.sh("ip link")


def test_required_means_never_in_the_clear(hosts, tmp_path):
    n3 = hosts.pop("n3")
    begin(hosts, "require", tmp_path)
    hosts["n3"] = n3
    n3.start()
    meet(hosts)
    n1 = hosts["n1"]
    answer = n1.tell()
    words = "n3 does not use WireGuard: its pods are unreachable: network_encryption is require"
    assert answer["health"]["peers"] == [words]
    assert answer["said"]["reason"] == "PeersNotReached"
    assert "unreachable" in route(n1, "10.42.3.0/24")
    assert "edgek-vx" not in n1.space.sh("ip link")
    a, a_ip = n1.pod(5)
    c, c_ip = n3.pod(5)
    assert ask(a, "tcp", c_ip, 8080)[0] == "No route to host"
    with a.socket(socket.SOCK_DGRAM) as ear, n1.space.socket(socket.SOCK_DGRAM) as own:
        ear.bind((a_ip, 9000))
        ear.settimeout(10)
        with c.socket(socket.SOCK_DGRAM) as out:
            out.sendto(b"in the clear", (a_ip, 9000))
        own.sendto(b"of the host itself", (a_ip, 9000))
        assert ear.recv(100) == b"of the host itself"
    assert "drop" in n1.space.sh("nft list chain inet edgek filter-forward")


def test_plain_routes_that_stand_are_closed_when_it_becomes_required(hosts, tmp_path):
    introduce(hosts)
    n1 = hosts["n1"]
    assert "via 192.0.2.2 dev up0" in route(n1, "10.42.2.0/24")
    n1.stop()
    begin({"n1": n1}, "require", tmp_path)
    meet(hosts)
    assert "unreachable" in route(n1, "10.42.2.0/24")
    n1.stop()
    n1.start()
    meet(hosts)
    assert "via 192.0.2.2 dev up0" in route(n1, "10.42.2.0/24")
    assert "edgek-wg" not in n1.space.sh("ip link")


@pytest.mark.parametrize("mode", ["wireguard", "require"])
def test_a_host_that_cannot_says_so_once(hosts, tmp_path, mode):
    """Its port is taken, which is as good as a kernel without WireGuard."""
    n1 = hosts["n1"]
    with n1.space.socket(socket.SOCK_DGRAM) as other:
        other.bind(("", PORT))
        begin(hosts, mode, tmp_path)
        meet(hosts)
        answer = n1.tell()
    required = mode == "require"
    (words,) = answer["health"]["peers" if required else "plain"]
    so = "unreachable" if required else "reached without encryption"
    assert words.startswith(f"pods of other hosts are {so}: listen on UDP port {PORT}")
    assert answer["said"]["reason"] == ("PeersNotReached" if required else "NotEncrypted")
    assert "wireguard" not in n1.member
    plain = "unreachable" if required else "via 192.0.2.2 dev up0"
    assert plain in route(n1, "10.42.2.0/24")
    # the others take it for one that offers none
    assert hosts["n2"].tell()["health"]["encrypted"] == 1


def test_an_offer_under_another_name_is_not_believed(hosts, tmp_path):
    begin(hosts, "require", tmp_path)
    meet(hosts)
    n1, n2, n3 = hosts.values()
    forged = member(n2)
    forged[0]["spec"]["wireguard"] = n3.member["wireguard"]
    assert n1.tell(put=forged)["health"]["encrypted"] == 1
    assert "unreachable" in route(n1, "10.42.2.0/24")
    assert n1.tell(put=member(n2))["health"]["encrypted"] == 2


def test_routes_of_removed_members_are_swept_and_the_link_stays_for_the_next(hosts, tmp_path):
    begin(hosts, "require", tmp_path)
    meet(hosts)
    n1 = hosts["n1"]
    n1.tell(remove=["Member", "", "n2"])
    assert route(n1, "10.42.2.0/24") == ""
    assert "dev edgek-wg" in route(n1, "10.42.3.0/24")
    n1.tell(remove=["Member", "", "n3"])
    assert "10.42.0.0/16" not in n1.space.sh("ip route")
    assert "edgek-wg" in n1.space.sh("ip link")
    meet(hosts)
    assert n1.tell()["health"]["encrypted"] == 2


def test_a_link_that_somebody_deletes_is_made_again_with_its_peers(hosts, tmp_path):
    begin(hosts, "wireguard", tmp_path)
    meet(hosts)
    n1 = hosts["n1"]
    n1.space.sh("ip link del edgek-wg")

    def whole() -> bool:
        if "dev edgek-wg" not in route(n1, "10.42.2.0/24"):
            return False
        health = n1.tell(settle=True)["health"]
        return (health["encrypted"], health["plain"], health["error"]) == (2, [], "")

    deadline = time.monotonic() + 60
    while not whole():
        assert time.monotonic() < deadline, n1.tell()["health"]


def test_hosts_beyond_a_router_need_no_tunnel(tmp_path):
    skip_unless_possible()
    with routed("n1", "n2") as hosts:
        begin(hosts, "wireguard", tmp_path)
        meet(hosts)
        assert "dev edgek-wg" in route(hosts["n1"], "10.42.2.0/24")
        assert hosts["n1"].tell()["health"]["plain"] == []


# --- the default -------------------------------------------------------------------------------


@pytest.fixture
def far():
    skip_unless_possible()
    with routed("n1", "n2", public=True) as made:
        yield made


def test_hosts_on_private_networks_get_no_device_and_no_key(tmp_path):
    skip_unless_possible()
    with routed("n1", "n2") as hosts:
        begin(hosts, "auto", tmp_path)
        meet(hosts)
        assert "dev edgek-vx" in route(hosts["n1"], "10.42.2.0/24")
        assert WG_DEVICE not in hosts["n1"].space.sh("ip link")
        assert not list(tmp_path.glob("*/wireguard.key"))


def test_a_public_network_gets_wireguard_until_the_peer_leaves(far, tmp_path):
    n1 = far["n1"]
    begin(far, "auto", tmp_path)
    meet(far)
    assert "dev edgek-wg" in route(n1, "10.42.2.0/24")
    assert "edgek-vx" not in n1.space.sh("ip link")
    n1.tell(remove=["Member", "", "n2"])
    assert WG_DEVICE not in n1.space.sh("ip link")
    assert "wireguard" not in n1.member


@pytest.mark.parametrize(("mode", "way"), [("off", "unreachable"), ("auto", "dev edgek-wg")])
def test_no_clear_packet_is_sent_to_or_taken_from_a_public_peer(tmp_path, mode, way):
    """n2 has a public address. n3 is a neighbour, for whom n1 keeps its end of the tunnel."""
    skip_unless_possible()
    with lan("n1", "n2", "n3") as hosts:
        n1, n2, n3 = hosts.values()
        n2.address = "198.51.2.1"
        n2.space.sh(f"ip addr add {n2.address}/32 dev up0")
        n1.space.sh(f"ip route add {n2.address} via 192.0.2.2")
        begin({"n1": n1}, "auto", tmp_path)
        begin({"n2": n2}, mode, tmp_path, node_ip=n2.address)
        n3.start(network_encryption="off")
        meet(hosts)
        (a, a_ip), (b, _), (c, _) = (host.pod(5) for host in hosts.values())
        assert way in route(n1, n2.block)
        assert n1.facts.get("cutOffPeers") == ("n2" if mode == "off" else None)

        n2.stop()
        n2.space.sh(f"bridge fdb replace {mac(n1.block)} dev edgek-vx dst {n1.address}")
        n2.space.sh(f"ip neigh replace 10.42.1.0 lladdr {mac(n1.block)} dev edgek-vx")
        with a.socket(socket.SOCK_DGRAM) as ear:
            ear.bind((a_ip, 9000))
            ear.settimeout(5)
            for hop in ("10.42.1.0 dev edgek-vx onlink", n1.address) * 2:
                n2.space.sh(f"ip route replace {n1.block} via {hop}")
                for pod, words in ((b, b"from n2"), (c, b"from n3")):
                    with pod.socket(socket.SOCK_DGRAM) as out:
                        out.sendto(words, (a_ip, 9000))
                assert ear.recv(100) == b"from n3"


def test_the_tunnel_leads_to_a_peer_until_its_route_is_encrypted(links, monkeypatch):
    peers, do, ways = PeerLinks(links, link_of(links, FakeWire())), links.do, []

    def apply(need: EncryptionNeed) -> None:
        peer = Neighbour("n2", A.block, A.address, True, Offer(A.key, A.port), need=need)
        own = {"own_block": "10.42.1.0/24", "own_address": "192.0.2.1", "own_key": MINE.public}
        wanted = plan([peer], interfaces=(), pod_cidr="10.42.0.0/16", **own)
        assert peers.apply(wanted, source="10.42.1.0") == ()

    def way() -> tuple[bool, bool, bool]:
        """Whether the route uses the tunnel, and whether each of the two entries stands."""
        return (
            "edgek-vx" in sh(f"ip route show {A.block}"),
            mac(A.block) in sh("ip neigh show dev edgek-vx"),
            mac(A.block) in sh("bridge fdb show dev edgek-vx"),
        )

    def do_and_look(*args, **more) -> None:
        do(*args, **more)
        ways.append(way())

    apply(EncryptionNeed.AFTER_HANDSHAKE)
    assert way() == (True, True, True)
    monkeypatch.setattr(links, "do", do_and_look)
    apply(EncryptionNeed.SWITCHING)
    assert [each for each in ways if each[0] and not all(each)] == []
    assert ways[-1] == (False, False, False)
    assert f"dev {WG_DEVICE}" in sh(f"ip route show {A.block}")


def test_an_upgraded_pair_keeps_its_tunnel_through_restarts_without_a_handshake(far, tmp_path):
    begin(far, "off", tmp_path)
    meet(far)
    (a, a_ip), (b, b_ip) = (host.pod(5) for host in far.values())
    with Echo(b, b_ip, 8080, "b"):
        for start in (upgrade, restart):
            for name, host in far.items():
                start(host, far, state_dir=str(tmp_path / name), fake_wire=True)
                meet(far)
                assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
                assert host.facts["clearPeers"] == ("n2" if name == "n1" else "n1")
