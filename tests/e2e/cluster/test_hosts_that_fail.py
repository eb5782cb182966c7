"""Three hosts and what befalls them: half a cable, a frozen agent, another address, an old disk."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.three_hosts import (
    APP,
    Trio,
    all_alive,
    config,
    containers,
    containers_or_none,
    data,
    everywhere,
    members,
    ready,
    supervisor_of,
    vip,
)
from tests.support.polling import until

NAME = "failing"
pytestmark = [pytest.mark.long, pytest.mark.timeout(420)]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        nodes[0].apply(APP)
        for node in nodes:
            until(lambda node=node: len(containers_or_none(node)) == 3, "three pods run")
        yield nodes


def test_a_host_that_hears_but_is_not_heard(three: Trio) -> None:
    """Indirect probes do not help it: nobody hears it. It comes back by itself, pods untouched."""
    first, second, _ = three
    before = containers(first)
    cluster("cut", second.name, "--one-way", name=NAME)
    until(lambda: members(first)[second.name] == "dead", "the unheard host is taken for dead")
    cluster("mend", name=NAME)
    all_alive(three)
    first.settled()
    after = containers(first)
    assert len(after) == 3
    assert sum(after.get(p) == c for p, c in before.items()) >= 2, "at most the lost one moved"


def test_one_cable_cut_between_two_hosts_makes_nobody_dead(three: Trio) -> None:
    first, second, third = three
    first.apply(SERVICE)
    everywhere(three, has_address)
    cluster("cut", first.name, "--from", second.name, name=NAME)
    try:
        first.apply(config("around", "first"))
        until(lambda: data(second, "around") == "first", "it came by way of the third")
        time.sleep(6)  # longer than a member needs to be found dead
        assert set(members(third).values()) == {"alive"}
        for node, beyond in ((first, second), (second, first)):
            told = {node.name: "alive", third.name: "alive", beyond.name: "indirect"}
            until(lambda node=node, told=told: members(node) == told, f"{node.name} knows")
            near = {pod for pod, where in ready(node).items() if where != beyond.name}
            assert set(asked(node)) <= (near or {"nobody"}), "no request is sent in vain"
    finally:
        cluster("mend", name=NAME)
    all_alive(three)
    until(lambda: set(asked(first)) == set(ready(first)), "all pods are asked again")
    third.edgek("delete", "service", "hello")
    third.edgek("delete", "configmap", "around")


def test_a_frozen_agent_is_replaced_and_thaws(three: Trio) -> None:
    first, second, third = three
    before = containers(first)
    frozen = supervisor_of(third), third.agent_pid  # The supervisor would replace the agent.
    third.take_away()
    for pid in frozen:
        os.kill(pid, signal.SIGSTOP)
    try:
        until(lambda: members(first)[third.name] == "suspect", "it is suspected")
        time.sleep(6)  # longer than a host without power needs to be found dead
        assert members(first)[third.name] == "suspect", "its kernel still accepts connections"
        assert containers(first) == before
        until(lambda: members(first)[third.name] == "dead", "silence is death")
        first.apply(config("meanwhile", "first"))
    finally:
        for pid in reversed(frozen):
            os.kill(pid, signal.SIGCONT)
    all_alive(three)
    until(lambda: data(third, "meanwhile") == "first", "it caught up")
    for node in three:
        node.settled()
    kept = containers(second)
    assert len(kept) == 3
    assert sum(kept.get(p) == c for p, c in before.items()) >= 2
    first.edgek("delete", "configmap", "meanwhile")


SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: hello}
spec: {selector: {app: hello}, ports: [{port: 80, targetPort: 8080}]}
"""
AWAY_S = 8.0  # as a slow board needs for a restart; far longer than a death needs to be known


def test_a_restart_that_takes_long_is_no_death(three: Trio) -> None:
    """The supervisor is held, so the agent comes back late. Meanwhile its pods answer through
    another host, nobody stands in for them, and all see that it restarts."""
    first, second, third = three
    first.apply(SERVICE)
    for node in three:
        until(lambda node=node: has_address(node), f"the Service has an address on {node.name}")
        until(lambda node=node: len(ready(node)) == 3, "all ready")
    slow = next(n for n in (second, third) if n.name in ready(first).values())
    pod = next(p for p, where in ready(first).items() if where == slow.name)
    others = [n for n in three if n is not slow]
    for node in others:
        until(lambda node=node: asked(node)[pod], f"it answers through {node.name}")
    before, supervisor = containers(first), supervisor_of(slow)
    os.kill(supervisor, signal.SIGSTOP)
    try:
        agent = slow.agent_pid
        os.kill(agent, signal.SIGTERM)
        for node in others:
            until(lambda node=node: members(node)[slow.name] == "restarting", "it said so")
        until(lambda: is_over(agent), "it has ended")
        ends, heard = time.monotonic() + AWAY_S, Counter[str]()
        while time.monotonic() < ends:
            for node in others:
                heard += asked(node)
                assert members(node)[slow.name] == "restarting"
                assert containers(node) == before, "nobody stands in"
        assert heard[pod], "its pods answer without their agent"
        assert not heard["nobody"], heard
    finally:
        os.kill(supervisor, signal.SIGCONT)
    all_alive(three)
    for node in three:
        node.settled()
        assert containers(node) == before
    first.edgek("delete", "service", "hello")


def has_address(node: Node) -> bool:
    """It is given one by whoever owns it, a moment after it was applied, and told to the others."""
    told = node.run("edgek", "get", "service", "hello", "-o", "json", check=False)
    return told.returncode == 0 and "clusterIP" in json.loads(told.stdout)["spec"]


def asked(node: Node, times: int = 12) -> Counter[str]:
    """As `answers`, by pod."""
    url = f"http://{vip(node)}/"
    told = [node.run("curl", "-sS", "-m5", url, check=False) for _ in range(times)]
    return Counter("nobody" if t.returncode else t.stdout.split()[0] for t in told)


def is_over(pid: int) -> bool:
    """Ended, though nobody has collected it."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True
    return stat.rpartition(")")[2].split()[0] in "ZX"


def test_a_host_with_another_address_is_the_same_host(three: Trio) -> None:
    first, second, _ = three
    before = containers(first)
    move(second, "10.90.0.102")
    try:
        until(lambda: address(first, second.name) == "10.90.0.102", "it is found again")
        all_alive(three)
        first.apply(config("moved", "yes"))
        until(lambda: data(second, "moved") == "yes", "and takes part")
        assert containers(first) == before
    finally:
        move(second, second.address)
    until(lambda: address(first, second.name) == second.address, "and back")
    all_alive(three)
    first.edgek("delete", "configmap", "moved")


def move(node: Node, new: str) -> None:
    for verb, what in (*(("del", old) for old in addresses(node)), ("add", new)):
        subprocess.run(["ip", "-n", node.netns, "address", verb, f"{what}/24", "dev", "eth0"],
                       check=True)  # fmt: skip


def addresses(node: Node) -> list[str]:
    told = subprocess.run(["ip", "-n", node.netns, "-4", "-o", "address", "show", "dev", "eth0"],
                          check=True, capture_output=True, text=True).stdout  # fmt: skip
    return [line.split()[3].partition("/")[0] for line in told.splitlines()]


def address(node: Node, name: str) -> str:
    found = next(m for m in node.json("members")["members"] if m["name"] == name)
    return found["address"]


def back_up(node: Node) -> None:
    cluster("kill", node.name, name=NAME)
    subprocess.run(["cp", "-a", "store", "store.copy"], cwd=node.state_dir, check=True)
    cluster("restart", node.name, name=NAME)


def restore(*nodes: Node) -> None:
    """None of them runs before all have gone back."""
    for node in nodes:
        cluster("kill", node.name, name=NAME)
        shutil.rmtree(node.state_dir / "store")
        (node.state_dir / "store.copy").rename(node.state_dir / "store")
    for node in nodes:
        cluster("restart", node.name, name=NAME)


def test_a_restored_old_disk_loses_nothing_and_revives_nothing(three: Trio) -> None:
    first, second, third = three
    second.apply(config("early", "1"))
    everywhere(three, lambda n: data(n, "early") == "1")
    back_up(second)
    all_alive(three)
    second.apply(config("late", "2"))
    second.edgek("delete", "configmap", "early")
    everywhere(three, lambda n: data(n, "late") == "2" and data(n, "early") is None)
    restore(second)
    all_alive(three)
    everywhere(three, lambda n: data(n, "late") == "2" and data(n, "early") is None)
    second.apply(config("after", "3"))
    everywhere(three, lambda n: data(n, "after") == "3")
    first.edgek("delete", "configmap", "late", "after")
    third.settled()


def test_two_restored_hosts_that_worked_on_together_agree_with_the_third(three: Trio) -> None:
    """One's log has two continuations, and each of the others has taken one."""
    first, second, third = three
    back_up(third)
    back_up(second)
    all_alive(three)
    second.apply(config("forgotten", "1"))
    second.apply(config("contested", "older"))
    until(lambda: data(first, "contested") == "older", "the first has what the others will forget")
    cluster("cut", first.name, name=NAME)
    restore(second, third)
    second.apply(config("contested", "newer"))
    second.apply(config("meanwhile", "2"))
    until(lambda: data(third, "meanwhile") == "2", "the third has the other continuation")
    cluster("mend", name=NAME)
    wanted = {"forgotten": "1", "contested": "newer", "meanwhile": "2"}
    everywhere(three, lambda n: {name: data(n, name) for name in wanted} == wanted)
    first.edgek("delete", "configmap", *wanted)
    everywhere(three, lambda n: not any(data(n, name) for name in wanted))
    all_alive(three)
    third.settled()


def test_a_removed_host_is_spoken_to_no_more_and_may_join_again(three: Trio) -> None:
    first, second, third = three
    first.edgek("node", "remove", third.name, "--yes")
    for node in (first, second):  # what it writes before they hear of it counts
        until(lambda node=node: third.name not in members(node), f"{node.name} forgets it")
    until(lambda: len(containers_or_none(first)) == 3, "its pods run elsewhere")
    until(lambda: knows_of_its_removal(third), "it says why it is alone")
    cluster("restart", third.name, name=NAME)
    until(lambda: knows_of_its_removal(third), "and so does its next agent")
    third.apply(config("from-outside", "x"))
    token = first.edgek("token", "create").strip()
    third.edgek("join", "-", "--discard", input=token)
    all_alive(three)
    everywhere(three, lambda n: data(n, "from-outside") is None)
    everywhere(three, lambda n: len(containers_or_none(n)) == 3)
    everywhere(three, lambda n: is_ready(n, third.name))


def knows_of_its_removal(node: Node) -> bool:
    return "this host was removed" in node.edgek("status", check=False)


def is_ready(node: Node, name: str) -> bool:
    """Also where another member's last word was that the name is another host's."""
    conditions = node.json("get", "node", name)["status"].get("conditions", ())
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)
