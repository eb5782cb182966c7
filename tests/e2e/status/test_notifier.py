"""Three hosts list the same loops, and send one message each way although the sender dies."""

import json
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.three_hosts import everywhere
from tests.support.polling import until
from tests.support.services.webhook import PATH, RECEIVER, notifier, secret

pytestmark = pytest.mark.long

NAME = "notify"
STUCK = """\
apiVersion: v1
kind: Pod
metadata: {name: stuck}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: "localhost/missing:1", imagePullPolicy: Never}]
"""
SCALED = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "localhost/edgek-hello:1", imagePullPolicy: Never}]
---
apiVersion: edgek.dev/v1
kind: Autoscaler
metadata: {name: web}
spec:
  target: {kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 2
  sensors: [{schedule: {start: "0 0 1 1 *", end: "59 23 31 12 *", replicas: 2}}]
"""


def test_one_message_each_way_although_the_sender_dies(tmp_path):
    file = tmp_path / "received"
    file.touch()

    def received():
        return [json.loads(line) for line in file.read_text().splitlines()]

    def delivered(node):
        last = node.json("get", "notifier", "phone").get("status", {}).get("lastMessage", {})
        return last.get("delivered") and last["state"]

    with hosts(3, NAME) as nodes, ExitStack() as stack:
        for node in nodes:
            argv = ["ip", "netns", "exec", node.netns, sys.executable, "-c", RECEIVER, file]
            server = stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE))
            stack.callback(server.kill)
            assert server.stdout.readline()
        first = nodes[0]
        first.settled()
        for doc in (secret(url=f"http://127.0.0.1:8099{PATH}"), notifier()):
            first.apply(json.dumps(doc))
        assert "was accepted" in first.edgek("notify", "phone")

        check_loops(nodes)
        first.apply(STUCK % first.name)
        everywhere(nodes, lambda node: delivered(node) == "Unsettled")
        (sender,) = (node for node in nodes if node.name == received()[1]["node"])
        survivor = next(node for node in nodes if node is not sender)
        cluster("kill", sender.name, name=NAME)
        survivor.edgek("delete", "pod", "stuck", "--force", "--grace-period=0")
        survivor.edgek("node", "remove", sender.name, "--force", "--yes")
        until(lambda: delivered(survivor) == "Resolved", "the end is reported", 90)

        messages = received()
        test, stuck, *between, end = messages
        assert [it["state"] for it in (test, stuck, end)] == ["Test", "Unsettled", "Resolved"]
        assert "localhost/missing:1" in stuck["text"]
        assert end["node"] != sender.name
        # The sender's death is news too, if it is noticed before its removal.
        assert not any("New:\n- Pod" in message["text"] for message in between)
        assert len(between) <= 2
        assert not any("s3cret" in node.log.read_text() for node in nodes)


def check_loops(nodes):
    """Only one host runs the Autoscaler's loop, and every host shows its state."""

    def has_scaled(node):
        autoscaler, deployment = (node.json("loops")["items"] + [{}, {}])[:2]
        controls = autoscaler.get("controls") == "Deployment web: 2 replicas"
        return controls and autoscaler["lastAction"] and deployment["reading"] == "2 of 2 ready"

    nodes[0].apply(SCALED)
    try:
        until(lambda: all(map(has_scaled, nodes)), "every host lists both loops")
    finally:
        print(nodes[0].edgek("loops"), nodes[0].seen())  # pytest shows it after a failure.
    table = nodes[1].edgek("loops")
    assert "2 replicas until 59 23 31 12 *" in table
    nodes[0].edgek("delete", "autoscaler,deployment", "web")
