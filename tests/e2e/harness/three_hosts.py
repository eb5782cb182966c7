"""Three equal real hosts, and ways to ask them what they run."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable

from tests.e2e.conftest import Node
from tests.support.paths import ROOT
from tests.support.polling import until

HELLO = (ROOT / "fixtures" / "hello" / "hello.yaml").read_text()
FAILOVER_S = 60  # a bound, not a figure: scripts/bench/failover measures

Trio = tuple[Node, Node, Node]


def pods(node: Node) -> dict[str, dict]:
    items = node.json("get", "pods", "-l", "app=hello")["items"]
    return {p["metadata"]["name"]: p for p in items if "deletionTimestamp" not in p["metadata"]}


def ready(node: Node) -> dict[str, str]:
    """pod -> node, of those that are ready."""
    return {
        name: p["spec"]["nodeName"]
        for name, p in pods(node).items()
        if any(c["type"] == "Ready" and c["status"] == "True"
               for c in p["status"].get("conditions", ()))
    }  # fmt: skip


def containers(node: Node) -> dict[str, str]:
    return {
        name: p["status"]["containerStatuses"][0]["containerID"] for name, p in pods(node).items()
    }


def vip(node: Node) -> str:
    return node.json("get", "service", "hello")["spec"]["clusterIP"]


def answers(node: Node, times: int = 12) -> Counter[str]:
    """Who answered so many requests through the VIP, seen from that host: pod's node -> count;
    "nobody" for those that failed."""
    address = vip(node)
    asked = [
        node.run("curl", "-sS", "-m2", f"http://{address}/", check=False) for _ in range(times)
    ]
    return Counter("nobody" if done.returncode else done.stdout.split()[1] for done in asked)


def everywhere(nodes: tuple[Node, ...], condition: Callable[[Node], object]) -> None:
    for node in nodes:
        until(lambda node=node: condition(node), f"on {node.name}")


def members(node: Node) -> dict[str, str]:
    return {m["name"]: m["state"] for m in node.json("members")["members"]}


def config(name: str, value: str) -> str:
    return json.dumps(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"v": value}}
    )


def data(node: Node, name: str) -> str | None:
    done = node.run("edgek", "get", "configmap", name, "-o", "json", check=False)
    return json.loads(done.stdout)["data"]["v"] if done.returncode == 0 else None


APP = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: hello}
spec:
  replicas: 3
  selector: {matchLabels: {app: hello}}
  template:
    metadata: {labels: {app: hello}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "localhost/edgek-hello:1", imagePullPolicy: Never}]
"""


def containers_or_none(node: Node) -> dict[str, str]:
    try:
        return containers(node)
    except KeyError, IndexError:
        return {}


def all_alive(nodes: Trio) -> None:
    everywhere(nodes, lambda n: set(members(n).values()) == {"alive"} and len(members(n)) == 3)


def supervisor_of(node: Node) -> int:
    return int((node.socket.parent / "supervisor.pid").read_text())
