"""A volume moves between two real hosts while its pod writes to it."""

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
NAME = "e2emove"

# The pod numbers the lines of a file. When it is told to stop, it writes a last one.
MANIFEST = """\
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: counter, annotations: {edgek.dev/volume-features: c}}
spec:
  nodeName: node1
  containers:
    - name: c
      image: localhost/edgek-hello:1
      workingDir: /data
      command:
        - sh
        - -c
        - |
          grep -q '"/data": .*"hardLinks": true' /.edgek-volumes.json || echo untold >> log
          [ -e sum ] || { head -c 4000000 /dev/urandom > blob; md5sum blob > sum; }
          trap 'echo stop >> log; exit' TERM
          echo start >> log
          while :; do echo tick >> log; sleep 0.1; done
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""


def test_a_volume_moves_with_its_pod_and_a_drain_brings_it_back() -> None:
    with hosts(2, NAME) as (one, two):

        def runs(node: str, starts: int) -> None:
            """Every stop is in the log, so the last write before each switch has arrived."""
            script = "md5sum -c sum && grep -v tick log"
            wanted = ["blob:", "OK", *["start", "stop"] * starts][:-1]
            command = ("exec", "counter", "--", "sh", "-c", script)
            until_equal(lambda: two.edgek(*command, check=False).split(), wanted)
            assert two.json("get", "pod/counter")["spec"]["nodeName"] == node

        one.apply(MANIFEST)
        runs("node1", 1)
        refused = two.run("edgek", "volume", "move", "data", "node9", check=False)
        assert "there is no node node9" in refused.stderr

        two.edgek("volume", "move", "data", "node2", "--bandwidth=10k", "--no-wait")
        until_equal(lambda: "to node node2: copying" in two.edgek("why", "pvc/data"), True)
        assert "stays on node node1" in two.edgek("volume", "move", "--cancel", "data")
        runs("node1", 1)

        one.edgek("volume", "move", "data", "node2", "--bandwidth=1M", "--no-wait")
        cluster("kill", "node2", "--agent", name=NAME)
        cluster("restart", "node2", name=NAME)
        one.edgek("wait", "pod/counter", "--for=jsonpath={.spec.nodeName}=node2", "--timeout=100s")
        runs("node2", 2)
        moved = f"pv/{two.json('get', 'pvc/data')['spec']['volumeName']}"
        until_equal(
            lambda: one.json("get", moved)["status"].get("features", {}).get("hardLinks"), "True"
        )
        until_equal(lambda: [e["node"] for e in two.json("volume", "trash")["items"]], ["node1"])

        drained = one.edgek("drain", "node2", "--move-volumes")
        assert drained.endswith("data moved to node node1\nnode/node2 drained\n")
        runs("node1", 3)
        until_equal(lambda: len(one.json("get", "pv")["items"]), 1)
