"""Cuts the power of both hosts of a volume move right after the switch.

The hosts are those of scripts/cluster, inside one guest. Its kernel writes nothing back by itself,
and no container stops meanwhile (that syncs the file system), so only what edgek syncs survives.
"""

from __future__ import annotations

import json

import pytest

from tests.machine.booted import CHECKOUT, checkout, machine, say  # noqa: F401 (fixtures)
from tests.machine.machine import Machine

pytestmark = [pytest.mark.machine, pytest.mark.timeout(2400)]
CLUSTER = f"{CHECKOUT}/scripts/cluster"
FILES = 100
NAMES = " ".join(map(str, range(FILES)))
MANIFEST = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: writer}}
spec:
  nodeName: node1
  restartPolicy: Never
  containers:
  - name: c
    image: localhost/edgek-hello:1
    command: [sh, -c, 'for n in {NAMES}; do head -c 50000 /dev/urandom > /data/$n; done']
    volumeMounts: [{{name: data, mountPath: /data}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
"""


def edgek(box: Machine, node: str, words: str, stdin: str = "") -> str:
    command = f"{CLUSTER} exec {node} edgek {words}"
    return box.run(command, timeout_s=600, stdin=stdin.encode()).stdout.decode()


def checksums(box: Machine, volume: dict) -> list[str]:
    return box.out(f"cd {volume['spec']['hostPath']['path']} && md5sum *").splitlines()


def volumes(box: Machine, node: str) -> list[dict]:
    return json.loads(edgek(box, node, "get pv -o json"))["items"]


@pytest.mark.usefixtures("checkout")
def test_a_power_cut_after_the_switch_leaves_one_good_copy(machine: Machine) -> None:  # noqa: F811
    up = json.loads(machine.out(f"{CLUSTER} up --nodes 2", timeout_s=900))
    edgek(machine, "node1", "apply -f -", MANIFEST)
    edgek(machine, "node1", "wait pod/writer --for=jsonpath={.status.phase}=Succeeded --timeout=5m")
    edgek(machine, "node1", "delete pod/writer")
    (source,) = volumes(machine, "node1")
    before = checksums(machine, source)
    assert len(before) == FILES
    machine.run("sync; sysctl vm.dirty_writeback_centisecs=0 vm.dirty_background_ratio=80")

    edgek(machine, "node1", "volume move data node2 --no-wait")
    claim = "http://edgek/api/v1/namespaces/default/persistentvolumeclaims/data"
    ask = f"curl -sf --unix-socket {up['nodes'][0]['socket']} {claim}"
    machine.run(f"until {ask} | grep -q -e -node2-e2; do sleep 0.05; done", timeout_s=600)
    machine.power_cut()

    say(f"boot after the cut {machine.boot():.0f} s")
    machine.run(f"{CLUSTER} up --nodes 2", timeout_s=900)
    edgek(machine, "node1", f"wait pv/{source['metadata']['name']} --for=delete --timeout=5m")
    for node in ("node1", "node2"):
        (volume,) = volumes(machine, node)
        assert volume["metadata"]["annotations"]["edgek.dev/node"] == "node2"
    assert checksums(machine, volume) == before
