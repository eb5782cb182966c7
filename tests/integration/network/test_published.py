"""Published ports with real packets: at loopback addresses, and beside the host's own programs."""

from __future__ import annotations

import socket

import attrs
import pytest
import trio

from edgek.api.container import Container, ContainerPort
from edgek.api.pod import Pod, PodSpec
from edgek.api.podspec.hostports import AS_DOCKER
from edgek.node.ipv6 import ipv6_missing
from tests.integration.network.test_ipv6_packets import six
from tests.integration.network.test_packets import A, B, pod_object, staged, udp_talk
from tests.integration.network.test_policed import REFUSED

pytestmark = pytest.mark.netns
GATEWAY = "10.42.0.1"


def publishing(name: str, address: str, port: int, kind="tcp", at=None, *, compose=True) -> Pod:
    entry = ContainerPort(container_port=8080, protocol=kind.upper(), host_port=port, host_ip=at)
    pod = pod_object(name, address)
    return attrs.evolve(
        pod,
        metadata=attrs.evolve(pod.metadata, annotations={AS_DOCKER: "true"} if compose else {}),
        spec=PodSpec(node_name="n1", containers=(Container(name="c", ports=(entry,)),)),
    )


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_published_port_answers_at_localhost(kind):
    async with staged() as s:
        s.world.put(publishing("a", A, 53, kind), publishing("b", B, 54, kind, compose=False))
        await s.settled()
        for address in ("127.0.0.1", "127.0.1.1"):
            assert await s.ask(s.host, kind, address, 53) == ("a", GATEWAY)
        assert await s.ask(s.outside, kind, "192.0.2.1", 53) == ("a", "192.0.2.2")
        assert await s.ask(s.host, kind, "127.0.0.53", 53) == REFUSED
        assert await s.ask(s.host, kind, "127.0.0.1", 54) == REFUSED, "a plain hostPort"
        if not ipv6_missing():
            assert await s.ask(s.host, kind, "::1", 53) == REFUSED, "so that it tries IPv4"
            s.echo(s.pods["a"], six(A), 8080, "a")
            assert await s.ask(s.host, kind, "::1", 53) == ("a", six(GATEWAY))
        s.host.sh("nft list ruleset")
        assert "= 1" not in s.host.sh("sysctl -a -r route_localnet")


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_port_on_loopback_answers_only_there(kind):
    async with staged() as s:
        s.world.put(publishing("a", A, 80, kind, "127.0.0.1", compose=False))
        await s.settled()
        assert await s.ask(s.host, kind, "127.0.0.1", 80) == ("a", GATEWAY)
        for client in (s.host, s.outside, s.pods["client"]):
            assert await s.ask(client, kind, "192.0.2.1", 80) == REFUSED
        # A neighbour that has no loopback address, and routes that one to the host.
        s.outside.sh("ip addr flush dev lo")
        s.outside.sh("sysctl -qw net.ipv4.conf.up0.route_localnet=1")
        s.outside.sh("ip route add 127.0.0.1 via 192.0.2.1")
        assert await s.ask(s.outside, kind, "127.0.0.1", 80, 0.3) == ("timeout", "")


async def test_a_flow_to_localhost_follows_the_port_to_the_next_pod():
    async with staged() as s:
        with s.host.socket(socket.SOCK_DGRAM) as sock:
            sock.settimeout(3)
            sock.connect(("127.0.0.1", 53))
            for name, address in (("a", A), ("b", B)):
                s.world.put(pod_object("a", A), publishing(name, address, 53, "udp"))
                await s.settled()
                assert await trio.to_thread.run_sync(udp_talk, sock) == name


async def test_a_client_whose_own_port_is_a_published_one_still_gets_its_replies():
    async with staged() as s:
        s.echo(s.host, "127.0.0.53", 9000, "host")
        with s.host.socket(socket.SOCK_DGRAM) as sock:
            sock.settimeout(3)
            sock.bind(("127.0.0.1", 51820))
            sock.connect(("127.0.0.53", 9000))
            s.world.put(publishing("a", A, 51820, "udp"))
            await s.settled()
            assert await trio.to_thread.run_sync(udp_talk, sock) == "host"
