"""Real PostgreSQL on three hosts keeps every committed row, and never runs twice.

One database is a StatefulSet and one a Deployment with a claim. Both run on the second host, which
suffers the faults. A client on the first host keeps inserting numbers into each, and logs every
number whose commit was confirmed.
"""

from __future__ import annotations

import json
import shutil
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.postgres import (
    APPS,
    DATABASES,
    answers,
    import_image,
    numbers,
    pods,
    ready_on,
    servers,
    sql,
)
from tests.e2e.harness.three_hosts import Trio, all_alive, members
from tests.installed.harness import cache
from tests.support.polling import until

NAME = "postgres"
CLIENT = """\
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 0
  containers:
    - name: postgres
      <<: &client
        image: postgres:17
        env:
          - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: password}}}
        command:
          - sh
          - -c
          - |
            for n in `seq 100000`; do
              timeout 3 psql -h $0 -U postgres -qc "insert into numbers values ($n)" && echo $n
              sleep 0.1
            done
      args: [postgres]
    - {name: ledger, <<: *client, args: [ledger]}
"""
STATELESS = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: stateless}
spec:
  selector: {matchLabels: {app: stateless}}
  template:
    metadata: {labels: {app: stateless}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "localhost/edgek-hello:1"}]
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference:
                matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(420),
    pytest.mark.skipif(not shutil.which("debootstrap"), reason="needs debootstrap for the image"),
]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        first, second, third = nodes
        archive = cache.postgres()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: import_image(node, archive), nodes))
        second.edgek("create", "secret", "generic", "postgres", "--from-literal=password=sesame")
        for node in (first, third):  # Later, only their volumes keep the databases on the second.
            second.edgek("cordon", node.name)
        second.apply((APPS / "postgres.yaml").read_text())
        second.apply((APPS / "postgres-deployment.yaml").read_text())
        for database in DATABASES:
            until(lambda d=database: ready_on(first, d) == [second.name], f"{database} is ready")
            sql(second, database, "create table numbers (n int primary key)")
        for node in (first, third):
            second.edgek("uncordon", node.name)
        first.apply(CLIENT.replace("NODE", first.name))
        first.edgek("wait", "--for=condition=Ready", "pod/client", "--timeout=60s")
        yield nodes


@pytest.fixture(autouse=True)
def never_twice(three: Trio) -> Iterator[None]:
    """Watch the processes themselves, so that the check does not rely on what edgek reports."""
    seen: set[tuple[str, str, int]] = set()
    done = threading.Event()

    def watch() -> None:
        while not done.wait(0.05):
            running = servers(three)
            count = Counter(database for database, _ in running.values())
            seen.update((database, host, count[database]) for database, host in running.values())

    with ThreadPoolExecutor() as pool:
        watcher = pool.submit(watch)
        try:
            until_rows_are_added(three[0])
            yield
        finally:
            done.set()
    watcher.result()
    assert seen == {(database, three[1].name, 1) for database in DATABASES}


def test_pod_deletion(three: Trio) -> None:
    before = servers(three)
    three[2].edgek("delete", "pods", "-l", "app in (postgres, ledger)")
    assert_no_row_is_lost(three)
    assert not before.keys() & servers(three).keys()


def test_rolling_update(three: Trio) -> None:
    first = three[0]
    args = {"name": "postgres", "args": ["postgres", "-c", "max_connections=37"]}
    patch = json.dumps({"spec": {"template": {"spec": {"containers": [args]}}}})
    for database, kind in DATABASES.items():
        first.edgek("patch", kind, database, "-p", patch)
    for database, kind in DATABASES.items():
        first.edgek("rollout", "status", f"{kind}/{database}", "--timeout=90s")
        assert sql(first, database, "show max_connections") == "37\n"
    assert_no_row_is_lost(three)


def test_killed_agent(three: Trio) -> None:
    second = three[1]
    before, agent = servers(three), second.agent_pid
    cluster("kill", second.name, "--agent", name=NAME)
    until(lambda: answers(second) and second.agent_pid != agent, "a new agent answers")
    assert_no_row_is_lost(three)
    assert servers(three) == before


def test_power_loss(three: Trio) -> None:
    with given_up_on(three):
        cluster("kill", three[1].name, name=NAME)
    assert not servers(three)
    cluster("restart", three[1].name, name=NAME)
    assert_no_row_is_lost(three)
    for database, kind in DATABASES.items():
        assert "automatic recovery" in three[1].edgek("logs", f"{kind}/{database}")


def test_partition_that_heals(three: Trio) -> None:
    first, second, _ = three
    before = servers(three)
    try:
        with given_up_on(three):
            cluster("cut", second.name, name=NAME)
        for database in DATABASES:
            sql(second, database, "insert into numbers values (-1)")
    finally:
        cluster("mend", name=NAME)
    assert_no_row_is_lost(three)
    assert servers(three) == before
    for database in DATABASES:
        assert sql(first, database, "select min(n) from numbers") == "-1\n"


def test_a_dump_is_read_back_from_its_claim(three: Trio) -> None:
    first, second, _ = three
    committed = confirmed(first, "postgres")
    first.apply((APPS / "postgres-dump.yaml").read_text())
    first.edgek("create", "job", "dump-now", "--from=cronjob/postgres-dump")
    second.edgek("wait", "--for=condition=Complete", "job/dump-now", "--timeout=90s")
    listed = second.edgek("volume", "ls", "postgres-dumps")
    (name,) = (word for word in listed.split() if word.endswith(".sql"))
    assert committed <= numbers(second.edgek("volume", "cat", f"postgres-dumps:{name}"))


def assert_no_row_is_lost(three: Trio) -> None:
    first = three[0]
    all_alive(three)
    until_rows_are_added(first)
    for node in three:
        node.settled()
    for database in DATABASES:
        committed = confirmed(first, database)
        assert committed - numbers(sql(first, database, "select n from numbers")) == set()
    assert len(first.json("get", "persistentvolumes")["items"]) == len(DATABASES)


@contextmanager
def given_up_on(three: Trio) -> Iterator[None]:
    """After the block, wait until the others have replaced a stateless pod of the second host."""
    first, second, _ = three
    first.apply(STATELESS.replace("NODE", second.name))
    until(lambda: ready_on(first, "stateless") == [second.name], "the stateless pod runs")
    yield
    until(lambda: members(first)[second.name] == "dead", "the host is declared dead")
    until(lambda: set(ready_on(first, "stateless")) - {second.name}, "its pod is replaced")
    for database in DATABASES:
        assert [pod["spec"].get("nodeName") for pod in pods(first, database)] == [second.name]
    first.edgek("delete", "deployment", "stateless", "--wait=false")


def until_rows_are_added(node: Node) -> None:
    before = {database: confirmed(node, database) for database in DATABASES}
    until(lambda: all(confirmed(node, d) - old for d, old in before.items()), "both take rows")


def confirmed(node: Node, database: str) -> set[int]:
    return numbers(node.edgek("logs", "client", "-c", database))
