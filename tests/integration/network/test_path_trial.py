"""One probe with real packets, through a VXLAN tunnel and a router. No agent answers it."""

import socket
from contextlib import ExitStack

import pytest
import trio

from edgek.cluster.membership import Peer
from edgek.network import path_trial
from edgek.network.path_probe import LOSES_LARGE, NAT, NO_PATH, OK, Path
from tests.support.network.netns import Namespace, skip_unless_possible
from tests.support.network.routers import dropping, ip, nft

PATH = Path("10.42.2.0/24", "10.1.0.5", "10.2.0.5", "4789")
PEER = Peer(name="attic", node_id="2", peer_port=7373)
STRICT_INPUT = """table ip strict { chain in { type filter hook input priority 0; policy drop;
    ct state established,related accept; udp dport 4789 accept; }; }"""
NO_REFUSALS = """table ip mute { chain out { type filter hook output priority 0;
    ip protocol icmp drop; }; }"""


@pytest.fixture
def site():
    skip_unless_possible()
    with ExitStack() as stack:
        router, *hosts = (stack.enter_context(Namespace(n)) for n in ("router", "cellar", "attic"))
        for host, own, other in zip(hosts, (1, 2), (2, 1), strict=True):
            ip(
                router.name,
                f"link add port{own} up type veth peer name eth0 netns {host.name}",
                f"address add 10.{own}.0.1/24 dev port{own}",
            )
            ip(
                host.name,
                "link set eth0 up",
                f"address add 10.{own}.0.5/24 dev eth0",
                f"route add default via 10.{own}.0.1",
                f"link add vx up mtu 1450 type vxlan id 1 remote 10.{other}.0.5 dstport 4789",
                f"address add 10.42.{own}.1/32 dev vx",
                f"route add 10.42.{other}.0/24 via 10.42.{other}.1 dev vx onlink",
                "route add unreachable 10.42.0.0/16",
            )
        for each in (router, *hosts):
            each.sh("sysctl -qw net.ipv4.ip_forward=1")
        listener = stack.enter_context(hosts[1].socket(socket.SOCK_STREAM))
        listener.bind(("", PEER.peer_port))
        listener.listen()
        yield router, *hosts


def probe(host):
    with host.entered():
        return trio.run(path_trial.try_path, PATH, [], PEER, 5533)


@pytest.mark.parametrize("firewall", ["", STRICT_INPUT, NO_REFUSALS], ids=["none", "in", "out"])
def test_a_firewall_of_the_peer_does_not_fail_a_working_path(site, firewall):
    _, cellar, attic = site
    nft(attic.name, firewall)
    assert probe(cellar).state == OK


@pytest.mark.parametrize(
    ("dropped", "state", "mtu"),
    [
        ("udp dport 4789", NO_PATH, ""),
        ("ip daddr 10.2.0.5 ct state new", NAT, ""),
        ("meta length > 1400", LOSES_LARGE, "1340"),
        ("meta length > 1300", LOSES_LARGE, "1280"),
    ],
)
def test_each_fault_is_told_from_the_others(site, dropped, state, mtu):
    router, cellar, _ = site
    with dropping(router.name, "ip", dropped):
        assert probe(cellar) == PATH._replace(state=state, mtu=mtu)
    assert probe(cellar).state == OK
