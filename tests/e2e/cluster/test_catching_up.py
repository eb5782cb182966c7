"""Hosts that join or return receive the past over a slow link, and do not act on it."""

from __future__ import annotations

import json
import secrets
import shlex
import subprocess
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.three_hosts import config
from tests.support.polling import until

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


def join_without_probe(node: Node, token: str) -> None:
    """Return once the host has joined. The command's probe would wait for the whole backlog."""
    argv = [*node.prefix, "edgek", "join", "-", "--discard"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as join:
        join.stdin.write(token)
        join.stdin.close()
        assert join.stdout.readline().startswith("joined cluster")
        join.terminate()


def test_a_replacement_does_not_run_a_deleted_pod(two: tuple[Node, ...]) -> None:
    first, second = two
    files = second.state_dir / "pods" / create_pod(first, "deleted", second)
    first.edgek("wait", "pod/deleted", "--for=condition=Ready", "--timeout=90s")
    assert files.exists()
    for number in range(16):  # Each is one entry of the log, and takes two seconds to arrive.
        first.apply(config(f"filler-{number}", secrets.token_hex(32_000)))
    first.edgek("delete", "pod", "deleted", "--force", "--grace-period=0")
    until(lambda: not files.exists(), "the pod is gone")
    first.edgek("node", "remove", second.name, "--yes")
    until(lambda: "was removed" in second.edgek("status", check=False), "it learns of its removal")
    subprocess.run(["ip", "netns", "exec", first.netns, *SLOW.split()], check=True)
    second.take_away()
    join_without_probe(second, first.edgek("token", "create").strip())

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
    second.edgek("node", "remove", first.name, "--force", "--yes")
    assert "undone" not in second.edgek("get", "pods")
    assert not files.exists()


def logging_app(word: str, on: Node) -> str:
    """Return a claim, and a Deployment that appends the word to a file in it at each start."""
    container = {
        "name": "app",
        "image": "localhost/edgek-hello:1",
        "imagePullPolicy": "Never",
        "command": ["sh", "-c", f"echo {word} >> /data/log; sync; exec sleep 9999"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    pod = {
        "terminationGracePeriodSeconds": 1,
        "nodeSelector": {"kubernetes.io/hostname": on.name},
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "app"}}],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    deployment = {
        "strategy": {"type": "Recreate"},
        "selector": {"matchLabels": {"app": "app"}},
        "template": {"metadata": {"labels": {"app": "app"}}, "spec": pod},
    }
    kinds = (("v1", "PersistentVolumeClaim", claim), ("apps/v1", "Deployment", deployment))
    return "\n---\n".join(
        json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": "app"}, "spec": spec})
        for version, kind, spec in kinds
    )


def test_two_hosts_with_half_a_backlog_wait_until_its_source_is_removed() -> None:
    with hosts(3, NAME) as (first, source, third):

        def words() -> set[str]:
            (log,) = first.state_dir.glob("volumes/*/log")
            return set(log.read_text().split())

        def has_edit(node: Node) -> bool:
            return "undone" in node.edgek("get", "deployment", "app", "-o", "json")

        def is_waiting(node: Node) -> bool:
            return f"Bring back {source.name} for" in node.edgek("status", check=False)

        first.apply(logging_app("good", first))
        first.edgek("rollout", "status", "deployment/app", "--timeout=110s")
        until(lambda: "Bound" in source.edgek("get", "pvc"), "the others know the claim")
        for node in (first, third):
            cluster("kill", node.name, name=NAME)
        source.apply(logging_app("undone", first))
        fillers = (config(f"filler-{number}", secrets.token_hex(32_000)) for number in range(48))
        source.apply("\n---\n".join(fillers))
        source.apply(logging_app("good", first))
        subprocess.run(["ip", "netns", "exec", source.netns, *SLOW.split()], check=True)
        for node in (third, first):
            cluster("restart", node.name, name=NAME)
        until(lambda: has_edit(first) and has_edit(third), "the edit has arrived", 120)
        cluster("kill", source.name, name=NAME)
        until(lambda: is_waiting(first) and is_waiting(third), "both say whom they wait for", 90)
        for node in (first, third):
            cluster("restart", node.name, name=NAME)
        until(lambda: is_waiting(first) and is_waiting(third), "both still wait", 90)
        status = first.edgek("status", check=False)

        removal = ("node", "remove", source.name, "--force")
        assert f"`edgek {' '.join(removal)}`" in status
        refusal = first.run("edgek", *removal, "--yes", check=False).stderr
        for command in refusal.split("`")[1].split(" && "):
            first.edgek(*shlex.split(command)[1:])
        first.edgek(*removal, "--yes")
        until(lambda: not is_waiting(third), "the other host goes on too")
        first.apply(logging_app("again", first))
        first.edgek("start", "--all", "-n", "default")
        until(lambda: "again" in words(), "the application runs again", 110)
        assert words() == {"good", "again"}
