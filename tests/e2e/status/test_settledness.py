"""Oscillations and refused files on a real host, as its operator sees them."""

import json

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until

pytestmark = pytest.mark.long

BLINKS = """
apiVersion: v1
kind: Pod
metadata: {name: blinks}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: app
      image: localhost/edgek-hello:1
      command: [sh, -c, "sleep 600"]
      readinessProbe:
        exec: {command: [sh, -c, "rm /tmp/ok && exit 1; touch /tmp/ok"]}
        periodSeconds: 1
        timeoutSeconds: 10
        failureThreshold: 1
"""


def waited(node: Node, *flags: str) -> int:
    return node.run("edgek", "wait", "--settled", *flags, check=False).returncode


def test_flapping_readiness_is_reported_everywhere(node: Node) -> None:
    node.apply(BLINKS)
    try:
        until(lambda: "readiness is flapping" in node.edgek("why", "pod/blinks"), "it is found")
        assert waited(node, "pod/blinks", "--fail-fast") == 3
        assert waited(node, "pod/blinks", "--timeout=3s") == 1
        curl = ("curl", "-s", "--unix-socket", str(node.socket), "http://localhost/metrics")
        metrics = node.run(*curl).stdout
        assert 'edgek_cluster_state{state="Unsettled"} 1' in metrics
        assert 'name="blinks",type="ReadinessFlapping"' in metrics
        until(lambda: "is flapping" in node.edgek("events", "--for", "pod/blinks"), "an Event")
    finally:
        node.edgek("delete", "pod", "blinks")


def test_a_fight_names_the_file_and_the_client_until_it_is_dismissed(node: Node) -> None:
    path = node.manifests_dir / "fought.yaml"
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fought"}}
    try:
        for _ in range(3):
            path.write_text(json.dumps({**doc, "data": {"k": "file"}}))
            until(lambda: value(node) == "file", "the file is applied")
            node.edgek("patch", "configmap/fought", "-p", '{"data": {"k": "client"}}')
        (entry,) = (u for u in node.json("status")["unsettled"] if u["name"] == "fought")
        assert sorted(entry["findings"][0]["writers"]) == [
            f"root with edgek patch on {node.name}",
            f"the file fought.yaml on {node.name}",
        ]
        assert "configmap/fought dismissed" in node.edgek("dismiss", "--all")
        assert waited(node, "configmap/fought", "--fail-fast") == 0
    finally:
        path.unlink()
    node.edgek("wait", "--for", "delete", "configmap/fought")


def value(node: Node) -> str:
    path = "jsonpath={.data.k}"
    return node.edgek("get", "configmap/fought", "-o", path, check=False).strip()


def test_waiting_sees_a_file_that_was_just_refused_or_removed(node: Node) -> None:
    path = node.manifests_dir / "wrong.yaml"
    path.write_text("{apiVersion: v1, kind: Secret, metadata: {name: wrong}, typo: 1}")
    try:
        assert waited(node, f"node/{node.name}", "--fail-fast") == 3
        assert "wrong.yaml:1:" in node.edgek("why", f"node/{node.name}")
    finally:
        path.unlink()
    assert waited(node, f"node/{node.name}", "--fail-fast") == 0
