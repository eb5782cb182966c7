"""What a release stored for its grants still works after an upgrade.

Its units, udev rules and scripts name modules of edgek, which may have moved since. So an upgrade
writes them again, also for a disk or a device that is away, and a rollback puts them back.
"""

from __future__ import annotations

import re

import pytest

from edgek.host.mounts.folders import VIEWS
from tests.installed.harness import environments, releases
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support import release
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]

STICK = "/dev/ttyUSB0"
PLUG_IN = f"mknod -m 660 {STICK} c 1 5"  # It reads as /dev/zero does.
COMPOSE = f"""
services:
  app:
    image: localhost/edgek-hello:1
    restart: unless-stopped
    init: true
    devices: ["{STICK}:{STICK}"]
    volumes: ["./data:/data"]
    entrypoint: [sleep, "9999"]
"""
FSTAB = "/var/usb /mnt/usb none bind,noauto 0 0\n"
MOUNT = "mount /mnt/usb"
IN_APP = "cd /home/pi/radio; edgek compose exec -T app"
STORED = "/etc/systemd /etc/udev /var/lib/edgek/.config /opt/edgek/venv/bin/edgek*"


def stored_modules(host: Host) -> set[str]:
    text = host.run(f"grep -rhI edgek {STORED}")
    return set(re.findall(r"(?:-m|from) (edgek\.[\w.]+)", text))


def udev_program(host: Host) -> str:
    rules = host.run("cat /etc/udev/rules.d/*edgek*.rules")
    (program,) = set(re.findall(r'RUN\+="(.*)"', rules))
    return program


def has_photos(host: Host) -> bool:
    """Whether the grant's view shows the disk's files."""
    return host.run(f"find {VIEWS} -name cat") != ""


def works(host: Host, word: str) -> bool:
    """Whether the service reads the device, and writes to the folder."""
    use = f"{IN_APP} sh -c 'head -c 1 {STICK} && echo {word} > /data/log'"
    return host.attempt(f"{use}; grep -x {word} data/log").returncode == 0


def assert_stored_modules_load(host: Host) -> None:
    modules = stored_modules(host)
    named = {".".join(module.split(".")[-2:]) for module in modules}
    assert {"grants.device", "grants.folder", "podman.full_disk", "exec.zygote"} <= named
    host.run(f"/opt/edgek/venv/bin/python -I -c 'import {', '.join(modules)}'")


@pytest.mark.parametrize("commit", release.since(release.LEVEL_5))
def test_a_device_and_a_disk_that_are_away_at_an_upgrade_work_later(boot, commit):
    host = boot(f"radio{release.level_of(commit)}")
    releases.install(host, commit, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    host.run("mkdir -p /home/pi/radio/data; cat > /home/pi/radio/compose.yaml", COMPOSE)
    host.run(f"{PLUG_IN}; edgek host device {STICK}")
    host.run("cat >> /etc/fstab; systemctl daemon-reload", FSTAB)
    host.run(f"mkdir -p /var/usb/photos /mnt/usb; touch /var/usb/photos/cat; {MOUNT}")
    for folder in ("/home/pi/radio", "/mnt/usb/photos"):
        host.run(f"edgek host folder {folder} --keep-owners --trust-edgek")
    host.run("cd /home/pi/radio; edgek compose up -d --wait")
    assert works(host, "released")
    workloads, program = host.workloads(), udev_program(host)

    environments.put_a_copy(host)
    releases.fail_to_upgrade(host)
    assert udev_program(host) == program
    assert_stored_modules_load(host)
    assert host.workloads() == workloads
    assert works(host, "undone")
    assert has_photos(host)

    # The rig has no udev, so the test runs the program of the rule.
    host.run(f"rm {STICK}; ACTION=remove MAJOR=1 MINOR=5 {program}; systemctl stop /mnt/usb")
    assert not host.exists("/dev/edgek/ttyUSB0")
    assert not has_photos(host)
    assert "/mnt/usb, which is not mounted" in host.run(environments.INSTALL_THE_COPY)
    assert_stored_modules_load(host)
    until(lambda: STICK in host.attempt("edgek status").stdout, "the missing device", PATIENCE_S)
    host.run(f"{PLUG_IN}; ACTION=add MAJOR=1 MINOR=5 {udev_program(host)}; {MOUNT}")
    until(lambda: works(host, "replugged"), "the device again", PATIENCE_S)
    until(lambda: has_photos(host), "the disk's folder again", PATIENCE_S)

    host.run("systemctl restart edgek-devices.service 'edgek-folder-*.service'")
    host.run(f"{AS_EDGEK} systemctl --user restart podman.service")
    host.run("cd /home/pi/radio; edgek compose restart")
    until(lambda: works(host, "restarted"), "the restarted service", PATIENCE_S)
    host.settle()
    assert host.run("systemctl list-units --failed --plain --no-legend 'edgek*'") == ""
