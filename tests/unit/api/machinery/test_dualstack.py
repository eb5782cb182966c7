from ipaddress import IPv4Address, IPv6Address, IPv6Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.machinery.dualstack import ipv6_block_of, ipv6_of, origin
from edgek.config import Config

PREFIX = Config(node_name="n1").ipv6_prefix


@given(st.ip_addresses(v=4))
def test_each_address_has_one_beside_it_that_leads_back(address: IPv4Address) -> None:
    other = ipv6_of(PREFIX, str(address))
    assert IPv6Address(other) in IPv6Network(PREFIX)
    assert origin(PREFIX, other) == str(address)


def test_a_block_has_the_addresses_beside_its_own() -> None:
    block = IPv6Network(ipv6_block_of(PREFIX, "10.42.1.0/24"))
    assert IPv6Address(ipv6_of(PREFIX, "10.42.1.200")) in block
    assert IPv6Address(ipv6_of(PREFIX, "10.42.2.0")) not in block


@pytest.mark.parametrize("text", ["", "None", "fd00::1", "example.org"])
def test_what_is_no_ipv4_address_has_none_beside_it(text: str) -> None:
    assert ipv6_of(PREFIX, text) == ""


def test_strangers_and_clusters_without_a_prefix_have_no_origin() -> None:
    assert origin(PREFIX, "2001:db8::a2a:102") == ""
    assert origin(PREFIX, "10.42.1.2") == ""
    assert origin("", ipv6_of(PREFIX, "10.42.1.2")) == ""
    assert ipv6_of("", "10.42.1.2") == ipv6_block_of("", "10.42.1.0/24") == ""
