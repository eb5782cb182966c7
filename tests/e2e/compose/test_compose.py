"""A Compose project with real nginx, PostgreSQL and Redis on two hosts, by hand and from git."""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.postgres import import_image
from tests.installed.harness import cache
from tests.support import clients
from tests.support.paths import ROOT
from tests.support.polling import until_equal
from tests.support.services import gitserver

NAME = "compose"
SHOP = ROOT / "fixtures" / "compose" / "shop"
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not (shutil.which("debootstrap") and shutil.which("redis-server")),
        reason="needs debootstrap and redis-server for the images",
    ),
]


@pytest.fixture(scope="module")
def two() -> Iterator[tuple[Node, ...]]:
    archives = (cache.images() / "nginx.tar", cache.postgres(), cache.redis())
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setenv("PATH", str(clients.CACHED), prepend=os.pathsep)  # The agents need kustomize.
        nodes = stack.enter_context(hosts(2, NAME))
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
        until_equal(partial(reaches, client, server), "yes", 240)
    until_equal(partial(reaches, "guest", "my_db"), "refused", 120)
    until_equal(partial(reaches, "my-db", "guest"), "refused", 120)
    until_equal(published, True, 120)

    def addresses() -> set[tuple[str, str]]:
        pods = two[0].json("get", "pods", "-n", "rooms")["items"]
        return {(pod["spec"]["nodeName"], pod["status"]["podIP"]) for pod in pods}

    before = addresses()
    assert len({node for node, _ in before}) == 1  # Otherwise the emptier host would get the next.
    two[0].edgek("rollout", "restart", "-n", "rooms", "deploy/my-db")
    two[0].edgek("rollout", "status", "-n", "rooms", "deploy/my-db", timeout=120)
    assert addresses() == before
    two[0].edgek("delete", "namespace", "rooms", timeout=300)


@pytest.mark.long
def test_published_ports_come_back_to_their_host(two: tuple[Node, ...], tmp_path: Path) -> None:
    def answers(node: Node, port: int) -> bool:
        return node.run("curl", "-sfm3", f"127.0.0.1:{port}", check=False).returncode == 0

    first, second = two
    file = tmp_path / "compose.yaml"
    file.write_text("""
name: home
x-hello: &hello {image: "localhost/edgek-hello:1", stop_grace_period: 0s, restart: always}
services:
  # The health check makes it as slow to get ready as a real application.
  web: {<<: *hello, ports: ["8089:8080"], healthcheck: {test: sleep 10, interval: 1s}}
  local: {<<: *hello, ports: ["127.0.0.1:8090:8080"]}
""")
    first.edgek("compose", "-f", str(file), "up", "-d", "--wait", timeout=180)
    until_equal(lambda: answers(first, 8089) and answers(first, 8090), True, 120)
    cluster("kill", first.name, name=NAME)
    until_equal(partial(answers, second, 8089), True, 120)
    assert not answers(second, 8090)
    second.edgek("rollout", "status", "deploy/web", "-n", "home", timeout=120)
    cluster("restart", first.name, name=NAME)
    until_equal(lambda: answers(first, 8089) and answers(first, 8090), True, 240)
    until_equal(partial(answers, second, 8089), False, 120)

    # Once its pod on that host is gone, the manual's command brings it back.
    first.edgek("cordon", first.name)
    first.edgek("rollout", "restart", "deploy/web", "-n", "home")
    until_equal(partial(answers, second, 8089), True, 120)
    first.edgek("uncordon", first.name)
    first.edgek("compose", "-f", str(file), "up", "-d", "--force-recreate", "web", timeout=180)
    until_equal(lambda: (answers(first, 8089), answers(second, 8089)), (True, False), 120)
    first.edgek("delete", "namespace", "home", timeout=300)


def test_a_project_keeps_its_rows(two: tuple[Node, ...], shop: Path) -> None:
    first, second = two
    file = str(shop / "compose.yaml")
    first.edgek("cordon", first.name)  # So only nginx, whose file is here, runs on this host.
    first.edgek("apply", "-f", file)
    until_equal(lambda: services_on(second), {"app", "schema", "db", "cache"}, 240)
    first.edgek("uncordon", first.name)
    until_equal(lambda: rows(second, first), [], 240)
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
    until_equal(lambda: rows(second, first), ["apple", "pear"], 240)

    first.edgek("delete", "-f", file)
    until_equal(lambda: first.json("get", "pods", "-n", "shop")["items"], [], 240)
    first.edgek("apply", "-f", file)
    until_equal(lambda: rows(second, first), ["apple", "pear"], 240)


SOURCE = """\
apiVersion: edgek.dev/v1
kind: GitSource
metadata: {name: site}
spec: {url: "%s", branch: main, interval: 2s, secretRef: {name: git}, signedBy: ["%s"]}
"""
KUSTOMIZATION = "namespace: default\nnamePrefix: site-\nresources: [sign.yaml]\n"
SIGN = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: sign}\ndata: {text: %s}\n"


@pytest.fixture
def server(two: tuple[Node, ...], tmp_path: Path) -> Iterator[str]:
    with gitserver.beside(two[1], tmp_path) as url:
        yield url


@gitserver.needs_sshd
@clients.needs("kubectl")
def test_the_project_and_a_kustomization_follow_git(
    two: tuple[Node, ...], server: str, tmp_path: Path
) -> None:
    first, second = two
    work, bare = gitserver.Repository(tmp_path / "work"), tmp_path / "site.git"
    gitserver.run("git", "init", "-q", "--bare", bare)
    signer = gitserver.ssh_key(tmp_path / "signer")
    signed = "commit.gpgSign=true", "gpg.format=ssh", f"user.signingKey={tmp_path}/signer"

    def push(files: dict[str, str], settings: tuple[str, ...] = signed) -> str:
        commit = work.commit(files, *settings)
        work.git("push", "-q", bare, "main")
        return commit

    def applied(node: Node) -> str | None:
        return node.json("get", "gitsource", "site").get("status", {}).get("commit")

    def causes() -> list[tuple[str, str]]:
        return [(cause["kind"], cause["state"]) for cause in first.json("status")["causes"]]

    def sign() -> str:
        return first.json("get", "configmap", "site-sign")["data"]["text"]

    def shop(query: str = "") -> list[list[str]]:
        """The rows on whichever host runs nginx."""
        return [found for node in two if (found := rows(second, node, query)) is not None]

    shutil.copytree(SHOP, work.path / "store")
    compose = (SHOP / "compose.yaml").read_text()
    commit = push({"sign/kustomization.yaml": KUSTOMIZATION, "sign/sign.yaml": SIGN % "open"})
    first.apply(SOURCE % (f"{server}{bare}", signer))
    until_equal(lambda: [*map(applied, two)], [commit, commit], 120)
    until_equal(shop, [[]], 240)
    assert (shop("?plum"), sign()) == ([["plum"]], "open")

    good = push({"sign/sign.yaml": SIGN % "busy"})
    until_equal(lambda: (applied(first), sign()), (good, "busy"), 120)
    assert f"sign/sign.yaml in commit {good[:12]}" in first.edgek("why", "configmap/site-sign")

    push({"sign/sign.yaml": SIGN % "closed", "store/compose.yaml": compose + "servics: {}\n"})
    refused = first.run("edgek", "sync", "site", "--wait", check=False)
    line = compose.count("\n") + 1
    assert (refused.returncode, f"store/compose.yaml:{line}:" in refused.stderr) == (1, True)
    until_equal(lambda: ("GitSource", "Unsettled") in causes(), True)
    assert (applied(first), sign()) == (good, "busy")

    work.git("revert", "--no-commit", "HEAD")
    push({}, ())
    assert "is not signed" in first.run("edgek", "sync", "site", "--wait", check=False).stderr
    healed = push({})
    until_equal(lambda: applied(first), healed, 120)
    first.edgek("wait", "gitsource/site", "--for=condition=Ready", "--timeout=60s")
    until_equal(lambda: (shop(), sign()), ([["plum"]], "busy"))
    key = (tmp_path / "identity").read_text().splitlines()[2]
    assert not any(key in node.log.read_text() for node in two)
