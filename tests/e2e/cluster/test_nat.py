"""A rented server and a host at home, whose router masquerades it."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from edgek.cluster.security import tokens
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness import releases
from tests.support import release
from tests.support.network.routers import Router, ip
from tests.support.paths import ROOT
from tests.support.polling import until

NAME = "nat"
SERVER, HOME, PUBLIC = "198.51.100.10", "192.168.50.10", "203.0.113.2"
WAIT_S = 90.0
POD = """
apiVersion: v1
kind: Pod
metadata: {name: HOST}
spec:
  nodeName: HOST
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: "localhost/edgek-hello:1"}]
"""
pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@contextmanager
def site(*flags: str, node_ip: str = "", count: int = 2) -> Iterator[tuple[Node, Node, Router]]:
    """The server, the host at home, which has that `node_ip`, and its router.

    A third host is a member of the server's cluster, and is off."""
    with hosts(count, NAME, "--apart", *flags) as (server, home, *rest), Router() as internet:
        for third in rest:
            server.edgek("join", "-", input=third.edgek("token", "create"))
            cluster("kill", third.name, name=NAME)
        internet.take(server, SERVER)
        router = internet.add_home(home, HOME, public=PUBLIC)
        if node_ip:
            saved = home.state_dir.parent / "flags" / home.name
            saved.write_text(json.dumps([*json.loads(saved.read_text()), f"--node-ip={node_ip}"]))
        cluster("restart", server.name, name=NAME)
        # An agent gets new flags only together with a checkout.
        cluster("restart", home.name, *([f"--checkout={ROOT}"] if node_ip else []), name=NAME)
        issuers = tokens.decode(home.edgek("token", "create").strip()).issuers
        assert issuers == (f"{node_ip or HOME}:7373",)
        yield server, home, router


def add_vpn(server: Node, home: Node) -> None:
    """A second network that both hosts are on, as a VPN gives them."""
    ip(server.netns, f"link add vpn up type veth peer name vpn netns {home.netns}")
    for number, node in enumerate((server, home), 1):
        ip(node.netns, f"address add 100.64.0.{number}/24 dev vpn", "link set vpn up")


def forward_ports(router: Router) -> None:
    for protocol, port in (("tcp", 7373), ("tcp", 7946), ("udp", 7946), ("udp", 4789)):
        router.forward_port(protocol, port, HOME)


def refusal(node: Node, token: str) -> str:
    done = node.run("edgek", "join", "-", input=token, check=False)
    assert done.returncode == 1, done.stdout
    return " ".join(done.stderr.split())


def check_pods_talk(*nodes: Node) -> None:
    nodes[0].apply("---".join(POD.replace("HOST", node.name) for node in nodes))
    nodes[0].edgek("wait", "--for=condition=Ready", "pods", "--all", f"--timeout={WAIT_S:.0f}s")
    for node, other in (nodes, nodes[::-1]):
        address = nodes[0].json("get", "pod", other.name)["status"]["podIP"]
        call = f"printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 3 {address} 8080"
        argv = "edgek", "exec", node.name, "--", "sh", "-c", call
        until(lambda n=node, a=argv: "200" in n.run(*a, check=False).stdout, "an answer", WAIT_S)


@pytest.mark.parametrize("node_ip", ["", PUBLIC])
def test_nat_is_refused_and_the_same_token_works_with_the_ports_forwarded(node_ip):
    with site(node_ip=node_ip) as (server, home, router):
        token = server.edgek("token", "create")
        said = refusal(home, token)
        assert f"its address {HOME} arrives as {PUBLIC}" in said
        assert f"forward TCP 7373, TCP and UDP 7946 and UDP 4789 from {PUBLIC}" in said
        assert [len(node.json("members")["members"]) for node in (server, home)] == [1, 1]
        forward_ports(router)
        home.edgek("join", "-", input=token)
        check_pods_talk(server, home)
        home.settled()


def test_an_issuer_behind_forwarded_ports_works_and_is_not_called_unreachable():
    with site(node_ip=PUBLIC) as (server, home, router):
        forward_ports(router)
        server.edgek("join", "-", input=home.edgek("token", "create"))
        check_pods_talk(server, home)
        home.settled()
        assert "is missing" not in home.edgek("status")
        cluster("kill", server.name, name=NAME)
        said = "Unless a router forwards that address"
        until(lambda: said in json.dumps(home.json("get", "node", home.name)), said, WAIT_S)


@pytest.mark.skipif(not release.is_available(), reason="needs the history of the repository")
def test_a_released_host_is_refused_behind_nat_and_answers_through_forwarded_ports():
    with (
        releases.checked_out(release.LAST) as released,
        site(f"--checkout=2={released}", f"--checkout=3={released}", count=3) as parts,
    ):
        server, home, router = parts
        token = server.edgek("token", "create")
        assert "behind NAT" in refusal(home, token)
        forward_ports(router)
        home.edgek("join", "-", input=token)


@pytest.mark.skipif(not release.is_available(), reason="needs the history of the repository")
def test_a_released_issuer_admits_this_version():
    with (
        releases.checked_out(release.LAST) as released,
        site(f"--checkout=1={released}", node_ip=PUBLIC) as (server, home, router),
    ):
        forward_ports(router)
        home.edgek("join", "-", input=server.edgek("token", "create"))
        check_pods_talk(home, server)


@pytest.mark.skipif(not release.is_available(), reason="needs the history of the repository")
def test_an_upgraded_public_pair_keeps_its_tunnel_and_says_so():
    """The router has no way out, so its public addresses are only this test's."""
    with (
        releases.checked_out(release.LAST) as released,
        hosts(2, NAME, "--apart", f"--checkout=1={released}", f"--checkout=2={released}") as pair,
        Router() as internet,
        internet.closed_port("udp", 51871),
    ):
        for node, address in zip(pair, ("198.51.1.10", "198.51.2.10"), strict=True):
            internet.take(node, address)
            cluster("restart", node.name, name=NAME)
        pair[1].edgek("join", "-", input=pair[0].edgek("token", "create"))
        check_pods_talk(*pair)

        def said(node: Node) -> str:
            return json.dumps(node.json("status")["causes"])

        for node in (*pair, pair[0]):
            cluster("restart", node.name, f"--checkout={ROOT}", name=NAME)
            until(lambda node=node: "talk unencrypted" in said(node), "it is told", WAIT_S)
            assert all(words in said(node) for words in ("Unsettled", "UDP 51871", "off"))
            check_pods_talk(*pair)


def test_a_first_join_chooses_the_vpn():
    with site() as (server, home, _):
        add_vpn(server, home)
        home.edgek("join", "-", input=server.edgek("token", "create"))
        check_pods_talk(server, home)
        addresses = [row["address"] for row in server.json("members")["members"]]
        assert addresses == ["100.64.0.1", "100.64.0.2"]
