"""Granted devices in containers that see all of /dev, on real rootless Podman."""

from __future__ import annotations

import subprocess

import pytest
import trio

from edgek.api.decoding import decode
from edgek.api.kinds.pod import DEVICES_CURRENT
from tests.integration.pods.real_pods import end, said, shell, start, until_said
from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman

DEV = """
    mkdir -p dev && cd dev && mkdir -p pts shm mqueue serial/by-id edgek/serial/by-id
    chmod 1777 shm && chgrp edgek edgek && chmod 750 edgek
    for name in null zero full random urandom tty; do cp -a /dev/$name .; done
    ln -s /proc/self/fd fd && ln -s pts/ptmx ptmx
    mknod -m 660 ttyUSB0 c 1 5 && ln -s ../../ttyUSB0 serial/by-id/stick
    mknod -m 666 edgek/ttyUSB0 c 1 5 && mknod -m 666 edgek/serial/by-id/stick c 1 5
    mknod -m 660 video0 c 1 5
"""


class HostWithDev(PodmanHost):
    """It has a mount namespace with a /dev of its own, in which a stick is granted."""

    def __enter__(self):
        subprocess.run([*super().prefix(), "true"], check=True)
        subprocess.run(["sh", "-ec", DEV], cwd=self.home, check=True, umask=0o022)
        return super().__enter__()

    def prefix(self, **how):
        script = f'mount --bind {self.home}/dev /dev && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, "sh", *super().prefix(**how)]


@pytest.fixture
def host():
    with HostWithDev("devices") as made:
        yield made


async def test_any_user_opens_the_granted_devices_and_no_others(host):
    def container(name, at, **more):
        opens = "busybox head -c 0 $name 2>/dev/null && echo $name"
        look = f"cd {at}; for name in ttyUSB0 serial/by-id/stick video0; do {opens}; done"
        return shell(f"{look}; echo end; exec sleep 1000", name=name, **more)

    volumes = [{"name": "dev", "hostPath": {"path": "/dev"}}]
    doc = pod_document("views", volumes=volumes, securityContext={"runAsUser": 1000})
    privileged = {"securityContext": {"privileged": True}}
    doc["spec"]["containers"] = [
        container("main", "/dev", **privileged),
        container("class", "/dev", **privileged, resources={"limits": {"a.b/stick": "1"}}),
        container(
            "both", "/dev", **privileged, volumeMounts=[{"name": "dev", "mountPath": "/dev"}]
        ),
        container("beside", "/hw", volumeMounts=[{"name": "dev", "mountPath": "/hw"}]),
    ]
    settings = {"devices": ["a.b/stick=/dev/ttyUSB*"], "privileged_pods": True}
    async with running_agent(host, **settings) as agent:
        await start(agent, doc)
        await agent.until(
            lambda: all(c["ready"] for c in agent.status["views"]["containerStatuses"])
        )
        for name in ("main", "class", "both", "beside"):
            await until_said(host, "end", name)
            assert said(host, name).split() == ["ttyUSB0", "serial/by-id/stick", "end"], name
        assert DEVICES_CURRENT not in str(agent.status["views"])
        await end(agent, "views", grace=0)


async def test_paths_with_colons_work_as_devices_and_as_volumes(host):
    link, raw = "serial/by-path/pci-0000:00:14.0-usb-0:2:1.0-port0", "bsg/0:0:0:0"
    script = f"""mkdir -p serial/by-path edgek/serial/by-path bsg
        ln -s ../../ttyUSB0 {link} && mknod -m 666 edgek/{link} c 1 5 && mknod -m 666 {raw} c 1 5
        mkdir ../run-12:30 && echo data > ../run-12:30/file"""
    await trio.run_process(["sh", "-ec", f"umask 022; {script}"], cwd=host.home / "dev")
    opens = "busybox head -c 0 /dev/$name && echo $name"
    look = f"for name in ttyS9 {link} {raw}; do {opens}; done; cat /a:b/file; echo end"
    mounts = [
        {"name": "stick", "mountPath": "/dev/ttyS9"},
        {"name": "stick", "mountPath": f"/dev/{link}"},
        {"name": "folder", "mountPath": "/a:b", "readOnly": True},
    ]
    volumes = [
        {"name": "stick", "hostPath": {"path": f"/dev/{link}"}},
        {"name": "folder", "hostPath": {"path": str(host.home / "run-12:30")}},
    ]
    container = shell(
        f"{look}; exec sleep 1000", volumeMounts=mounts, resources={"limits": {"a.b/raw": "1"}}
    )
    doc = pod_document(
        "colons", container=container, volumes=volumes, securityContext={"runAsUser": 1000}
    )
    assert decode.examine(doc)[1] == []
    async with running_agent(host, devices=[f"a.b/stick=/dev/{link}", "a.b/raw=/dev/bsg"]) as agent:
        await start(agent, doc)
        await until_said(host, "end")
        assert said(host).split() == ["ttyS9", link, raw, "data", "end"]
        await end(agent, "colons", grace=0)
