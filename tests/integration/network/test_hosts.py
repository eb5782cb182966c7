"""Several hosts: real packets between their pods, on one segment and across a router."""

from __future__ import annotations

import re
import socket
import struct
import time

import pytest

from edgek.api.machinery.dualstack import pair
from edgek.config import Config
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network.addresses.external import announced
from edgek.network.links.announce import LIFETIME_S_MIN, device_of
from edgek.network.links.peers import VNI
from edgek.network.route_plan import mac
from tests.integration.network.dataplane import REFUSED, document
from tests.integration.network.dataplane import ip as block
from tests.support.network.nethosts import (
    NODE_PORT,
    VIP,
    fits,
    introduce,
    lan,
    meet,
    member,
    routed,
    web,
)
from tests.support.network.netns import Echo, ask, skip_unless_possible

pytestmark = pytest.mark.netns
PREFIX = Config(node_name="n").ipv6_prefix


@pytest.fixture(autouse=True)
def _possible():
    skip_unless_possible()


@pytest.fixture
def one_lan():
    with lan("n1", "n2", "n3") as hosts:
        introduce(hosts)
        yield hosts


@pytest.fixture
def apart():
    with routed("n1", "n2") as hosts:
        introduce(hosts)
        yield hosts


@pytest.fixture
def echo():
    made: list[Echo] = []

    def serve(*args) -> Echo:
        made.append(Echo(*args))
        return made[-1]

    yield serve
    for e in made:
        e.close()


def test_pods_of_hosts_on_one_segment_reach_each_other_by_their_own_addresses(one_lan, echo):
    a, a_ip = one_lan["n1"].pod(5)
    b, b_ip = one_lan["n2"].pod(5)
    echo(b, b_ip, 8080, "b")
    assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
    assert ask(a, "udp", b_ip, 8080) == ("b", a_ip)
    assert ask(one_lan["n1"].space, "tcp", b_ip, 8080) == ("b", "10.42.1.1")
    assert "via 192.0.2.2 dev up0" in one_lan["n1"].space.sh("ip route show 10.42.2.0/24")
    assert fits(a, b_ip, 1500, whole=True)


def test_a_service_answers_on_every_host_for_an_endpoint_anywhere(one_lan, echo):
    a, a_ip = one_lan["n1"].pod(5)
    b, b_ip = one_lan["n2"].pod(5)
    echo(b, b_ip, 8080, "b")
    for host in one_lan.values():
        host.tell(put=web((b_ip, "n2")))
    assert ask(a, "tcp", VIP, 80) == ("b", a_ip)
    assert ask(one_lan["n1"].space, "tcp", VIP, 80) == ("b", "10.42.1.1")
    assert ask(b, "tcp", VIP, 80)[0] == "b"
    # a stranger asks a host without endpoints; through n2 itself its address is kept
    name, _ = ask(one_lan["n3"].space, "tcp", "192.0.2.1", NODE_PORT)
    assert name == "b"
    assert ask(one_lan["n3"].space, "tcp", "192.0.2.2", NODE_PORT) == ("b", "192.0.2.3")


def test_endpoints_of_a_host_that_is_away_are_left_out_at_once(one_lan, echo):
    a, _ = one_lan["n1"].pod(5)
    answers = {}
    for name in ("n2", "n3"):
        pod, ip = one_lan[name].pod(5)
        echo(pod, ip, 8080, name)
        answers[name] = ip
    n1 = one_lan["n1"]
    n1.tell(put=web((answers["n2"], "n2"), (answers["n3"], "n3")))
    assert {ask(a, "tcp", VIP, 80)[0] for _ in range(40)} == {"n2", "n3"}
    n1.tell(live={"n1": "192.0.2.1", "n3": "192.0.2.3"})
    assert {ask(a, "tcp", VIP, 80)[0] for _ in range(40)} == {"n3"}
    assert ask(a, "tcp", answers["n2"], 8080)[0] == "No route to host"
    everybody = {"n1": "192.0.2.1", "n2": "192.0.2.2", "n3": "192.0.2.3"}
    n1.tell(live=everybody, alone=True)  # nobody answers, though nobody need be dead
    assert {ask(a, "tcp", VIP, 80)[0] for _ in range(10)} == {"refused"}
    assert ask(a, "tcp", answers["n2"], 8080)[0] == "n2"
    n1.tell(live=everybody)
    assert {ask(a, "tcp", VIP, 80)[0] for _ in range(40)} == {"n2", "n3"}


def test_routes_of_a_removed_member_are_swept_and_those_of_others_are_not(one_lan):
    n1 = one_lan["n1"]
    n1.space.sh("ip route add 10.99.0.0/16 via 192.0.2.2")
    n1.space.sh("ip route add 10.42.77.0/24 via 192.0.2.2 proto static")
    assert "10.42.2.0/24" in n1.space.sh("ip route")
    n1.tell(remove=["Member", "", "n2"])
    routes = n1.space.sh("ip route")
    assert "10.42.2.0/24" not in routes
    assert "10.42.3.0/24 via 192.0.2.3" in routes
    assert "10.99.0.0/16" in routes
    assert "10.42.77.0/24 via 192.0.2.2" in routes
    n1.tell(remove=["Member", "", "n3"])  # alone: as if there had never been anybody
    routes = n1.space.sh("ip route")
    assert "unreachable 10.42.0.0/16" not in routes
    assert "edgek-vx" not in n1.space.sh("ip link")


def test_a_route_of_somebody_else_for_a_peers_block_is_left_and_named(one_lan):
    n1 = one_lan["n1"]
    n1.space.sh("ip route replace 10.42.2.0/24 via 192.0.2.3 proto static")
    health = n1.tell(live={"n1": "192.0.2.1", "n2": "192.0.2.2"})["health"]
    assert "10.42.2.0/24 via 192.0.2.3 dev up0 proto static" in n1.space.sh("ip route")
    assert health["peers"] == ["10.42.2.0/24 already has a route from another program"]


def test_an_uplink_that_goes_and_comes_gets_its_routes_again(one_lan):
    n1 = one_lan["n1"]
    n1.space.sh("ip link set up0 down")
    n1.tell()
    n1.space.sh("ip link set up0 up")
    n1.tell(settle=True)
    assert "10.42.2.0/24 via 192.0.2.2 dev up0" in n1.space.sh("ip route")


def test_hosts_beyond_a_router_are_reached_through_a_tunnel(apart, echo):
    a, a_ip = apart["n1"].pod(5)
    b, b_ip = apart["n2"].pod(5)
    echo(b, b_ip, 8080, "b")
    assert "dev edgek-vx" in apart["n1"].space.sh("ip route show 10.42.2.0/24")
    assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
    assert ask(apart["n1"].space, "tcp", b_ip, 8080) == ("b", "10.42.1.1")
    for host in apart.values():
        host.tell(put=web((b_ip, "n2")))
    assert ask(a, "tcp", VIP, 80) == ("b", a_ip)
    assert ask(apart["n2"].space, "tcp", "198.18.1.1", NODE_PORT)[0] == "b"


def test_pods_behind_a_tunnel_have_the_mtu_that_fits(apart, echo):
    a, _ = apart["n1"].pod(5)
    b, b_ip = apart["n2"].pod(5)
    echo(b, b_ip, 8080, "b")
    assert "mtu 1450" in a.sh("ip link show eth0")
    assert fits(a, b_ip, 1450, whole=True)
    assert not fits(a, b_ip, 1451, whole=True)
    assert fits(a, b_ip, 3000)


def test_a_strangers_frames_do_not_enter_the_tunnel(apart):
    n1, n2 = apart["n1"], apart["n2"]
    a, a_ip = n1.pod(5)
    with a.socket(socket.SOCK_DGRAM) as heard:
        heard.settimeout(5)
        heard.bind((a_ip, 9000))

        def send(where, source: str, words: bytes) -> None:
            with where.socket(socket.SOCK_DGRAM) as out:
                out.bind((source, 0))
                out.sendto(frame(n1.block, a_ip, words), (n1.address, 4789))

        send(n2.space, n2.address, b"from a member")
        assert heard.recv(100) == b"from a member"
        n2.space.sh("ip addr add 198.18.2.66/24 dev up0")
        send(n2.space, "198.18.2.66", b"from a stranger")
        send(n2.space, n2.address, b"from a member again")
        assert heard.recv(100) == b"from a member again"


def frame(block: str, address: str, words: bytes) -> bytes:
    """VXLAN, Ethernet, IPv4 and UDP around `words`, from 10.42.2.9 to port 9000 of a pod."""
    udp = struct.pack(">HHHH", 9000, 9000, 8 + len(words), 0) + words
    length = 20 + len(udp)
    ends = socket.inet_aton("10.42.2.9") + socket.inet_aton(address)
    head = struct.pack(">BBHHHBBH", 0x45, 0, length, 0, 0, 64, socket.IPPROTO_UDP, 0)
    total = sum(struct.unpack(">10H", head + ends))
    total = (total & 0xFFFF) + (total >> 16)
    check = struct.pack(">H", ~(total + (total >> 16)) & 0xFFFF)
    to = bytes.fromhex(mac(block).replace(":", ""))
    ethernet = to + bytes.fromhex(mac("10.42.2.0/24").replace(":", "")) + b"\x08\0"
    return struct.pack(">II", 0x08 << 24, VNI << 8) + ethernet + head[:10] + check + ends + udp


def test_a_host_that_moves_is_followed_from_direct_to_tunnel_and_back(one_lan, echo):
    n1, n2 = one_lan["n1"], one_lan["n2"]
    a, a_ip = n1.pod(5)
    b, b_ip = n2.pod(5)
    echo(b, b_ip, 8080, "b")
    assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
    # n2 moves behind n3, which routes
    n3 = one_lan["n3"].space
    n3.sh("sysctl -qw net.ipv4.ip_forward=1")
    n3.sh("ip addr add 203.0.113.1/24 dev up0")
    n2.space.sh("ip addr del 192.0.2.2/24 dev up0")
    n2.space.sh("ip addr add 203.0.113.2/24 dev up0")
    n2.space.sh("ip route add default via 203.0.113.1")
    n1.space.sh("ip route add default via 192.0.2.3")
    n2.address = "203.0.113.2"
    live = {h.name: h.address for h in one_lan.values()}
    for host in one_lan.values():
        host.tell(live=live, put=member(n2))
    assert "dev edgek-vx" in n1.space.sh("ip route show 10.42.2.0/24")
    assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
    assert fits(a, b_ip, 3000)
    # an old pod has the old MTU and learns the new one
    assert not fits(a, b_ip, 1500, whole=True)
    n2.space.sh("ip addr del 203.0.113.2/24 dev up0")
    n2.space.sh("ip addr add 192.0.2.2/24 dev up0")
    n2.address = "192.0.2.2"
    live = {h.name: h.address for h in one_lan.values()}
    for host in one_lan.values():
        said = host.tell(live=live, put=member(n2))
    assert said["health"]["error"] == ""
    assert "via 192.0.2.2 dev up0" in n1.space.sh("ip route show 10.42.2.0/24")
    assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
    assert "dev edgek-vx" not in n1.space.sh("ip route")
    assert "203.0.113.2" not in n1.space.sh("bridge fdb show dev edgek-vx")


def test_a_node_that_claims_what_its_member_does_not_own_gets_no_route(one_lan):
    n1, n2 = one_lan["n1"], one_lan["n2"]
    lie = member(n2)[1]
    lie["spec"]["podCIDR"] = "10.42.0.0/16"
    n1.tell(put=[lie])
    assert "via 192.0.2.2" not in n1.space.sh("ip route show proto 0x6c")
    assert "10.42.3.0/24 via 192.0.2.3" in n1.space.sh("ip route")


# --- external addresses -------------------------------------------------------------------------

POOL = ["192.0.2.200-192.0.2.209", "2001:db8::200/124"]
EXTERNALS = {"IPv4": "192.0.2.200", "IPv6": "2001:db8::200"}


def balanced(address: str, *endpoints: tuple[str, str]) -> list[dict]:
    service, slice_ = web(*endpoints)
    service["spec"]["type"] = "LoadBalancer"
    service["status"] = {"loadBalancer": {"ingress": [{"ip": address}]}}
    return [service, slice_]


@pytest.fixture(params=EXTERNALS)
def external(request) -> str:
    if request.param == "IPv6" and (missing := ipv6_missing()):
        pytest.skip(f"this machine has no IPv6: {missing}")
    return EXTERNALS[request.param]


@pytest.fixture
def balancers():
    """Three hosts with a pool, and a stranger (192.0.2.99) on their segment."""
    with lan("n1", "n2", "n3", "stranger") as hosts:
        for n, host in enumerate(hosts.values(), 1):
            host.ipv6 = f"2001:db8::{n}"
            host.space.sh(f"ip addr add {host.ipv6}/64 dev up0 nodad", check=False)
        stranger = hosts.pop("stranger").space
        introduce(hosts, lb_pool=POOL)
        yield hosts, stranger


def carriers(hosts, address: str) -> list[str]:
    return [n for n, h in hosts.items() if f" {address}/" in h.space.sh("ip addr")]


def test_an_external_address_is_carried_by_one_host_and_moves_when_it_dies(
    balancers, echo, external
):
    hosts, stranger = balancers
    pods = {}
    for name in ("n1", "n2", "n3"):
        pod, ip = hosts[name].pod(5)
        for address in pair(PREFIX, ip):
            echo(pod, address, 8080, name)
        pods[name] = ip
    docs = balanced(external, *((ip, name) for name, ip in pods.items()))
    for host in hosts.values():
        host.tell(put=docs)
    (first,) = carriers(hosts, external)
    assert ask(stranger, "tcp", external, 80)[0] in pods
    # every host of the cluster reaches it, also the one whose own address it is
    for host in hosts.values():
        assert ask(host.space, "tcp", external, 80)[0] in pods
    # what no Service has there is refused, though the host itself listens
    own = hosts[first].ipv6 if ":" in external else hosts[first].address
    echo(hosts[first].space, "::" if ":" in external else "0.0.0.0", 2222, "the host's own")
    assert ask(stranger, "tcp", external, 2222) == ("refused", "")
    assert ask(stranger, "tcp", external, NODE_PORT) == ("refused", "")
    assert ask(stranger, "tcp", own, 2222)[0] == "the"
    # it dies: link cut, and the others believe it dead
    meet(hosts)
    hosts[first].space.sh("ip link set up0 down")
    rest = {n: h for n, h in hosts.items() if n != first}
    meet(rest)
    (second,) = carriers(rest, external)
    assert ask(stranger, "tcp", external, 80)[0] in rest
    # it comes back, and gives way to the host that serves the address
    hosts[first].tell(live={first: hosts[first].address})
    hosts[first].space.sh("ip link set up0 up")
    while "LOWER_UP" not in hosts[first].space.sh(f"ip link show {device_of(external)}"):
        time.sleep(0.01)
    meet(hosts)
    assert carriers(hosts, external) == [second]
    # That host dies before the first has its IPv6 address again, which a router gives out later.
    hosts[second].space.sh("ip link set up0 down")
    rest = {n: h for n, h in hosts.items() if n != second}
    meet(rest)
    hosts[first].space.sh(f"ip addr replace {hosts[first].ipv6}/64 dev up0 nodad", check=False)
    meet(rest)
    assert carriers(rest, external) == [first]
    assert ask(stranger, "tcp", external, 80)[0] in rest


def test_a_policy_judges_the_real_client_through_every_host(balancers, echo, external):
    hosts, stranger = balancers
    lan_, bits = ("2001:db8::", 128) if ":" in external else ("192.0.2.", 32)
    pod, address = hosts["n2"].pod(5)
    for each in pair(PREFIX, address):
        echo(pod, each, 8080, "b")
    service, slice_ = balanced(external, (address, "n2"))
    service["spec"] |= {"externalIPs": [f"{lan_}3"], "ipFamilies": ["IPv4", "IPv6"]}
    meta = {"name": "n2-5", "namespace": "d"}
    spec = {"nodeName": "n2", "containers": []}
    docs = [
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": meta,
            "spec": spec,
            "status": {"podIP": address},
        }
    ]
    ways = [(external, 80), (f"{lan_}3", 80), *((f"{lan_}{n}", NODE_PORT) for n in (1, 2, 3))]

    def admit(*cidrs):
        members = [member(host)[0] for host in hosts.values()]
        policy = document(ingress=[{"from": [block(cidr) for cidr in cidrs]}])
        for host in hosts.values():
            host.tell(put=[*docs, service, slice_, *members, policy])

    admit(f"{lan_}4/{bits}")
    assert [ask(stranger, "tcp", *way)[0] for way in ways] == ["b"] * len(ways)
    assert ask(stranger, "tcp", *ways[2])[1] in pair(PREFIX, "10.42.1.255")
    assert ask(hosts["n1"].space, "tcp", *ways[2]) == REFUSED
    assert "@relayed" in hosts["n1"].space.sh("nft list ruleset")
    of_hosts = (*(f"{lan_}{n}/{bits}" for n in (1, 2, 3)), "10.42.0.0/16", PREFIX)
    admit(*of_hosts)
    assert [ask(stranger, "tcp", *way) for way in ways] == [REFUSED] * len(ways)
    assert ask(hosts["n1"].space, "tcp", *ways[2])[0] == "b"


def test_a_serving_host_keeps_its_address_through_a_return_and_a_restart(balancers, echo):
    hosts, stranger = balancers
    external = EXTERNALS["IPv4"]

    def exchange(live):
        for _ in range(2):
            nodes = [doc for host in hosts.values() for doc in member(host)]
            for name in live:
                hosts[name].tell(put=docs + nodes, live={n: hosts[n].address for n in live})

    def is_served_by(name):
        return carriers(hosts, external) == [name] and ask(stranger, "tcp", external, 80)[0] == "a"

    (first,) = (n for n in hosts if announced([external], n, frozenset(hosts)))
    rest = frozenset(hosts) - {first}
    (second,) = (n for n in rest if announced([external], n, rest))
    (third,) = rest - {second}
    pod, ip = hosts[third].pod(5)
    echo(pod, ip, 8080, "a")
    docs = balanced(external, (ip, third))
    exchange(hosts)
    assert is_served_by(first)
    stale = [doc for host in hosts.values() for doc in member(host)]
    hosts[first].stop()
    hosts[first].space.sh(f"ip link del {device_of(external)}")  # It has lost power.
    exchange(rest)
    assert is_served_by(second)

    everybody = {"live": {n: h.address for n, h in hosts.items()}}
    hosts[first].start(lb_pool=POOL, behind=True)
    hosts[first].tell(put=docs + stale, **everybody)
    for name in rest:
        hosts[name].tell(**everybody)
    assert is_served_by(second), "while each has a stale status of the other"
    exchange(hosts)
    hosts[first].tell(caught_up=True)
    assert is_served_by(second)

    link = f"ip -o link show {device_of(external)}"
    before, stored = hosts[second].space.sh(link), member(hosts[second])
    hosts[second].stop()
    hosts[second].start(lb_pool=POOL, behind=True)
    hosts[second].tell(put=stored)
    exchange(hosts)
    hosts[second].tell(caught_up=True)
    assert is_served_by(second)
    assert hosts[second].space.sh(link) == before


def test_of_two_that_could_not_hear_each_other_one_keeps_it_and_tells_everybody(
    balancers, external
):
    hosts, stranger = balancers
    for name, host in hosts.items():
        host.tell(put=balanced(external), live={name: host.address})
    assert carriers(hosts, external) == ["n1", "n2", "n3"]
    device = device_of(external)
    shown = {n: h.space.sh(f"ip -o link show {device}") for n, h in hosts.items()}
    macs = {n: line.partition("link/ether ")[2].split()[0] for n, line in shown.items()}
    (keeper,) = (n for n in hosts if announced([external], n, frozenset(hosts)))
    loser = next(n for n in hosts if n != keeper)
    known = f"ip neigh replace {external} lladdr {macs[loser]} nud reachable dev up0"
    stranger.sh(known)
    meet(hosts)
    assert carriers(hosts, external) == [keeper]
    assert macs[keeper] in stranger.sh(f"ip neigh show {external}")


def test_a_shared_address_is_carried_where_its_local_service_has_an_endpoint(balancers, echo):
    hosts, stranger = balancers
    address = EXTERNALS["IPv4"]
    (hashed,) = (n for n in hosts if announced([address], n, frozenset(hosts)))
    other = next(n for n in hosts if n != hashed)
    docs = []
    for n, (name, protocol) in enumerate(((hashed, "TCP"), (other, "UDP")), 1):
        pod, ip = hosts[name].pod(5)
        echo(pod, ip, 8080, name)
        service, slice_ = balanced(address, (ip, name))
        service["metadata"]["name"] = slice_["metadata"]["name"] = name
        slice_["metadata"]["labels"]["kubernetes.io/service-name"] = name
        slice_["ports"][0]["protocol"] = service["spec"]["ports"][0]["protocol"] = protocol
        policy = "Local" if name == other else "Cluster"
        service["spec"] |= {"clusterIP": f"10.43.0.{n}", "externalTrafficPolicy": policy}
        docs += [service, slice_]
    for host in hosts.values():
        host.tell(put=docs)
    assert carriers(hosts, address) == [other]
    assert ask(stranger, "tcp", address, 80)[0] == hashed
    assert ask(stranger, "udp", address, 80) == (other, "192.0.2.4")


def test_a_balancer_that_goes_takes_its_address_along(balancers, external):
    hosts, _ = balancers
    for host in hosts.values():
        host.tell(put=balanced(external))
    (one,) = carriers(hosts, external)
    hosts[one].space.sh(f"ip link del {device_of(external)}")
    hosts[one].tell(settle=True)
    assert carriers(hosts, external) == [one]
    for host in hosts.values():
        host.tell(remove=["Service", "d", "web"])
    assert carriers(hosts, external) == []


def test_an_address_outside_of_the_pool_or_of_every_network_is_not_carried(balancers):
    hosts, _ = balancers
    for address, words in (
        ("192.0.2.254", "not in this host's lb_pool"),
        ("10.99.0.1", "not in this host's lb_pool"),
        ("2001:db8::254", "not in this host's lb_pool"),
    ):
        said = []
        for host in hosts.values():
            said += host.tell(put=balanced(address))["health"]["peers"]
        assert carriers(hosts, address) == []
        assert [words in s for s in said] == [True]


def test_the_broadcast_address_is_reported_and_not_announced(balancers):
    hosts, _ = balancers
    address = "192.0.2.255"
    service, slice_ = balanced(address)
    service["metadata"]["annotations"] = {"edgek.dev/own-address": "true"}
    service["spec"]["loadBalancerIP"] = address
    said = [
        s for host in hosts.values() for s in host.tell(put=[service, slice_])["health"]["peers"]
    ]
    assert said == [f"{address} is not announced: it is its network's broadcast address"]
    assert carriers(hosts, address) == []


def test_a_pool_object_is_announced_by_the_hosts_that_its_advertisement_selects(balancers):
    hosts, _ = balancers
    address = "192.0.2.230"

    def tell_with_nodes(*docs):
        nodes = [doc for host in hosts.values() for doc in member(host) if doc["kind"] == "Node"]
        for node in nodes:
            node["metadata"]["labels"] = {"name": node["metadata"]["name"]}
        for host in hosts.values():
            host.tell(put=[*nodes, *docs])

    def put(kind, **spec):
        doc = {"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": {"name": "lan"}}
        tell_with_nodes(doc | {"spec": spec})

    tell_with_nodes(*balanced(address))
    assert carriers(hosts, address) == []
    put("IPAddressPool", addresses=[f"{address}/31"])
    (first,) = carriers(hosts, address)
    other = next(name for name in hosts if name != first)
    put("L2Advertisement", nodeSelectors=[{"matchLabels": {"name": other}}])
    assert carriers(hosts, address) == [other]
    put("L2Advertisement", ipAddressPools=["dmz"], nodeSelectors=[{"matchLabels": {"name": first}}])
    assert carriers(hosts, address) == [other], "only another pool is restricted"
    for host in hosts.values():
        host.tell(remove=["IPAddressPool", "", "lan"])
    assert carriers(hosts, address) == []


def test_an_ipv6_address_is_announced_by_a_host_that_shows_one_and_waits_for_its_network(balancers):
    if missing := ipv6_missing():
        pytest.skip(f"this machine has no IPv6: {missing}")
    hosts, _ = balancers
    address = EXTERNALS["IPv6"]
    for host in hosts.values():
        host.ipv6 = "" if host.name != "n3" else host.ipv6
        host.space.sh("ip -6 addr flush dev up0 scope global")
    docs = [*balanced(address), *(doc for host in hosts.values() for doc in member(host))]
    said = {name: host.tell(put=docs)["health"]["peers"] for name, host in hosts.items()}
    waits = f"{address} is not announced: it is not in any of this host's networks"
    assert said == {"n1": [], "n2": [], "n3": [waits]}
    hosts["n3"].space.sh(f"ip addr add {hosts['n3'].ipv6}/64 dev up0 nodad")
    assert hosts["n3"].tell(settle=True)["health"]["peers"] == []
    assert carriers(hosts, address) == ["n3"]


def test_a_host_that_starts_removes_what_an_earlier_life_announced(balancers, external):
    hosts, _ = balancers
    for host in hosts.values():
        host.tell(put=balanced(external))
    (one,) = carriers(hosts, external)
    host = hosts[one]
    host.stop()
    assert carriers(hosts, external) == [one]  # stopping leaves everything standing
    host.start(lb_pool=POOL)
    host.tell(put=member(host))
    assert carriers(hosts, external) == []


@pytest.mark.long
def test_an_address_is_kept_while_its_agent_runs_and_ends_without_it(balancers, external):
    """Else a host whose agent was stopped for good would answer beside its successor."""
    hosts, _ = balancers
    host = next(h for n, h in hosts.items() if announced([external], n, frozenset(hosts)))
    host.stop()
    host.start(lb_pool=POOL, restart_believed_s=0)
    meet(hosts)
    host.tell(put=balanced(external))
    watch = f"timeout {LIFETIME_S_MIN + 2} ip monitor address"
    told = host.space.sh(watch, check=False)
    assert external in told, "renewed"
    assert not re.search(f"Deleted.* {external}/", told)
    host.stop()
    host.space.sh(watch, check=False)
    assert carriers(hosts, external) == []


def test_the_address_of_a_lone_host_never_ends(balancers, external):
    host = balancers[0]["n1"]
    host.tell(put=balanced(external), live={"n1": host.address})
    shown = f"ip addr show dev {device_of(external)} to {external}"
    assert "valid_lft forever" not in host.space.sh(shown), "the others may be back any time"
    for name in ("n2", "n3"):
        host.tell(remove=["Node", "", name])
    assert "valid_lft forever" in host.space.sh(shown)
