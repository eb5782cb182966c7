"""Power cuts right after the commands that change an installation."""

import pytest

from tests.installed.host import PATIENCE_S, Host
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def host(boot) -> Host:
    if reason := disks.lacking():
        pytest.skip(reason)
    host = boot("cut")
    host.fetch_wheel()
    host.run("v/bin/edgek install --sample")
    return host


def test_an_installation_its_grants_and_its_pods_stay_and_unsynced_files_do_not(host):
    host.run("edgek host host-network; edgek host folder --keep-owners --trust-edgek /home/site")
    grants = host.run("edgek host list")
    host.run("echo kept | tee /{etc,home,var,run}/synced; sync /{etc,home,var,run}/synced")
    host.run("echo lost | tee /{etc,home,var}/unsynced")

    host.cut_power_and_boot()

    assert host.run("cat /{etc,home,var}/synced") == "kept\n" * 3
    assert host.attempt("cat /{etc,home,var}/unsynced /run/synced").stdout == ""
    until(lambda: not host.attempt("edgek exec deploy/hello -- ls").returncode, "a pod", PATIENCE_S)
    host.settle()
    assert host.run("edgek host list") == grants


def test_an_uninstalled_edgek_stays_away(host):
    host.run("edgek uninstall")

    host.cut_power_and_boot()

    for path in ("/opt/edgek", "/etc/systemd/system/edgek.service", "/var/lib/edgek-install"):
        assert not host.exists(path)
