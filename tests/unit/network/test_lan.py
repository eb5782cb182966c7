"""Which ranges a new cluster takes, what it remembers of them, and which network wins."""

from ipaddress import IPv4Interface, IPv4Network

import pytest

from edgek.agent import daemon
from edgek.agent.configload import load
from edgek.errors import Invalid
from edgek.host.facts import ranges
from edgek.network import lan
from edgek.network.links.host import Links
from edgek.network.nftables.rules import program

USUAL = ("10.42.0.0/16", "10.43.0.0/16")


def lans(*addresses):
    return tuple(lan.Lan("lan0", 2, IPv4Interface(address)) for address in addresses)


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Starts an agent up to its tasks, on a host with these addresses. Returns its ranges."""

    def started(*addresses, **settings):
        monkeypatch.setattr(Links, "lans", lambda _: lans(*addresses))
        flags = {"node_name": "n1", "state_dir": str(tmp_path), **settings}
        config, _ = daemon.open_state(load(flags, {}))
        assert config == load(flags, {})
        return config.pod_cidr, config.service_cidr

    return started


@pytest.mark.parametrize(
    ("addresses", "settings", "wanted"),
    [
        (["192.0.2.1/24"], {}, USUAL),
        (["10.42.0.50/24"], {}, ("10.44.0.0/16", USUAL[1])),
        (["10.43.0.50/24", "10.44.9.1/24"], {}, (USUAL[0], "10.45.0.0/16")),
        (["10.1.2.3/8"], {}, ("172.24.0.0/16", "172.25.0.0/16")),
        (["10.1.2.3/8", "172.16.0.1/12"], {}, USUAL),
        (["10.42.0.50/24"], {"pod_cidr": USUAL[0]}, USUAL),
        (["10.43.0.50/24"], {"dns_ip": "10.43.0.53"}, USUAL),
        (["10.42.0.50/24"], {"lb_pool": "10.44.0.8/29"}, ("10.45.0.0/16", USUAL[1])),
        (["10.42.0.50/24"], {"service_cidr": "10.44.0.0/16"}, ("10.45.0.0/16", "10.44.0.0/16")),
    ],
)
def test_a_new_cluster_avoids_the_lan_and_keeps_its_ranges(start, addresses, settings, wanted):
    assert start(*addresses, **settings) == wanted
    assert start(**settings) == wanted
    assert start("10.42.0.50/24", "10.43.0.50/24", "10.44.0.50/24", **settings) == wanted


def test_usual_ranges_are_not_written_down(start, tmp_path):
    start("192.0.2.1/24")
    assert not (tmp_path / ranges.FILE).exists()


def test_a_setting_wins_over_the_file_and_a_damaged_file_is_no_default(start, tmp_path):
    start()
    (tmp_path / ranges.FILE).write_text('{"format": 1, "pod_cidr": "10.44.0.0/16"}')
    assert start() == ("10.44.0.0/16", USUAL[1])
    assert start(pod_cidr="10.99.0.0/16") == ("10.99.0.0/16", USUAL[1])
    for damaged in ("", '{"format": 1, "pod_cidr": 10}'):
        (tmp_path / ranges.FILE).write_text(damaged)
        with pytest.raises(Invalid) as caught:
            start()
        assert ranges.FILE in str(caught.value.errors[0])


def test_every_rule_that_must_spare_the_lan_exists():
    usual = program(*USUAL, encrypted=True)
    assert lan.SPARING.keys() <= {(c.name, rule.why) for c in usual.chains for rule in c.rules}
    assert lan.spare(usual, ()) is usual
    markers = {lan.spare(usual, [IPv4Network(f"10.43.{n}.0/24")]).marker for n in (0, 1)}
    assert len(markers | {usual.marker}) == 3
