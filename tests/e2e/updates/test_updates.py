"""Updates on three real hosts. All tests share one cluster, and each removes what it has made."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator

import pytest

from edgek.api.workload import GOOD_IMAGES
from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.postgres import sql
from tests.e2e.harness.rollbacks import (
    ROWS,
    WAIT_S,
    damage,
    is_restored,
    serves,
    set_args,
    start_postgres,
    why,
)
from tests.e2e.harness.three_hosts import (
    HELLO,
    Trio,
    answers,
    everywhere,
    members,
    pods,
    ready,
    vip,
)
from tests.support.pods import archives
from tests.support.polling import until

NAME = "updates"
pytestmark = [pytest.mark.long, pytest.mark.timeout(420)]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        yield nodes


@pytest.mark.skipif(not shutil.which("debootstrap"), reason="needs debootstrap for the image")
def test_an_update_that_damages_a_table_and_crashes_is_undone_with_every_row(three: Trio) -> None:
    first, second, third = three
    start_postgres(second)
    sql(first, "postgres", "insert into numbers values (0)")  # just before the update
    damage(first)
    until(lambda: is_restored(third), "the old version runs on the restored data", WAIT_S)
    assert sql(third, "postgres", "select count(distinct n) from numbers") == f"{ROWS + 1}\n"
    assert third.edgek("exec", "postgres-0", "--", "ls", "/more") == ""
    assert "rolled back" in why(third)
    assert f'migration failed after count = "{ROWS // 2}"' in why(third)
    until(lambda: "data-postgres-0" in third.edgek("volume", "trash"), "it is in the trash", WAIT_S)

    # An update that works is undone by hand, and so are its writes.
    first.edgek("rollout", "undo", "sts/postgres")
    set_args(first, "postgres", "-c", "max_connections=37")
    until(lambda: serves(second, "37"), "the next version runs", WAIT_S)
    sql(second, "postgres", "delete from numbers")
    second.edgek("rollout", "undo", "sts/postgres", "--with-data")
    until(lambda: serves(second, "100"), "the old version runs again", WAIT_S)
    assert sql(second, "postgres", "select count(*) from numbers") == f"{ROWS + 1}\n"
    first.edgek("delete", "sts/postgres", "svc/postgres", "wp/postgres")
    first.edgek("delete", "pvc", "data-postgres-0", "more-postgres-0")


MOVING = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: moving}
spec:
  targets: {selector: {matchLabels: {app: moving}}}
  rollback: {probation: 1s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: moving}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: moving}}
  template:
    metadata: {labels: {app: moving}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: moving:1
        imagePullPolicy: Never
        command: [/bin/sh, -c, 'test $MARK = good && exec /bin/sleep 1000']
        readinessProbe: {exec: {command: [/bin/sh, -c, 'test $MARK = good']}, periodSeconds: 1}
"""


def test_an_update_waits_for_its_image_and_a_rollback_ignores_a_moved_tag(three: Trio) -> None:
    node = three[0]

    def load(mark: str, *names: str) -> None:
        command = [*node.prefix, "edgek", "image", "import", "-"]
        subprocess.run(command, input=archives.docker(*names, mark=mark), check=True)

    def says(text: str) -> bool:
        return text in node.run("edgek", "why", "deploy/moving", check=False).stdout

    def serving() -> set[tuple[str, str]]:
        found = node.json("get", "pods", "-l", "app=moving")["items"]
        return {
            (pod["metadata"]["name"], pod["spec"]["nodeName"])
            for pod in found
            if any(c["ready"] for c in pod["status"].get("containerStatuses", ()))
        }

    load("good", "moving:1")
    node.apply(MOVING)
    until(lambda: GOOD_IMAGES in str(node.json("get", "deploy/moving")), "it is noted", WAIT_S)
    until(serving, "the first pod is ready", WAIT_S)
    before = serving()
    node.edgek("set", "image", "deploy/moving", "main=moving:2")
    until(lambda: says("has the new images: moving:2"), "the fetch fails", WAIT_S)
    assert serving() == before

    load("bad", "moving:1", "moving:2")
    until(lambda: says("was rolled back") and serving() - before, "the good image runs", WAIT_S)

    # Another host can only get it from this one, where it no longer has a name.
    ((pod, host),) = serving() - before
    node.edgek("cordon", host)
    node.edgek("delete", "pod", pod)
    until(lambda: any(other != host for _, other in serving()), "it runs elsewhere", WAIT_S)
    node.edgek("uncordon", host)
    node.edgek("delete", "deploy/moving", "wp/moving")


SPREADING = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: hello}
spec:
  targets: {selector: {matchLabels: {app: hello}}}
  rebalance: true
"""


def test_two_of_six_replicas_move_to_a_host_that_joins_and_no_request_is_lost(three: Trio) -> None:
    first, second, third = three
    first.edgek("node", "remove", third.name, "--yes")
    everywhere((first, second), lambda node: third.name not in members(node))
    until(lambda: "this host was removed" in third.edgek("status", check=False), "it has left")
    first.apply(HELLO.replace("replicas: 2", "replicas: 6") + f"---\n{SPREADING}")

    def is_spread(*nodes: Node) -> bool:
        counts = Counter(ready(first).values())
        return len(pods(first)) == 6 and counts == {n.name: 6 // len(nodes) for n in nodes}

    until(lambda: is_spread(first, second), "each of two hosts has three pods", WAIT_S)
    before = set(pods(first))
    until(lambda: "nobody" not in answers(first), "the Service answers")
    load = first.start_load(f"http://{vip(first)}/", rate=20, seconds=3 * WAIT_S)
    try:
        third.edgek("join", "-", "--discard", input=first.edgek("token", "create").strip())
        until(lambda: is_spread(*three), "each of three hosts has two pods", WAIT_S)
        until(lambda: first.edgek("get", "pods").count("hello-") == 6, "the old pods are gone")
        until(lambda: third.name in answers(first), "the third host gets requests")
    finally:
        load.terminate()
        result = json.loads(load.communicate(timeout=120)[0])
    assert (result["failed"], result["ok"] > 0) == (0, True), result
    assert len(before & set(pods(first))) == 4
    assert second.edgek("rebalance", "--dry-run").endswith("no pod would move\n")
    first.edgek("delete", "deploy/hello", "svc/hello", "wp/hello")
