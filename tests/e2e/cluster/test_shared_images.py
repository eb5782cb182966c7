"""Images move between two real hosts that have no registry, and two interfaces each."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from edgek.images.architectures import OWN
from tests.e2e.conftest import NAME, cluster, hosts
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
APP = "docker.io/library/app:1"
OTHER = "riscv64"


def drop(node, file, data):
    folder = node.state_dir / "images-import"
    folder.mkdir(mode=0o755, exist_ok=True)
    (folder / file).write_bytes(data)


def listed(node, name):
    items = node.json("image", "ls")["items"]
    return {(i["architecture"], i["id"]): i["nodes"] for i in items if i["name"] == name}


def start(node, name, image, **spec):
    spec |= {"containers": [{"name": "main", "image": image, "imagePullPolicy": "Never"}]}
    spec |= {"terminationGracePeriodSeconds": 0}
    node.apply(
        json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    )


def mark(node, pod):
    ask = ("edgek", "exec", pod, "--", "/bin/sh", "-c", "echo $MARK")
    return until(lambda: node.run(*ask, check=False).stdout.strip(), node.seen, 120)


def add_nat_interface(node):
    """As in Vagrant: every host has the same address on the interface of its default route."""
    commands = """link add nat0 type veth peer name natp
        link set natp up
        link set nat0 up
        address add 10.0.2.15/24 dev nat0
        route add default via 10.0.2.2
    """.strip()
    subprocess.run(["ip", "-n", node.netns, "-batch", "-"], input=commands, text=True, check=True)


def check_that_the_lan_is_used(first, second, pod):
    """`pod` runs on `second` and listens on no port, so its refusal shows that packets arrive."""
    wanted = {(node.address, "alive") for node in (first, second)}
    for node in (first, second):
        until(
            lambda n=node: (
                {(m["address"], m["state"]) for m in n.json("members")["members"]} == wanted
            ),
            node.seen,
            120,
        )
    address = until(lambda: first.json("get", "pod", pod)["status"].get("podIP"), first.seen, 120)
    knock = ("curl", "-sv", "-m3", f"http://{address}:9/")
    until(lambda: "Connection refused" in first.run(*knock, check=False).stderr, first.seen, 120)


def test_an_image_imported_on_one_host_runs_on_a_host_that_joins_later():
    name = f"{NAME[:7]}i"
    # Spare copies must not depend on how full the disk of the test machine is.
    room = [f"--flag=--image-gc-{level}-percent=100" for level in ("low", "high")]
    with hosts(2, name, "--apart", *room) as (first, second):
        add_nat_interface(first)
        add_nat_interface(second)
        drop(first, "app.tar", archives.docker("app:1", mark="one"))
        drop(first, "bad.tar", b"text" * 1000)
        until(lambda: listed(first, APP), first.seen, 120)
        until(lambda: "bad.tar" in first.edgek("why", f"node/{first.name}"), first.seen, 120)
        shutil.rmtree(first.state_dir / "images-import")

        second.edgek("join", "-", input=first.edgek("token", "create").strip())
        until(
            lambda: second.run("edgek", "get", "images", check=False).stdout.count("app"),
            second.seen,
            120,
        )
        start(first, "a", "app:1", nodeSelector={"kubernetes.io/hostname": second.name})
        assert mark(first, "a") == "one"
        check_that_the_lan_is_used(first, second, "a")
        cluster("restart", first.name, name=name)
        check_that_the_lan_is_used(first, second, "a")

        # The same tag for another architecture leaves this one's image alone.
        drop(second, "other.tar", archives.oci("app:1", "foreign:1", architecture=OTHER))
        both = [first.name, second.name]
        until(lambda: list(listed(first, APP).values()) == [both, both], first.seen, 120)
        assert {architecture for architecture, _ in listed(first, APP)} == {OWN, OTHER}
        start(first, "b", "foreign:1")
        until(lambda: f"is only for {OTHER}" in first.edgek("why", "pod/b"), first.seen, 120)
        start(first, "c", "foreign:1", nodeName=first.name)
        until(lambda: f"is for {OTHER}, but" in first.edgek("why", "pod/c"), first.seen, 120)

        before = listed(first, APP)
        drop(second, "app.tar", archives.docker("app:1", mark="two"))
        until(lambda: listed(first, APP).keys() - before.keys(), first.seen, 120)
        start(first, "d", "app:1", nodeName=first.name)
        assert (mark(first, "d"), mark(first, "a")) == ("two", "one")

        assert "used by default/a" in first.run("edgek", "image", "rm", "app:1", check=False).stderr
        first.edgek("delete", "pods", "--all", "--wait=true")
        first.edgek("image", "rm", "app:1")
        until(lambda: not listed(first, APP) and not listed(second, APP), second.seen, 120)
        first.settled()
