"""Three hosts, and a volume fills the state disk of one. It says so, and the others take its pods.
`edgek volume rm` makes room, and the host takes part again."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, missing
from tests.e2e.harness.three_hosts import (
    APP,
    Trio,
    config,
    containers,
    containers_or_none,
    data,
    everywhere,
    ready,
)
from tests.support.polling import until
from tests.support.storage.disks import mount_disk

NAME = "full"
HOME = Path("/var/lib/edgek-clusters") / NAME
DISK = Path("/var/lib/edgek-clusters") / f"{NAME}.disk"
BIG_MAX = 200  # objects of 60 kB
SLOW_S = 180  # a full disk makes streams break and come back with longer pauses
FILLER = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: filler}
spec:
  restartPolicy: Never
  nodeSelector: {kubernetes.io/hostname: NODE}
  containers:
    - name: main
      image: localhost/edgek-hello:1
      command:
        - sh
        - -c
        - cd /data; mkdir logs; touch empty; until [ -e go ]; do sleep 0.2; done;
          dd if=/dev/zero of=logs/large bs=1M; dd if=/dev/zero of=logs/rest bs=1k; true
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""
pytestmark = [pytest.mark.long, pytest.mark.timeout(480)]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    why = missing()
    if why:
        pytest.skip(f"e2e: {why}")
    down()
    mount_disk(HOME / "node3", DISK)
    try:
        made = json.loads(cluster("up", "--nodes", "3", name=NAME))
        yield tuple(Node(fields) for fields in made["nodes"])
    finally:
        down()


def down() -> None:
    cluster("down", name=NAME)
    if (HOME / "node3").is_mount():
        subprocess.run(["umount", HOME / "node3"], check=True)
    shutil.rmtree(HOME, ignore_errors=True)
    DISK.unlink(missing_ok=True)


def conditions(seen_by: Node, name: str) -> dict[str, str]:
    found = seen_by.json("get", "node", name)["status"]["conditions"]
    return {c["type"]: c["status"] for c in found}


def row(seen_by: Node, name: str) -> str:
    lines = seen_by.edgek("get", "nodes").splitlines()
    return next(line for line in lines if line.startswith(name))


def running_on(node: Node) -> list[str]:
    """Containers of pods that really run there, as its Podman tells."""
    url = f"unix://{node.socket.parent}/user/podman/podman.sock"
    told = node.run("podman", "--url", url, "ps", "--format", "{{.Names}}").stdout
    return [name for name in told.split() if not name.endswith("-infra")]


def test_the_others_take_the_pods_of_a_host_whose_disk_is_full(three: Trio) -> None:
    first, second, full = three
    for node in three:
        until(lambda node=node: conditions(first, node.name).get("Ready") == "True", "all ready")
    first.apply(APP)
    first.apply(FILLER.replace("NODE", full.name))
    for node in three:
        until(lambda node=node: len(containers_or_none(node)) == 3, "three pods run")
    first.settled()
    until(lambda: full.name in ready(first).values(), "one of them there")
    until(lambda: len(running_on(full)) == 2, "beside the pod that fills the disk")
    kept = {p: c for p, c in containers(first).items() if ready(first)[p] != full.name}
    first.edgek("volume", "cp", __file__, "data:go")
    until(lambda: shutil.disk_usage(full.state_dir).free < 1 << 16, "the disk is full")
    n = 0
    while conditions(first, full.name)["StoreReady"] == "True":
        assert n < BIG_MAX, "what the store had put by for itself is used up"
        first.apply(config(f"big{n}", "x" * 60_000))
        n += 1
    for node in (first, second):
        until(lambda node=node: conditions(node, full.name)["StoreReady"] == "False",
              f"{node.name} hears that it takes no writes", SLOW_S)  # fmt: skip
        assert "NotReady" in row(node, full.name)
        assert f"{full.name}: low on disk space" in node.edgek("status")
    until(lambda: len(ready(first)) == 3 and full.name not in ready(first).values(),
          "its pod runs elsewhere", SLOW_S)  # fmt: skip
    until(lambda: not running_on(full), "and no longer there", SLOW_S)
    assert kept.items() <= containers(first).items(), "nobody else was touched"
    second.apply(config("meanwhile", "second"))
    until(lambda: data(first, "meanwhile") == "second", "the others work on")
    assert "edgek volume rm" in first.edgek("status")
    cluster("kill", full.name, name=NAME)  # People try a reboot first.
    (rest,) = full.state_dir.glob("volumes/*/logs/rest")  # It takes what the evicted pod has left.
    fill = ["dd", "if=/dev/zero", f"of={rest}", "bs=1k", "oflag=append", "conv=notrunc"]
    assert b"No space left" in subprocess.run(fill, capture_output=True, check=False).stderr
    cluster("restart", full.name, name=NAME)
    until(lambda: not first.run("edgek", "volume", "ls", "data", check=False).returncode,
          "its volume can be reached", SLOW_S)  # fmt: skip
    full.edgek("volume", "rm", "data:empty")  # This frees no block.
    assert conditions(first, full.name)["StoreReady"] == "False"
    first.edgek("volume", "rm", "-r", "data:logs")
    assert [entry["name"] for entry in first.json("volume", "ls", "data")["items"]] == ["go"]
    until(lambda: data(full, "meanwhile") == "second", "it catches up", SLOW_S)
    for node in three:
        until(lambda node=node: conditions(node, full.name)["DiskPressure"] == "False",
              "it has room", SLOW_S)  # fmt: skip
        until(lambda node=node: conditions(node, full.name)["Ready"] == "True",
              "and is well", SLOW_S)  # fmt: skip
    assert kept.items() <= containers(first).items(), "and nobody moves back"
    for node in three:  # Any of them may place the new pods.
        node.settled(f"{SLOW_S}s")
    first.edgek("scale", "deployment", "hello", "--replicas=6")
    until(lambda: full.name in ready(first).values(), "it takes pods again", SLOW_S)
    everywhere(three, lambda n: len(ready(n)) == 6)
    first.settled()
