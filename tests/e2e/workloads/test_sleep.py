"""A real workload at zero is woken by its first clients, and all of them are answered."""

from __future__ import annotations

import shutil

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.apps import running
from tests.support.polling import until_equal

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


def put_to_sleep(node: Node) -> None:
    def is_asleep() -> bool:
        node.edgek("scale", "deployment/sleeper", "--replicas=0")
        return not node.json("get", "pods", "-l", "app=sleeper")["items"]

    until_equal(is_asleep, True)


def test_clients_of_a_service_and_of_an_ingress_wake_it(node: Node) -> None:
    with running(node, "sleeper"):
        ingress = ("-H", "Host: sleeper.example.com", f"http://{node.address}/?[1-5]")
        until_equal(lambda: node.run("curl", "-sf", "-m5", *ingress, check=False).returncode, 0)
        for way in (("http://sleeper.default.svc.cluster.local/?[1-5]",), ingress):
            put_to_sleep(node)
            at_once = ("--parallel", "--parallel-immediate", "-w", "%{stderr}%{http_code} ")
            done = node.run("curl", "--no-progress-meter", "-m60", *at_once, *way)
            assert done.stderr.split() == ["200"] * 5
        assert "WokenUp" in node.edgek("events")
