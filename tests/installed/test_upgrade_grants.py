"""What a release stored for its grants still works after an upgrade.

Its units, udev rules and scripts name modules of edgek, which may have moved since.
"""

from __future__ import annotations

import re

import pytest

from tests.installed import environments, releases
from tests.installed.host import AS_EDGEK, PATIENCE_S, Host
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
IN_APP = "cd /home/pi/radio; edgek compose exec -T app"
STORED = "/etc/systemd /etc/udev /var/lib/edgek/.config /opt/edgek/venv/bin/edgek*"


def stored_modules(host: Host) -> set[str]:
    text = host.run(f"grep -rhI edgek {STORED}")
    return set(re.findall(r"(?:-m|from) (edgek\.[\w.]+)", text))


def udev_program(host: Host) -> str:
    rules = host.run("cat /etc/udev/rules.d/*edgek*.rules")
    (program,) = set(re.findall(r'RUN\+="(.*)"', rules))
    return program


def works(host: Host, word: str) -> bool:
    """Whether the service reads the device, and writes to the folder."""
    use = f"{IN_APP} sh -c 'head -c 1 {STICK} && echo {word} > /data/log'"
    return host.attempt(f"{use}; grep -x {word} data/log").returncode == 0


@pytest.mark.parametrize("commit", release.since(release.LEVEL_5))
def test_a_device_is_replugged_and_a_folder_is_mounted_again_after_an_upgrade(boot, commit):
    host = boot(f"radio{release.level_of(commit)}")
    releases.install(host, commit, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    host.run("mkdir -p /home/pi/radio/data; cat > /home/pi/radio/compose.yaml", COMPOSE)
    host.run(f"{PLUG_IN}; edgek host device {STICK}")
    host.run("edgek host folder /home/pi/radio --keep-owners --trust-edgek")
    host.run("cd /home/pi/radio; edgek compose up -d --wait")
    assert works(host, "released")
    workloads, modules, program = host.workloads(), stored_modules(host), udev_program(host)

    environments.upgrade(host)
    host.settle()
    assert host.workloads() == workloads
    assert works(host, "upgraded")
    assert {"grants.device", "exec.zygote"} < {".".join(m.split(".")[-2:]) for m in modules}
    host.run(f"/opt/edgek/venv/bin/python -I -c 'import {', '.join(modules)}'")

    # The rig has no udev, so the test runs the program of the release's rule.
    host.run(f"rm {STICK}; ACTION=remove MAJOR=1 MINOR=5 {program}")
    assert not host.exists("/dev/edgek/ttyUSB0")
    until(lambda: STICK in host.attempt("edgek status").stdout, "the missing device", PATIENCE_S)
    host.run(f"{PLUG_IN}; ACTION=add MAJOR=1 MINOR=5 {program}")
    until(lambda: works(host, "replugged"), "the device again", PATIENCE_S)

    host.run("systemctl restart edgek-devices.service 'edgek-folder-*.service'")
    host.run(f"{AS_EDGEK} systemctl --user restart podman.service")
    host.run("cd /home/pi/radio; edgek compose restart")
    until(lambda: works(host, "restarted"), "the restarted service", PATIENCE_S)
    host.settle()
    assert host.run("systemctl list-units --failed --plain --no-legend 'edgek*'") == ""
