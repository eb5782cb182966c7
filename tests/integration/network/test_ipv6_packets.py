"""IPv6 beside IPv4, with real packets: what `test_network_packets` shows of one family, of both."""

from __future__ import annotations

import socket
import struct
import time
from contextlib import suppress
from itertools import product

import attrs
import dns.message
import pytest
import trio

from edgek.api.codec import unstructure
from edgek.api.container import Container, ContainerPort
from edgek.api.core import LoadBalancerIngress, LoadBalancerStatus, Node, ServiceStatus
from edgek.api.machinery.dualstack import FAMILIES
from edgek.api.pod import PodSpec
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Event, EventType
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network.dns import task as dns_task
from edgek.network.ipv6_support import detect_ipv6
from edgek.network.links.host import NODE_DEVICE, Links
from edgek.network.task import run_dataplane
from edgek.network.teardown import teardown
from edgek.util.systemd import FdStore
from tests.integration.network.dataplane import (
    BOTH,
    CONFIG,
    READY,
    REFUSED,
    A,
    B,
    eventually,
    ip,
    pod_object,
    policy,
    service,
    six,
    slice_,
    staged,
    udp_talk,
)
from tests.support.network.nethosts import VIP, fits, introduce, lan, routed, web
from tests.support.network.netns import Echo, Namespace, ask, family_of, skip_unless_possible

pytestmark = pytest.mark.netns
OUTSIDE = "2001:db8::2"


@pytest.fixture(autouse=True)
def _possible():
    skip_unless_possible()
    if missing := ipv6_missing():
        pytest.skip(f"this machine has no IPv6: {missing}")


CLIENT, GATEWAY, SERVICE = six("10.42.0.2"), six("10.42.0.1"), six("10.43.0.7")


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_pods_and_services_are_reached_by_ipv6_as_by_ipv4(kind):
    async with staged() as s:
        up = kind.upper()
        plain = service("s", "10.43.0.7", protocol=up, node_port=30080)
        spec = attrs.evolve(plain.spec, ip_families=FAMILIES)
        s.world.put(attrs.evolve(plain, spec=spec))
        s.world.put(slice_("s", BOTH, protocol=up))
        for name, address in (("a", A), ("b", B)):
            s.echo(s.pods[name], six(address), 8080, name)
        s.echo(s.outside, OUTSIDE, 9000, "world")
        await s.settled()
        client = s.pods["client"]
        assert await s.ask(client, kind, six(A), 8080) == ("a", CLIENT)
        assert await s.ask(s.host, kind, six(A), 8080) == ("a", GATEWAY)
        assert await s.tally(client, kind, SERVICE, 80) == {("a", CLIENT), ("b", CLIENT)}
        assert await s.tally(s.host, kind, SERVICE, 80) == {("a", GATEWAY), ("b", GATEWAY)}
        assert await s.tally(s.outside, kind, "2001:db8::1", 30080) == {
            ("a", OUTSIDE),
            ("b", OUTSIDE),
        }
        assert (await s.ask(s.host, kind, "2001:db8::1", 30080))[0] in "ab"
        assert await s.ask(s.host, kind, "::1", 30080) == REFUSED
        assert await s.ask(client, kind, OUTSIDE, 9000) == ("world", "2001:db8::1")
        s.world.put(slice_("s", {A: READY}, protocol=up))
        await s.settled()
        assert await s.ask(s.pods["a"], kind, SERVICE, 80) == ("a", GATEWAY), "itself"
        s.world.put(slice_("s", {}, protocol=up))
        await s.settled()
        began = time.monotonic()
        for where, address, port in (
            (client, SERVICE, 80),  # no endpoints
            (s.host, SERVICE, 80),
            (client, SERVICE, 81),  # unknown port
            (client, six("10.43.99.99"), 80),  # unknown VIP
            (s.outside, "2001:db8::1", 30080),
        ):
            got, _ = await s.ask(where, kind, address, port)
            assert got in ("refused", "Operation not permitted"), (address, port, got)
        assert time.monotonic() - began < 3.0
        if kind == "tcp":  # to a sender of UDP, Linux calls it a passing trouble
            nobody, _ = await s.ask(client, kind, six("10.42.0.99"), 80)
            assert nobody in ("No route to host", "Network is unreachable")


async def test_dns_answers_at_an_address_of_either_family():
    """The real server; a pod under an Egress policy asks it as the policy says."""
    async with staged() as s:
        cache, web = Cache(), service("s", "10.43.0.7")
        for revision, obj in enumerate((*s.world.list(Node), web), 1):
            cache.apply([Event(revision, EventType.ADDED, obj.key, unstructure(obj), None)])
        async with trio.open_nursery() as nursery:
            server = await nursery.start(
                dns_task.run, CONFIG, cache, FdStore(), None, s.plane.ipv6_prefix
            )
            assert server.statistics().address == f"10.42.0.1:5533, [{GATEWAY}]:5533"
            query = dns.message.make_query("s.d.svc.cluster.local", "A")

            async def ask_it(where, over, at) -> str:
                reply = await trio.to_thread.run_sync(resolve, where, over, at, query)
                return str(reply.answer[0][0])

            for where, over in product((s.pods["client"], s.host), ("udp", "tcp")):
                for at in ("10.43.0.10", six("10.43.0.10")):
                    assert await ask_it(where, over, at) == "10.43.0.7"
            out = {"policyTypes": ["Egress"], "egress": [{"to": [ip("0.0.0.0/0"), ip("::/0")]}]}
            for spec, answered in ((out, True), ({**out, "egress": []}, False)):
                s.world.put(policy(**spec))
                await s.settled()
                for at in ("10.43.0.10", six("10.43.0.10")):
                    if answered:
                        assert await ask_it(s.pods["a"], "udp", at) == "10.43.0.7"
                    else:
                        with pytest.raises(OSError, match="refused"):
                            await ask_it(s.pods["a"], "udp", at)
            nursery.cancel_scope.cancel()


def resolve(where, over: str, at: str, query: dns.message.Message) -> dns.message.Message:
    kind = socket.SOCK_DGRAM if over == "udp" else socket.SOCK_STREAM
    wire = query.to_wire()
    with where.socket(kind, family_of(at)) as sock:
        sock.settimeout(5)
        sock.connect((at, 53))
        sock.send(wire if over == "udp" else len(wire).to_bytes(2, "big") + wire)
        data = sock.recv(2000)
    return dns.message.from_wire(data if over == "udp" else data[2:])


async def test_a_node_port_is_open_by_ipv6_only_where_the_service_has_it():
    async with staged() as s:
        plain = service("s", "10.43.0.7", node_port=30080)
        both = attrs.evolve(plain, spec=attrs.evolve(plain.spec, ip_families=FAMILIES))
        s.world.put(slice_("s", {A: READY}))
        s.echo(s.pods["a"], six(A), 8080, "a6")
        for as_it_is, by_ipv6 in ((plain, "refused"), (both, "a6"), (plain, "refused")):
            s.world.put(as_it_is)
            await s.settled()
            assert (await s.ask(s.outside, "tcp", "192.0.2.1", 30080))[0] == "a"
            assert (await s.ask(s.outside, "tcp", "2001:db8::1", 30080))[0] == by_ipv6
        s.host.sh("nft list table inet edgek")


async def test_a_client_with_affinity_keeps_its_endpoint_by_ipv6():
    async with staged() as s:
        plain = service("s", "10.43.0.7")
        s.world.put(attrs.evolve(plain, spec=attrs.evolve(plain.spec, session_affinity="ClientIP")))
        s.world.put(slice_("s", BOTH))
        for name, address in (("a", A), ("b", B)):
            s.echo(s.pods[name], six(address), 8080, name)
        await s.settled()
        ((name, client),) = await s.tally(s.pods["client"], "tcp", SERVICE, 80, 20)
        assert client == CLIENT
        assert (await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80))[0] == name, "one client"
        s.host.sh("nft list table inet edgek")


async def test_policies_hold_for_ipv6_and_no_pod_speaks_for_another():
    async with staged() as s:
        s.echo(s.pods["a"], six(A), 8080, "a")
        await s.settled()
        client, b = s.pods["client"], s.pods["b"]
        assert await s.ask(client, "udp", six(A), 8080) == ("a", CLIENT)
        s.world.put(policy(ingress=[{"from": [ip("10.42.0.2/32"), ip(f"{CLIENT}/128")]}]))
        await s.settled()
        assert await s.ask(client, "tcp", six(A), 8080) == ("a", CLIENT)
        assert await s.ask(b, "tcp", six(A), 8080) == REFUSED
        assert (await s.ask(s.host, "tcp", six(A), 8080))[0] == "a"
        s.world.put(policy(ingress=[{"from": [ip("0.0.0.0/0")]}]))
        await s.settled()
        assert (await s.ask(client, "tcp", A, 8080))[0] == "a"
        assert await s.ask(client, "tcp", six(A), 8080) == REFUSED, "a block of IPv4 is no more"
        s.world.put(policy(ingress=[{"from": [ip(f"{CLIENT}/128")]}]))
        await s.settled()
        b.sh(f"ip addr add {CLIENT}/128 dev lo nodad")
        with s.pods["a"].socket(socket.SOCK_DGRAM, socket.AF_INET6) as heard:
            heard.settimeout(5)
            heard.bind((six(A), 9000))
            s.outside.sh(f"ip -6 route add {six('10.42.0.0')}/120 via 2001:db8::1")
            assert await s.ask(s.outside, "tcp", six(A), 8080) == REFUSED  # it knows the way now
            s.outside.sh(f"ip addr add {CLIENT}/128 dev lo nodad")
            senders = (b, b"forged"), (s.outside, b"forged from outside"), (client, b"real")
            for space, words in senders:
                with space.socket(socket.SOCK_DGRAM, socket.AF_INET6) as out:
                    out.bind((CLIENT, 0))
                    out.sendto(words, (six(A), 9000))
            assert heard.recv(100) == b"real"


BALANCED, EXTERNAL = "2001:db8::200", "2001:db8::50"


def balanced(plain, *blocks: str, families=FAMILIES):
    """Reached at both, from these blocks."""
    spec = attrs.evolve(
        plain.spec, type="LoadBalancer", external_ips=(EXTERNAL, "192.0.2.50"),
        load_balancer_source_ranges=blocks, ip_families=families,
    )  # fmt: skip
    ingress = LoadBalancerStatus(ingress=(LoadBalancerIngress(ip=BALANCED),))
    return attrs.evolve(plain, spec=spec, status=ServiceStatus(load_balancer=ingress))


@pytest.mark.parametrize("affinity", ["None", "ClientIP"])
async def test_external_addresses_of_ipv6_serve_whom_they_may(affinity):
    async with staged() as s:
        for address in (BALANCED, EXTERNAL):
            s.host.sh(f"ip addr add {address}/128 dev up0 nodad")
        s.outside.sh("ip addr add 2001:db8::3/64 dev up0 nodad")
        clients = {BALANCED: "2001:db8::3", EXTERNAL: OUTSIDE}
        for address, client in clients.items():
            s.outside.sh(f"ip route add {address}/128 dev up0 src {client}")
        for name, address in (("a", A), ("b", B)):
            s.echo(s.pods[name], six(address), 8080, name)
        plain = service("s", "10.43.0.7", node_port=30080)
        plain = attrs.evolve(plain, spec=attrs.evolve(plain.spec, session_affinity=affinity))
        s.world.put(balanced(plain, "2001:db8::2/127"), slice_("s", BOTH))
        await s.settled()
        met = {}
        for address, client in clients.items():
            met[address] = await s.tally(s.outside, "tcp", address, 80)
            assert {seen for _, seen in met[address]} == {client}
            assert len(met[address]) == (2 if affinity == "None" else 1)
        s.world.put(balanced(plain))
        await s.settled()
        assert (await s.ask(s.pods["client"], "tcp", EXTERNAL, 80))[1] == CLIENT
        for blocks, seen in ((("2001:db8::2/128",), OUTSIDE), (("0.0.0.0/0",), "")):
            s.world.put(balanced(plain, *blocks))
            await s.settled()
            assert await s.ask(s.outside, "tcp", BALANCED, 80) == REFUSED
            for port in (80, 30080):
                assert (await s.ask(s.outside, "tcp", EXTERNAL, port, 0.5))[1] == seen
            by_ipv4 = await s.ask(s.outside, "tcp", "192.0.2.1", 30080, 0.5)
            assert (by_ipv4[0] == "timeout") == bool(seen)
        began = time.monotonic()
        assert await s.ask(s.outside, "tcp", BALANCED, 22) == REFUSED
        s.world.put(balanced(plain, families=("IPv4",)))
        await s.settled()
        assert await s.ask(s.outside, "tcp", EXTERNAL, 80) == REFUSED, "as kube-proxy does"
        assert (await s.ask(s.outside, "tcp", "192.0.2.1", 30080))[0] in "ab"
        assert time.monotonic() - began < 5.0
        s.host.sh("nft list table inet edgek")


async def test_a_port_of_the_host_is_open_at_the_ipv6_address_that_it_names():
    async with staged() as s:
        s.host.sh(f"ip addr add {EXTERNAL}/128 dev up0 nodad")
        port = ContainerPort(container_port=8080, host_port=81, host_ip="2001:DB8:0::50")
        spec = PodSpec(node_name="n1", containers=(Container(name="c", ports=(port,)),))
        s.echo(s.pods["a"], six(A), 8080, "a")
        s.world.put(attrs.evolve(pod_object("a", A), spec=spec))
        await s.settled()
        assert await s.ask(s.outside, "tcp", EXTERNAL, 81) == ("a", OUTSIDE)
        assert await s.ask(s.outside, "tcp", "2001:db8::1", 81) == REFUSED
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 81) == REFUSED


async def test_udp_flows_to_an_external_address_of_ipv6_follow_the_service():
    async with staged() as s:
        s.host.sh(f"ip addr add {BALANCED}/128 dev up0 nodad")
        plain = service("s", "10.43.0.7", protocol="UDP", node_port=30080)
        for name, address in (("a", A), ("b", B)):
            s.echo(s.pods[name], six(address), 8080, name)
        with s.outside.socket(socket.SOCK_DGRAM, socket.AF_INET6) as sock:
            sock.settimeout(3)
            sock.connect((BALANCED, 80))
            for address, name in ((A, "a"), (B, "b"), (A, "a")):
                s.world.put(balanced(plain), slice_("s", {address: READY}, protocol="UDP"))
                await s.settled()
                assert udp_talk(sock) == name


async def test_udp_flows_of_ipv6_follow_the_service():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7", protocol="UDP"))
        s.world.put(slice_("s", {A: READY}, protocol="UDP"))
        for name, address in (("a", A), ("b", B)):
            s.echo(s.pods[name], six(address), 8080, name)
        await s.settled()
        with s.pods["client"].socket(socket.SOCK_DGRAM, socket.AF_INET6) as sock:
            sock.settimeout(3)
            sock.connect((SERVICE, 80))
            assert udp_talk(sock) == "a"
            s.world.put(slice_("s", {B: READY}, protocol="UDP"))
            await s.settled()
            assert udp_talk(sock) == "b"


async def test_routes_of_ipv6_that_others_remove_come_back():
    async with staged() as s:
        s.echo(s.pods["a"], six(A), 8080, "a")
        await s.settled()
        s.host.sh("ip -6 route flush proto 107")
        await eventually(lambda: ask(s.host, "tcp", six(A), 8080, 0.5)[0] == "a")
        assert "unreachable" in s.host.sh("ip -6 route show fd65:6467:6b::a2a:0/120")


async def test_uninstalling_leaves_nothing_of_either_family():
    async with staged(run=False) as s:
        async with trio.open_nursery() as nursery:
            await nursery.start(run_dataplane, CONFIG, s.world)
            nursery.cancel_scope.cancel()
        assert "fd65" in s.host.sh("ip -6 route")
        removed = teardown()
        assert "table edgek" in removed
        assert f"link {NODE_DEVICE}" in removed
        left = s.host.sh("sh -c 'ip route; ip -6 route; nft list tables; ip -br link'")
        assert not any(word in left for word in ("10.4", "fd65", "edgek", "ek6")), left


async def test_where_ipv6_is_off_the_table_is_ipv4s_and_pods_are_not_reached_by_ipv6():
    async with staged(run=False) as s:
        s.echo(s.pods["a"], six(A), 8080, "a")
        async with trio.open_nursery() as nursery:
            await nursery.start(run_dataplane, CONFIG, s.world)
            assert (await s.ask(s.pods["client"], "tcp", six(A), 8080))[0] == "a"
            nursery.cancel_scope.cancel()
        without = attrs.evolve(CONFIG, ipv6_prefix="")
        async with trio.open_nursery() as nursery:
            plane = await nursery.start(run_dataplane, without, s.world)
            assert plane.health.ipv4_only == "ipv6_prefix is not set"
            assert s.host.sh("nft list tables") == "table ip edgek\n"
            got, _ = await s.ask(s.pods["client"], "tcp", six(A), 8080, 0.3)
            assert got == "timeout", "no policy would hold for it"
            assert (await s.ask(s.pods["client"], "tcp", A, 8080))[0] == "a"
            nursery.cancel_scope.cancel()
        s.host.sh("sysctl -qw net.ipv6.conf.all.disable_ipv6=1")
        assert detect_ipv6(CONFIG).missing == "net.ipv6.conf.all.disable_ipv6 is set"


# --- the host's own way out ----------------------------------------------------------------------


def test_a_host_that_begins_to_forward_keeps_the_router_it_heard_of():
    with Namespace("host") as host, Namespace("router") as router:
        host.sh(f"ip link add up0 type veth peer name up0 netns {router.name}")
        for space in (host, router):
            space.sh("sysctl -qw net.ipv6.conf.up0.accept_dad=0")
            space.sh("ip link set up0 up")
        advertise(router, until=lambda: default_route(host))
        assert host.sh("cat /proc/sys/net/ipv6/conf/all/forwarding") == "0\n"
        with host.entered():
            links = Links()
            links.ensure_node("10.42.0.0/24", "10.43.0.0/16", CONFIG.ipv6_prefix)
            links.close()
        assert host.sh("cat /proc/sys/net/ipv6/conf/all/forwarding") == "1\n"
        assert default_route(host), "the one it had"
        host.sh("ip -6 route del default")
        advertise(router, until=lambda: default_route(host))


def default_route(host: Namespace) -> bool:
    return "proto ra" in host.sh("ip -6 route show default")


def advertise(router: Namespace, until) -> None:
    """Says that it is a router (RFC 4861 §4.2) until that is heard."""
    deadline = time.monotonic() + 20
    with router.entered():
        sock = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        index = socket.if_nametoindex("up0")
    with sock:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        while not until():
            assert time.monotonic() < deadline, "nobody hears the router"
            said = struct.pack(">BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)
            with suppress(OSError):  # its own link is not ready yet
                sock.sendto(said, ("ff02::1", 0, 0, index))
            time.sleep(0.05)


# --- between hosts -------------------------------------------------------------------------------


@pytest.mark.parametrize("network", [lan, routed], ids=["one segment", "across a router"])
def test_pods_of_other_hosts_are_reached_by_ipv6_though_hosts_have_none_between_them(network):
    with network("n1", "n2") as hosts:
        introduce(hosts)
        a, a_ip = hosts["n1"].pod(5)
        b, b_ip = hosts["n2"].pod(5)
        for host in hosts.values():
            host.tell(put=web((b_ip, "n2")))
        with Echo(b, six(b_ip), 8080, "b"):
            assert ask(a, "tcp", six(b_ip), 8080) == ("b", six(a_ip))
            assert ask(a, "udp", six(VIP), 80)[0] != "b", "it is a Service of TCP"
            assert ask(a, "tcp", six(VIP), 80) == ("b", six(a_ip))
            assert ask(hosts["n1"].space, "tcp", six(VIP), 80) == ("b", six("10.42.1.1"))
            assert fits(a, six(b_ip), 1450, whole=True)
            assert not fits(a, six(b_ip), 1451, whole=True)


def test_a_path_too_narrow_for_ipv6_carries_both_families_and_pods_from_before_there_was_it():
    """1,280 bytes, as Tailscale's, less the tunnel's: the kernel gives no IPv6 to such a device."""
    with routed("n1", "n2") as hosts:
        for host in hosts.values():
            host.space.sh("ip link set up0 mtu 1280")
        introduce(hosts, ipv6_prefix="")
        pods = {name: host.pod(5) for name, host in hosts.items()}
        assert "mtu 1230" in pods["n1"][0].sh("ip link show eth0")
        for host in hosts.values():
            host.stop()
        introduce(hosts)
        for name, (pod, address) in pods.items():
            health = hosts[name].tell(attach=[f"{name}-5", pod.pid, address])["health"]
            assert (health["error"], health["peers"]) == ("", [])
        (a, a_ip), (b, b_ip) = pods.values()
        for source, target in ((a_ip, b_ip), (six(a_ip), six(b_ip))):
            with Echo(b, target, 8080, "b"):
                assert ask(a, "tcp", target, 8080) == ("b", source)
                assert fits(a, target, 1280, whole=True)
