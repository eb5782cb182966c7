"""Real packets through the whole shell: objects in a cache, run_dataplane, pods in namespaces."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from functools import partial

import attrs
import pytest
import trio

from edgek.api.apps import Endpoint, EndpointConditions, EndpointSlice
from edgek.api.cluster import AddressBlocks, Member, MemberSpec
from edgek.api.container import Container, ContainerPort
from edgek.api.core import (
    ClientIPConfig,
    LoadBalancerIngress,
    LoadBalancerStatus,
    Node,
    NodeSpec,
    Service,
    ServiceStatus,
    SessionAffinityConfig,
)
from edgek.api.kinds.service import SOURCE_RANGES
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import PodSpec
from edgek.cluster.membership import Peer, State
from edgek.network.links.host import Interrupted, Links
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.kernel import KernelTable
from edgek.network.nftables.render import ports_of
from edgek.network.nftables.rules import program
from edgek.network.ports.host_ports import HostPorts
from edgek.network.task import run_dataplane
from tests.integration.network.dataplane import (
    BLOCK,
    BOTH,
    CONFIG,
    DRAINING,
    READY,
    A,
    B,
    Members,
    eventually,
    pod_object,
    service,
    slice_,
    staged,
    udp_talk,
)
from tests.support.network.netns import Pod as PodSpace
from tests.support.network.netns import ask
from tests.support.paths import ROOT

pytestmark = pytest.mark.netns

DOWN = EndpointConditions(ready=False, serving=False, terminating=False)


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_vip_is_answered_by_each_endpoint_with_the_real_client_address(kind):
    async with staged() as s:
        up = kind.upper()
        s.world.put(service("s", "10.43.0.7", protocol=up), slice_("s", BOTH, protocol=up))
        await s.settled()
        assert await s.tally(s.pods["client"], kind, "10.43.0.7", 80) == {
            ("a", "10.42.0.2"),
            ("b", "10.42.0.2"),
        }
        assert await s.tally(s.host, kind, "10.43.0.7", 80) == {
            ("a", "10.42.0.1"),
            ("b", "10.42.0.1"),
        }


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_pod_reaches_itself_through_its_service(kind):
    async with staged() as s:
        up = kind.upper()
        only_a = slice_("s", {A: READY}, protocol=up)
        s.world.put(service("s", "10.43.0.7", protocol=up, node_port=30080), only_a)
        await s.settled()
        assert await s.ask(s.pods["a"], kind, "10.43.0.7", 80) == ("a", "10.42.0.1")
        assert await s.ask(s.pods["a"], kind, "10.42.0.1", 30080) == ("a", "10.42.0.1")
        assert await s.ask(s.pods["b"], kind, "10.43.0.7", 80) == ("a", B)


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_node_port_is_open_on_every_address_but_loopback(kind):
    async with staged() as s:
        up = kind.upper()
        svc = service("s", "10.43.0.7", protocol=up, node_port=30080)
        s.world.put(svc, slice_("s", BOTH, protocol=up))
        await s.settled()
        assert await s.tally(s.outside, kind, "192.0.2.1", 30080) == {
            ("a", "192.0.2.2"),
            ("b", "192.0.2.2"),
        }
        s.host.sh("ip addr add 192.0.2.99/24 dev up0")
        assert (await s.ask(s.outside, kind, "192.0.2.99", 30080))[0] in "ab"
        assert (await s.ask(s.host, kind, "192.0.2.1", 30080))[0] in "ab"
        assert (await s.ask(s.host, kind, "10.42.0.1", 30080))[0] in "ab"
        assert await s.ask(s.pods["client"], kind, "192.0.2.1", 30080) in {
            ("a", "10.42.0.2"),
            ("b", "10.42.0.2"),
        }
        assert await s.ask(s.host, kind, "127.0.0.1", 30080) == ("refused", "")


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_what_nobody_serves_is_refused_at_once(kind):
    async with staged() as s:
        up = kind.upper()
        empty = service("empty", "10.43.0.7", protocol=up, node_port=30080)
        s.world.put(empty, slice_("empty", {A: DOWN}, protocol=up))
        await s.settled()
        s.echo(s.host, "0.0.0.0", 30080, "a process of the host on the node port")
        began = time.monotonic()
        for where, address, port in (
            (s.pods["client"], "10.43.0.7", 80),  # no endpoints, forwarded
            (s.host, "10.43.0.7", 80),  # no endpoints, local
            (s.pods["client"], "10.43.0.7", 81),  # unknown port
            (s.host, "10.43.0.7", 81),
            (s.pods["client"], "10.43.99.99", 80),  # unknown VIP
            (s.host, "10.43.99.99", 80),
            (s.outside, "192.0.2.1", 30080),  # node port without endpoints
            (s.host, "192.0.2.1", 30080),
        ):
            got, _ = await s.ask(where, kind, address, port)
            # a local UDP sender is told by its own send(): the packet never left the output hook
            told = ("refused", "Operation not permitted") if where is s.host else ("refused",)
            assert got in told, (address, port, got)
        assert time.monotonic() - began < 3.0


async def test_pods_are_masqueraded_to_the_world_and_only_there():
    async with staged() as s:
        s.echo(s.outside, "192.0.2.2", 9000, "world")
        s.echo(s.host, "192.0.2.1", 9001, "host")
        assert await s.ask(s.pods["client"], "tcp", "192.0.2.2", 9000) == ("world", "192.0.2.1")
        assert await s.ask(s.pods["client"], "udp", "192.0.2.2", 9000) == ("world", "192.0.2.1")
        assert await s.ask(s.pods["client"], "tcp", "192.0.2.1", 9001) == ("host", "10.42.0.2")
        assert await s.ask(s.pods["client"], "tcp", A, 8080) == ("a", "10.42.0.2")


async def test_a_stranger_to_an_endpoint_that_is_no_pod_is_answered():
    """A pod in another host's network, or a machine that a person has named."""
    async with staged() as s:
        s.echo(s.outside, "192.0.2.2", 8080, "machine")
        s.world.put(service("s", "10.43.0.7", node_port=30080), slice_("s", {"192.0.2.2": READY}))
        await s.settled()
        for _ in range(3):
            assert await s.ask(s.outside, "tcp", "192.0.2.1", 30080) == ("machine", "192.0.2.1")


async def test_a_stranger_to_a_pod_of_another_node_is_masqueraded():
    """The neighbour outside plays another node that owns 10.42.9.0/24."""
    async with staged() as s:
        s.host.sh("ip route add 10.42.9.0/24 via 192.0.2.2")
        s.outside.sh("ip addr add 10.42.9.5/32 dev lo")
        s.outside.sh("ip addr add 198.51.100.7/32 dev lo")
        s.host.sh("ip route add 198.51.100.0/24 via 192.0.2.2")
        s.echo(s.outside, "10.42.9.5", 8080, "far")
        s.world.put(service("s", "10.43.0.7", node_port=30080), slice_("s", {"10.42.9.5": READY}))
        s.outside.sh("ip route add 10.42.0.0/24 via 192.0.2.1")
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 30080) == ("far", "192.0.2.1")
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == ("far", "10.42.0.2")


async def test_dns_goes_to_the_nodes_own_server():
    async with staged() as s:
        await s.settled()
        s.echo(s.host, "10.42.0.1", 5533, "dns")
        for kind in ("tcp", "udp"):
            assert await s.ask(s.pods["client"], kind, "10.43.0.10", 53) == ("dns", "10.42.0.2")
            assert (await s.ask(s.host, kind, "10.43.0.10", 53))[0] == "dns"


async def test_draining_endpoints_keep_their_connections_and_get_no_new_ones():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", {A: READY}))
        await s.settled()
        held = s.pods["client"].socket(socket.SOCK_STREAM)
        held.settimeout(3)
        held.connect(("10.43.0.7", 80))
        assert held.recv(100).startswith(b"a ")
        s.world.put(slice_("s", {A: DRAINING, B: READY}))
        await s.settled()
        assert await s.tally(s.pods["client"], "tcp", "10.43.0.7", 80) == {("b", "10.42.0.2")}
        held.send(b"still there?")
        assert held.recv(100).startswith(b"a ")
        s.world.put(slice_("s", {A: DRAINING}))  # nobody is ready: better it than none
        await s.settled()
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == ("a", "10.42.0.2")
        s.world.put(slice_("s", {}))
        await s.settled()
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == ("refused", "")
        held.send(b"and now?")
        assert held.recv(100).startswith(b"a ")
        held.close()


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_client_with_affinity_meets_one_endpoint_until_it_is_gone(kind):
    async with staged() as s:
        up = kind.upper()
        plain = service("s", "10.43.0.7", protocol=up, node_port=30080)
        config = SessionAffinityConfig(client_ip=ClientIPConfig(timeout_seconds=1))
        s.world.put(attrs.evolve(plain, spec=attrs.evolve(plain.spec, session_affinity="ClientIP")))
        s.world.put(slice_("s", BOTH, protocol=up))
        await s.settled()
        ((first, client),) = await s.tally(s.pods["client"], kind, "10.43.0.7", 80, 20)
        assert client == "10.42.0.2"
        assert len(await s.tally(s.outside, kind, "192.0.2.1", 30080, 20)) == 1
        assert "affinity" in s.host.sh("nft list table inet edgek")
        other = {"a": {A: DRAINING, B: READY}, "b": {A: READY, B: DRAINING}}[first]
        s.world.put(slice_("s", other, protocol=up))
        await s.settled()
        ((second, _),) = await s.tally(s.pods["client"], kind, "10.43.0.7", 80, 20)
        assert second != first
        short = attrs.evolve(
            plain.spec, session_affinity="ClientIP", session_affinity_config=config
        )
        s.world.put(attrs.evolve(plain, spec=short), slice_("s", BOTH, protocol=up))
        await s.settled()
        with trio.fail_after(20):  # it asks rarely enough to be forgotten between two times
            while await s.ask(s.pods["client"], kind, "10.43.0.7", 80) == (second, client):  # noqa: ASYNC110
                await trio.sleep(1.2)
        s.world.put(plain)
        await s.settled()
        assert len(await s.tally(s.pods["client"], kind, "10.43.0.7", 80)) == 2


async def test_local_traffic_meets_the_endpoints_of_this_host_or_is_refused():
    """The neighbour outside plays another node, with an endpoint of its own."""
    async with staged() as s:
        s.host.sh("ip route add 10.42.9.0/24 via 192.0.2.2")
        s.outside.sh("ip addr add 10.42.9.5/32 dev lo")
        s.outside.sh("ip route add 10.42.0.0/24 via 192.0.2.1")
        s.echo(s.outside, "10.42.9.5", 8080, "far")
        here = Endpoint(addresses=(A,), conditions=READY, node_name="n1")
        there = Endpoint(addresses=("10.42.9.5",), conditions=READY, node_name="n2")
        svc = service("s", "10.43.0.7", node_port=30080)
        outward = attrs.evolve(svc.spec, external_traffic_policy="Local")
        both = attrs.evolve(slice_("s", {}), endpoints=(here, there))
        s.world.put(attrs.evolve(svc, spec=outward), both)
        await s.settled()
        assert await s.tally(s.outside, "tcp", "192.0.2.1", 30080) == {("a", "192.0.2.2")}
        assert len(await s.tally(s.pods["client"], "tcp", "10.43.0.7", 80)) == 2
        s.world.put(attrs.evolve(both, endpoints=(there,)))
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 30080) == ("refused", "")
        assert (await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80))[0] == "far"
        inward = attrs.evolve(svc.spec, internal_traffic_policy="Local")
        s.world.put(attrs.evolve(svc, spec=inward))
        await s.settled()
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == ("refused", "")


async def test_external_addresses_serve_whom_they_may():
    async with staged() as s:
        s.host.sh("ip addr add 192.0.2.50/24 dev up0")
        s.host.sh("ip addr add 192.0.2.200/24 dev up0")
        s.outside.sh("ip addr add 192.0.2.3/24 dev up0")
        s.outside.sh("ip route add 192.0.2.200/32 dev up0 src 192.0.2.3")
        svc = service("s", "10.43.0.7", node_port=30080)
        ingress = LoadBalancerStatus(ingress=(LoadBalancerIngress(ip="192.0.2.200"),))

        def only(*blocks: str) -> Service:
            spec = attrs.evolve(
                svc.spec, type="LoadBalancer", external_ips=("192.0.2.50",),
                load_balancer_source_ranges=blocks,
            )  # fmt: skip
            return attrs.evolve(svc, spec=spec, status=ServiceStatus(load_balancer=ingress))

        s.world.put(only("192.0.2.2/31"), slice_("s", {A: READY}))
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.200", 80) == ("a", "192.0.2.3")
        assert await s.ask(s.outside, "tcp", "192.0.2.50", 80) == ("a", "192.0.2.2")
        s.world.put(only("192.0.2.2/32", "198.51.100.0/24"))
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.200", 80) == ("refused", "")
        assert await s.ask(s.outside, "tcp", "192.0.2.50", 80) == ("a", "192.0.2.2")
        assert "guarded" in s.host.sh("nft list table inet edgek")
        for field, annotation, answer in (
            ((), " 10.0.0.0/8, 192.0.2.3/32", "a"),
            ((), "192.0.2.2/32", "refused"),
            ((), " ", "a"),
            ((), "192.0.2.3/32,lan", "refused"),
            (("192.0.2.3/32",), "lan", "a"),
            (("192.0.2.2/32",), "192.0.2.3/32", "refused"),
        ):
            meta = attrs.evolve(svc.metadata, annotations={SOURCE_RANGES: annotation})
            s.world.put(attrs.evolve(only(*field), metadata=meta))
            await s.settled()
            assert (await s.ask(s.outside, "tcp", "192.0.2.200", 80))[0] == answer, annotation


@pytest.mark.parametrize(("kind", "affinity"), [("tcp", "None"), ("udp", "ClientIP")])
async def test_source_ranges_guard_node_ports_and_external_ips(kind, affinity):
    """Both are at the host's own address, where a program of the host has the same ports."""
    async with staged() as s:
        plain = service("s", "10.43.0.7", protocol=kind.upper(), node_port=30080)
        s.world.put(slice_("s", {A: READY}, protocol=kind.upper()))
        for port in (80, 30080):
            s.echo(s.host, "192.0.2.1", port, "host")

        async def answers(type_, *blocks, annotations=None):
            spec = attrs.evolve(
                plain.spec, type=type_, external_ips=("192.0.2.1",), session_affinity=affinity,
                load_balancer_source_ranges=blocks,
            )  # fmt: skip
            meta = attrs.evolve(plain.metadata, annotations=annotations or {})
            s.world.put(attrs.evolve(plain, metadata=meta, spec=spec))
            await s.settled()
            assert (await s.ask(s.pods["client"], kind, "10.43.0.7", 80))[0] == "a"
            return {(await s.ask(s.outside, kind, "192.0.2.1", p, 0.5))[0] for p in (80, 30080)}

        assert await answers("LoadBalancer", "192.0.2.2/32") == {"a"}
        assert await answers("LoadBalancer", "192.0.2.3/32", "::/0") == {"timeout"}
        assert "guarded-node-port" in s.host.sh("nft list table inet edgek")
        assert await answers("NodePort", annotations={SOURCE_RANGES: "10.0.0.0/8"}) == {"timeout"}
        cloud = {"service.beta.kubernetes.io/azure-allowed-ip-ranges": "10.0.0.0/8"}
        assert await answers("LoadBalancer", annotations=cloud) == {"timeout"}
        assert await answers("LoadBalancer", "192.0.2.0/24", annotations=cloud) == {"a"}
        assert await answers("LoadBalancer") == {"a"}


@pytest.mark.parametrize("via", ["vip", "node port"])
async def test_a_udp_flow_moves_when_its_endpoint_goes_and_not_while_it_drains(via):
    async with staged() as s:
        svc = service("s", "10.43.0.7", protocol="UDP", node_port=30080)
        s.world.put(svc, slice_("s", {A: READY}, protocol="UDP"))
        await s.settled()
        where, to = (s.pods["client"], ("10.43.0.7", 80))
        if via == "node port":
            where, to = s.outside, ("192.0.2.1", 30080)
        sock = where.socket(socket.SOCK_DGRAM)
        sock.settimeout(3)
        sock.connect(to)
        assert udp_talk(sock) == "a"
        s.world.put(slice_("s", {A: DRAINING, B: READY}, protocol="UDP"))
        await s.settled()
        assert udp_talk(sock) == "a"
        s.world.put(slice_("s", {B: READY}, protocol="UDP"))
        await s.settled()
        assert udp_talk(sock) == "b"
        sock.close()


async def test_a_udp_flow_that_began_before_its_service_reaches_it():
    async with staged() as s:
        sock = s.outside.socket(socket.SOCK_DGRAM)
        sock.settimeout(3)
        sock.connect(("192.0.2.1", 30080))
        sock.send(b"into the void")
        with pytest.raises(ConnectionRefusedError):
            sock.recv(100)
        assert "30080" in s.host.sh("conntrack -L -p udp")
        svc = service("s", "10.43.0.7", protocol="UDP", node_port=30080)
        s.world.put(svc, slice_("s", {A: READY}, protocol="UDP"))
        await s.settled()
        assert udp_talk(sock) == "a"
        sock.close()


async def test_a_connection_that_a_dead_host_left_unanswered_goes_on_to_another_endpoint():
    """The client's kernel sends its SYN again after a second, then after two more."""
    n1 = Peer(name="n1", node_id="1", address="192.0.2.1")
    n2 = Peer(name="n2", node_id="2", address="192.0.2.2")
    members = Members(n1, n2)
    async with staged(members=members) as s:
        block = "10.42.1.0/24"
        s.world.put(
            Node(metadata=ObjectMeta(name="n2"), spec=NodeSpec(pod_cidr=block)),
            Member(metadata=ObjectMeta(name="n2"), spec=MemberSpec(
                node_id="2", public_key="", blocks=AddressBlocks(pods=(block,)))),
        )  # fmt: skip
        there = Endpoint(addresses=("10.42.1.9",), conditions=READY, node_name="n2")
        only = attrs.evolve(slice_("s", {}), endpoints=(there,))
        s.world.put(service("s", "10.43.0.7"), only)
        await s.settled()
        sock = s.pods["client"].socket(socket.SOCK_STREAM)
        sock.setblocking(False)
        with pytest.raises(BlockingIOError):
            sock.connect(("10.43.0.7", 80))  # 192.0.2.2 forwards nothing and says nothing
        assert "UNREPLIED" in s.host.sh("conntrack -L -p tcp")
        s.world.put(attrs.evolve(only, endpoints=(there, *slice_("s", {A: READY}).endpoints)))
        await s.settled()
        members.show(n1, attrs.evolve(n2, state=State.DEAD))
        await s.settled()
        with trio.fail_after(20):
            await trio.lowlevel.wait_writable(sock)
        error = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        sock.close()
        assert error == 0, os.strerror(error)


def ids_of(host, words: str) -> list[str]:
    """Conntrack's UDP lines that say this, without their countdown."""
    lines = host.sh("conntrack -L -p udp -o id").splitlines()
    return [line.split("id=")[1].split()[0] for line in lines if words in line]


async def test_udp_flows_a_dead_agent_did_not_come_to_forget_are_forgotten_at_the_next_start():
    async with staged(run=False) as s:
        udp = [
            service("s", "10.43.0.7", protocol="UDP"),
            slice_("s", {A: READY}, protocol="UDP"),
            service("gone", "10.43.0.8", protocol="UDP"),
            slice_("gone", {A: READY}, protocol="UDP"),
        ]
        node_port = service("np", "10.43.0.9", protocol="UDP", node_port=30080)
        s.world.put(*udp, node_port, slice_("np", {A: READY}, protocol="UDP"))
        s.echo(s.outside, "192.0.2.2", 30080, "a")  # the world has that port too
        async with trio.open_nursery() as nursery:
            await nursery.start(run_dataplane, CONFIG, s.world)
            socks = []
            outward = ("192.0.2.2", 30080)
            for to in (("10.43.0.7", 80), ("10.43.0.8", 80), (A, 8080), outward):
                sock = s.pods["client"].socket(socket.SOCK_DGRAM)
                sock.settimeout(3)
                sock.connect(to)
                assert udp_talk(sock) == "a"
                socks.append(sock)
            nursery.cancel_scope.cancel()
        before = ids_of(s.host, "dst=192.0.2.2")
        # the predecessor's last acts: both changes in the table, no flow forgotten
        s.world.put(slice_("s", {B: READY}, protocol="UDP"))
        s.world.remove(udp[2])
        table = KernelTable()
        plane = Dataplane(table, program(CONFIG.pod_cidr, CONFIG.service_cidr), time.monotonic)
        key = udp[0].key
        plane.desired.put(key, ports_of(udp[0], [s.world.get(EndpointSlice, "d", "s-1")]))
        plane.apply()
        table.close()
        assert udp_talk(socks[0]) == "a"  # stale, as feared
        async with trio.open_nursery() as nursery:
            await nursery.start(run_dataplane, CONFIG, s.world)
            assert udp_talk(socks[0]) == "b"
            with pytest.raises((ConnectionRefusedError, PermissionError)):
                udp_talk(socks[1])
            assert udp_talk(socks[2]) == "a"
            assert ids_of(s.host, "dst=192.0.2.2") == before
            nursery.cancel_scope.cancel()
        for sock in socks:
            sock.close()


async def test_a_udp_flow_moves_though_its_port_had_no_endpoint_when_the_agent_started():
    async with staged(run=False) as s:
        svc = service("s", "10.43.0.7", protocol="UDP")
        sock = s.pods["client"].socket(socket.SOCK_DGRAM)
        sock.settimeout(3)
        sock.connect(("10.43.0.7", 80))
        s.world.put(svc, slice_("s", {A: READY}, protocol="UDP"))
        async with trio.open_nursery() as nursery:
            await nursery.start(run_dataplane, CONFIG, s.world)
            assert udp_talk(sock) == "a"
            nursery.cancel_scope.cancel()
        s.world.put(slice_("s", {}, protocol="UDP"))
        async with trio.open_nursery() as nursery:
            s.plane = await nursery.start(run_dataplane, CONFIG, s.world)
            await s.settled()
            s.world.put(slice_("s", {B: READY}, protocol="UDP"))
            await s.settled()
            assert udp_talk(sock) == "b"
            nursery.cancel_scope.cancel()
        sock.close()


async def test_the_same_port_of_tcp_and_udp_are_two_services():
    async with staged() as s:
        s.world.put(service("t", "10.43.0.7"), slice_("t", {A: READY}))
        udp = service("u", "10.43.0.7", protocol="UDP")
        s.world.put(udp, slice_("u", {B: READY}, protocol="UDP"))
        await s.settled()
        assert (await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80))[0] == "a"
        assert (await s.ask(s.pods["client"], "udp", "10.43.0.7", 80))[0] == "b"


async def test_a_removed_service_is_refused_and_leaves_no_element():
    async with staged() as s:
        svc = service("s", "10.43.0.7", node_port=30080)
        s.world.put(svc, slice_("s", BOTH))
        await s.settled()
        s.world.remove(svc)
        await s.settled()
        assert await s.ask(s.host, "tcp", "10.43.0.7", 80) == ("refused", "")
        assert "10.43.0.7" not in s.host.sh("nft list table inet edgek")
        assert "30080" not in s.host.sh("nft list table inet edgek")
        s.world.put(svc)  # its slice is still there
        await s.settled()
        assert (await s.ask(s.host, "tcp", "10.43.0.7", 80))[0] in "ab"


async def test_of_two_services_with_one_address_the_first_by_name_has_it_and_the_other_inherits():
    async with staged() as s:
        first = service("one", "10.43.0.7")
        s.world.put(service("two", "10.43.0.7"), slice_("two", {B: READY}))
        await s.settled()
        s.world.put(first, slice_("one", {A: READY}))
        await s.settled()
        assert (await s.ask(s.host, "tcp", "10.43.0.7", 80))[0] == "a"
        assert s.plane.health.contested == ("Service d/two waits for a port of Service d/one",)
        s.world.remove(first)
        await s.settled()
        assert (await s.ask(s.host, "tcp", "10.43.0.7", 80))[0] == "b"
        assert s.plane.health.contested == ()


async def test_a_change_is_one_services_work_however_many_there_are():
    async with staged() as s:
        for n in range(50):
            s.world.put(service(f"s{n}", f"10.43.1.{n}"), slice_(f"s{n}", BOTH))
        await s.settled()
        seen: list[ObjectKey] = []
        real = s.plane.desired.put
        s.plane.desired.put = lambda owner, ports: (seen.append(owner), real(owner, ports))
        before = s.plane.health.transactions
        for n in range(5):
            s.world.put(slice_(f"s{n}", {A: READY}))
            await s.settled()
        assert seen == [service(f"s{n}", "").key for n in range(5)]
        assert s.plane.health.transactions == before + 5


async def test_a_start_sweeps_what_dead_pods_left_and_shows_what_it_does_not_know():
    async with staged(run=False) as s:
        for uid, address in (("dead", "10.42.0.20"), ("stranger", "10.42.0.21")):
            s.pods[uid] = PodSpace(s.host)
            await s.network.attach(uid, s.pods[uid].pid, address)
        async with trio.open_nursery() as nursery:
            plane = await nursery.start(run_dataplane, CONFIG, s.world)
            assert set(s.network.attached()) == {"client", "a", "b", "stranger"}
            assert [line.split()[1] for line in plane.health.unknown_links] == ["stranger"]
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    "harm",
    [
        "nft flush ruleset",
        "nft delete table inet edgek",
        "nft flush map inet edgek services",
        "ip link del edgek0",
        "ip route flush proto 107",
        "ip route flush table main scope link",
    ],
)
async def test_what_others_break_heals_by_itself(harm):
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", BOTH))
        await s.settled()
        s.host.sh(harm)
        for client in (s.host, s.pods["client"]):
            await eventually(partial(reaches_both, client))


def reaches_both(client) -> bool:
    """Routes are restored one at a time, so one answer does not show that all of them are back."""
    answers = set()
    for _ in range(20):
        answers.add(ask(client, "tcp", "10.43.0.7", 80, 0.5)[0])
        if not answers < {"a", "b"}:
            break
    return answers == {"a", "b"}


def plug_lan(s, net: str, router: int, bits: int = 24) -> None:
    """A second cable to `outside`, which is the router at that number. The host has .50."""
    s.host.sh(f"ip link add lan0 type veth peer name lan0 netns {s.outside.name}")
    for where, number in ((s.outside, router), (s.host, 50)):
        where.sh(f"ip addr add {net}.{number}/{bits} dev lan0")
        where.sh("ip link set lan0 up")
        s.echo(where, f"{net}.{number}", 80, "router" if where is s.outside else "host")


@pytest.mark.parametrize(
    ("net", "router", "bits", "setting"),
    [
        ("10.42.0", 1, 24, "pod_cidr"),  # the address of the pods' gateway
        ("10.42.0", 3, 16, "pod_cidr"),  # of a pod
        ("10.42.7", 1, 24, "pod_cidr"),
        ("10.43.0", 7, 24, "service_cidr"),  # of a Service
        ("10.43.0", 7, 16, "service_cidr"),
    ],
)
async def test_a_lan_that_appears_in_a_range_wins_until_it_goes(net, router, bits, setting):
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", BOTH))
        await s.settled()
        plug_lan(s, net, router, bits)
        await eventually(lambda: s.board.lines["network"][1] == "LanOverlap")
        await s.settled()
        message, there = s.board.lines["network"][2], f"{net}.{router}"
        assert f"{net}.0/{bits} on lan0 overlaps {setting}" in message
        assert await s.ask(s.host, "tcp", there, 80) == ("router", f"{net}.50")
        assert await s.ask(s.outside, "tcp", f"{net}.50", 80) == ("host", there)
        assert ("Its pods have no network" in message) == (net == "10.42.0")
        if net == "10.42.0":
            await s.pod("late", "10.42.0.9")
            await eventually(lambda: "lan0" in s.host.sh("ip route get 10.42.0.9"))
        else:
            assert (await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80))[0] in ("a", "b")
            assert await s.ask(s.pods["client"], "udp", there, 80) == ("router", f"{net}.50")
        s.host.sh("ip link set lan0 down")
        await eventually(lambda: s.board.lines["network"] == (True, "", ""))
        for client in (s.host, s.pods["client"]):
            await eventually(partial(reaches_both, client))


async def test_a_lan_route_that_an_older_agent_replaced_is_put_back():
    async with staged(run=False) as s, trio.open_nursery() as nursery:
        plug_lan(s, "10.42.0", 1)
        s.host.sh(f"ip route replace unreachable {BLOCK} proto 107")
        strict = attrs.evolve(CONFIG, network_encryption="require")
        s.plane = await nursery.start(run_dataplane, strict, s.world, s.board)
        assert await s.ask(s.host, "tcp", "10.42.0.1", 80) == ("router", "10.42.0.50")
        assert await s.ask(s.outside, "tcp", "10.42.0.50", 80) == ("host", "10.42.0.1")
        nursery.cancel_scope.cancel()


async def test_a_lan_around_the_ranges_is_named_and_stops_no_pod():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", BOTH))
        plug_lan(s, "10.0.0", 1, 8)
        await eventually(lambda: s.board.lines["network"][:2] == (True, "RangeHidesLan"))
        assert await s.ask(s.host, "tcp", "10.0.0.1", 80) == ("router", "10.0.0.50")
        await eventually(partial(reaches_both, s.host))


async def test_a_foreign_firewall_is_named_on_the_board_and_forgiven_when_gone():
    async with staged() as s:
        await s.settled()
        assert s.board.lines["network"] == (True, "", "")
        s.host.sh("iptables-nft -P FORWARD DROP")
        await eventually(lambda: not s.board.lines["network"][0])
        assert s.board.lines["network"][1] == "ForeignFirewall"
        assert "ip filter FORWARD" in s.board.lines["network"][2]
        s.host.sh("iptables-nft -P FORWARD ACCEPT")
        await eventually(lambda: s.board.lines["network"][0])


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_port_of_the_host_leads_to_its_pod(kind):
    async with staged() as s:
        s.host.sh("ip addr add 192.0.2.99/24 dev up0")
        said = {"container_port": 8080, "protocol": kind.upper()}
        ports = (
            ContainerPort(**said, host_port=80),
            ContainerPort(**said, host_port=81, host_ip="192.0.2.99"),
        )
        taken = attrs.evolve(
            pod_object("a", A),
            spec=PodSpec(node_name="n1", containers=(Container(name="c", ports=ports),)),
        )
        s.world.put(taken)
        await s.settled()
        assert await s.ask(s.outside, kind, "192.0.2.1", 80) == ("a", "192.0.2.2")
        assert await s.ask(s.outside, kind, "192.0.2.99", 81) == ("a", "192.0.2.2")
        assert (await s.ask(s.pods["client"], kind, "192.0.2.1", 80))[0] == "a"
        assert await s.ask(s.outside, kind, "192.0.2.1", 81) == ("refused", "")
        s.world.remove(taken)
        await s.settled()
        assert await s.ask(s.outside, kind, "192.0.2.1", 80) == ("refused", "")


async def test_port_80_reaches_the_ingress_proxy_only_while_it_is_forwarded():
    async with staged(run=False) as s, trio.open_nursery() as nursery:
        ports = HostPorts("10.42.0.1")
        s.plane = await nursery.start(run_dataplane, s.config, s.world, None, None, None, ports)
        s.echo(s.host, "10.42.0.1", CONFIG.http_port, "proxy")
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 80) == ("proxy", "192.0.2.2")
        for gateway, answer in (("", "refused"), ("10.42.0.1", "proxy")):
            ports.forward_to(gateway)
            await s.settled()
            assert (await s.ask(s.outside, "tcp", "192.0.2.1", 80))[0] == answer
        nursery.cancel_scope.cancel()


async def test_a_node_port_that_a_program_listens_on_is_named():
    async with staged() as s:
        with socket.socket() as program, socket.socket() as private:
            program.bind(("0.0.0.0", 30080))
            private.bind(("127.0.0.1", 30081))
            for one in (program, private):
                one.listen()
            s.world.put(service("s", "10.43.0.7", node_port=30080))
            s.world.put(service("t", "10.43.0.8", node_port=30081))
            await eventually(lambda: s.board.lines["network"][1] == "PortsOverlap")
            (said,) = s.plane.health.shadowed
            assert said.startswith("Service d/s takes port 30080/TCP from a program")
            assert s.board.lines["network"][0]  # both work, each in its place
        s.world.put(service("s", "10.43.0.7", node_port=30082))
        await eventually(lambda: s.plane.health.shadowed == ())


async def test_a_refusing_kernel_is_reported_and_tried_again(monkeypatch):
    from edgek.errors import NetworkUnavailable

    real = KernelTable.install
    tries: list[int] = []

    def refuse(self, *args):
        tries.append(1)
        if len(tries) < 3:
            raise NetworkUnavailable("create table: EOPNOTSUPP")
        real(self, *args)

    monkeypatch.setattr(KernelTable, "install", refuse)
    monkeypatch.setattr("edgek.network.task.RETRY_S_MIN", 0.05)
    async with staged() as s:
        await eventually(lambda: s.board.lines["network"][0])
        assert s.board.history[:3] == ["KernelRefuses", "KernelRefuses", ""]
        assert len(tries) == 3
        assert s.plane.health.error == ""


@pytest.mark.parametrize(("patience_s", "said"), [(60, ""), (0, "KernelRefuses")])
async def test_interrupted_listings_are_reported_only_if_they_last(monkeypatch, patience_s, said):
    tries: list[int] = []

    def interrupt(self, **kw):
        tries.append(1)
        if len(tries) < 3:
            raise Interrupted("they keep changing")

    monkeypatch.setattr(Links, "heal_pods", interrupt)
    monkeypatch.setattr("edgek.network.task.RETRY_S_MIN", 0.05)
    monkeypatch.setattr("edgek.network.task.INTERRUPTED_S", patience_s)
    async with staged() as s:
        await eventually(lambda: len(s.board.history) >= 3)
        assert s.board.history[:3] == [said, said, ""]


AGENT = """
import sys, trio
sys.path.insert(0, {root!r})
from tests.integration.network.dataplane import *
world = PlainCache()
world.put(Node(metadata=ObjectMeta(name="n1"), spec=NodeSpec(pod_cidr=BLOCK)))
def fill(generation):
    for n in range(60):
        ends = {{A: READY}} if (n + generation) % 2 else BOTH
        world.put(service(f"s{{n}}", f"10.43.1.{{n}}"), slice_(f"s{{n}}", ends))
async def main():
    fill(0)
    async with trio.open_nursery() as nursery:
        await nursery.start(run_dataplane, CONFIG, world)
        print("ready", flush=True)
        generation = 0
        while True:
            generation += 1
            for n in range(60):
                ends = {{A: READY}} if (n + generation) % 2 else BOTH
                world.put(slice_(f"s{{n}}", ends))
                await trio.sleep(0.0005)
trio.run(main)
"""


@pytest.mark.long
async def test_after_kill_9_at_random_points_the_next_agent_adopts_and_nothing_is_left_behind():
    """The stable Service answers throughout; the churning ones end exactly as they should."""
    import random

    rng = random.Random(7)
    async with staged(run=False) as s:
        root = str(ROOT)
        code = AGENT.format(root=root)
        for _ in range(12):
            with subprocess.Popen(  # noqa: ASYNC220
                [sys.executable, "-c", code], stdout=subprocess.PIPE, cwd=root
            ) as agent:
                await trio.to_thread.run_sync(agent.stdout.readline)
                await trio.sleep(rng.random() * 0.05)
                os.kill(agent.pid, signal.SIGKILL)
            # dead: whatever stands must still work for every Service it holds
            assert (await s.ask(s.pods["client"], "tcp", "10.43.1.1", 80))[0] in "ab"
        s.world.put(service("s", "10.43.1.1"), slice_("s", BOTH))
        async with trio.open_nursery() as nursery:
            s.plane = await nursery.start(run_dataplane, CONFIG, s.world)
            await s.settled()
            shown = s.host.sh("nft list map inet edgek services")
            assert shown.count(" . tcp . ") == 2  # the Service and DNS
            assert s.plane.health.elements == 3 + 4 + 2 + 3  # services, endpoints, counts, hairpins
            assert (await s.ask(s.host, "tcp", "10.43.1.1", 80))[0] in "ab"
            nursery.cancel_scope.cancel()


async def test_connections_live_through_the_agents_death_and_another_ones_start():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", BOTH))
        await s.settled()
        held = s.pods["client"].socket(socket.SOCK_STREAM)
        held.settimeout(3)
        held.connect(("10.43.0.7", 80))
        name = held.recv(100)
        async with trio.open_nursery() as nursery:
            second = await nursery.start(run_dataplane, CONFIG, s.world)
            assert second.health.transactions == 0
            held.send(b"?")
            assert held.recv(100) == name
            nursery.cancel_scope.cancel()
        held.close()


UNPRIVILEGED = """
import os, sys, trio
sys.path.insert(0, {root!r})
from tests.integration.network.dataplane import *
assert os.getuid() != 0
world = PlainCache()
world.put(Node(metadata=ObjectMeta(name="n1"), spec=NodeSpec(pod_cidr=BLOCK)))
world.put(service("s", "10.43.0.7"), slice_("s", BOTH))
world.put(service("u", "10.43.0.8", protocol="UDP"), slice_("u", BOTH, protocol="UDP"))
async def main():
    async with trio.open_nursery() as nursery:
        plane = await nursery.start(run_dataplane, CONFIG, world)
        print(plane.health.error or "ok", plane.known)
        nursery.cancel_scope.cancel()
trio.run(main)
"""


async def test_cap_net_admin_alone_is_enough():
    import pwd

    from tests.support.network.netns import python_in

    async with staged(run=False) as s:
        user = pwd.getpwnam("nobody")
        prefix = (
            f"setpriv --reuid {user.pw_uid} --regid {user.pw_gid} --clear-groups "
            "--inh-caps +net_admin --ambient-caps +net_admin"
        )
        code = UNPRIVILEGED.format(root=str(ROOT))
        done = await trio.to_thread.run_sync(python_in, s.host, prefix, code)
        assert done.returncode == 0, done.stderr[-2000:]
        assert done.stdout == "ok True\n"
        assert (await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80))[0] in "ab"


async def test_nobody_speaks_for_a_pod_of_this_host_whatever_rp_filter_says():
    """The neighbour outside is a peer with 10.42.9.0/24, and a liar."""
    async with staged() as s:
        s.host.sh("sysctl -qw net.ipv4.conf.up0.rp_filter=0 net.ipv4.conf.all.rp_filter=2")
        s.host.sh("ip route add 10.42.9.0/24 via 192.0.2.2")
        s.outside.sh("ip route add 10.42.0.0/24 via 192.0.2.1")
        for address in ("10.42.9.5", "10.42.0.2", "10.42.0.77"):
            s.outside.sh(f"ip addr add {address}/32 dev lo")
        s.pods["b"].sh("ip addr add 10.42.0.2/32 dev lo")
        await s.settled()
        with s.pods["a"].socket(socket.SOCK_DGRAM) as heard:
            heard.settimeout(5)
            heard.bind((A, 9000))

            def say(space, source: str, to: str = A) -> None:
                with space.socket(socket.SOCK_DGRAM) as out:
                    out.bind((source, 0))
                    out.sendto(f"{source} of {space.path}".encode(), (to, 9000))

            for liar, source in (
                (s.outside, "10.42.0.2"),
                (s.outside, "10.42.0.77"),  # nobody has it
                (s.pods["b"], "10.42.0.2"),
            ):
                say(liar, source)
            honest = (s.outside, "10.42.9.5"), (s.outside, "192.0.2.2"), (s.pods["client"], "")
            for space, source in honest:
                say(space, source)
                assert heard.recv(100).decode() == f"{source} of {space.path}"
        s.host.sh("nft list table inet edgek")
