"""The manual's recipe for many hosts from one disk image. `EDGEK_MACHINES` sets their number."""

import json
import os
import re
import time

import pytest

from edgek.host.install import environment
from edgek.host.install.system import VENV
from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S
from tests.support.paths import ROOT
from tests.support.polling import until

MACHINES = int(os.environ.get("EDGEK_MACHINES", "10"))
DBUS_ID = "/var/lib/dbus/machine-id"  # systemd fills an empty /etc/machine-id from this file.
pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def recipe():
    page = (ROOT / "edgek/docs/install.md").read_text()
    return re.search(r"```sh\n(edgek install --root /mnt/image\n.*?)```", page, re.S)[1]


def flash(machine, image):
    """Give a machine the image's files, and the host name that all such machines have."""
    cache.sh("cp", "-aT", image, machine.path("/root/image"))
    machine.run(f"rm {DBUS_ID} && cp -aT /root/image / && echo raspberrypi > /etc/hostname")
    machine.reboot()


def test_the_machines_join_at_their_first_boot_once_the_member_answers(boot):
    first = boot("first")
    environments.install(first)
    # With this list of the one file, the installer copies the environment and compiles nothing.
    first.run(f"dpkg-query --show > {VENV}/{environment.CONTENTS}")
    first.run(f"install -D {DBUS_ID} /mnt/image{DBUS_ID}")
    first.run(recipe())
    token = first.run("cat /mnt/image/etc/edgek-token").strip()
    first.run("systemctl stop edgek")

    machines = [boot(f"board{number}") for number in range(MACHINES)]
    for machine in machines:
        flash(machine, first.path("/mnt/image"))
    log = "journalctl -u join-edgek"
    until(lambda: "Failed with result" in machines[0].run(log), "a try that fails", PATIENCE_S)
    print(machines[0].run(log))
    machines[0].cut_power_and_boot()
    first.run("systemctl start edgek")

    deadline = time.monotonic() + 900
    for machine in machines:
        while machine.exists("/etc/edgek-token"):
            assert time.monotonic() < deadline, machine.run(log)
            time.sleep(2)
        assert token not in machine.run("journalctl")
    first.settle()
    names = {machine.run("hostname").strip() for machine in machines}
    assert len(names) == MACHINES
    members = json.loads(first.run("edgek members -o json"))["members"]
    assert {m["name"]: m["state"] for m in members} == dict.fromkeys({"first", *names}, "alive")
    blocks = {node["spec"]["podCIDR"] for node in first.get("nodes")["items"]}
    assert len(blocks) == MACHINES + 1

    machines[-1].reboot()
    assert machines[-1].run("systemctl show -P ConditionResult join-edgek") == "no\n"
    first.settle()
