"""A drain costs a Deployment of one pod no request, also beside members of the last release."""

from __future__ import annotations

import json
import time

import pytest

from edgek.controllers.runtime.creator_grace import MADE_BY
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.releases import checked_out
from tests.e2e.harness.three_hosts import HELLO, ready, vip
from tests.e2e.harness.waiting import report
from tests.support import release

NAME = f"d{E2E}"[:8]
LONE = HELLO.replace("replicas: 2", "replicas: 1")
TRIES = 12  # Each Deployment has its owner by chance.
pytestmark = [pytest.mark.alone, pytest.mark.timeout(400)]


def deploy(first: Node, second: Node) -> dict:
    """Return the pod, which runs on the second host."""
    first.edgek("cordon", first.name)
    first.apply(LONE)
    first.settled()
    first.edgek("uncordon", first.name)
    (pod,) = first.json("get", "pods")["items"]
    assert pod["spec"]["nodeName"] == second.name
    return pod


def drain_under_load(first: Node, second: Node) -> None:
    loads = [n.start_load(f"http://{vip(n)}/", rate=50, seconds=300) for n in (first, second)]
    try:
        time.sleep(2)  # The load is to be under way before the drain begins.
        said = first.edgek("drain", second.name, "--timeout=60s")
        assert list(ready(first).values()) == [first.name]
        time.sleep(1)
    finally:
        for load in loads:
            load.terminate()
        results = list(map(report, loads))
    for result in results:
        assert result["failed"] == 0, json.dumps(result)
        assert len(result["bodies"]) == 2, "both pods answered"
    assert said.endswith(f" replaced\nnode/{second.name} drained\n")


def test_a_drain_loses_no_request_to_a_lone_pod():
    with hosts(2, NAME) as (first, second):
        deploy(first, second)
        drain_under_load(first, second)


@pytest.mark.long
@pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git")
def test_nor_does_it_if_a_member_of_the_release_owns_the_deployment():
    with checked_out(release.LAST) as old, hosts(2, NAME, f"--checkout=2={old}") as (first, second):
        for _ in range(TRIES):
            if deploy(first, second)["metadata"]["annotations"][MADE_BY] == second.name:
                break
            first.edgek("delete", "deployment", "hello", "--cascade=foreground")
        else:
            pytest.fail("the release owned none of the Deployments")
        drain_under_load(first, second)
