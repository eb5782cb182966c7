"""Which addresses are public, and which ports follow from that."""

import pytest

from edgek.agent.configload import load
from edgek.config import Config
from edgek.network.encryption import is_public, tunnel_port
from edgek.network.firewalls import firewall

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
