"""Which addresses are public, and which ports follow from that."""

import pytest

from edgek.agent.configload import load
from edgek.config import Config
from edgek.network.encryption import EncryptionReport, decide, is_public, tunnel_port
from edgek.network.firewalls import firewall
from edgek.network.route_plan import EncryptionNeed, Interface, Neighbour

AUTO = Config(node_name="n1")
PUBLIC, PRIVATE = "198.51.1.1", "192.168.1.2"


@pytest.mark.parametrize(
    "address", ["10.1.2.3", "172.16.0.1", "100.64.0.1", "100.127.255.254", "192.0.2.1", "", "x"]
)
def test_what_the_internet_does_not_route_is_private(address):
    assert not is_public(address)
    assert is_public("100.128.0.1")


def test_a_refused_join_names_the_port_that_the_pair_would_use():
    assert tunnel_port(AUTO, PRIVATE, "10.0.0.1") == 4789
    assert tunnel_port(AUTO, PRIVATE, PUBLIC) == tunnel_port(AUTO, PUBLIC, PRIVATE) == 51871
    assert tunnel_port(Config(node_name="n1", network_encryption="off"), PRIVATE, PUBLIC) == 4789


@pytest.mark.parametrize(
    ("peers", "in_use", "senders"),
    [
        ((PRIVATE, PUBLIC), False, set()),
        ((PRIVATE, PUBLIC), True, {PUBLIC}),
        ((PRIVATE,), True, {PRIVATE}),
    ],
)
def test_a_firewall_must_open_the_port_only_to_those_who_use_it(peers, in_use, senders):
    flows = firewall.flows(AUTO, (), ipv6=False, peers=peers, wireguard=in_use)
    assert {flow.packet.source for flow in flows if flow.packet.port == 51871} == senders


def test_node_ports_around_the_unused_port_do_not_keep_an_upgraded_agent_from_starting():
    assert load({"node_name": "n1", "node_port_max": 60000}, {}).wireguard_port == 51871


def decided(me, own_address, before, peer_address, theirs):
    """Return the next report of a host on a LAN, and the need of its only peer."""
    name = "n2" if me == "n1" else "n1"
    report, (peer,) = decide(
        me,
        before,
        [Neighbour(name, "10.42.9.0/24", peer_address, live=True)],
        {name: theirs},
        own_address=own_address,
        interfaces=[Interface(2, f"{own_address}/24")],
        handshakes=set(),
    )
    return report, peer.need


def test_an_upgrade_keeps_vxlan_to_a_neighbour_that_is_reached_by_its_routers_address():
    n1, n2 = EncryptionReport(kept=frozenset({"n2"})), EncryptionReport(kept=frozenset({"n1"}))
    n1, need = decided("n1", "192.168.1.1", n1, PRIVATE, EncryptionReport(mode=""))
    assert need is EncryptionNeed.PREFERRED
    n2, need = decided("n2", PRIVATE, n2, PUBLIC, n1)
    assert need is EncryptionNeed.AFTER_HANDSHAKE
    assert decided("n1", "192.168.1.1", n1, PRIVATE, n2)[1] is EncryptionNeed.AFTER_HANDSHAKE


@pytest.mark.parametrize("mode", ["auto", "off"])
def test_a_pair_on_a_lan_may_not_stay_clear_elsewhere_once_both_are_upgraded(mode):
    theirs = EncryptionReport(mode, kept=frozenset({"n1"} if mode == "auto" else ()))
    n1, _ = decided("n1", "192.168.1.1", EncryptionReport(kept=frozenset({"n2"})), PRIVATE, theirs)
    assert decided("n1", "192.168.1.1", n1, PUBLIC, theirs)[1] is EncryptionNeed.REQUIRED
