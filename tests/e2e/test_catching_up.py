"""A host joins under a removed one's name, and receives that one's past over a slow link."""

from __future__ import annotations

import json
import secrets
import subprocess
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.test_many_hosts import config, until

NAME = "catchup"
SLOW = "tc qdisc add dev eth0 root tbf rate 256kbit burst 8kb latency 100ms"
pytestmark = [pytest.mark.long, pytest.mark.timeout(480)]


@pytest.fixture
def two() -> Iterator[tuple[Node, ...]]:
    with hosts(2, NAME) as nodes:
        yield nodes


def create_pod(by: Node, name: str, on: Node) -> str:
    container = {"name": "web", "image": "localhost/edgek-hello:1", "imagePullPolicy": "Never"}
    spec = {"nodeName": on.name, "terminationGracePeriodSeconds": 1, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    by.apply(json.dumps(pod))
    return by.json("get", "pod", name)["metadata"]["uid"]


def test_a_replacement_does_not_run_a_deleted_pod(two: tuple[Node, ...]) -> None:
    first, second = two
    files = second.state_dir / "pods" / create_pod(first, "deleted", second)
    first.edgek("wait", "pod/deleted", "--for=condition=Ready", "--timeout=90s")
    assert files.exists()
    for number in range(16):  # Each is one entry of the log, and takes two seconds to arrive.
        first.apply(config(f"filler-{number}", secrets.token_hex(32_000)))
    first.edgek("delete", "pod", "deleted", "--force", "--grace-period=0")
    until(lambda: not files.exists(), "the pod is gone")
    first.edgek("node", "remove", second.name)
    until(lambda: "was removed" in second.edgek("status", check=False), "it learns of its removal")
    subprocess.run(["ip", "netns", "exec", first.netns, *SLOW.split()], check=True)
    second.take_away()
    second.edgek("join", "-", "--discard", input=first.edgek("token", "create").strip())

    def shows(kind: str, name: str) -> bool:
        assert not files.exists(), "the deleted pod runs again"
        return name in second.edgek("get", kind, check=False)

    until(lambda: shows("configmaps", "filler-1"), "it replays the past", 120)
    assert shows("pods", "deleted")
    cluster("restart", second.name, name=NAME)
    assert shows("pods", "deleted")
    assert "catching up after joining" in second.edgek("status", check=False)
    create_pod(first, "wanted", second)
    until(lambda: shows("pods", "wanted"), "it catches up", 240)
    second.edgek("wait", "pod/wanted", "--for=condition=Ready", "--timeout=110s")
    assert "catching up" not in second.edgek("status", check=False)
    assert not list(second.state_dir.glob("catching-up*"))


def test_a_host_goes_on_when_its_only_peer_dies_in_mid_backlog(two: tuple[Node, ...]) -> None:
    first, second = two
    cluster("kill", second.name, name=NAME)
    files = second.state_dir / "pods" / create_pod(first, "undone", second)
    fillers = (config(f"filler-{number}", secrets.token_hex(32_000)) for number in range(24))
    first.apply("\n---\n".join(fillers))
    first.edgek("delete", "pod", "undone", "--force", "--grace-period=0")
    inside = ["ip", "netns", "exec", first.netns]
    subprocess.run([*inside, *SLOW.split()], check=True)
    cluster("restart", second.name, name=NAME)

    def sent_bytes() -> int:
        shown = subprocess.check_output([*inside, "tc", "-s", "-j", "qdisc", "show", "dev", "eth0"])
        return json.loads(shown)[0]["bytes"]

    until(lambda: sent_bytes() > 300_000, "the pod's creation has arrived", 120)
    assert "catching up" in second.edgek("status", check=False)
    cluster("kill", first.name, name=NAME)
    create_pod(second, "wanted", second)
    second.edgek("wait", "pod/wanted", "--for=condition=Ready", "--timeout=110s")
    second.edgek("node", "remove", first.name, "--force")
    assert "undone" not in second.edgek("get", "pods")
    assert not files.exists()
