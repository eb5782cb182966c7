"""Which devices the host's network managers are told to leave alone."""

import subprocess
from fnmatch import fnmatch

import pytest

from edgek.host.install import network_managers
from edgek.host.install.record import InstallRecord
from edgek.network.links.announce import device_of
from edgek.network.links.host import NODE_DEVICE, host_end
from edgek.network.links.peers import TUNNEL_DEVICE
from edgek.network.links.wireguard import WG_DEVICE


def is_excluded(name: str) -> bool:
    return any(fnmatch(name, pattern) for pattern in network_managers.DEVICES)


def test_every_device_of_edgek_is_excluded_and_no_other():
    pod = host_end("0f8fad5b-d9cb-469f-a165-70867728950e")
    own = pod, device_of("192.0.2.9"), device_of("fd00::9"), NODE_DEVICE, TUNNEL_DEVICE, WG_DEVICE
    assert all(map(is_excluded, own))
    assert not any(map(is_excluded, ("eth0", "end0", "enx00e04c680001", "ek0", "wg0")))


def test_the_files_are_written_once_and_removed_with_their_directories(tmp_path):
    (tmp_path / "etc").mkdir()
    record = InstallRecord(tmp_path)
    assert network_managers.write(record) == list(network_managers.FILES)
    assert network_managers.write(record) == []
    record.remove_all()
    assert not list((tmp_path / "etc").iterdir())


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("dhcpcd.conf", "duid\ndenyinterfaces veth*\ninterface eth0\n"),
        ("connman/main.conf", "[General]\n# NetworkInterfaceBlacklist = vmnet\n"),
        ("connman/main.conf", "[General]\nNetworkInterfaceBlacklist = vmnet,veth\n"),
    ],
)
def test_the_printed_edit_ends_the_finding(tmp_path, monkeypatch, file, text):
    settings = tmp_path / "etc" / file
    settings.parent.mkdir(parents=True)
    settings.write_text(text)
    monkeypatch.setattr(network_managers, "_is_active", lambda _: False)
    assert not list(network_managers.check(tmp_path))
    monkeypatch.setattr(network_managers, "_is_active", lambda _: True)
    (finding,) = network_managers.check(tmp_path)
    edit = finding.fix[0].removeprefix("sudo ").replace(f"/etc/{file}", str(settings))
    subprocess.run(["sh", "-c", edit], check=True)
    assert not list(network_managers.check(tmp_path))
    assert "vmnet" in settings.read_text() or "veth*" in settings.read_text()
