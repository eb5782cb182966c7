"""Hosts that are on, but whose agent hangs or whose ports are closed, and the remedies."""

import os
import re
import signal
import subprocess
import time
from contextlib import contextmanager

import pytest

from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.three_hosts import HELLO, members, ready, supervisor_of
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
PART_TIME = "edgek.dev/part-time=true"
ACL = """table netdev acl {
    set TCP { type inet_service; }
    set UDP { type inet_service; }
    chain in {
        type filter hook ingress device eth0 priority 0;
        tcp dport @TCP drop; udp dport @UDP drop;
    }
}
"""
FILTER = """table netdev filter {
    chain in { type filter hook ingress device eth0 priority 0; ip daddr 10.42.0.0/16 drop; }
}
"""


@pytest.fixture(scope="module")
def pair():
    """A server, and a part-time host. Each has a pod of the Service `hello`."""
    with hosts(2, "contact") as (server, bench):
        server.apply(HELLO)
        server.settled()
        assert set(ready(server).values()) == {server.name, bench.name}
        server.edgek("label", "node", bench.name, PART_TIME)
        yield server, bench


@pytest.fixture
def two(pair):
    for node in pair:
        node.settled()
    return pair


@contextmanager
def closed(node: Node, *ports: str):
    """Drop these at the network card, as a switch would. Each reads like "TCP 7373"."""
    node.run("nft", "-f-", input=ACL)
    try:
        for protocol, number in map(str.split, ports):
            node.run("nft", f"add element netdev acl {protocol} {{ {number} }}")
        yield
    finally:
        node.run("nft", "delete table netdev acl")


def open_as_told(node: Node, page: str) -> None:
    """Open exactly the ports that the next step names."""
    (ports,) = re.findall(rf"Next: open (.*) in the firewall of {node.name}\b", page)
    for protocols, number in re.findall(r"(TCP and UDP|TCP|UDP) (\d+)", ports):
        for protocol in protocols.split(" and "):
            node.run("nft", f"delete element netdev acl {protocol} {{ {number} }}")


def status(node: Node) -> str:
    return node.edgek("status", check=False)


def status_with(node: Node, text: str, seconds: float) -> str:
    return until(lambda: page if text in (page := status(node)) else "", text, seconds)


def assert_not_called_off(server: Node, bench: Node) -> None:
    page = status(server)
    assert "State:       Settled" not in page
    assert f"{bench.name} is off" not in page
    assert not re.search(rf"{bench.name} +off", server.edgek("members"))
    assert not re.search(rf"{bench.name} +Off", server.edgek("get", "nodes"))


def pod_on(server: Node, bench: Node) -> str:
    (name,) = (pod for pod, node in ready(server).items() if node == bench.name)
    return name


def test_why_of_a_service_probes_the_path_to_its_pods(two):
    server, bench = two
    assert "Pods on node1 reach pods on node2." in server.edgek("why", "service/hello")
    bench.run("nft", "-f-", input=FILTER)
    try:
        assert "is being repeated" in server.edgek("why", "service/hello", check=False)
        status_with(server, "node1 cannot reach pods on node2", 90)
        assert "This affects the Service hello" in server.edgek("why", "service/hello", check=False)
    finally:
        bench.run("nft", "delete table netdev filter")
    until(lambda: "node1 reach" in server.edgek("why", "service/hello", check=False), "it works")


def test_a_closed_peer_port_is_told_on_both_hosts(two):
    server, bench = two
    pod = pod_on(server, bench)
    with closed(bench, "TCP 7373"):
        assert server.run("edgek", "logs", pod, check=False).returncode
        page = status_with(server, "host node1 cannot reach it on TCP 7373", 60)
        assert "State:       Unsettled" in page
        status_with(bench, "host node1 cannot reach it on TCP 7373", 90)
        open_as_told(bench, page)
        server.settled()
        server.edgek("logs", pod_on(server, bench))


@pytest.mark.parametrize("more", [(), ("TCP 7373",)])
def test_a_part_time_host_with_a_closed_gossip_port_is_not_called_off(two, more):
    server, bench = two
    with closed(bench, "TCP 7946", "UDP 7946", *more):
        page = status_with(server, "TCP and UDP 7946", 180)
        assert ("TCP 7373, and" in page) == bool(more)
        end = time.monotonic() + 45  # It comes and goes in this time.
        while time.monotonic() < end:
            assert_not_called_off(server, bench)
            time.sleep(2)
        open_as_told(bench, page)
        server.settled()
        assert members(server)[bench.name] == "alive"


def test_a_hung_agent_is_told_on_its_host_and_elsewhere(two):
    server, bench = two
    frozen = supervisor_of(bench), bench.agent_pid  # The supervisor would replace the agent.
    for pid in frozen:
        os.kill(pid, signal.SIGSTOP)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([*bench.prefix, "edgek", "status"], **pipes) as own:
        try:
            assert "does not answer" in own.stderr.readline()
            assert "sudo systemctl restart edgek" in own.stderr.readline()
            page = status_with(server, "its agent does not answer, so its pods have no DNS", 15)
            assert "1 of 2 members live, node2 is suspect" in page
            assert_not_called_off(server, bench)
            status_with(server, "on host node2, run `sudo systemctl restart edgek`", 40)
            until(lambda: members(server)[bench.name] == "dead", "it is given up")
            assert_not_called_off(server, bench)
        finally:
            for pid in reversed(frozen):
                os.kill(pid, signal.SIGCONT)
        assert "Node:        node2" in own.stdout.read(), "the late answer is taken"
    server.settled()
