"""A StatefulSet with real pods: names in DNS, data that outlives the pods, and a broken rollout."""

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

MANIFEST = """\
apiVersion: v1
kind: Service
metadata: {name: notes}
spec: {clusterIP: None, selector: {app: notes}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: notes}
spec:
  serviceName: notes
  replicas: 2
  selector: {matchLabels: {app: notes}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  template:
    metadata: {labels: {app: notes}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: localhost/edgek-hello:1
          command: [sh, -c, 'COMMAND']
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


def version(number: int) -> str:
    command = f"echo $(hostname) v{number} | tee -a /data/starts; exec httpd -f -p 8080 -h /data"
    return MANIFEST.replace("COMMAND", command)


def test_pods_keep_their_names_and_data_through_a_broken_rollout(node: Node) -> None:
    def starts(pod: str) -> list[str]:
        url = f"http://{pod}.notes:8080/starts"
        return node.edgek("exec", "sts/notes", "--", "wget", "-qO-", url).splitlines()

    def claims() -> list[str]:
        found = node.json("get", "pvc", "-l", "app=notes")["items"]
        return [claim["metadata"]["name"] for claim in found]

    node.apply(version(1))
    try:
        node.settled()
        assert starts("notes-1") == ["notes-1 v1"]
        node.apply(MANIFEST.replace("COMMAND", "exit 1"))
        until_equal(lambda: "CrashLoopBackOff" in node.edgek("why", "sts/notes"), True)
        node.apply(version(2))
        node.edgek("rollout", "status", "sts/notes", "--timeout=90s")
        for pod in ("notes-0", "notes-1"):
            assert starts(pod) == [f"{pod} v1", f"{pod} v2"]
        assert "notes-1 v2" in node.edgek("logs", "sts/notes")
        node.edgek("scale", "sts/notes", "--replicas=1")
        until_equal(claims, ["data-notes-0"])
    finally:
        node.edgek("delete", "sts/notes", "service/notes", "--timeout=60s")
    until_equal(claims, [])
