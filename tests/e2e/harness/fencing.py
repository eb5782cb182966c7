"""A fenced pod on real hosts, and the check that it never runs twice."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable

from tests.e2e.conftest import Node
from tests.support.polling import TIMEOUT_S, until

WATCH_S = 0.1  # between two counts of the pod's processes
TOKEN = "/run/edgek/fencing-token"
POLICY = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: once}
spec:
  targets: {kind: Pod, selector: {matchLabels: {app: once}}}
  onPartition: witness
  lostAfter: 10m
"""  # nobody but a person moves it here; test_witness.py has how it moves by itself
# The pod is found by its command. Other test processes run such a pod at the same time.
SLEEP_S = 10_000_000 + os.getpid()
POD = f"""
apiVersion: v1
kind: Pod
metadata: {{name: once, labels: {{app: once}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: localhost/edgek-hello:1
    imagePullPolicy: Never
    command: [sleep, "{SLEEP_S}"]
"""


def once(node: Node) -> dict:
    items = node.json("get", "pods", "-l", "app=once")["items"]
    return items[0] if items else {}


def running(node: Node) -> bool:
    return any("running" in c["state"] for c in _containers(node))


def _containers(node: Node) -> list[dict]:
    return once(node).get("status", {}).get("containerStatuses", [])


def token(node: Node) -> int:
    return int(node.edgek("exec", "once", "--", "cat", TOKEN))


def alive() -> int:
    """Count the pod's processes on all hosts of this test process, as the kernel lists them."""
    told = subprocess.run(["pgrep", "-x", "-f", f"sleep {SLEEP_S}"], capture_output=True, text=True)
    return len(told.stdout.split())


def never_two_until(
    condition: Callable[[], object], what: str, timeout_s: float = TIMEOUT_S
) -> None:
    """Wait for the condition, and fail if the pod runs twice meanwhile."""

    def checked() -> object:
        assert alive() <= 1, "never both"
        return condition()

    until(checked, what, timeout_s, WATCH_S)
