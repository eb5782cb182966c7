"""Which interfaces the grant `lan` accepts, in a copy of sysfs' layout."""

import pytest

from edgek.api.grant import Grant
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import ObjectMeta
from edgek.host.install.grants import lan
from edgek.host.install.system import InstallError


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.setattr(lan, "DEVICES", tmp_path)
    for name in ("eth0", "wlan0", "wlan0.5", "br0", "wg0", "edgek0"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "type").write_text("65534\n" if name == "wg0" else "1\n")
    (tmp_path / "wlan0/phy80211").mkdir()
    for link in ("wlan0.5/lower_wlan0", "br0/lower_wlan0", "br0/lower_eth0"):
        (tmp_path / link).symlink_to(tmp_path / link.partition("_")[2])
    (tmp_path / "eth0/master").symlink_to(tmp_path / "br0")
    return lambda name: lan.LAN.check(Grant(type="lan", options={"interface": name}), ())


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("wlan0", "uses Wi-Fi"),
        ("wlan0.5", "uses Wi-Fi"),
        ("wg0", "not an Ethernet"),
        ("eth0", "sudo edgek host lan br0"),
        ("edgek0", "not one of this host's interfaces: br0, eth0"),
        ("br0/../br0", "not one of"),
    ],
)
def test_only_a_wired_interface_of_the_host_is_accepted(check, name, words):
    check("br0")
    with pytest.raises(InstallError, match=words):
        check(name)


def test_the_mac_address_of_a_policy_never_changes():
    assert (
        WorkloadPolicy(metadata=ObjectMeta(name="dns", namespace="default")).mac()
        == "02:4b:c5:e3:b1:32"
    )
