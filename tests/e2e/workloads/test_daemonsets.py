"""The node agent and the two sidecars of fixtures/apps, with real containers."""

from __future__ import annotations

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.apps import APPS, fetch, running
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def test_a_node_agent_is_updated_and_rolled_back(node: Node) -> None:
    def metrics() -> str:
        return node.run("curl", "-sSf", "-m5", f"http://{node.address}:9101/metrics").stdout

    with running(node, "node-agent"):
        assert metrics().startswith(f'node_load1{{node="{node.name}"}} ')
        node.apply((APPS / "node-agent.yaml").read_text().replace("node_load1", "load"))
        node.edgek("rollout", "status", "ds/node-agent", "--timeout=90s")
        assert node.edgek("exec", "ds/node-agent", "--", "cat", "/www/metrics").startswith("load{")
        node.edgek("rollout", "undo", "ds/node-agent")
        node.edgek("rollout", "status", "ds/node-agent", "--timeout=90s")
        assert metrics().startswith("node_load1{")


def test_a_sidecar_ships_the_log_file(node: Node) -> None:
    with running(node, "log-shipper"):
        assert fetch(node, "orders", "/today") == "no orders\n"
        until_equal(
            lambda: "url:/today" in node.edgek("logs", "deploy/orders", "-c", "shipper"), True
        )


def test_a_sidecar_fills_a_cache_that_outlasts_its_origin(node: Node) -> None:
    with running(node, "cache-filler"):
        assert fetch(node, "prices", "/list") == "tea 2.50"
        dearer = (APPS / "cache-filler.yaml").read_text().replace("2.50", "2.70")
        node.apply(dearer)
        until_equal(lambda: fetch(node, "prices", "/list"), "tea 2.70")
        node.edgek("delete", "pod", "price-origin")
        until_equal(
            lambda: "wget:" in node.edgek("logs", "deploy/prices", "-c", "filler", "--tail=1"), True
        )
        assert fetch(node, "prices", "/list") == "tea 2.70"
        node.apply(dearer)
