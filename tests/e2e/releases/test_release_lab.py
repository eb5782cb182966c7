"""A lab of the previous release is upgraded host by host. The tests run in order.

node1 is the server, and node2 and node3 are part-time. The release stores their labels, the pins
of a CronJob, a queue of Jobs for node2, and a lasting login on node1. First only the server is
upgraded. It then goes back, and only node2 is upgraded.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import Trio, checked_out, levels
from tests.support import release
from tests.support.objects import queued_jobs
from tests.support.paths import ROOT
from tests.support.polling import until, until_equal
from tests.support.server.curl_login import Login

NAME = f"l{E2E}"[:8]
WAIT_S = 200
CRON = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: nightly}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          nodeSelector: {kubernetes.io/hostname: node1}
          containers: [{name: main, image: "localhost/edgek-hello:1", command: [sleep, "0"]}]
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]


@pytest.fixture(scope="module")
def released() -> Iterator[Path]:
    with checked_out(release.LIVE) as folder:
        yield folder


@pytest.fixture(scope="module")
def lab(released: Path) -> Iterator[Trio]:
    with hosts(3, NAME, *(f"--checkout={number}={released}" for number in (1, 2, 3))) as nodes:
        server, *benches = nodes
        for bench in benches:
            server.edgek("label", "node", bench.name, "edgek.dev/part-time=true")
        server.edgek("create", "namespace", "nightly")
        server.apply(CRON)
        until_equal(lambda: part_time(server).get("pinned"), [server.name], WAIT_S)
        yield nodes


@pytest.fixture(scope="module")
def login(lab: Trio) -> Login:
    return Login(lambda line: lab[0].run("sh", "-c", line).stdout)


def part_time(node: Node) -> dict:
    status = json.loads(node.edgek("status", "-o", "json", check=False))
    return status.get("partTime", {})


def finished_runs(node: Node) -> set[str]:
    jobs = node.json("get", "jobs", "-n", "nightly")["items"]
    return {job["metadata"]["name"] for job in jobs if job["status"].get("succeeded")}


def await_queue(*nodes: Node) -> None:
    for node in nodes:
        until_equal(
            lambda n=node: queued_jobs.places(n.edgek("get", "jobs")), queued_jobs.NAMES[1:], WAIT_S
        )


@pytest.mark.parametrize("upgraded", ["node1", "node2"])
def test_the_queue_the_login_and_the_pins_serve_both_versions(lab, released, login, upgraded):
    server, bench, _ = lab
    server.apply(queued_jobs.manifest(server.json("get", "node", bench.name)))
    await_queue(server)
    server.edgek("wait", "--for=condition=Ready", "pods", "-l", "job-name=pear", "--timeout=200s")

    wanted = dict.fromkeys(levels(server), str(release.level_of(released.name)))
    if upgraded != server.name:
        cluster("restart", server.name, f"--checkout={released}", name=NAME)
    cluster("restart", upgraded, f"--checkout={ROOT}", name=NAME)
    until_equal(lambda: levels(bench), wanted | {upgraded: str(LEVEL)}, WAIT_S)
    until_equal(login.status, 200, WAIT_S)
    until(lambda: bench.json("user", "list")["logins"], "the other version lists it", WAIT_S)
    await_queue(server, bench)
    bench.edgek(*queued_jobs.END_THE_FIRST)
    server.edgek("wait", "--for=condition=Complete", "jobs", "--all", "--timeout=200s")
    assert queued_jobs.starts(server.json("get", "pods")["items"]) == queued_jobs.NAMES
    server.edgek("delete", "jobs", "--all")

    for node in lab[1:]:
        cluster("kill", node.name, name=NAME)
    until_equal(lambda: part_time(server).get("off"), ["node2", "node3"], WAIT_S)
    begun = {job["metadata"]["name"] for job in server.json("get", "jobs", "-A")["items"]}
    until(lambda: finished_runs(server) - begun, "a run without a majority", WAIT_S)
    server.settled("200s")
    for node in lab[1:]:
        cluster("restart", node.name, name=NAME)
    for node in lab:
        until_equal(lambda n=node: part_time(n), {"off": [], "waiting": [], "pinned": ["node1"]})


def test_an_upgraded_member_revokes_the_login_on_the_release(lab: Trio, login: Login):
    bench = lab[1]
    (row,) = until(lambda: bench.json("user", "list")["logins"], "the login is listed", WAIT_S)
    Login(lambda line: lab[0].run("sh", "-c", line).stdout)  # It keeps the port open.
    assert login.status() == 200
    bench.edgek("user", "revoke", f"login/{row['name']}")
    assert login.status() == 401
