"""Granted folders on a pool and with disks below them, and disks that are late or missing.

Bind mounts of directories in /var stand in for most disks. One pool has loop devices."""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Iterator

import pytest

from edgek.api.kinds.pod import STOPPED
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until
from tests.support.storage.disks import Disk

pytestmark = pytest.mark.long

APPS = "/home/pi/apps"
POOL = "/var/d1:/var/d2 /mnt/pool fuse.mergerfs allow_other,minfreespace=1M 0 0"
TRUSTING = "--keep-owners --trust-edgek"
SERVICE = {
    "image": "localhost/edgek-hello:1",
    "user": "1000:1000",
    "entrypoint": ["sleep", "9999"],
    "init": True,
    "restart": "always",
}


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("mounts", docker=True)  # That system has mergerfs and bindfs.
    environments.install(host, "--sample")
    host.run("""
        edgek delete deployment/hello service/hello
        edgek host docker
        useradd -mu 1000 pi; chmod 700 /home/pi
    """)
    return host


@pytest.fixture
def loop_disks(host, tmp_path) -> Iterator[None]:
    """Plug two empty disks into the host, as /var/loop1 and /var/loop2."""
    disks = [Disk(tmp_path / name, tmp_path / f"{name}.ext4") for name in ("loop1", "loop2")]
    try:
        for disk in disks:
            disk.create(8 << 30)
            device = host.path(f"/var/{disk.place.name}")
            os.mknod(device, stat.S_IFBLK | 0o600, disk.place.stat().st_dev)
        yield
    finally:
        for disk in disks:
            disk.remove()


def write_project(host: Host, name: str, *volumes: str) -> None:
    doc = {"services": {"app": SERVICE | {"volumes": volumes}}}
    host.run(f"runuser -u pi -- mkdir -p {APPS}/{name}")
    host.run(f"cat > {APPS}/{name}/compose.yaml", json.dumps(doc))


def compose(host: Host, name: str, words: str) -> str:
    return host.run(f"cd {APPS}/{name}; edgek compose {words}")


def inside(host: Host, name: str, script: str) -> str:
    return compose(host, name, f"exec -T app sh -ec '{script}'")


def make_disk(host: Host, name: str) -> None:
    host.run(f"install -d -o pi -g pi /var/{name}; echo {name} > /var/{name}/name")
    host.run(f"chown pi: /var/{name}/name")


def told(host: Host, text: str) -> str:
    """Wait until the status has the text, and return all of it on one line."""
    said = [""]

    def has_it() -> bool:
        said[0] = " ".join(host.attempt("edgek status").stdout.split())
        return text in said[0]

    until(has_it, text, PATIENCE_S)
    return said[0]


def running(host: Host, name: str) -> bool:
    pods = host.get(f"pods -n {name}")["items"]
    states = (c["state"] for pod in pods for c in pod["status"].get("containerStatuses", ()))
    return any("running" in state for state in states)


def remove(host: Host, name: str) -> None:
    compose(host, name, "down")
    until(lambda: not host.get(f"pods -n {name}")["items"], "the end of its pods", PATIENCE_S)


def test_a_pool_is_unsettled_without_its_grant_and_keeps_its_owners_with_it(host):
    host.run(f"""
        mkdir -p /var/d1/films /var/d2/films /mnt/pool; echo old > /var/d2/films/old
        chown -R pi: /var/d1 /var/d2; chmod 600 /var/d2/films/old
        echo '{POOL}' >> /etc/fstab; systemctl daemon-reload; systemctl start /mnt/pool
    """)
    write_project(host, "pool", "/mnt/pool:/pool")
    host.run(f"edgek apply -f {APPS}/pool/compose.yaml")
    said = told(host, "cannot write to /mnt/pool")
    grant = re.search(r"`(sudo edgek host folder [^`]*)`", said)[1]
    assert "bindfs" in host.run(f"script -qec '{grant}' /dev/null", "y\n")
    host.run(re.search(r"restart it: `([^`]+)`", said)[1])
    host.settle()

    inside(host, "pool", "cd /pool/films; echo new >> old; mkdir d; touch d/a; ln d/a b")
    compose(host, "pool", "exec -T -u 0 app sh -ec 'cd /pool; touch root www; chown 33:34 www'")
    owners = host.run("cd /mnt/pool; stat -c %u:%g films/old films/d films/b root www").split()
    assert owners == [*["1000:1000"] * 3, "0:0", "33:34"]
    assert host.run("cat /mnt/pool/films/old") == "old\nnew\n"
    # Through this attribute, root in a container could add any directory to the pool.
    read = "import os, sys; os.getxattr(sys.argv[1] + '/.mergerfs', 'user.mergerfs.branches')"
    host.run(f'python3 -c "{read}" /mnt/pool')
    view = "/var/lib/edgek-folders/*-owners"
    assert "not supported" in host.attempt(f'python3 -c "{read}" {view}').stderr

    host.run("systemctl kill --signal=KILL /mnt/pool; systemctl restart /mnt/pool")
    host.run(re.search(r"restart it: `([^`]+)`", told(host, "has lost /pool"))[1])
    host.settle()
    assert inside(host, "pool", "cat /pool/films/old") == "old\nnew\n"

    assert "Stop what uses it" in host.attempt("edgek host revoke folder /mnt/pool").stderr
    remove(host, "pool")
    host.run("edgek host revoke folder /mnt/pool")
    until(lambda: host.attempt("pgrep -x bindfs").returncode != 0, "the end of bindfs", PATIENCE_S)
    assert not host.exists("/etc/systemd/system/paths.target.wants/edgek-folders.path")


def test_a_pool_that_a_script_mounts_needs_each_of_its_disks(host, loop_disks):
    def unmount_pool() -> None:
        script = "! mountpoint /mnt/tank || systemctl stop /mnt/tank"
        until(lambda: host.attempt(script).returncode == 0, "bindfs to let the pool go", PATIENCE_S)

    def mount_pool(branches: str, before: str = "true") -> None:
        unmount_pool()
        host.run(f"""
            {before}
            systemd-run -p Type=forking mergerfs -o allow_other '{branches}' /mnt/tank
        """)

    def start(said: str) -> str:
        host.attempt("edgek start -n tank --all")
        status = told(host, f"the pool /mnt/tank {said}")
        assert not running(host, "tank")
        return status

    def stop() -> None:
        host.run("edgek stop -n tank --all")
        (pod,) = host.get("pods -n tank")["items"]
        assert pod["status"].get("reason") == STOPPED

    def files() -> list[str]:
        until(lambda: running(host, "tank"), "the start", PATIENCE_S)
        return host.run("edgek exec -n tank deployment/app -- ls /data").split()

    every, app = "/mnt/disk*/media", "/mnt/tank/app"
    host.run("""
        for n in 1 2; do
          mount --mkdir /var/loop$n /mnt/disk$n; mkdir -p /mnt/disk$n/media/app/data
          touch /mnt/disk$n/media/app/data/on$n; chown -R pi: /mnt/disk$n/media
        done
        mkdir /mnt/tank
    """)
    mount_pool(every)
    doc = {"name": "tank", "services": {"app": SERVICE | {"volumes": ["./data:/data"]}}}
    host.run("cat > /mnt/disk1/media/app/compose.yaml", json.dumps(doc))
    host.run(f"edgek host folder {app} {TRUSTING}; cd {app}; edgek compose up -d --wait")
    assert files() == ["on1", "on2"]

    host.run("umount /mnt/disk2")
    refused = host.attempt("edgek project snapshot tank --timeout 30s")
    assert refused.returncode != 0
    assert "/mnt/disk2" in refused.stdout + refused.stderr
    stop()
    start("needs the disk at /mnt/disk2")
    assert host.run("ls /mnt/disk2") == ""
    host.run("mount /var/loop2 /mnt/disk2")
    assert files() == ["on1", "on2"]

    stop()
    mount_pool(every, before="umount /mnt/disk2")  # The disk is late, so the pattern misses it.
    host.run("mount /var/loop2 /mnt/disk2")
    said = start("no longer has the disk at /mnt/disk2")
    host.run(re.search(r"on purpose, run `([^`]*)`", said)[1])
    assert files() == ["on1"]
    assert "unmount it first" in host.attempt("edgek host forget-disk /mnt/disk2").stderr

    stop()
    mount_pool(every)
    host.run("edgek start -n tank --all")
    assert files() == ["on1", "on2"]
    stop()
    mount_pool("/mnt/disk1/media", before="umount /mnt/disk2")
    said = start("needs the disk at /mnt/disk2")
    host.run(re.search(r"out of the pool, and run `([^`]*)`", said)[1])
    assert files() == ["on1"]

    host.run("edgek delete namespace tank")
    host.run(f"edgek host revoke folder {app}")
    unmount_pool()
    host.run("umount /mnt/disk1")


def test_a_service_that_cannot_write_to_an_overlay_in_its_folder_is_unsettled(host):
    make_disk(host, "lower")
    write_project(host, "layers", "./data:/data")
    point = f"{APPS}/layers/data/mods"
    host.run(f"""
        runuser -u pi -- mkdir -p {point}; install -d -o pi -g pi /var/upper /var/work
        mount -t overlay -o lowerdir=/var/lower,upperdir=/var/upper,workdir=/var/work none {point}
        edgek host folder {APPS}/layers {TRUSTING}
    """)
    host.attempt(f"cd {APPS}/layers; edgek compose up -d")
    assert f"no grant covers the overlay at {point}" in told(host, f"cannot write to {point}")
    until(lambda: running(host, "layers"), "the start", PATIENCE_S)
    assert inside(host, "layers", "touch /data/mods/new || echo denied") == "denied\n"

    write_project(host, "layers", "./data:/data", "./data/mods:/data/mods:ro")
    compose(host, "layers", "up -d --wait")
    host.settle()
    assert inside(host, "layers", "cat /data/mods/name") == "lower\n"
    remove(host, "layers")


def test_hard_links_work_between_granted_folders(host):
    host.run("install -d -o pi -g pi /var/media /var/media/downloads /var/media/films")
    for name in ("downloads", "films"):
        host.run(f"edgek host folder /var/media/{name} {TRUSTING}")
    host.run("cd /var/media; touch downloads/film; ln downloads/film films/")
    host.run(f"rm -r /var/media/films; edgek host folder /var/media/films {TRUSTING}")
    assert host.run("stat -c %U /var/media/films") == "pi\n"


def test_a_disk_below_a_folder_is_written_saved_and_restored_but_not_one_of_the_system(host):
    make_disk(host, "photos")
    write_project(host, "album", "./data:/data")
    data = f"{APPS}/album/data"
    host.run(f"""
        runuser -u pi -- mkdir -p {data}/photos {APPS}/album/etc
        mount --bind /var/photos {data}/photos; mount --bind /var/log {APPS}/album/etc
    """)
    granted = host.run(f"edgek host folder {APPS}/album {TRUSTING}")
    assert re.findall(r"not cover what is mounted at (\S+):", granted) == [f"{APPS}/album/etc"]
    compose(host, "album", "up -d --wait")
    inside(host, "album", "echo one > /data/photos/picture")
    assert host.run("stat -c %U:%G /var/photos/picture") == "pi:pi\n"

    point = re.search(r"point-[\w-]+", host.run("edgek project snapshot album"))[0]
    inside(host, "album", "echo two > /data/photos/picture; rm /data/photos/name")
    host.run(f"edgek project restore album {point} --yes")
    assert host.run("cd /var/photos; cat picture name; stat -c %U name") == "one\nphotos\npi\n"
    remove(host, "album")


def test_services_wait_for_their_disks_and_start_when_those_come(host):
    for name in ("ssd", "nas", "usb"):
        make_disk(host, name)
    write_project(host, "db", "./data:/data")
    write_project(host, "films", "/mnt/nas:/data:ro")
    write_project(host, "stick", "/mnt/usb:/data:ro")
    host.run(f"""
        runuser -u pi -- mkdir {APPS}/db/data; edgek host folder {APPS}/db {TRUSTING}
        mount --bind /var/ssd {APPS}/db/data
        mkdir /mnt/nas /mnt/usb; mount --bind /var/usb /mnt/usb
        echo '/var/nas /mnt/nas none bind,noauto 0 0' >> /etc/fstab; systemctl daemon-reload
    """)
    host.run(f"edgek apply -f {APPS}/films/compose.yaml")
    for name in ("db", "stick"):
        compose(host, name, "up -d --wait")
    inside(host, "db", "echo row >> /data/name")
    assert not running(host, "films")

    host.reboot()
    for point in (f"{APPS}/db/data", "/mnt/nas", "/mnt/usb"):
        said = told(host, f"needs the disk at {point}, which is not mounted")
    told(host, "on host mounts, make its disk available")
    assert not any(running(host, name) for name in ("db", "films", "stick"))
    assert host.attempt("edgek project snapshot db --timeout 30s").returncode != 0
    assert "/etc/fstab" in host.attempt("edgek host forget-disk /mnt/nas").stderr

    host.run(re.search(r"`(sudo systemctl start /mnt/nas)`", said)[1])
    host.run(re.search(r"`(sudo edgek host forget-disk /mnt/usb)`", said)[1])
    host.run(f"mount --bind /var/ssd {APPS}/db/data")
    for name in ("db", "films", "stick"):
        until(lambda name=name: running(host, name), name, PATIENCE_S)
    assert inside(host, "db", "echo again >> /data/name; cat /data/name") == "ssd\nrow\nagain\n"
    assert inside(host, "films", "cat /data/name") == "nas\n"
    assert inside(host, "stick", "ls /data") == ""

    compose(host, "db", "stop")
    host.run(f"umount {APPS}/db/data")
    until(lambda: "/var/ssd" not in host.run("findmnt"), "the views to let the disk go", PATIENCE_S)
    host.attempt(f"cd {APPS}/db; timeout 5 edgek compose start")
    host.run(re.search(r"`(sudo edgek host forget-disk \S+/db/data)`", told(host, "db/data`"))[1])
    until(lambda: running(host, "db"), "the start without the disk", PATIENCE_S)
