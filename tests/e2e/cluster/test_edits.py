"""Edits take turns on real hosts, succeed in time when one fails, and stay listed if they lose."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count

import pytest

from edgek.api.meta import ObjectKey
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.cluster.turns.asking import arbiter_of
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import checked_out
from tests.e2e.harness.three_hosts import Trio, all_alive, config, everywhere
from tests.support import release
from tests.support.polling import until

NAME = "edts"
MAPS = "/api/v1/namespaces/default/configmaps"
MERGE = "application/merge-patch+json"
pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        yield nodes


def keys(node: Node, name: str) -> set[str]:
    found = node.json("get", "configmaps")["items"]
    return {key for doc in found if doc["metadata"]["name"] == name for key in doc["data"]}


def create(nodes: tuple[Node, ...], name: str) -> None:
    nodes[0].apply(config(name, "0"))
    everywhere(nodes, lambda node: keys(node, name))


def add_key(node: Node, name: str, key: str) -> None:
    body = json.dumps({"data": {key: "x"}}).encode()
    with closing(Client(str(node.socket))) as client:
        client.request("PATCH", f"{MAPS}/{name}", body, kind=MERGE).body()


def add_keys(nodes: tuple[Node, ...], name: str, each: int) -> None:
    def add(node: Node) -> None:
        for n in range(each):
            add_key(node, name, f"{node.name}-{n}")

    with ThreadPoolExecutor() as pool:
        list(pool.map(add, nodes))


def count_up(node: Node, name: str) -> bool:
    """Return whether the write was accepted."""
    with closing(Client(str(node.socket))) as client:
        doc = client.get(f"{MAPS}/{name}")
        doc["data"]["v"] = str(int(doc["data"]["v"]) + 1)
        try:
            client.request("PUT", f"{MAPS}/{name}", json.dumps(doc).encode()).body()
        except Failure as failure:
            if failure.reason != "Conflict":
                raise
            return False
    return True


def test_three_hosts_that_patch_different_keys_keep_every_key(three: Trio) -> None:
    create(three, "keys")
    add_keys(three, "keys", 50)
    everywhere(three, lambda node: len(keys(node, "keys")) == 151)
    assert three[0].edgek("conflicts") == "no conflicts\n"


def test_a_counter_ends_at_the_number_of_accepted_writes(three: Trio) -> None:
    create(three, "counter")
    with ThreadPoolExecutor() as pool:
        accepted = sum(pool.map(lambda n: sum(count_up(n, "counter") for _ in range(60)), three))
    assert 30 <= accepted < 180, "the hosts must have competed"
    everywhere(three, lambda n: n.json("get", "cm", "counter")["data"]["v"] == str(accepted))


@contextmanager
def failed(node: Node, fault: str) -> Iterator[None]:
    pid = node.agent_pid
    node.take_away()
    if fault == "hung":
        os.kill(pid, signal.SIGSTOP)
    else:
        cluster("kill" if fault == "dead" else "cut", node.name, name=NAME)
    try:
        yield
    finally:
        if fault == "hung":
            os.kill(pid, signal.SIGCONT)
        elif fault == "dead":
            cluster("restart", node.name, name=NAME)
        else:
            cluster("mend", name=NAME)


@pytest.mark.parametrize("fault", ["hung", "cut", "dead"])
def test_edits_succeed_within_three_seconds_while_their_arbiter_fails(
    three: Trio, fault: str
) -> None:
    first, _, last = three
    all_alive(three)
    names, members = (f"{fault}-{n}" for n in count()), [node.name for node in three]
    keyed = ((name, ObjectKey("ConfigMap", "default", name)) for name in names)
    name = next(name for name, key in keyed if arbiter_of(key, members) == last.name)
    create(three, name)
    with failed(last, fault):
        for node in (first, first, last, last) if fault == "cut" else (first, first):
            began = time.monotonic()
            assert count_up(node, name)
            assert time.monotonic() - began < 3
    all_alive(three)
    first.edgek("delete", "configmap", name)


def test_an_edit_that_lost_outlasts_other_edits_and_a_power_cut(three: Trio) -> None:
    first, second, last = three
    all_alive(three)
    create(three, "split")
    with failed(last, "cut"):
        add_key(first, "split", "loses")
        add_key(last, "split", "wins")
    everywhere(three, lambda node: "configmap/split" in node.edgek("conflicts"))
    add_key(second, "split", "later")
    with failed(second, "dead"):
        pass
    all_alive(three)
    everywhere(three, lambda node: keys(node, "split") == {"v", "wins", "later"})
    everywhere(three, lambda node: '+ data.loses: "x"' in node.edgek("conflicts"))

    restore = ("conflicts", "--restore", "configmap/split")
    refused = first.run("edgek", *restore, check=False, input="")
    assert (refused.returncode, '- data.later: "x"' in refused.stdout) == (1, True)
    first.edgek(*restore, "--yes")
    everywhere(three, lambda node: keys(node, "split") == {"v", "loses"})
    everywhere(three, lambda node: '+ data.later: "x"' in node.edgek("conflicts"))
    last.edgek("conflicts", "--dismiss", "configmap/split")
    everywhere(three, lambda node: "configmap/split" not in node.edgek("conflicts"))


@pytest.mark.skipif(not release.is_available(), reason="needs the release's commit")
def test_hosts_take_turns_beside_a_member_of_the_release() -> None:
    with (
        checked_out(release.LAST) as old,
        hosts(3, f"{NAME}r", "--checkout", f"3={old}") as nodes,
    ):
        for name in "abcd":
            create(nodes, name)
            add_keys(nodes[:2], name, 10)
            everywhere(nodes, lambda node, name=name: len(keys(node, name)) == 21)
        add_key(nodes[2], "a", "released")
        until(lambda: "released" in keys(nodes[0], "a"), "the release's edit has arrived")
        for node in nodes:
            assert node.edgek("conflicts") == "no conflicts\n"
            node.settled()
