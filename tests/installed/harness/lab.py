"""A lab on three rigs: a server, two part-time benches, and a gate at which pods can wait.

The gate is a web server on the server. A pod asks it for a file until the test creates that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from edgek.host.install import sample
from tests.installed.harness import pod_paths
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

BENCHES = ("bench1", "bench2")
INDEX = "batch.kubernetes.io/job-completion-index"
SERVICE = """
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {selector}
      containers:
        - name: web
          image: {image}
          command: [sh, -c, "echo $NODE > /www/node; exec /entrypoint"]
          env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 80, targetPort: 8080}}]}}
"""


def on_each(work: Callable, hosts: Iterable) -> list:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, hosts))


def start_lab(boot: Callable[[str], Host], **replicas: int) -> list[Host]:
    """Return the server and the benches. `replicas` names further web servers, for any host."""

    def installed(name: str) -> Host:
        host = boot(name)
        pod_paths.install(host)
        return host

    server, *benches = hosts = on_each(installed, ("server", *BENCHES))
    for bench in benches:
        bench.run("edgek join - --discard", server.run("edgek token create"))
    server.run(f"edgek label node {' '.join(BENCHES)} edgek.dev/part-time=true")
    for name, count in {**replicas, "gate": 1}.items():
        selector = {"kubernetes.io/hostname": "server"} if name == "gate" else {}
        text = SERVICE.format(name=name, replicas=count, selector=selector, image=sample.IMAGE)
        server.run("edgek apply -f -", text)
    server.settle()
    for host in hosts:
        host.sync()
    return hosts


def wait_until_the_benches_are_away(server: Host) -> None:
    def are_away() -> bool:
        return all(server.members()[name] != "alive" for name in BENCHES)

    until(are_away, "the benches are away", PATIENCE_S)


def running(server: Host, selector: str, since_s: float) -> list[dict]:
    """Return the pods that run. A bench's status may be yesterday's, so there the start counts."""

    def runs(pod: dict) -> bool:
        (container,) = pod["status"].get("containerStatuses") or ({},)
        started = container.get("state", {}).get("running", {}).get("startedAt")
        if not started or "deletionTimestamp" in pod["metadata"]:
            return False
        return node_of(pod) == "server" or datetime.fromisoformat(started).timestamp() >= since_s

    return list(filter(runs, server.get(f"pods -A -l {selector}")["items"]))


def node_of(pod: dict) -> str:
    return pod["spec"]["nodeName"]


def index_of(pod: dict) -> int:
    return int(pod["metadata"]["annotations"][INDEX])
