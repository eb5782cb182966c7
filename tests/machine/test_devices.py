"""A USB serial stick under real udev: granted, pulled, plugged in again, rebooted, uninstalled."""

from __future__ import annotations

import json
import socket
import time
from contextlib import suppress

import pytest

from tests.machine.booted import installed, machine  # noqa: F401 (fixtures)

pytestmark = [pytest.mark.machine, pytest.mark.timeout(3600)]
LINK = "/dev/serial/by-id/usb-QEMU_QEMU_USB_SERIAL_A1-if00-port0"
ECHO = f'exec 3<>{LINK}; busybox stty raw -echo <&3; while read x; do echo "$(busybox id -u) $x"; done <&3 >&3'  # fmt: skip  # noqa: E501
STICK = "usb-serial,id=stick,bus=usb.0,chardev=wire,serial=A1,always-plugged=on"


def apply_pod(box, name, container, **spec):
    # After the stick is pulled the program stays, as many do.
    command = ["sh", "-c", f"{ECHO}; exec sleep 100000"]
    containers = [{"name": "c", "image": "localhost/edgek-hello:1", "command": command} | container]
    user = {"runAsUser": 1000, "fsGroup": 2000}
    spec |= {"terminationGracePeriodSeconds": 1, "securityContext": user, "containers": containers}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    box.run("edgek apply -f -", stdin=json.dumps(pod).encode())


def until_why(box, name, words):
    box.run(f"until edgek why pod/{name} | grep -F '{words}'; do sleep 3; done", timeout_s=600)


def plug(box, wire):
    assert not box.monitor(f"chardev-add socket,id=wire,path={wire},server=on,wait=off")
    assert not box.monitor(f"device_add {STICK}")


def pull(box):
    assert not box.monitor("device_del stick")
    box.run(f"while test -e {LINK}; do sleep 1; done")
    box.monitor("chardev-remove wire")  # Some versions of qemu have removed it with the stick.


def exchange(wire):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(str(wire))
        line.settimeout(3)
        heard, deadline = b"", time.monotonic() + 600
        while b"1000 ping" not in heard:
            assert time.monotonic() < deadline, heard
            line.sendall(b"ping\n")
            with suppress(TimeoutError):
                while b"1000 ping" not in heard:
                    heard += line.recv(100)


def by_host_path(box, wire):
    volumes = [{"name": "d", "hostPath": {"path": LINK, "type": "CharDevice"}}]
    apply_pod(box, "path", {"volumeMounts": [{"name": "d", "mountPath": LINK}]}, volumes=volumes)
    until_why(box, "path", f"{LINK}, which is not attached")
    plug(box, wire)
    until_why(box, "path", "cannot open the device")
    until_why(box, "path", f"`sudo edgek host device {LINK}`")
    box.run(f"edgek host device {LINK}")
    exchange(wire)
    replug(box, wire, "path")
    box.run("edgek delete pod path")


def by_class(box, wire):
    apply_pod(box, "class", {"resources": {"limits": {"edgek.dev/serial": 1}}})
    until_why(box, "class", "sudo edgek host device DEVICE --class edgek.dev/serial")
    box.run("edgek host device '/dev/serial/by-id/*' --class serial")
    exchange(wire)
    listed = json.loads(box.out("edgek get devices -o json"))["items"]
    (device,) = (each for each in listed if each["granted"])
    assert (device["vendor"], device["serial"], device["usb"]) == ("QEMU", "A1", "0403:6001")
    assert box.run("runuser -u nobody -- ls /dev/edgek/ttyUSB0", check=False).returncode
    replug(box, wire, "class")


def replug(box, wire, name):
    pull(box)
    until_why(box, name, "Unsettled")
    plug(box, wire)
    exchange(wire)


@pytest.mark.usefixtures("installed")
def test_a_pod_exchanges_bytes_through_a_replug_and_a_reboot(machine, tmp_path):  # noqa: F811
    wire = tmp_path / "wire"
    for path in ("/dev/vda", "/dev/mem"):
        assert b"cannot have it" in machine.run(f"edgek host device {path}", check=False).stderr
    by_host_path(machine, wire)
    by_class(machine, wire)
    machine.reboot()
    exchange(wire)
    machine.run("edgek uninstall", timeout_s=600)
    assert not machine.out("find /dev /etc/udev /etc/systemd -name '*edgek*' ! -path '/dev/shm/*'")
