"""Published ports with real packets: at loopback addresses, and beside the host's own programs."""

from __future__ import annotations

import shutil
import socket
from contextlib import asynccontextmanager

import attrs
import pytest
import trio

from edgek.api.container import Container, ContainerPort
from edgek.api.kinds.hostports import AS_DOCKER
from edgek.api.pod import Pod, PodSpec
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network import ipv6_relay, task
from edgek.network.ports import port_arbiter, port_keeper
from edgek.network.ports.host_ports import HostPorts
from tests.integration.network.dataplane import (
    REFUSED,
    A,
    B,
    eventually,
    ip,
    pod_object,
    policy,
    six,
    staged,
    udp_talk,
)
from tests.support.network.netns import Echo, family_of
from tests.support.paths import FIXTURES

pytestmark = pytest.mark.netns
GATEWAY = "10.42.0.1"


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(port_arbiter, "FREE_S", 0.1)
    monkeypatch.setattr(task, "PORTS_AGAIN_S", 0.05)


@asynccontextmanager
async def agent(s, ports: HostPorts, **settings):
    async with trio.open_nursery() as nursery:
        config = attrs.evolve(s.config, **settings)
        s.plane = await nursery.start(task.run_dataplane, config, s.world, *[None] * 3, ports)
        yield
        nursery.cancel_scope.cancel()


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


@pytest.mark.parametrize(("kind", "address"), [("tcp", "0.0.0.0"), ("udp", "127.0.0.1")])
async def test_a_port_stays_with_the_program_that_listens_there_until_it_goes(kind, address):
    async with staged() as s:
        program, pod = Echo(s.host, address, 22, "sshd"), publishing("a", A, 22, kind)
        with program:
            assert "in use by" in s.plane.foresee(pod)
            s.world.put(pod)
            await s.settled()
            assert s.plane.refused[pod.key].startswith(f"port 22/{kind.upper()} of n1 is in use by")
            assert (await s.ask(s.host, kind, "127.0.0.1", 22))[0] == "sshd"
            assert (await s.ask(s.outside, kind, "192.0.2.1", 22))[0] != "a"
        await eventually(lambda: not s.plane.refused)
        assert (await s.ask(s.outside, kind, "192.0.2.1", 22))[0] == "a"


async def test_what_a_published_port_would_not_hide_is_no_obstacle():
    async with staged() as s:
        s.echo(s.host, "127.0.0.53", 53, "resolved")
        s.echo(s.host, "0.0.0.0", 80, "nginx")
        s.world.put(publishing("a", A, 53, "udp"), publishing("b", B, 80, compose=False))
        await s.settled()
        assert s.plane.refused == {}
        assert (await s.ask(s.host, "udp", "127.0.0.53", 53))[0] == "resolved"
        assert (await s.ask(s.outside, "tcp", "192.0.2.1", 80))[0] == "b", "as in Kubernetes"


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_a_later_program_cannot_bind_the_port_until_the_pod_is_gone(kind, monkeypatch):
    monkeypatch.setattr(port_arbiter, "BOOT_S", 0.0)
    async with staged() as s:
        s.world.put(pod := publishing("a", A, 8080, kind))
        await s.settled()
        assert (s.plane.health.shadowed, s.plane.foresee(pod)) == ((), "")

        def listen():
            with s.host.socket(socket.SOCK_STREAM if kind == "tcp" else socket.SOCK_DGRAM) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                sock.bind(("127.0.0.1", 8080))
                if kind == "tcp":
                    sock.listen()

        with pytest.raises(OSError, match="in use"):
            listen()
        s.world.remove(pod)
        await s.settled()
        listen()


async def test_the_routes_leave_port_80_to_the_hosts_web_server_and_can_stand_behind_it():
    async with staged(run=False) as s:
        s.echo(s.host, "0.0.0.0", 80, "nginx")
        async with agent(s, ports := HostPorts()):
            s.echo(s.host, GATEWAY, s.config.http_port, "proxy")
            ports.forward_to(GATEWAY)
            await s.settled()
            assert "port 80/TCP of n1 is in use" in ports.refusal
        async with agent(s, ports := HostPorts(GATEWAY)):
            assert "ingress_http_port" in ports.refusal
            assert (await s.ask(s.outside, "tcp", "192.0.2.1", 80))[0] == "nginx"
        async with agent(s, ports := HostPorts(GATEWAY), ingress_http_port=8081):
            assert ports.refusal == ""
            assert await s.ask(s.host, "tcp", "127.0.0.1", 8081) == ("proxy", "127.0.0.1")
            assert (await s.ask(s.outside, "tcp", "192.0.2.1", 8081))[0] == "proxy"


async def test_an_upgrade_leaves_port_80_to_the_routes_that_have_it():
    async with staged(run=False) as s:
        s.echo(s.host, "0.0.0.0", 80, "nginx")
        for _ in range(2):
            async with agent(s, ports := HostPorts(GATEWAY)):
                assert ports.refusal == ""


async def test_the_record_of_format_1_is_read():
    async with staged(run=False) as s:
        fixture = FIXTURES / "ports/v1.json"
        shutil.copy(fixture, s.config.state_dir / port_keeper.FILE)
        s.echo(s.host, "0.0.0.0", 8080, "later")
        s.world.put(waiting := publishing("a", A, 22), publishing("b", B, 8080))
        async with agent(s, HostPorts()):
            assert list(s.plane.refused) == [waiting.key]
            assert "in use by ssh.service" in s.plane.refused[waiting.key]


@pytest.mark.parametrize("kind", ["tcp", "udp"])
@pytest.mark.parametrize("local", ["127.0.0.1", "::1"])
async def test_more_than_a_packet_passes_both_ways_although_loopback_has_a_larger_mtu(kind, local):
    if local == "::1" and ipv6_missing():
        pytest.skip("this machine has no IPv6")
    how = socket.SOCK_STREAM if kind == "tcp" else socket.SOCK_DGRAM, family_of(local)
    data = bytes(range(256)) * 100
    async with staged() as s:
        s.world.put(publishing("a", A, 53, kind))
        await s.settled()
        with s.pods["a"].socket(*how) as server, s.host.socket(*how) as client:
            server.settimeout(3)
            client.settimeout(3)
            s.echoes.pop(1).close()  # pod a's
            server.bind(("", 8080))
            if kind == "tcp":
                server.listen()
            client.connect((local, 53))
            client.sendall(data)
            with server.accept()[0] if kind == "tcp" else server as end:
                if kind == "udp":
                    end.connect(end.recvfrom(1, socket.MSG_PEEK)[1])
                for receiver in (end, client):
                    with receiver.makefile("rb", buffering=len(data)) as stream:
                        assert stream.read(len(data)) == data
                    end.sendall(data)


needs_ipv6 = pytest.mark.skipif(bool(ipv6_missing()), reason="this machine has no IPv6")
HOST_IPV6 = "2001:db8::1"


async def relayed(s, pod: Pod, ports=(8080,)) -> None:
    s.world.put(pod)
    await s.settled()
    s.plane.note_ipv4_only(pod.key, frozenset(ports))
    await s.settled()


@needs_ipv6
async def test_ipv6_clients_reach_a_program_that_listens_only_on_ipv4_if_policies_admit_them():
    async with staged() as s:
        pod = publishing("a", A, 80)
        await relayed(s, pod)
        assert await s.ask(s.outside, "tcp", HOST_IPV6, 80) == ("a", "192.0.2.1")
        assert await s.ask(s.host, "tcp", "::1", 80) == ("a", "192.0.2.1")
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 80) == ("a", "192.0.2.2")
        s.host.sh("nft list ruleset")
        for cidr, answer in (("0.0.0.0/0", REFUSED), ("::/0", ("a", "192.0.2.1"))):
            s.world.put(policy(ingress=[{"from": [ip(cidr)], "ports": [{"port": 8080}]}]))
            await s.settled()
            assert await s.ask(s.outside, "tcp", HOST_IPV6, 80) == answer

        s.echo(s.pods["a"], six(A), 8080, "a")
        await relayed(s, pod, ports=())
        assert await s.ask(s.outside, "tcp", HOST_IPV6, 80) == ("a", "2001:db8::2")
        assert s.host.sh("ss -Hltn6") == "", "the relay's listener is closed"


@needs_ipv6
@pytest.mark.long
async def test_the_relay_passes_a_half_close_and_limits_its_connections(monkeypatch):
    monkeypatch.setattr(ipv6_relay, "CONNECTIONS_MAX", 1)
    data = bytes(range(256)) * 4096

    async def send(sock) -> None:
        stream = trio.SocketStream(sock)
        await stream.send_all(data)
        await stream.send_eof()

    async def exchange(sender, receiver) -> bytes:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, sender)
            return b"".join([chunk async for chunk in trio.SocketStream(receiver)])

    def opened(where, family):
        return trio.socket.from_stdlib_socket(where.socket(socket.SOCK_STREAM, family))

    async with staged() as s:
        s.echoes.pop(1).close()  # pod a's
        await relayed(s, publishing("a", A, 80))
        with opened(s.pods["a"], socket.AF_INET) as server, trio.fail_after(20):
            await server.bind(("0.0.0.0", 8080))
            server.listen()
            for _ in range(2):  # The first connection's place is free again.
                with opened(s.outside, socket.AF_INET6) as client:
                    await client.connect((HOST_IPV6, 80))
                    with (await server.accept())[0] as end:
                        with opened(s.outside, socket.AF_INET6) as surplus:
                            await surplus.connect((HOST_IPV6, 80))
                            assert await surplus.recv(1) == b""
                        assert await exchange(client, end) == data
                        assert await exchange(end, client) == data
                await trio.testing.wait_all_tasks_blocked(0.05)
