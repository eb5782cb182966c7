"""A pod that must never run twice: only under its lease, dead by the end of it, and never before
that anywhere else. Three hosts, all of them voters."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.fencing import (
    POD,
    POLICY,
    _containers,
    alive,
    never_two_until,
    once,
    running,
    token,
)
from tests.support.polling import until

NAME = "fence"
LEASE_S = 10.0  # An agent has to restart within about half of it, which a busy machine prevents.
DEAD_S = LEASE_S + 1.0  # from the cut on: a lease, and the fencer's haste
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(240)]

Trio = tuple[Node, Node, Node]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        names = [n.name for n in nodes]
        nodes[0].edgek("voters", "set", *names, f"--lease={LEASE_S:.0f}s")
        yield nodes


def waits(node: Node) -> str:
    return " ".join(c["state"].get("waiting", {}).get("message", "") for c in _containers(node))


def fencers(node: Node) -> list[str]:
    directory = node.socket.parent / "fencer"
    words = ["pgrep", "-f", f"edgek.fencer --dir {directory}"]
    return subprocess.run(words, capture_output=True, text=True).stdout.split()


def test_the_list_is_what_a_person_said_on_every_host(three: Trio) -> None:
    for node in three:
        until(lambda node=node: node.json("voters", "list")["voters"] == [n.name for n in three],
              f"known on {node.name}")  # fmt: skip
        assert node.json("voters", "list")["leaseSeconds"] == LEASE_S


def test_it_runs_with_its_token_through_a_restart_of_its_agent(three: Trio) -> None:
    first = three[0]
    first.apply(POLICY + "---" + POD)
    until(lambda: running(first), "it runs")
    assert alive() == 1
    assert token(first) > 0
    home = next(n for n in three if n.name == once(first)["spec"]["nodeName"])
    container = _containers(first)[0]["containerID"]
    cluster("restart", home.name, name=NAME)
    ended = time.monotonic() + 2 * LEASE_S
    while time.monotonic() < ended:
        assert alive() == 1, "renewed by the next agent before the old lease was over"
        time.sleep(0.2)
    assert _containers(home)[0]["containerID"] == container


def test_cut_off_it_is_dead_within_its_lease_and_runs_again_when_mended(three: Trio) -> None:
    first = three[0]
    until(lambda: running(first), "it runs")
    before = token(first)
    home = next(n for n in three if n.name == once(first)["spec"]["nodeName"])
    other = next(n for n in three if n is not home)
    cluster("cut", home.name, name=NAME)
    until(lambda: not alive(), "the kernel has nothing of it left", DEAD_S)
    until(lambda: not running(home), "and its agent knows")
    until(lambda: "granted by 1 of 3 voters" in waits(home), "and says what it waits for")
    assert "1 of 3 voters" in home.edgek("why", "pod", "once")
    cluster("mend", name=NAME)
    until(lambda: running(home), "it runs again")
    until(lambda: running(other), "and the others know")
    assert token(home) >= before


def test_after_a_power_cut_it_runs_again_where_it_was(three: Trio) -> None:
    until(lambda: running(three[0]), "it runs")
    home = next(n for n in three if n.name == once(three[0])["spec"]["nodeName"])
    before = token(home)
    cluster("kill", home.name, name=NAME)
    assert alive() == 0
    assert not fencers(home), "the fencer has no power either"
    cluster("restart", home.name, name=NAME)
    assert fencers(home)
    until(lambda: alive() == 1 and running(home), "it runs again")
    assert token(home) >= before


def test_made_anew_elsewhere_it_waits_for_the_old_lease(three: Trio) -> None:
    first = three[0]
    until(lambda: running(first), "it runs")
    before = token(first)
    home = next(n for n in three if n.name == once(first)["spec"]["nodeName"])
    other = next(n for n in three if n is not home)
    cluster("cut", home.name, name=NAME)
    other.edgek("delete", "pod", "once", "--grace-period=0", "--force", "--wait=false")
    other.apply(POD.replace("spec:\n", f"spec:\n  nodeName: {other.name}\n", 1))
    never_two_until(lambda: running(other), "it runs elsewhere")
    assert alive() == 1
    assert token(other) > before, "and what it writes is newer"
    cluster("mend", name=NAME)
    until(lambda: once(home).get("spec", {}).get("nodeName") == other.name, "the old one is gone")
    assert running(other)


SET = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: one}
spec: {targets: {kind: Deployment, selector: {matchLabels: {app: one}}}, onPartition: witness}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: one}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: one}}
  template:
    metadata: {labels: {app: one}}
"""


def test_a_deployments_only_pod_moves_and_never_runs_twice(three: Trio) -> None:
    first = three[0]
    first.edgek("delete", "pod", "once", "--ignore-not-found")
    until(lambda: not alive(), "the bare one has ended")
    first.apply(SET + "    spec:" + POD.partition("spec:")[2].replace("\n", "\n    "))

    def where(node: Node) -> set[str]:
        """Hosts on which it is ready, as that host knows."""
        items = node.json("get", "pods", "-l", "app=one")["items"]
        return {p["spec"]["nodeName"] for p in items for c in p["status"].get("conditions", ())
                if (c["type"], c["status"]) == ("Ready", "True")}  # fmt: skip

    until(lambda: where(first), "it runs")
    (name,) = where(first)
    other = next(n for n in three if n.name != name)
    cluster("cut", name, name=NAME)
    never_two_until(lambda: where(other) - {name}, "it runs elsewhere")
    cluster("mend", name=NAME)
    ended = time.monotonic() + 2 * LEASE_S
    while time.monotonic() < ended:
        assert alive() <= 1, "the one that returned does not start beside it"
        time.sleep(0.2)
    until(lambda: all(len(n.json("get", "pods", "-l", "app=one")["items"]) == 1 for n in three),
          "and is gone")  # fmt: skip
