"""NetworkPolicies and real packets: between pods of one host, of two, from outside, by VIP."""

from __future__ import annotations

import socket

import pytest
from attrs import evolve

from edgek.api.podspec.options import STOP
from edgek.controllers.runtime.writes import with_annotations
from tests.integration.network.dataplane import (
    BOTH,
    READY,
    REFUSED,
    A,
    document,
    ip,
    pod_object,
    policy,
    service,
    slice_,
    staged,
)
from tests.support.network.nethosts import VIP, introduce, lan, web
from tests.support.network.netns import Echo, ask, skip_unless_possible

pytestmark = pytest.mark.netns

CLIENT = "10.42.0.2"


@pytest.mark.parametrize("kind", ["tcp", "udp"])
async def test_default_deny_holds_everywhere_but_from_the_host_and_old_connections_live(kind):
    async with staged() as s:
        up = kind.upper()
        svc = service("s", "10.43.0.7", protocol=up, node_port=30080)
        s.world.put(svc, slice_("s", BOTH, protocol=up))
        await s.settled()
        held = s.pods["client"].socket(socket.SOCK_STREAM)
        held.settimeout(3)
        held.connect((A, 8080))
        assert held.recv(100)
        s.world.put(policy())
        await s.settled()
        for where, address, port in (
            (s.pods["client"], A, 8080),
            (s.pods["client"], "10.43.0.7", 80),
            (s.outside, "192.0.2.1", 30080),
        ):
            assert await s.ask(where, kind, address, port) == REFUSED
        assert (await s.ask(s.host, kind, A, 8080))[0] == "a"
        assert (await s.ask(s.host, kind, "10.43.0.7", 80))[0] in "ab"
        assert (await s.ask(s.pods["a"], kind, A, 8080))[0] == "a"
        held.send(b"still there?")
        assert held.recv(100).startswith(b"a ")
        held.close()
        s.world.remove(policy())
        await s.settled()
        assert await s.ask(s.pods["client"], kind, "10.43.0.7", 80) in {
            ("a", CLIENT),
            ("b", CLIENT),
        }


async def test_ingress_sees_the_real_client_through_vip_and_node_port():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7", node_port=30080), slice_("s", {A: READY}))
        s.world.put(policy(ingress=[{"from": [ip("192.0.2.2/32")], "ports": [{"port": 8080}]}]))
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 30080) == ("a", "192.0.2.2")
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == REFUSED
        s.world.put(policy(ingress=[{"from": [ip(f"{CLIENT}/32")]}]))
        await s.settled()
        assert await s.ask(s.outside, "tcp", "192.0.2.1", 30080) == REFUSED
        assert await s.ask(s.pods["client"], "tcp", "10.43.0.7", 80) == ("a", CLIENT)


async def test_egress_is_judged_by_the_endpoint_behind_the_vip_and_the_world():
    async with staged() as s:
        s.world.put(service("s", "10.43.0.7"), slice_("s", {A: READY}))
        s.echo(s.outside, "192.0.2.2", 9000, "world")
        s.echo(s.host, "192.0.2.1", 9001, "host")
        s.echo(s.host, "10.42.0.1", 5533, "dns")
        client = s.pods["client"]
        s.world.put(policy(policyTypes=["Egress"], egress=[{"to": [ip(f"{A}/32")]}]))
        await s.settled()
        assert await s.ask(client, "tcp", "10.43.0.7", 80) == ("a", CLIENT)
        assert await s.ask(client, "tcp", "192.0.2.2", 9000) == REFUSED
        assert (await s.ask(client, "tcp", "192.0.2.1", 9001))[0] == "host"
        assert await s.ask(client, "udp", "10.43.0.10", 53) == REFUSED
        names = {"ports": [{"port": 53, "protocol": "UDP"}]}
        s.world.put(policy(policyTypes=["Egress"], egress=[{"to": [ip("192.0.2.0/24")]}, names]))
        await s.settled()
        assert await s.ask(client, "tcp", "10.43.0.7", 80) == REFUSED
        assert (await s.ask(client, "tcp", "192.0.2.2", 9000))[0] == "world"
        assert (await s.ask(client, "udp", "10.43.0.10", 53))[0] == "dns"
        assert await s.ask(client, "tcp", "10.43.0.10", 53) == REFUSED


async def test_a_pod_is_guarded_when_its_policies_are_in_the_kernel_and_not_before():
    """The pod's containers wait for this word."""
    async with staged() as s:
        s.world.put(policy())
        await s.settled()
        assert s.plane.guards("a", A)
        assert not s.plane.guards("a", "10.42.0.99"), "another address is another matter"
        assert not s.plane.guards("late", "10.42.0.9")
        heard: list[bool] = []
        s.plane.listen(lambda: heard.append(s.plane.guards("late", "10.42.0.9")))
        await s.pod("late", "10.42.0.9")
        await s.settled()
        assert heard[-1]
        assert "10.42.0.9" in s.host.sh("nft list map inet edgek isolated")
        assert await s.ask(s.pods["client"], "tcp", "10.42.0.9", 8080) == REFUSED


async def test_a_stopped_pod_is_not_guarded_until_its_policies_are_back():
    async with staged() as s:
        s.world.put(policy())
        pod = pod_object("a", A)
        waking = evolve(pod, status=evolve(pod.status, phase="Succeeded", reason="Stopped"))
        for stop, is_guarded in (("true", False), (None, True)):
            s.world.put(with_annotations(waking, {STOP: stop}))
            await s.settled()
            assert (f"{A} " in s.host.sh("nft list map inet edgek isolated")) == is_guarded
            assert s.plane.guards("a", A) == is_guarded


async def test_a_hundred_policies_cost_no_rule_and_one_transaction_each_change():
    async with staged() as s:
        await s.settled()
        rules = s.host.sh("nft list table inet edgek").count("comment")
        for n in range(100):
            port = {"port": 1000 + n, "endPort": 2000 + n}
            s.world.put(
                policy(f"p{n}", ingress=[{"from": [ip(f"10.{n}.0.0/16")], "ports": [port]}])
            )
        await s.settled()
        before = s.plane.health.transactions
        s.world.put(policy("p7"))
        await s.settled()
        assert s.plane.health.transactions == before + 1
        assert s.host.sh("nft list table inet edgek").count("comment") == rules
        assert await s.ask(s.pods["client"], "tcp", A, 8080) == REFUSED


def test_policies_hold_between_hosts():
    skip_unless_possible()
    with lan("n1", "n2") as hosts:
        introduce(hosts)
        a, a_ip = hosts["n1"].pod(5)
        b, b_ip = hosts["n2"].pod(5)
        other, other_ip = hosts["n1"].pod(6)
        with Echo(b, b_ip, 8080, "b"), Echo(other, other_ip, 8080, "other"):
            only_a = {"from": [ip(f"{a_ip}/32")], "ports": [{"port": 8080}]}
            for host in hosts.values():
                host.tell(put=[*web((b_ip, "n2")), document(ingress=[only_a])])
            assert ask(a, "tcp", b_ip, 8080) == ("b", a_ip)
            assert ask(a, "tcp", VIP, 80) == ("b", a_ip)
            assert ask(other, "tcp", b_ip, 8080) == REFUSED
            assert ask(other, "tcp", VIP, 80) == REFUSED
            assert ask(b, "tcp", other_ip, 8080) == REFUSED
            egress = document("out", policyTypes=["Egress"])
            for host in hosts.values():
                host.tell(put=[egress])
            assert ask(a, "tcp", VIP, 80) == REFUSED
