"""Address arithmetic: nobody gets the gateway, the edges, or an address in use."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.errors import Invalid, Unavailable
from edgek.network.addresses.ipam import allocate, capacity, contains, gateway, nth

prefixes = st.integers(8, 30)
nets = st.builds(
    lambda a, p: str(IPv4Network((a, p), strict=False)), st.integers(0, 2**32 - 1), prefixes
)


def test_the_gateway_is_the_first_usable_address():
    assert gateway("10.42.3.0/24") == "10.42.3.1"
    assert nth("10.43.0.0/16", 10) == "10.43.0.10"
    assert allocate("10.42.3.0/24", set()) == "10.42.3.2"


def test_start_moves_the_search_on_and_wraps():
    assert allocate("10.42.3.0/24", set(), start=252) == "10.42.3.254"
    assert allocate("10.42.3.0/24", {"10.42.3.254"}, start=252) == "10.42.3.2"


def test_a_full_block_says_so():
    used: set[str] = set()
    for _ in range(capacity("10.0.0.0/28")):
        used.add(allocate("10.0.0.0/28", used, start=len(used)))
    assert "10.0.0.1" not in used
    assert "10.0.0.15" not in used
    assert len(used) == 13
    with pytest.raises(Unavailable, match="all 13 of"):
        allocate("10.0.0.0/28", used)


@given(nets, st.sets(st.integers(0, 40)), st.integers(0, 10**6))
def test_allocated_addresses_are_free_inside_and_never_reserved(cidr, taken, start):
    net = IPv4Network(cidr)
    used = {str(IPv4Address(int(net.network_address) + n)) for n in taken if n < net.num_addresses}
    try:
        got = allocate(cidr, used, start=start)
    except Unavailable:
        assert capacity(cidr) <= len(used)
        return
    assert got not in used
    assert got != gateway(cidr)
    assert contains(cidr, got)
    assert IPv4Address(got) not in (net.network_address, net.broadcast_address)


@pytest.mark.parametrize("bad", ["", "10.42.0.0", "10.42.0.1/16", "10.42.0.0/33", "::/64", "a/b"])
def test_a_bad_block_is_named(bad):
    with pytest.raises(Invalid):
        gateway(bad)


def test_what_is_no_address_is_in_no_block():
    assert not contains("10.42.0.0/16", "None")
    assert contains("10.42.0.0/16", "10.42.255.255")
    assert not contains("10.42.0.0/16", "10.43.0.0")
