"""`scripts/rig` switches a rig off and boots it again."""

import os
import subprocess

import pytest

from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.paths import ROOT
from tests.support.polling import until
from tests.support.storage import disks

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def rig(verb, name, *options):
    argv = [ROOT / "scripts/rig", verb, "--name", name, *options]
    return subprocess.run(argv, capture_output=True, text=True)


def reaches(host: Host, other: Host) -> bool:
    return host.attempt(f"busybox ping -c 1 -W 2 {other.address}").returncode == 0


def boot_and_check(bench: Host, neighbour: Host, address: str) -> None:
    done = rig("boot", bench.name)
    assert done.returncode == 0, done.stderr
    assert f"runs at {address}." in done.stdout
    assert f" {address}/24 " in bench.run("ip address show eth0")
    until(lambda: reaches(bench, neighbour), "the neighbour answers", PATIENCE_S)


@pytest.fixture(scope="module")
def hosts(boot):
    """The lowest address of the switch is free, so a rig that chose anew would take it."""
    gone, bench, neighbour = boot("gone"), boot("bench"), boot("neighbour")
    gone.down()
    return bench, neighbour


def test_a_rig_that_has_powered_off_boots_with_all_that_it_wrote(hosts):
    bench, neighbour = hosts
    address, boot_id = bench.address, bench.run(BOOT_ID)
    bench.run("echo unsynced | tee /{etc,home,var,run}/note")
    bench.attempt("systemctl poweroff")
    until(lambda: not bench.has_processes(), "the shutdown", PATIENCE_S)
    assert "is off: run scripts/rig boot" in rig("exec", bench.name, "true").stderr

    boot_and_check(bench, neighbour, address)
    assert bench.run("cat /{etc,home,var}/note") == "unsynced\n" * 3
    assert not bench.exists("/run/note")
    assert bench.run(BOOT_ID) != boot_id


@pytest.mark.skipif(bool(disks.lacking()), reason="needs loop devices")
def test_a_rig_stays_off_and_silent_after_a_cut_and_keeps_its_address(hosts, boot):
    bench, neighbour = hosts
    address = bench.address
    bench.run("echo kept > /var/synced; sync /var/synced; echo lost > /var/unsynced")
    bench.cut_power()
    assert not reaches(neighbour, bench)
    assert address not in (boot("third").address, boot("fourth").address)

    boot_and_check(bench, neighbour, address)
    assert bench.attempt("cat /var/synced /var/unsynced").stdout == "kept\n"


def test_cut_boots_at_once_unless_it_is_told_not_to(hosts):
    bench, neighbour = hosts
    boot_id = bench.run(BOOT_ID)
    assert rig("cut", bench.name).returncode == 0
    assert bench.run(BOOT_ID) != boot_id

    assert rig("cut", bench.name, "--stay-off").returncode == 0
    assert not bench.has_processes()
    boot_and_check(bench, neighbour, bench.address)


def test_boot_refuses_a_rig_that_runs(hosts):
    bench, _ = hosts
    boot_id = bench.run(BOOT_ID)
    done = rig("boot", bench.name)
    assert done.returncode == 1
    assert f"the rig {bench.name} is running" in done.stderr
    assert bench.run(BOOT_ID) == boot_id


@pytest.mark.parametrize("verb", ["boot", "cut"])
def test_a_rig_that_does_not_exist_is_refused(rigs, verb):
    missing = Host(f"test{os.getpid()}-missing")
    done = rig(verb, missing.name)
    assert done.returncode == 1
    assert f"there is no rig {missing.name}: run scripts/rig up" in done.stderr
    assert not missing.folder.exists()
