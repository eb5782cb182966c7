"""Settings of the network are checked before the agent starts."""

from __future__ import annotations

import pytest

from edgek.agent.configload import load
from edgek.config import Encryption
from edgek.errors import Invalid

NAME = {"node_name": "a"}


def test_a_pool_is_read_from_a_flag_or_the_environment() -> None:
    wanted = ("192.0.2.200-192.0.2.209", "192.0.2.8/29", "2001:db8::200-2001:db8::20f")
    text = ", ".join(wanted)
    assert load({**NAME, "lb_pool": text}, {}).lb_pool == wanted
    assert load(NAME, {"EDGEK_LB_POOL": text}).lb_pool == wanted
    assert load(NAME, {}).lb_pool == ()


@pytest.mark.parametrize(
    ("pool", "part"),
    [
        ("192.0.2.9-192.0.2.8", "its end is before its start"),
        ("192.0.2.1/24", "has host bits set"),
        ("lots", "read block 'lots'"),
        ("10.0.0.0/8", "more than 4096"),
        ("10.43.7.0/24", "overlaps service_cidr 10.43.0.0/16"),
        ("10.42.255.200-10.43.0.3", "overlaps pod_cidr"),
        ("fd65:6467:6b::a2b:0/120", "overlaps ipv6_prefix fd65:6467:6b::/96"),
        ("2001:db8::/64", "more than 4096"),
        ("192.0.2.9-2001:db8::9", "mixes IPv4 and IPv6"),
    ],
)
def test_a_bad_pool_is_named(pool: str, part: str) -> None:
    with pytest.raises(Invalid) as caught:
        load({**NAME, "lb_pool": pool}, {})
    (error,) = caught.value.errors
    assert error.path == "lb_pool"
    assert part in error.message


@pytest.mark.parametrize("prefix", ["fd12:3456:789a::/96", "2001:db8:1:2:3:4::/96", ""])
def test_a_prefix_for_ipv6_is_taken_or_none(prefix: str) -> None:
    assert load({**NAME, "ipv6_prefix": prefix}, {}).ipv6_prefix == prefix


@pytest.mark.parametrize(
    ("prefix", "part"),
    [
        ("fd12::/64", "expected an IPv6 network of 96 bits, got 'fd12::/64'"),
        ("fd12::1/96", "has host bits set"),
        ("10.42.0.0/16", "expected an IPv6 network of 96 bits"),
        ("fe80::/96", "no network that can be routed"),
        ("ff15::/96", "no network that can be routed"),
        ("::ffff:0:0/96", "no network that can be routed"),
    ],
)
def test_another_prefix_is_refused_with_an_example(prefix: str, part: str) -> None:
    with pytest.raises(Invalid) as caught:
        load({**NAME, "ipv6_prefix": prefix}, {})
    (error,) = caught.value.errors
    assert error.path == "ipv6_prefix"
    assert part in error.message
    assert "fd65:6467:6b::/96" in error.hint


@pytest.mark.parametrize("wanted", ["off", "auto", "wireguard", "require"])
def test_encryption_is_one_of_four(wanted: str) -> None:
    assert load({**NAME, "network_encryption": wanted}, {}).encryption == Encryption(wanted)
    assert load(NAME, {}).encryption is Encryption.AUTO


@pytest.mark.parametrize(
    ("given", "part"),
    [
        ({"network_encryption": "on"}, "expected off, auto, wireguard or require, got 'on'"),
        ({"network_encryption": ""}, "expected off, auto, wireguard or require"),
        ({"wireguard_port": 0}, "expected 1 to 65535, got 0"),
        ({"wireguard_port": 65536}, "expected 1 to 65535"),
        ({"network_encryption": "require", "wireguard_port": 7946}, "7946 is gossip_port"),
        ({"network_encryption": "wireguard", "wireguard_port": 5533}, "5533 is dns_port"),
        ({"network_encryption": "wireguard", "wireguard_port": 4789}, "4789 is VXLAN's"),
        ({"network_encryption": "wireguard", "wireguard_port": 30005}, "one of the NodePorts"),
    ],
)
def test_encryption_that_cannot_be_is_refused(given: dict, part: str) -> None:
    with pytest.raises(Invalid) as caught:
        load({**NAME, **given}, {})
    (error,) = caught.value.errors
    assert part in error.message


def test_how_long_others_wait_for_a_restart_has_bounds() -> None:
    for wanted in (0.0, 600.0):
        assert load({**NAME, "restart_believed_s": wanted}, {}).restart_believed_s == wanted
    for wanted in (601.0, -1.0):
        with pytest.raises(Invalid) as caught:
            load({**NAME, "restart_believed_s": wanted}, {})
        (error,) = caught.value.errors
        assert error.path == "restart_believed_s"
        assert "expected 0 to 600 seconds" in error.message
