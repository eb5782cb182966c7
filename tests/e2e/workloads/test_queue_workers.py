"""Workers follow a queue in real Redis on three hosts, and lose no job when a host dies."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from edgek.cluster.ownership import owner_node
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.postgres import import_image, pods, ready_on
from tests.e2e.harness.three_hosts import Trio, members
from tests.installed.harness import cache
from tests.installed.harness.tours import WORKERS, Step, tours
from tests.support.paths import ROOT
from tests.support.polling import until

NAME = "workers"
EXAMPLE = (ROOT / "fixtures" / "apps" / "workers.yaml").read_text()
JOBS = 160
# It works for 8 s before it is ready, and is idle ever after.
WARM = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: warm}
spec:
  selector: {matchLabels: {app: warm}}
  template:
    metadata: {labels: {app: warm}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: localhost/edgek-hello:1
        command: [sh, -c, 'for n in $(seq 80); do sleep 0.1; done; exec httpd -f -p 8080 -h /www']
        resources: {requests: {cpu: 4m}}
        startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 90}
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(420),
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server for the image"),
]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        archive = cache.redis()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: import_image(node, archive), nodes))
        yield nodes


def test_restarts_raise_no_alarm_and_add_no_replicas(three: Trio) -> None:
    node, steps = three[0], set()

    def is_settled() -> bool:
        status = node.json("status")
        assert status["settled"]["state"] != "Unsettled", status["unsettled"]
        return status["settled"]["state"] == "Settled"

    def is_measured() -> bool:
        """The plot has grown by three steps of 5 s since the rollout ended."""
        steps.update(x for x in node.edgek("why", "hpa/warm").splitlines() if "as read by" in x)
        return len(steps) > 3

    node.apply(f"{EXAMPLE}---{WARM}")
    node.edgek("autoscale", "deploy/warm", "--max=8", "--cpu=70%")
    until(is_settled, "everything runs", 120)
    node.edgek("rollout", "restart", "deploy/warm", "sts/redis")
    until(lambda: is_settled() and is_measured(), "the new pod has been measured", 120)
    assert "lastScaleTime" not in node.json("get", "hpa", "warm")["status"]
    node.edgek("delete", "hpa,deployment", "warm")


def test_every_job_is_done_although_the_autoscalers_host_dies(three: Trio) -> None:
    apply, push, get, why = tours()[WORKERS]
    type_in(three[0], apply)
    until(lambda: ready_on(three[0], "redis"), "Redis is ready")
    (home,) = (node for node in three if [node.name] == ready_on(three[0], "redis"))
    victim = owner_other_than(home, three)
    assert not pods(home, "workers")

    assert type_in(home, push) == push.shown == [str(JOBS)]
    until(lambda: without_age(type_in(home, get)) == without_age(get.shown), "it asks for ten")
    assert victim in "\n".join(type_in(home, why))
    until(lambda: len(ready_on(home, "workers")) == 10, "ten workers run")
    assert victim in ready_on(home, "workers")

    until(lambda: count(home, "scard", "done") >= JOBS // 2, "half of the jobs are done")
    cluster("kill", victim, name=NAME)
    assert count(home, "xlen", "jobs") > 0
    until(lambda: members(home)[victim] == "dead", "the host is declared dead")

    until(lambda: count(home, "xlen", "jobs") == 0, "the queue is empty", 120)
    assert count(home, "scard", "done") == JOBS
    until(lambda: replicas(home) == 0, "the Autoscaler asks for no worker")
    until(lambda: all(p["spec"]["nodeName"] == victim for p in pods(home, "workers")), "they end")


def owner_other_than(home: Node, three: Trio) -> str:
    """Return the host that runs the Autoscaler. Its uid decides, so a new one may get another."""
    while True:
        uid = home.json("get", "autoscaler", "workers")["metadata"]["uid"]
        if (owner := owner_node(uid, [node.name for node in three])) != home.name:
            return owner
        home.edgek("delete", "autoscaler", "workers")
        home.apply(EXAMPLE)


def type_in(node: Node, step: Step) -> list[str]:
    return node.run("sh", "-c", step.command, cwd=ROOT).stdout.splitlines()


def without_age(table: list[str]) -> list[list[str]]:
    return [line.split()[:-1] for line in table]


def replicas(node: Node) -> int:
    return node.json("get", "deployment", "workers")["spec"]["replicas"]


def count(node: Node, *command: str) -> int:
    return int(node.edgek("exec", "redis-0", "--", "redis-cli", *command))
