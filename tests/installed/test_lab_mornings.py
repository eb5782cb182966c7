"""Benches boot in random order, morning after morning, and no service loses a request.

Each service has one pod, which prefers a bench. At night it has a replacement on the server. So in
the morning there is a dead pod that looks ready, and a healthy one that looks surplus.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from random import Random

import pytest

from edgek.host.install import sample
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.simulation.seeds import FIRST
from tests.support.paths import ROOT
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(3000)]

MORNINGS = int(os.environ.get("EDGEK_MORNINGS", "10"))
BENCHES = ("bench1", "bench2")
PREFERRED = {f"app{n}": BENCHES[n % 2] for n in range(6)}  # So many that each host owns one.
GAPS_S = (0, 2, 6, 14)  # between two boots; a new agent waits for a silent member for 10 s
RATE = 10
SERVICE = """
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 5
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{host}]}}]
      containers:
        - name: web
          image: {image}
          readinessProbe: {{httpGet: {{path: /, port: 8080}}, periodSeconds: 2}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 80, targetPort: 8080}}]}}
"""


@pytest.fixture
def lab(boot) -> list[Host]:
    server, *benches = hosts = [boot(name) for name in ("server", *BENCHES)]
    for host in hosts:
        environments.install(host, "--sample")
    for bench in benches:
        bench.run("edgek join - --discard", server.run("edgek token create"))
    server.run(f"edgek label node {' '.join(BENCHES)} edgek.dev/part-time=true")
    server.run(f"edgek wait --for=condition=Ready node/{' node/'.join(BENCHES)}")
    for name, host in {**PREFERRED, "steady": "server"}.items():
        server.run("edgek apply -f -", SERVICE.format(name=name, host=host, image=sample.IMAGE))
    server.settle()
    return hosts


@contextmanager
def no_request_lost(server: Host, services: Iterable[str]) -> Iterator[None]:
    program = ["ip", "netns", "exec", server.netns, sys.executable, ROOT / "tests/support/load.py"]
    options = ["--rate", str(RATE), "--seconds", "3000"]
    urls = {name: f"http://{server.service_address(name)}/" for name in services}
    clients = {
        name: subprocess.Popen([*program, url, *options], stdout=subprocess.PIPE, text=True)
        for name, url in urls.items()
    }
    try:
        yield
    finally:
        for client in clients.values():
            client.terminate()
        outputs = {name: client.communicate()[0] for name, client in clients.items()}
    reports = {name: json.loads(output) for name, output in outputs.items()}
    print({name: report["sent"] for name, report in reports.items()})
    assert all(report["ok"] for report in reports.values()), reports
    assert {name: report for name, report in reports.items() if report["failed"]} == {}


def serving(server: Host) -> dict[str, list[str]]:
    """Return the hosts of each Service's ready endpoints."""
    return {
        name: [it["nodeName"] for it in found.get("endpoints") or () if it["conditions"]["ready"]]
        for found in server.get("endpointslices")["items"]
        if (name := found["metadata"]["labels"]["kubernetes.io/service-name"]) in PREFERRED
    }


def count_pods(server: Host) -> int:
    return sum(pod["metadata"]["labels"]["app"] in PREFERRED for pod in server.get("pods")["items"])


def test_mornings_cost_no_request(lab: list[Host]) -> None:
    server, *benches = lab
    rng = Random(FIRST)
    by_day = {name: [bench] for name, bench in PREFERRED.items()}
    with no_request_lost(server, ["steady"]), ThreadPoolExecutor() as pool:
        for morning in range(MORNINGS):
            until_equal(lambda: serving(server), by_day, PATIENCE_S)
            server.settle()
            for bench in benches:
                bench.sync()
            list(pool.map(Host.shut_down if morning % 2 else Host.cut_power, benches))
            until_equal(lambda: serving(server), {n: ["server"] for n in PREFERRED}, PATIENCE_S)

            with no_request_lost(server, PREFERRED):
                first, second = rng.sample(benches, 2)
                booting = pool.submit(first.boot)
                time.sleep(rng.choice(GAPS_S))
                second.boot()
                booting.result()
                until_equal(lambda: serving(server), by_day, PATIENCE_S)
                until_equal(lambda: count_pods(server), len(PREFERRED), PATIENCE_S)
