"""kill -9 of the agent, again and again at random moments, under writes and churn.

In the ordinary run EDGEK_CHAOS_KILLS is 20; 500 is the figure that is quoted. The seed is printed
and can be given as EDGEK_CHAOS_SEED. What must hold afterwards: no acknowledged write is lost, no
pod and no address is doubled, no container and no dataplane element is left behind.
"""

from __future__ import annotations

import http.client
import json
import os
import random
import signal
import socket
import threading
import time
from collections import Counter

import pytest

from tests.e2e.conftest import Node

KILLS = int(os.environ.get("EDGEK_CHAOS_KILLS", "20"))
SEED = int(os.environ.get("EDGEK_CHAOS_SEED", str(random.randrange(1 << 32))))
pytestmark = [pytest.mark.long, pytest.mark.timeout(300 + KILLS * 8)]

CHURN = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: churn}
spec:
  replicas: 2
  selector: {matchLabels: {app: churn}}
  template:
    metadata: {labels: {app: churn}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: "localhost/edgek-hello:1"}]
---
apiVersion: v1
kind: Service
metadata: {name: churn}
spec: {selector: {app: churn}, ports: [{port: 80, targetPort: 8080}]}
"""


class Client(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("edgek", timeout=10)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(10)
        self.sock.connect(self._path)


class Writer(threading.Thread):
    """Puts numbers into ConfigMaps, one after another, and remembers what was acknowledged."""

    def __init__(self, node: Node, rng: random.Random) -> None:
        super().__init__()
        self.node, self.rng = node, rng
        self.acknowledged: dict[str, int] = {}
        self.attempted: dict[str, int] = {}
        self.refused = 0
        self.stopping = threading.Event()

    def run(self) -> None:
        number = 0
        while not self.stopping.is_set():
            number += 1
            name = f"chaos{number % 50}"
            self.attempted[name] = number
            try:
                if self.put(name, number):
                    self.acknowledged[name] = number
            except OSError, http.client.HTTPException:
                self.refused += 1
                self.stopping.wait(0.05)  # the agent is down; it comes back

    def put(self, name: str, number: int) -> bool:
        client = Client(str(self.node.socket))
        try:
            item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
                    "data": {"n": str(number)}}  # fmt: skip
            client.request(
                "POST", "/apis/edgek.dev/v1/apply", json.dumps({"items": [item]}),
                {"Content-Type": "application/json"},
            )  # fmt: skip
            answer = client.getresponse()
            answer.read()
            return answer.status == 200
        finally:
            client.close()


def test_many_kills_lose_and_double_nothing(node: Node) -> None:
    print(f"EDGEK_CHAOS_SEED={SEED} EDGEK_CHAOS_KILLS={KILLS}")
    rng = random.Random(SEED)
    node.apply(CHURN)
    node.settled()
    writer = Writer(node, rng)
    writer.start()
    try:
        for kill in range(KILLS):
            if rng.random() < 0.8:  # the others die while they start
                wait_ready(node)
            if kill % 4 == 0:
                churn(node, rng)
            time.sleep(rng.random() * 0.7)  # the moment of the kill is what is random
            kill_agent(node)
    finally:
        writer.stopping.set()
        writer.join()
    wait_answers(node)
    node.edgek("scale", "deployment", "churn", "--replicas=2")
    node.settled("180s")
    check_writes(node, writer)
    check_pods(node)
    node.edgek("delete", "deployment,service", "churn")
    node.settled("120s")
    check_nothing_left(node)
    print(f"{KILLS} kills, {len(writer.acknowledged)} keys, {writer.refused} refusals while down")


def churn(node: Node, rng: random.Random) -> None:
    """One change of the Deployment, which may meet a dead agent: then it is simply not made."""
    if rng.random() < 0.5:
        node.run("edgek", "scale", "deployment", "churn", f"--replicas={rng.randint(0, 4)}",
                 check=False)  # fmt: skip
    else:
        node.run("edgek", "rollout", "restart", "deployment/churn", check=False)


def wait_ready(node: Node) -> None:
    deadline = time.monotonic() + 60
    while not (node.socket.parent / "agent.ready").exists():
        assert time.monotonic() < deadline, "the agent does not become ready"
        time.sleep(0.02)


def wait_answers(node: Node) -> None:
    """Until the API answers. Right after a kill `agent.ready` may still be the dead agent's."""
    deadline = time.monotonic() + 60
    while node.run("edgek", "version", check=False).returncode:
        assert time.monotonic() < deadline, "the agent does not answer"
        time.sleep(0.02)
    wait_ready(node)


def kill_agent(node: Node) -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        try:
            os.kill(node.agent_pid, signal.SIGKILL)
            return
        except OSError, ValueError:  # between two lives
            time.sleep(0.02)
    raise AssertionError("the supervisor starts no agent any more")


def check_writes(node: Node, writer: Writer) -> None:
    found = {c["metadata"]["name"]: int(c["data"]["n"])
             for c in node.json("get", "configmaps")["items"]
             if c["metadata"]["name"].startswith("chaos")}  # fmt: skip
    assert len(writer.acknowledged) > 10, "the load reached the agent"
    for name, number in writer.acknowledged.items():
        assert found[name] >= number, f"{name}: {number} was acknowledged, {found[name]} is there"
        assert found[name] <= writer.attempted[name]


def containers(node: Node) -> list[dict]:
    """Podman's own list, not edgek's."""
    client = Client(str(node.socket.parent / "user" / "podman" / "podman.sock"))
    client.request("GET", "/v4.0.0/libpod/containers/json?all=true")
    found = json.loads(client.getresponse().read())
    client.close()
    return found


def check_pods(node: Node) -> None:
    pods = node.json("get", "pods", "-l", "app=churn")["items"]
    assert len(pods) == 2
    addresses = Counter(p["status"]["podIP"] for p in pods)
    assert max(addresses.values()) == 1, addresses
    running = Counter(
        c["Labels"].get("io.edgek.uid", "")
        for c in containers(node)
        if c["State"] == "running" and not c.get("IsInfra")
    )
    assert {p["metadata"]["uid"] for p in pods} <= set(running)
    assert all(n == 1 for n in running.values()), running
    ends = node.run("ip", "-o", "-4", "route", "show", "table", "main").stdout
    for address in addresses:
        assert ends.count(f"{address} dev ek") == 1


def check_nothing_left(node: Node) -> None:
    assert not node.json("get", "pods")["items"]
    assert not [c for c in containers(node) if "io.edgek.uid" in (c["Labels"] or {})]
    links = node.run("ip", "-br", "link").stdout.split("\n")
    assert not [line for line in links if line.startswith("ek")], links
    left = node.run("nft", "list", "ruleset").stdout
    assert " edgek {" in left
    for pod_address in ("10.42.0.2", "10.42.0.3", "10.42.0.4"):
        assert pod_address + " " not in left.replace("10.42.0.0", ""), left
