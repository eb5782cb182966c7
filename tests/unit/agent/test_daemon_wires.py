"""What the agent encrypts with: made when asked for, taken back when not."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.agent.daemon import wireguard_config
from edgek.api.cluster import Member, MemberSpec, WireGuard
from edgek.api.meta import ObjectMeta
from edgek.cluster.security import identity, wirekey
from edgek.cluster.security.trust import Trust
from edgek.config import Config
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.network.links.pods import PodNetwork
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.rules import program
from tests.fakes.nftables import FakeTable


@pytest.fixture
def trust(tmp_path):
    return Trust(tmp_path, identity.ensure(tmp_path, "n1"))


def config(tmp_path, mode: str, port: int = 51871) -> Config:
    return Config(node_name="n1", state_dir=tmp_path, network_encryption=mode, wireguard_port=port)


def test_off_makes_no_key_and_takes_an_offer_back(tmp_path, trust):
    offered = AdvertisedKey()
    assert wireguard_config(config(tmp_path, "off"), trust, offered) is None
    assert (offered.known, offered.value) == (True, None)
    assert not (tmp_path / wirekey.FILE).exists()


@pytest.mark.parametrize("mode", ["auto", "wireguard", "require"])
def test_on_offers_what_members_believe_and_says_nothing_before_the_link_stands(
    tmp_path, trust, mode
):
    offered = AdvertisedKey()
    made = wireguard_config(config(tmp_path, mode, 4242), trust, offered)
    assert made is not None
    assert not offered.known
    assert not (tmp_path / wirekey.FILE).exists()
    key, offer = made.credentials()
    spec = MemberSpec(node_id=trust.node_id, public_key=trust.key.public, wireguard=offer)
    member = Member(metadata=ObjectMeta(name="n1"), spec=spec)
    assert wirekey.verified_offer(member) == offer
    assert (offer.public_key, offer.port) == (key.public, 4242)
    again = wireguard_config(config(tmp_path, mode, 4242), trust, offered)
    assert again is not None
    assert again.credentials() == (key, offer)
    assert key.private not in repr(key)


def test_who_listens_hears_of_changes_only():
    offered, heard = AdvertisedKey(), []
    offered.listen(lambda: heard.append(offered.value))
    link = WireGuard(public_key="k", port=1, signature="s")
    for value in (None, None, link, evolve(link), None):
        offered.publish(value)
    assert heard == [None, link, None]


@pytest.mark.parametrize("prefix", ["", Config(node_name="n1").ipv6_prefix])
def test_pods_get_no_address_of_a_family_that_the_dataplane_does_not_filter(prefix):
    wanted = program("10.42.0.0/16", "10.43.0.0/16", ipv6_prefix=prefix)
    plane = Dataplane(FakeTable(), wanted, lambda: 0.0)
    assert plane.ipv6_prefix == prefix
    ipv6 = PodNetwork(plane.ipv6_prefix, None).addresses("10.42.0.5")[1:]
    assert len(ipv6) == bool(prefix)
