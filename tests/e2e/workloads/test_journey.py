"""The main job on real input: manifests become containers, answered by address and by name, and
everything that breaks heals by itself without losing a request."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.e2e.conftest import CLUSTER, NAME, Node
from tests.e2e.harness.waiting import agent_answers, report
from tests.support.paths import ROOT
from tests.support.polling import until

HELLO = (ROOT / "fixtures" / "hello" / "hello.yaml").read_text()
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def hello(node: Node):
    node.apply(HELLO)
    node.settled()
    yield node
    node.edgek("delete", "deployment,service", "hello")
    node.settled()


def vip(node: Node, service: str = "hello") -> str:
    return node.json("get", "service", service)["spec"]["clusterIP"]


def pods(node: Node, app: str = "hello") -> dict[str, dict]:
    items = node.json("get", "pods", "-l", f"app={app}")["items"]
    return {p["metadata"]["name"]: p for p in items if "deletionTimestamp" not in p["metadata"]}


def container_pid(node: Node, pod: str) -> int:
    """The host's view of the first process of the pod's web container."""
    inside = node.edgek("exec", pod, "--", "cat", "/proc/sys/kernel/random/boot_id")
    assert inside
    uid = pods(node)[pod]["metadata"]["uid"]
    for entry in os.listdir("/proc"):
        if not entry.isdigit():
            continue
        try:
            environ = Path(f"/proc/{entry}/environ").read_bytes()
            comm = Path(f"/proc/{entry}/cmdline").read_bytes()
            status = Path(f"/proc/{entry}/status").read_text()
        except OSError:
            continue
        if b"/entrypoint" in comm and f"HOSTNAME={pod}".encode() in environ:
            inner = next(line for line in status.splitlines() if line.startswith("NSpid"))
            if inner.split()[-1] == "1":
                return int(entry)
    raise AssertionError(f"no process of pod {pod} ({uid})")


def test_each_replica_answers_by_address(hello: Node) -> None:
    seen = {hello.run("curl", "-sS", "-m5", f"http://{vip(hello)}/").stdout for _ in range(30)}
    assert seen == {f"{name} {hello.name}\n" for name in pods(hello)}


def test_dns_finds_it_by_name(hello: Node) -> None:
    name = "hello.default.svc.cluster.local"
    assert hello.run("curl", "-sS", "-m5", f"http://{name}/").stdout.endswith(f" {hello.name}\n")
    pod = next(iter(pods(hello)))
    assert hello.edgek("exec", pod, "--", "wget", "-qO-", "http://hello/").endswith(
        f" {hello.name}\n"
    )


@pytest.mark.alone
def test_rolling_update_loses_no_request(hello: Node) -> None:
    before = set(pods(hello))
    load = hello.start_load(f"http://{vip(hello)}/", rate=500, seconds=14)
    time.sleep(2)  # the load is to be under way before the update begins
    hello.edgek("rollout", "restart", "deployment/hello")
    hello.edgek("rollout", "status", "deployment/hello", "--timeout=60s")
    result = report(load)
    assert result["failed"] == 0, json.dumps(result)
    assert result["ok"] == 7000
    assert not before & set(pods(hello)), "every pod was replaced"


@pytest.mark.alone
def test_killed_agent_loses_nothing(hello: Node) -> None:
    names = {n: p["status"]["containerStatuses"][0]["containerID"] for n, p in pods(hello).items()}
    load = hello.start_load(f"http://{vip(hello)}/", rate=500, seconds=10)
    for _ in range(3):
        time.sleep(2)  # kills spread over the load
        pid = hello.agent_pid
        os.kill(pid, signal.SIGKILL)
        until(lambda pid=pid: agent_answers(hello, pid), timeout_s=30)
    result = report(load)
    assert result["failed"] == 0, json.dumps(result)
    hello.settled()
    after = {n: p["status"]["containerStatuses"][0]["containerID"] for n, p in pods(hello).items()}
    assert after == names, "the agent's death restarted no container"
    assert all(
        p["status"]["containerStatuses"][0]["restartCount"] == 0 for p in pods(hello).values()
    )


def test_the_agent_has_its_turn_before_pods(hello: Node) -> None:
    if not Path("/proc/self/autogroup").exists():
        pytest.skip("this kernel does not weigh sessions")
    assert weight(hello.agent_pid) == "-10"
    assert weight(container_pid(hello, next(iter(pods(hello))))) == "0"


def weight(pid: int) -> str:
    """Of its session, as a nice value."""
    return Path(f"/proc/{pid}/autogroup").read_text().split()[-1]


def test_stalled_agent_is_replaced_and_no_pod_notices(hello: Node) -> None:
    names = {n: p["status"]["containerStatuses"][0]["containerID"] for n, p in pods(hello).items()}
    pid = hello.agent_pid
    load = hello.start_load(f"http://{vip(hello)}/", rate=100, seconds=15)
    began = time.monotonic()
    os.kill(pid, signal.SIGSTOP)
    until(lambda: agent_answers(hello, pid), timeout_s=30)
    print(f"another agent answers after {time.monotonic() - began:.1f} s")
    result = report(load)
    assert result["failed"] == 0, json.dumps(result)
    hello.settled()
    after = {n: p["status"]["containerStatuses"][0]["containerID"] for n, p in pods(hello).items()}
    assert after == names


ASK_AND_KILL = """
import os, pathlib, select, signal, socket, struct, sys, time

server, pid_file = sys.argv[1:]
labels = b"hello.default.svc.cluster.local".split(b".")
question = b"".join(bytes([len(label)]) + label for label in labels) + struct.pack(">B2H", 0, 1, 1)
client = socket.socket(socket.AF_INET6 if ":" in server else socket.AF_INET, socket.SOCK_DGRAM)
client.connect((server, 53))  # As a resolver does, it accepts answers from this address alone.
client.settimeout(5)
asked = 0

def ask(count):
    global asked
    waiting = set(range(asked, asked := asked + count))
    for number in waiting:
        client.send(struct.pack(">6H", number, 256, 1, 0, 0, 0) + question)
    while waiting:
        number, _, _, answers = struct.unpack_from(">4H", client.recv(512))
        assert answers == 1
        waiting.remove(number)

ask(1)
for _ in range(2):
    agent = os.pidfd_open(int(pathlib.Path(pid_file).read_text()))
    signal.pidfd_send_signal(agent, signal.SIGKILL)
    assert select.select([agent], [], [], 5)[0], "it did not die"
    ask(20)
    for _ in range(100):  # The new agent is still starting.
        ask(1)
        time.sleep(0.01)
print(asked)
"""


@pytest.mark.alone
@pytest.mark.parametrize("server", ["10.43.0.10", "fd65:6467:6b::a2b:a"], ids=["IPv4", "IPv6"])
def test_names_resolve_through_an_agent_restart(hello: Node, server: str) -> None:
    """Every query is answered, also those sent while no agent runs. The client kills the agent
    after an answer, because a query that the agent has already read would die with it."""
    pid_file = str(hello.socket.parent / "agent.pid")
    assert hello.run("/usr/bin/python3", "-c", ASK_AND_KILL, server, pid_file).stdout == "241\n"
    hello.settled()


def test_killed_container_is_restarted(hello: Node) -> None:
    name = next(iter(pods(hello)))
    os.kill(container_pid(hello, name), signal.SIGKILL)
    until(
        lambda: (
            pods(hello)[name]["status"]["containerStatuses"][0]["restartCount"] == 1
            and pods(hello)[name]["status"]["containerStatuses"][0]["ready"]
        ),
        timeout_s=30,
    )
    last = pods(hello)[name]["status"]["containerStatuses"][0]["lastState"]["terminated"]
    assert last["exitCode"] == 137
    assert "listening" in hello.edgek("logs", name, "--previous")


def test_killed_podman_service_heals(hello: Node) -> None:
    for pid in podman_service_pids(hello):
        os.kill(pid, signal.SIGKILL)
    hello.edgek("scale", "deployment", "hello", "--replicas=3")
    hello.settled()
    assert len(pods(hello)) == 3
    hello.edgek("scale", "deployment", "hello", "--replicas=2")
    hello.settled()


def podman_service_pids(node: Node) -> list[int]:
    found = []
    for entry in filter(str.isdigit, os.listdir("/proc")):
        try:
            argv = Path(f"/proc/{entry}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if b"service" in argv and any(str(node.socket.parent).encode() in a for a in argv):
            found.append(int(entry))
    return found


def test_dropped_file_is_applied_edited_and_removed(node: Node) -> None:
    path = node.manifests_dir / "web.yaml"
    path.write_text(
        HELLO.replace("name: hello", "name: dropped").replace("app: hello", "app: drop")
    )
    until(lambda: len(pods(node, "drop")) == 2, timeout_s=30)
    node.settled()
    path.write_text(path.read_text().replace("replicas: 2", "replicas: 1"))
    until(lambda: len(pods(node, "drop")) == 1, timeout_s=30)
    path.write_text("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: dropped}\nspec: {repl")
    time.sleep(1)  # the half-written file must be seen and refused, which leaves no other trace
    assert len(pods(node, "drop")) == 1
    path.unlink()
    until(lambda: not node.json("get", "pods", "-l", "app=drop")["items"], timeout_s=30)


def test_reboot_brings_the_same_pods_back(hello: Node) -> None:
    before = set(pods(hello))
    for verb in ("kill", "restart"):
        subprocess.run([CLUSTER, verb, hello.name, "--name", NAME], check=True, capture_output=True)
    hello.settled()
    assert set(pods(hello)) == before
    assert hello.run("curl", "-sS", "-m5", f"http://{vip(hello)}/").stdout
