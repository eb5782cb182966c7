"""Sleeping Services, with real packets: the first connection wakes the workload and is answered."""

from __future__ import annotations

import socket
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from types import SimpleNamespace

import attrs
import pytest
import trio
import trio.testing

from edgek.api.apps import Deployment, Endpoint
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.core import LoadBalancerIngress, LoadBalancerStatus, ServiceStatus
from edgek.api.machinery.dualstack import FAMILIES, ipv6_of
from edgek.autoscaling.sensors import connections
from edgek.autoscaling.wakeup import wake
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Allocate, Apply, PutStatus, Scale
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network import sleep
from edgek.network.nftables import balancing, nflog
from edgek.network.nftables.expressions import Limit
from edgek.network.ports.host_ports import HostPorts
from edgek.network.task import run_dataplane
from tests.fakes.store import MemoryStore
from tests.integration.network.dataplane import (
    CONFIG,
    DRAINING,
    READY,
    A,
    B,
    service,
    slice_,
    staged,
)
from tests.support.network.netns import family_of

pytestmark = pytest.mark.netns

VIP, EXTERNAL, BALANCER = "10.43.0.7", "198.51.100.7", "192.0.2.77"
PATIENCE_S = 30.0


def workload(name, replicas=0):
    labels = {"app": name}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}}
    spec["template"] = {"metadata": {"labels": labels}, "spec": {"containers": []}}
    meta = {"name": name, "namespace": "d"}
    return structure_lenient(
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": spec}
    )


def autoscaler(name, paused="false", **spec):
    spec = {"target": {"kind": "Deployment", "name": name}, "minReplicas": 0, **spec}
    meta = {"name": name, "namespace": "d", "annotations": {"autoscaling.keda.sh/paused": paused}}
    return structure_lenient(
        {"apiVersion": "edgek.dev/v1", "kind": "Autoscaler", "metadata": meta, "spec": spec}
    )


def selecting(name, vip, *, protocol="TCP", node_port=None, **spec):
    plain = service(name, vip, protocol=protocol, node_port=node_port)
    return attrs.evolve(plain, spec=attrs.evolve(plain.spec, selector={"app": name}, **spec))


async def until(condition):
    with trio.fail_after(PATIENCE_S):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


class Agent:
    """The dataplane and the wake-up on a store. The test plays the controllers."""

    def __init__(self, stage):
        self.stage, self.store, self.cache = stage, MemoryStore(), Cache()
        self.host_ports = HostPorts()

    async def start(self, nursery):
        waker = partial(wake, self.store, self.cache, "n1")
        self.plane = await nursery.start(
            run_dataplane, CONFIG, self.cache, self.stage.board, None, None, self.host_ports, waker
        )

    async def commit(self, *writes):
        await self.store.commit(writes)
        await self.cache.wait_revision(self.store.revision())
        await trio.testing.wait_all_tasks_blocked()
        await until(lambda: not self.plane.health.pending)

    async def put(self, *objects):
        await self.commit(*writes_of(objects))

    def replicas(self, name):
        return self.cache.snapshot.get(Deployment, "d", name).desired()

    def listens(self):
        groups = self.stage.host.sh("cat /proc/net/netfilter/nfnetlink_log")
        return str(balancing.LOG_GROUP) in groups

    async def first_answer(self, where, address, port, name="s"):
        """Connect once, and give the Service an endpoint when its workload was woken."""

        async def start_pod():
            await until(lambda: self.replicas(name) == 1)
            here = (Endpoint(addresses=(A,), conditions=READY, node_name="n1"),)
            await self.put(attrs.evolve(slice_(name, {}), endpoints=here))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(start_pod)
            return (await self.stage.ask(where, "tcp", address, port, PATIENCE_S))[0]


def writes_of(objects):
    for obj in objects:
        doc = unstructure(obj)
        yield Apply(obj.key, doc)
        if addresses := doc.get("status", {}).get("loadBalancer", {}).get("ingress"):
            yield Allocate(obj.key, {"status.loadBalancer.ingress": addresses})
        elif doc.get("status"):
            yield PutStatus(obj.key, doc["status"])


@asynccontextmanager
async def running(*, start=True):
    async with staged(run=False) as stage, trio.open_nursery() as nursery:
        agent = Agent(stage)
        await agent.store.commit([*writes_of(stage.world._objects.values())])
        await nursery.start(agent.cache.run, agent.store)
        if start:
            await agent.start(nursery)
        yield stage, agent
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("ipv6", [False, True])
async def test_the_first_connection_is_answered_at_every_address_and_from_everywhere(ipv6):
    if ipv6 and (missing := ipv6_missing()):
        pytest.skip(f"this machine has no IPv6: {missing}")
    six = partial(ipv6_of, CONFIG.ipv6_prefix) if ipv6 else str
    node, external = ("2001:db8::1", "2001:db8:7::7") if ipv6 else ("192.0.2.1", EXTERNAL)
    balancer = "2001:db8:7::77" if ipv6 else "198.51.100.77"
    status = ServiceStatus(
        load_balancer=LoadBalancerStatus(ingress=(LoadBalancerIngress(ip=balancer),))
    )
    local = {"type": "LoadBalancer", "external_traffic_policy": "Local"}
    async with running() as (s, agent):
        if ipv6:
            s.echo(s.pods["a"], six(A), 8080, "a")
        for address in (external, balancer):
            s.outside.sh(f"ip route add {address} via {node}")
        cases = {
            "pod": (s.pods["client"], six("10.43.0.1"), 80, {}),
            "host": (s.host, six("10.43.0.2"), 80, {}),
            "node-port": (s.outside, node, 30003, {}),
            "own-node-port": (s.host, node, 30004, {}),
            "external": (s.outside, external, 80, {"external_ips": (external,)}),
            "balancer": (s.outside, balancer, 80, local),
        }
        for n, (name, (*_, spec)) in enumerate(cases.items(), 1):
            made = selecting(
                name, f"10.43.0.{n}", node_port=30000 + n, ip_families=FAMILIES, **spec
            )
            made = attrs.evolve(made, status=status) if spec is local else made
            await agent.put(workload(name), autoscaler(name), made)
        answers = {}

        async def connect(name, where, address, port):
            answers[name] = await agent.first_answer(where, address, port, name)

        async with trio.open_nursery() as clients:
            for name, (where, address, port, _) in cases.items():
                clients.start_soon(connect, name, where, address, port)
        assert answers == dict.fromkeys(cases, "a")
        events = agent.store.list("Event").docs
        assert {(e["reason"], e["involvedObject"]["name"]) for e in events} == {
            ("WokenUp", name) for name in cases
        }


async def test_a_hundred_connections_at_once_are_all_answered_and_wake_it_once():
    async with running() as (s, agent):
        await agent.put(workload("s"), autoscaler("s"), selecting("s", VIP))
        sockets = [trio.socket.from_stdlib_socket(s.pods["client"].socket(socket.SOCK_STREAM))
                   for _ in range(100)]  # fmt: skip
        answers = []

        async def connect(sock):
            with sock:
                await sock.connect((VIP, 80))
                answers.append(await sock.recv(1))

        server = trio.socket.from_stdlib_socket(s.pods["a"].socket(socket.SOCK_STREAM))
        with server, trio.fail_after(PATIENCE_S):
            await server.bind((A, 9000))
            server.listen(128)
            async with trio.open_nursery() as nursery:
                for sock in sockets:
                    nursery.start_soon(connect, sock)
                await until(lambda: agent.replicas("s") == 1)
                await agent.put(slice_("s", {A: READY}, port=9000))
                for _ in sockets:
                    with (await server.accept())[0] as accepted:
                        await accepted.send(b"a")
        assert answers == [b"a"] * 100
        assert [e["count"] for e in agent.store.list("Event").docs] == [1]


async def test_udp_wakes_it_and_the_same_socket_is_answered_afterwards():
    async with running() as (s, agent):
        await agent.put(workload("s"), autoscaler("s"), selecting("s", VIP, protocol="UDP"))
        with trio.socket.from_stdlib_socket(s.pods["client"].socket(socket.SOCK_DGRAM)) as sock:
            await sock.connect((VIP, 80))
            await sock.send(b"?")
            await until(lambda: agent.replicas("s") == 1)
            await agent.put(slice_("s", {A: READY}, protocol="UDP"))
            await sock.send(b"?")
            with trio.fail_after(PATIENCE_S):
                assert (await sock.recv(100)).startswith(b"a ")


async def test_a_workload_that_does_not_wake_is_refused_until_it_sleeps_again(monkeypatch):
    monkeypatch.setattr(sleep, "WAKE_LIMIT_S", 0.3)
    async with running() as (s, agent):
        await agent.put(workload("s"), autoscaler("s"), selecting("s", VIP))
        assert len(agent.host_ports.sleepers) == 1
        assert await s.ask(s.pods["client"], "tcp", VIP, 80, PATIENCE_S) == ("refused", "")
        assert agent.replicas("s") == 1
        assert not agent.host_ports.sleepers
        monkeypatch.undo()
        await agent.commit(Scale(workload("s").key, 0))
        assert await agent.first_answer(s.pods["client"], VIP, 80) == "a"


async def test_only_a_sleeping_service_has_a_socket_and_rules():
    async with running() as (s, agent):
        await agent.put(workload("s"), selecting("s", VIP))
        for spec in ({"minReplicas": 1}, {"dryRun": True}, {"paused": "true"}):
            await agent.put(autoscaler("s", **spec))
            assert await s.ask(s.pods["client"], "tcp", VIP, 80) == ("refused", "")
        assert "asleep" not in s.host.sh("nft list ruleset")
        assert not agent.listens()
        await agent.put(autoscaler("s"), slice_("s", {A: DRAINING}))
        assert agent.listens()
        assert f"log group {balancing.LOG_GROUP}" in s.host.sh("nft list ruleset")
        assert await agent.first_answer(s.pods["client"], VIP, 80) == "a"
        assert agent.replicas("s") == 1  # The terminating pod did not get the connection.
        await until(lambda: not agent.listens())


async def test_a_client_outside_the_source_ranges_does_not_wake_it():
    async with running() as (s, agent):
        made = selecting("s", VIP, type="LoadBalancer", load_balancer_source_ranges=("10.0.0.0/8",))
        status = LoadBalancerStatus(ingress=(LoadBalancerIngress(ip=BALANCER),))
        made = attrs.evolve(made, status=ServiceStatus(load_balancer=status))
        await agent.put(workload("s"), autoscaler("s"), made)
        s.outside.sh(f"ip route add {BALANCER} via 192.0.2.1")
        assert (await s.ask(s.outside, "tcp", BALANCER, 80, 0.3))[0] != "a"
        assert agent.replicas("s") == 0
        assert await agent.first_answer(s.pods["client"], BALANCER, 80) == "a"


async def test_a_busy_service_that_cannot_be_scaled_leaves_the_rate_limit_to_others(monkeypatch):
    monkeypatch.setattr(balancing, "LOG_LIMIT", Limit(per_second=1, burst=5))
    monkeypatch.setattr(sleep, "MUTE_S", 1000)
    async with running(start=False) as (s, agent), trio.open_nursery() as nursery:
        woken = []

        async def record(workload, service):
            woken.append(workload.name)

        agent.plane = await nursery.start(
            run_dataplane, CONFIG, agent.cache, None, None, None, None, record
        )
        for name, vip in (("busy", VIP), ("quiet", "10.43.0.8")):
            await agent.put(workload(name), autoscaler(name), selecting(name, vip, protocol="UDP"))
        with s.pods["client"].socket(socket.SOCK_DGRAM) as sock:
            sock.sendto(b"?", (VIP, 80))
            await until(lambda: woken and not agent.plane.health.pending)
            for _ in range(200):
                sock.sendto(b"?", (VIP, 80))
            sock.sendto(b"?", ("10.43.0.8", 80))
        await until(lambda: woken == ["busy", "quiet"])
        nursery.cancel_scope.cancel()


async def test_a_restart_changes_nothing_in_the_table_and_a_waiting_client_wakes_it():
    async with running(start=False) as (s, agent):
        async with trio.open_nursery() as first:
            await agent.start(first)
            await agent.put(workload("s"), autoscaler("s"), selecting("s", VIP))
            first.cancel_scope.cancel()
        assert await s.ask(s.pods["client"], "tcp", VIP, 80, 0.2) == ("timeout", "")
        async with trio.open_nursery() as second:
            await agent.start(second)
            assert agent.plane.health.transactions == 0
            assert await agent.first_answer(s.pods["client"], VIP, 80) == "a"
            second.cancel_scope.cancel()


@pytest.mark.parametrize("cause", ["group", "kernel"])
async def test_without_nflog_it_refuses_and_says_why(cause, monkeypatch):
    monkeypatch.setattr("edgek.network.wakeup.RETRY_S", 0.1)
    async with running() as (s, agent):
        with closing(nflog.PacketLog()) as other:
            if cause == "kernel":
                other.close()
                monkeypatch.setattr(balancing, "LOG_LIMIT", Limit(per_second=0, burst=0))
            await agent.put(workload("s"), autoscaler("s"), selecting("s", VIP))
            assert await s.ask(s.pods["client"], "tcp", VIP, 80) == ("refused", "")
            ok, reason, message = s.board.lines["network"]
            assert (ok, reason) == (False, "CannotWake")
            assert {"group": "another program", "kernel": "nft_log"}[cause] in message
            monkeypatch.undo()
        await until(lambda: s.board.lines["network"][0])
        assert await agent.first_answer(s.pods["client"], VIP, 80) == "a"


async def test_open_connections_are_counted_at_every_address(monkeypatch):
    monkeypatch.setattr(connections, "AGE_S_MAX", 0)
    async with running() as (s, agent):
        await agent.put(selecting("s", VIP, node_port=30080), slice_("s", {A: READY}))
        places = [(s.pods["client"], VIP, 80), (s.host, VIP, 80), (s.outside, "192.0.2.1", 30080)]
        if agent.plane.ipv6_prefix:
            six = partial(ipv6_of, CONFIG.ipv6_prefix)
            s.echo(s.pods["a"], six(A), 8080, "a")
            places.append((s.pods["client"], six(VIP), 80))
        measure = partial(connections.measure, as_agent(agent.plane))
        with ExitStack() as stack:
            for where, address, port in (*places, (s.pods["client"], A, 8080)):
                sock = stack.enter_context(where.socket(socket.SOCK_STREAM, family_of(address)))
                sock.connect((address, port))
                sock.recv(100)
            assert (await s.ask(s.pods["client"], "tcp", VIP, 80))[0] == "a"  # This one is closed.
            assert await measure() == {"d/s": len(places)}
            await agent.put(slice_("s", {B: READY}))
            assert await measure() == {}


def as_agent(dataplane):
    return SimpleNamespace(report=SimpleNamespace(dataplane=dataplane))
