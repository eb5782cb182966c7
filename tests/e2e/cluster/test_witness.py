"""Two hosts and a witness, which stores and votes and runs nothing: a pod that must never run twice
outlives either of the two, and moves by itself."""

from __future__ import annotations

import os
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.grant import Grant
from edgek.host.facts import grant_file
from edgek.network.links.host import host_end
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.fencing import (
    POD,
    POLICY,
    TOKEN,
    alive,
    never_two_until,
    once,
    running,
    token,
)
from tests.e2e.harness.three_hosts import supervisor_of
from tests.support.polling import until

NAME = "witn"
LEASE_S = 6.0
# Until another host runs it: its death is noticed, its lease over, and then Podman has to start it.
MOVED_S = 90.0
SPREAD = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: spread}
spec:
  replicas: 4
  selector: {matchLabels: {app: spread}}
  template:
    metadata: {labels: {app: spread}}
    spec:
      tolerations: [{operator: Exists}]
      containers:
      - name: main
        image: localhost/edgek-hello:1
        imagePullPolicy: Never
---
apiVersion: v1
kind: Service
metadata: {name: spread}
spec: {selector: {app: spread}, ports: [{port: 80, targetPort: 8080}]}
"""
pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

Trio = tuple[Node, Node, Node]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    """The third is the witness."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        os.chmod(folder, 0o755)
        grants, lan = Path(folder, "grants.json"), Grant(type="lan", options={"interface": "eth0"})
        grant_file.write(grants, [grant_file.GrantEntry(lan)])
        with hosts(3, NAME, "--witness=3", f"--flag=--grants-file={grants}") as nodes:
            nodes[0].edgek("voters", "set", *(n.name for n in nodes), f"--lease={LEASE_S:.0f}s")
            yield nodes


def at(three: Trio) -> tuple[Node, Node]:
    """(the host that runs it, the other one that could)."""
    bound = once(three[2])["spec"]["nodeName"]
    home, other = (n for n in sorted(three[:2], key=lambda n: n.name != bound))
    assert home.name == bound
    return home, other


def told(node: Node) -> int:
    """The token as its container reads it; 0 while it cannot be asked."""
    done = node.run("edgek", "exec", "once", "--", "cat", TOKEN, check=False)
    return int(done.stdout) if done.returncode == 0 else 0


def test_it_stores_everything_and_runs_nothing(three: Trio) -> None:
    first, second, witness = three
    first.apply(SPREAD)
    first.settled()
    placed = {p["spec"]["nodeName"] for p in first.json("get", "pods", "-l", "app=spread")["items"]}
    assert placed == {first.name, second.name}, "though its pods tolerate everything"
    nodes = {n["metadata"]["name"] for n in first.json("get", "nodes")["items"]}
    assert nodes == placed, "the scheduler does not even know it"
    until(lambda: len(witness.json("get", "pods", "-l", "app=spread")["items"]) == 4, "all stored")
    assert f"{witness.name} (witness)" in first.edgek("members")
    assert witness.name in first.json("voters", "list")["voters"]


def test_it_says_that_it_answers_no_service(three: Trio) -> None:
    assert "witness" in three[2].edgek("status")
    assert "runs no pods, Services or DNS" in three[2].edgek("status")
    assert "witness" not in three[0].edgek("status")


def test_the_lease_outlives_the_other_host(three: Trio) -> None:
    first, _, witness = three
    first.apply(POLICY.replace("  lostAfter: 10m\n", "") + "---" + POD)
    until(lambda: running(witness), "it runs")
    home, other = at(three)
    before = token(home)
    cluster("kill", other.name, name=NAME)
    until(lambda: other.name not in live(home), "its death is known")
    home.edgek("exec", "once", "--", "sleep", f"{2 * LEASE_S:.0f}")  # through two leases
    assert alive() == 1
    assert token(home) == before
    cluster("restart", other.name, name=NAME)
    until(lambda: other.name in live(home), "it is back")


def test_it_moves_when_its_host_dies_and_stays_when_that_is_back(three: Trio) -> None:
    witness = three[2]
    until(lambda: running(witness), "it runs")
    home, other = at(three)
    before, uid = token(home), once(witness)["metadata"]["uid"]
    cluster("kill", home.name, name=NAME)

    def has_new_pod(node: Node) -> bool:
        return once(node).get("metadata", {}).get("uid") not in (None, uid)

    never_two_until(lambda: running(other) and has_new_pod(other), "it runs on the other", MOVED_S)
    assert once(other)["spec"]["nodeName"] == other.name
    until(lambda: told(other) > before, "and what it writes is newer")
    container = once(other)["status"]["containerStatuses"][0]["containerID"]
    cluster("restart", home.name, name=NAME)
    never_two_until(lambda: home.name in live(witness), "the old host is back")
    never_two_until(lambda: has_new_pod(home), "and knows")
    for node in (home, witness):
        node.settled()
    assert alive() == 1
    assert once(home)["status"]["containerStatuses"][0]["containerID"] == container


def test_cut_off_it_ends_there_before_it_runs_on_the_other(three: Trio) -> None:
    witness = three[2]
    until(lambda: running(witness), "it runs")
    home, other = at(three)
    before = token(home)
    cluster("cut", home.name, name=NAME)

    def sees_it_moved(node: Node) -> bool:
        return once(node).get("spec", {}).get("nodeName") == other.name

    never_two_until(lambda: sees_it_moved(other) and running(other), "it runs there", MOVED_S)
    until(lambda: told(other) > before, "and what it writes is newer")
    cluster("mend", name=NAME)
    never_two_until(lambda: sees_it_moved(home), "home knows")
    assert running(other)


def test_the_fencer_removes_its_lan_address_while_its_agent_hangs(three: Trio) -> None:
    witness, address = three[2], "10.90.0.53"

    def answers(node: Node) -> bool:
        return not node.run("busybox", "ping", "-c1", "-W1", address, check=False).returncode

    lan = f'{{"spec": {{"lan": {{"address": "{address}/24"}}}}}}'
    witness.edgek("patch", "workloadpolicy/once", "--type=merge", "-p", lan)
    until(lambda: answers(witness) and running(witness), "it has the address", MOVED_S)
    home, other = at(three)
    veth, agent = host_end(once(witness)["metadata"]["uid"]), home.agent_pid
    supervisor = supervisor_of(home)
    home.take_away()
    for pid in (supervisor, agent):  # The supervisor would replace the agent.
        os.kill(pid, signal.SIGSTOP)
    try:
        # The veth ends with the pod's network namespace, as the device on the LAN does.
        until(lambda: veth not in home.run("ip", "link").stdout, "its network is gone", MOVED_S)
        until(lambda: answers(other) and answers(witness), "the other host has it", MOVED_S)
    finally:
        for pid in (agent, supervisor):
            os.kill(pid, signal.SIGCONT)


def live(node: Node) -> set[str]:
    members = node.json("members")["members"]
    return {m["name"] for m in members if m["state"] in ("alive", "suspect")}
