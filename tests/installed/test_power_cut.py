"""Power cuts right after the commands that change an installation."""

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until, until_equal
from tests.support.storage import disks

PAGE = "curl -m 5 localhost:8080"


@pytest.fixture(scope="module")
def host(boot) -> Host:
    if reason := disks.lacking():
        pytest.skip(reason)
    host = boot("cut")
    environments.install_a_copy(host, "--sample")
    return host


@pytest.mark.story("power cut")
def test_an_installation_its_grants_and_a_project_stay_and_unsynced_files_do_not(host):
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

    host.run("useradd -m pi; chmod 700 /home/pi; cp -r /opt/edgek/share/notes /home/pi")
    host.run("cd /home/pi/notes; edgek compose up -d --wait --yes")
    write = "echo Buy candles. > /www/index.html; sync /www/index.html"
    host.run(f"edgek compose -p notes exec -T web sh -c '{write}'")

    host.cut_power_and_boot()

    until_equal(lambda: host.attempt(PAGE).stdout, "Buy candles.\n", PATIENCE_S)
    assert host.run("cat /home/pi/notes/data/index.html") == "Buy candles.\n"


@pytest.mark.long
def test_an_uninstalled_edgek_stays_away(host):
    host.run("edgek uninstall")

    host.cut_power_and_boot()

    for path in ("/opt/edgek", "/etc/systemd/system/edgek.service", "/var/lib/edgek-install"):
        assert not host.exists(path)
