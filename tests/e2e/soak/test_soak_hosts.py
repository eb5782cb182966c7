"""The accidents of the soak test really happen to its light hosts."""

import subprocess
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME
from tests.soak.hosts.base import DATA, FOLDERS, run, wait_for
from tests.soak.hosts.light import LightHosts
from tests.support.storage import disks

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(disks.lacking()), reason="needs root and loop devices"),
]

COMPOSE = """\
services:
  web:
    image: localhost/edgek-hello:1
    init: true
    entrypoint: [sh, -c, "touch /data/started; exec sleep 9999"]
    restart: always
    volumes: ["./data:/data"]
    x-edgek: {data: {/data: true}}
"""


@pytest.fixture(scope="module")
def hosts():
    with LightHosts(f"{NAME}sh") as hosts:
        yield hosts
    assert hosts.name not in Path("/proc/mounts").read_text()
    assert not (FOLDERS / hosts.name).exists()


def succeeds(hosts: LightHosts, node: str, script: str) -> bool:
    return subprocess.run(hosts.command(node, "sh", "-ec", script)).returncode == 0


def test_a_host_does_not_see_the_data_of_the_other(hosts):
    assert succeeds(hosts, "node1", f"touch {DATA}/mine")
    assert succeeds(hosts, "node2", f"mountpoint {DATA}; test ! -e {DATA}/mine")


def test_a_full_disk_takes_no_byte(hosts):
    hosts.fill_disk("node1")
    assert not succeeds(hosts, "node1", f"echo > {DATA}/byte")
    hosts.free_disk("node1")
    assert succeeds(hosts, "node1", f"echo > {DATA}/byte")


def test_a_new_container_waits_for_an_unmounted_disk(hosts):
    project = hosts.project_dir("node1")
    started = hosts.path("node1", f"{project}/data/started")
    hosts.prepare_project("node1")
    hosts.path("node1", f"{project}/compose.yaml").write_text(COMPOSE)
    assert hosts.usage("node1").podman_locks == 0
    run(*hosts.command("node1", "edgek", "apply", "-f", project))
    wait_for(started.exists, "the first start")
    assert hosts.usage("node1").podman_locks > 0
    started.unlink()

    hosts.unmount_disk("node1")
    assert succeeds(hosts, "node1", "edgek delete pod -n ledger --all")
    wait_for(lambda: succeeds(hosts, "node1", "edgek status | grep 'not mounted'"), "the verdict")
    hosts.mount_disk("node1")
    wait_for(started.exists, "the second start")


def test_a_cut_cable_spares_the_laptop(hosts):
    ping = "busybox ping -c1 -W3"
    hosts.cut_cable()
    assert not succeeds(hosts, "node1", f"{ping} {hosts.address('node2')}")
    assert succeeds(hosts, "node1", f"{ping} {hosts.outside_address}")
    hosts.mend_cable()
    assert succeeds(hosts, "node1", f"{ping} {hosts.address('node2')}")


def test_a_power_cut_is_silent_and_loses_only_what_was_not_synced(hosts):
    assert succeeds(hosts, "node2", f"cd {DATA}; echo > kept; sync kept; echo > lost")
    hosts.cut_power("node2")
    assert not succeeds(hosts, "node1", f"busybox ping -c1 -W1 {hosts.address('node2')}")
    hosts.boot("node2")
    assert succeeds(hosts, "node2", f"cd {DATA}; test -s kept; test ! -s lost")
