"""A Compose project with real nginx, PostgreSQL and Redis on two hosts."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.conftest import ROOT, Node, cluster, hosts
from tests.e2e.test_apps import until
from tests.e2e.test_postgres import import_image
from tests.installed import cache

NAME = "compose"
SHOP = ROOT / "fixtures" / "compose" / "shop"
pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.rerun(reason="Under load, gossip can take a live host for dead."),
    pytest.mark.skipif(
        not (shutil.which("debootstrap") and shutil.which("redis-server")),
        reason="needs debootstrap and redis-server for the images",
    ),
]


@pytest.fixture(scope="module")
def two() -> Iterator[tuple[Node, ...]]:
    archives = (cache.images() / "nginx.tar", cache.postgres(), cache.redis())
    with hosts(2, NAME) as nodes:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: [import_image(node, each) for each in archives], nodes))
        yield nodes


@pytest.fixture
def shop(two: tuple[Node, ...]) -> Iterator[Path]:
    """A copy of the project where the agents can read it."""
    with tempfile.TemporaryDirectory(prefix="edgek-compose-", dir="/var/tmp") as folder:
        Path(folder).chmod(0o755)
        yield shutil.copytree(SHOP, Path(folder, "shop"))
        two[0].edgek("delete", "namespace", "shop", "--ignore-not-found", timeout=300)


def rows(client: Node, server: Node, query: str = "") -> list[str] | None:
    """The rows, or None unless nginx, the script, PostgreSQL and Redis all answer."""
    page = client.run(
        "curl", "-sf", "-m30", f"http://{server.address}:8080/rows{query}", check=False
    )
    return page.stdout.split()[2:] if re.match(r"calls: \d+\n", page.stdout) else None


def services_on(node: Node) -> set[str]:
    pods = (pod["spec"] for pod in node.json("get", "pods", "-n", "shop")["items"])
    return {pod["containers"][0]["name"] for pod in pods if pod.get("nodeName") == node.name}


NETWORKS = """
name: rooms
x-hello: &hello {image: "localhost/edgek-hello:1", stop_grace_period: 0s}
services:
  web: {<<: *hello, networks: [front, back], ports: ["8088:8080"]}
  my_db: {<<: *hello, networks: [back]}
  guest: {<<: *hello, networks: [front]}
networks: {front: {}, back: {internal: true}}
"""


def test_only_the_services_of_a_network_reach_each_other(two: tuple[Node, ...]) -> None:
    def reaches(client: str, server: str) -> str:
        get = f"wget -qO- {server}:8080 >/dev/null && echo yes"
        argv = ("edgek", "exec", "-n", "rooms", f"deploy/{client}", "--", "sh", "-c", get)
        done = two[0].run(*argv, check=False)
        return "refused" if "Connection refused" in done.stderr else done.stdout.strip()

    def published() -> bool:
        pairs = (two, two[::-1])
        calls = (a.run("curl", "-sfm30", f"{b.address}:8088", check=False) for a, b in pairs)
        return any(call.returncode == 0 for call in calls)

    two[0].apply(NETWORKS)
    for client, server in (("web", "my_db"), ("web", "guest"), ("my-db", "web")):
        until(partial(reaches, client, server), "yes", 240)
    until(partial(reaches, "guest", "my_db"), "refused", 120)
    until(partial(reaches, "my-db", "guest"), "refused", 120)
    until(published, True, 120)
    two[0].edgek("delete", "namespace", "rooms", timeout=300)


def test_a_project_keeps_its_rows(two: tuple[Node, ...], shop: Path) -> None:
    first, second = two
    file = str(shop / "compose.yaml")
    first.edgek("cordon", first.name)  # So only nginx, whose file is here, runs on this host.
    first.edgek("apply", "-f", file)
    until(lambda: services_on(second), {"app", "schema", "db", "cache"}, 240)
    first.edgek("uncordon", first.name)
    until(lambda: rows(second, first), [], 240)
    assert services_on(first) == {"web"}
    assert rows(second, first, "?apple") == ["apple"]

    again = first.edgek("apply", "-f", file).splitlines()
    assert [line for line in again if not line.endswith(" unchanged")] == []
    refused = second.run("edgek", "apply", "-f", file, check=False)
    assert f"shop/web has its files on {first.name}" in refused.stderr
    assert rows(second, first, "?pear") == ["apple", "pear"]

    for verb in ("kill", "restart"):
        for node in two:
            cluster(verb, node.name, name=NAME)
    until(lambda: rows(second, first), ["apple", "pear"], 240)

    first.edgek("delete", "-f", file)
    until(lambda: first.json("get", "pods", "-n", "shop")["items"], [], 240)
    first.edgek("apply", "-f", file)
    until(lambda: rows(second, first), ["apple", "pear"], 240)
