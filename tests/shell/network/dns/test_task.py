"""The DNS shell on real loopback sockets, with upstreams that the tests play themselves."""

import random
import socket
from collections.abc import Callable
from contextlib import asynccontextmanager

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest
import trio
import trio.testing

from edgek.api import codec
from edgek.api.core import Node, NodeSpec, Service, ServicePort, ServiceSpec
from edgek.api.meta import Object, ObjectMeta
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.index import Index
from edgek.cluster.store.api import Event, EventType, Revision
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.host.facts.health import DNS, HealthRegistry
from edgek.network.dns import forward, outage, task
from edgek.network.dns import message as m
from edgek.network.dns.answers import Answers
from edgek.network.dns.forward import Forwarder, ResolvConf, Upstream
from edgek.network.dns.task import DnsServer
from edgek.network.dns.zone import Zone
from edgek.util.systemd import FdStore
from tests.support.isolation import free_port

WEB = "web.default.svc.cluster.local"
DEADLINE_S = 20.0

Answer = Callable[[dns.message.Message], dns.message.Message | bytes | None]


def service(name: str, ip: str) -> Service:
    return Service(
        metadata=ObjectMeta(name=name, namespace="default", uid="u", resource_version="1"),
        spec=ServiceSpec(cluster_ip=ip, ports=(ServicePort(port=80, name="http"),)),
    )


def answer_with(text: str = "192.0.2.1", count: int = 1) -> Answer:
    def answer(query: dns.message.Message) -> dns.message.Message:
        reply = dns.message.make_response(query)
        ips = [f"192.0.2.{i}" for i in range(count)] if count > 1 else [text]
        reply.answer.append(dns.rrset.from_text_list(query.question[0].name, 60, "IN", "A", ips))
        return reply

    return answer


class FakeUpstream:
    """A name server of the test's own, on one loopback port, UDP and TCP."""

    def __init__(self, answer: Answer) -> None:
        self.answer = answer
        self.asked: list[str] = []
        self.udp = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

    async def serve(self, *, task_status: trio.TaskStatus[Upstream]) -> None:
        port, listeners = await self._bind()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._close_at_end)
            await nursery.start(trio.serve_listeners, self._tcp, listeners)
            task_status.started(Upstream("127.0.0.1", port))
            while True:
                data, peer = await self.udp.recvfrom(4096)
                reply = self._reply(data, "udp")
                if reply is not None:
                    await self.udp.sendto(reply, peer)

    async def _bind(self) -> tuple[int, list[trio.SocketListener]]:
        """A port that is free for both: what UDP is given may be taken for TCP."""
        while True:
            await self.udp.bind(("127.0.0.1", 0))
            port = self.udp.getsockname()[1]
            try:
                return port, await trio.open_tcp_listeners(port, host="127.0.0.1")
            except OSError:
                self.udp.close()
                self.udp = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

    async def _close_at_end(self) -> None:
        with self.udp:
            await trio.sleep_forever()

    async def _tcp(self, stream: trio.SocketStream) -> None:
        data = await stream.receive_some(4096)
        reply = self._reply(bytes(data[2:]), "tcp")
        assert reply is not None
        await stream.send_all(len(reply).to_bytes(2, "big") + reply)

    def _reply(self, data: bytes, transport: str) -> bytes | None:
        query = dns.message.from_wire(data)
        self.asked.append(f"{transport} {query.question[0].name}")
        reply = self.answer(query)
        if isinstance(reply, dns.message.Message):
            limit = 512 if transport == "udp" else 65535
            made = reply.to_wire(max_size=65535)
            if len(made) > limit:
                reply.answer.clear()
                reply.flags |= dns.flags.TC
                made = reply.to_wire()
            return made
        return reply


@asynccontextmanager
async def serving(*answers: Answer, upstreams: tuple[Upstream, ...] | None = None):
    """(udp ask, tcp address, the fakes, server): a server on free loopback ports."""
    index = Index()
    index.put(service("web", "10.43.0.7"))
    far = ServiceSpec(type="ExternalName", external_name="example.com")
    index.put(Service(metadata=ObjectMeta(name="far", namespace="default"), spec=far))
    zone = Zone(index, "cluster.local", blocks=("10.43.0.0/16",), dns_ip="10.43.0.10")
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            fakes = [FakeUpstream(answer) for answer in answers]
            found = [await nursery.start(fake.serve) for fake in fakes]
            listed = tuple(found) if upstreams is None else upstreams
            server = DnsServer(Answers(zone, random.Random(1)), Forwarder(lambda: listed))
            udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            udp.bind(("127.0.0.1", 0))
            tcp = socket.socket()
            tcp.bind(("127.0.0.1", 0))
            tcp.listen()
            nursery.start_soon(server.serve, udp, tcp)
            yield udp.getsockname(), tcp.getsockname(), fakes, server
            nursery.cancel_scope.cancel()


async def ask(address: tuple[str, int], name: str, rtype: str = "A", **more) -> dns.message.Message:
    query = dns.message.make_query(name, rtype, **more)
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        await sock.connect(address)
        await sock.send(query.to_wire())
        reply = dns.message.from_wire(await sock.recv(65535))
    assert query.is_response(reply)
    return reply


async def read_tcp(stream: trio.SocketStream) -> dns.message.Message:
    async def exactly(size: int) -> bytes:
        data = b""
        while len(data) < size:
            chunk = await stream.receive_some(size - len(data))
            assert chunk
            data += chunk
        return data

    return dns.message.from_wire(await exactly(int.from_bytes(await exactly(2), "big")))


def framed(name: str, ident: int = 1) -> bytes:
    wire = dns.message.make_query(name, "A", id=ident).to_wire()
    return len(wire).to_bytes(2, "big") + wire


def first(reply: dns.message.Message) -> str:
    return str(reply.answer[0][0])


async def test_our_names_over_udp():
    async with serving() as (udp, _, _, server):
        assert first(await ask(udp, WEB)) == "10.43.0.7"
        assert (await ask(udp, "nope.cluster.local")).rcode() == dns.rcode.NXDOMAIN
        assert server.statistics().queries == 2


@pytest.mark.parametrize("silent", [True, False])
async def test_the_node_says_so_while_no_upstream_answers(monkeypatch, silent):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 0.1)
    monkeypatch.setattr(outage, "PROBE_S_MIN", 0.01)
    fake, health, changed = FakeUpstream(lambda _: None), HealthRegistry(), trio.Semaphore(0)
    health.listen(changed.release)
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            upstream = await nursery.start(fake.serve)
            listed = [upstream] * silent
            forwarder = Forwarder(lambda: tuple(listed))
            nursery.start_soon(outage.watch, forwarder, health)
            await trio.sleep(0.05)
            assert not fake.asked
            assert not health.parts
            query = m.parse_query(dns.message.make_query("example.com", "A").to_wire())
            await forwarder.resolve(query, udp=True)
            await changed.acquire()
            said = f"nothing answers at 127.0.0.1:{upstream.port}" if silent else "no name server"
            assert said in health.parts[DNS].message
            fake.answer, listed[:] = answer_with(), [upstream]
            while not health.parts[DNS].ok:
                await changed.acquire()
            nursery.cancel_scope.cancel()


async def test_a_burst_is_answered_whole():
    async with serving() as (udp, _, _, _):
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            await sock.connect(udp)
            for ident in range(150):  # more than DATAGRAMS_PER_TURN, fewer than the buffer holds
                await sock.send(dns.message.make_query(WEB, "A", id=ident).to_wire())
            seen = {dns.message.from_wire(await sock.recv(1000)).id for _ in range(150)}
        assert seen == set(range(150))


async def test_a_server_that_stops_answers_what_it_has_read(monkeypatch):
    """The upstream answers only after the stop has begun."""
    monkeypatch.setattr(task, "LAST_ANSWERS_S", DEADLINE_S)
    with (
        trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as upstream,
        trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client,
        trio.fail_after(DEADLINE_S),
    ):
        await upstream.bind(("127.0.0.1", 0))

        async def answer_late(data, peer):
            await trio.sleep(0.05)
            await upstream.sendto(answer_with()(dns.message.from_wire(data)).to_wire(), peer)

        async with (
            trio.open_nursery() as nursery,
            serving(upstreams=(Upstream(*upstream.getsockname()),)) as (udp, _, _, _),
        ):
            await client.sendto(dns.message.make_query("example.com", "A").to_wire(), udp)
            nursery.start_soon(answer_late, *await upstream.recvfrom(4096))
        assert first(dns.message.from_wire(await client.recv(4096))) == "192.0.2.1"


async def test_a_silent_upstream_does_not_hold_up_the_stop(monkeypatch):
    monkeypatch.setattr(task, "LAST_ANSWERS_S", 0.05)
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 5.0)
    asked = trio.Event()
    with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        async with serving(lambda _: asked.set()) as (udp, _, _, server):
            await client.sendto(dns.message.make_query("example.com", "A").to_wire(), udp)
            await asked.wait()
    forwarded = server.statistics().forward
    assert (forwarded.in_flight, forwarded.failed) == (0, 0), "its tries were not waited for"


async def test_noise_is_survived():
    async with serving() as (udp, _, _, server):
        with trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            await sock.connect(udp)
            for noise in (b"", b"x", b"\xff" * 400, b"\0" * 12):
                await sock.send(noise)
            assert first(await ask(udp, WEB)) == "10.43.0.7"
        assert server.statistics().dropped >= 2


async def test_tcp_pipelines_and_takes_fragments():
    async with serving() as (_, tcp, _, _):
        stream = await trio.open_tcp_stream(*tcp)
        async with stream:
            whole = b"".join(framed(WEB, ident) for ident in range(5))
            for at in range(0, len(whole), 7):
                await stream.send_all(whole[at : at + 7])
            assert [(await read_tcp(stream)).id for _ in range(5)] == list(range(5))


async def test_a_slow_forward_does_not_hold_up_the_connection():
    release = trio.Event()

    def silent(query: dns.message.Message) -> None:
        release.set()

    async with serving(silent) as (_, tcp, _, _), await trio.open_tcp_stream(*tcp) as stream:
        await stream.send_all(framed("slow.example.com", 1))
        await release.wait()
        await stream.send_all(framed(WEB, 2))
        assert (await read_tcp(stream)).id == 2


@pytest.mark.parametrize("noise", [b"\xff\xff", b"\0\x05abcde", b"\0\0"])
async def test_a_peer_that_speaks_no_dns_is_hung_up_on(noise):
    async with serving() as (_, tcp, _, _), await trio.open_tcp_stream(*tcp) as stream:
        await stream.send_all(noise)
        assert await stream.receive_some(1) == b""


async def test_idle_connections_end_and_make_room(monkeypatch):
    monkeypatch.setattr(task, "TCP_IDLE_S", 0.05)
    monkeypatch.setattr(task, "TCP_CONNECTIONS_MAX", 2)
    async with serving() as (_, tcp, _, _):
        idle = [await trio.open_tcp_stream(*tcp) for _ in range(2)]
        async with await trio.open_tcp_stream(*tcp) as stream:  # waits in the backlog
            await stream.send_all(framed(WEB))
            assert first(await read_tcp(stream)) == "10.43.0.7"
        for one in idle:
            assert await one.receive_some(1) == b""
            await one.aclose()


async def test_a_client_that_never_reads_is_cut_off(monkeypatch):
    monkeypatch.setattr(task, "TCP_SEND_S", 0.05)
    async with serving() as (_, tcp, _, _), await trio.open_tcp_stream(*tcp) as stream:

        async def flood() -> None:
            while True:
                await stream.send_all(framed(WEB) * 1000)

        with pytest.raises(trio.BrokenResourceError):
            await flood()


async def test_other_names_go_upstream_once_and_are_then_remembered():
    async with serving(answer_with()) as (udp, _, (fake,), server):
        assert first(await ask(udp, "example.com")) == "192.0.2.1"
        again = await ask(udp, "EXAMPLE.com")
        assert first(again) == "192.0.2.1"
        assert again.answer[0].ttl <= 60
        assert fake.asked == ["udp example.com."]
        assert server.statistics().forward.cached == 1


async def test_an_external_name_comes_with_the_address_that_upstream_knows():
    async with serving(answer_with()) as (udp, tcp, (fake,), _):
        far = "far.default.svc.cluster.local"
        for _ in range(2):  # the second from memory
            found = [str(r[0]) for r in (await ask(udp, far)).answer]
            assert found == ["example.com.", "192.0.2.1"]
        async with await trio.open_tcp_stream(*tcp) as stream:
            await stream.send_all(framed(far))
            assert [str(r[0]) for r in (await read_tcp(stream)).answer] == found
        assert fake.asked == ["udp example.com."]


async def test_those_who_ask_the_same_wait_for_one_answer(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 0.3)
    held: list[dns.message.Message] = []

    def hold(query: dns.message.Message) -> None:
        held.append(query)

    async with serving(hold) as (udp, _, (fake,), server), trio.open_nursery() as nursery:
        answers: list[str] = []

        async def client() -> None:
            answers.append(first(await ask(udp, "example.com")))

        for _ in range(3):
            nursery.start_soon(client)
        while server.statistics().queries < 3 or not held:
            await trio.testing.wait_all_tasks_blocked(0.001)
        fake.answer = answer_with()
        # The held question is asked again at the second try, and then answered for all three.
        nursery.cancel_scope.deadline = trio.current_time() + DEADLINE_S
    assert answers == ["192.0.2.1"] * 3
    assert len(held) == 1
    assert len(fake.asked) == 2


async def test_a_dead_upstream_costs_one_try_and_is_then_asked_last(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 0.1)
    async with serving(lambda query: None, answer_with()) as (udp, _, (dead, live), _):
        assert first(await ask(udp, "a.example.com")) == "192.0.2.1"
        assert first(await ask(udp, "b.example.com")) == "192.0.2.1"
        assert dead.asked == ["udp a.example.com."]
        assert live.asked == ["udp a.example.com.", "udp b.example.com."]


def unable(query: dns.message.Message) -> dns.message.Message:
    reply = dns.message.make_response(query)
    reply.set_rcode(dns.rcode.REFUSED)
    return reply


async def test_one_that_cannot_say_leaves_it_to_the_next():
    async with serving(unable, answer_with()) as (udp, _, (poor, live), _):
        for name in ("a.example.com", "b.example.com"):
            assert first(await ask(udp, name)) == "192.0.2.1"
        assert (len(poor.asked), len(live.asked)) == (2, 2), "it may know the next name alone"
    async with serving(unable, unable) as (udp, _, fakes, _):
        assert (await ask(udp, "a.example.com")).rcode() == dns.rcode.REFUSED
        assert [len(fake.asked) for fake in fakes] == [1, 1]


async def test_a_closed_port_is_known_at_once(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 1000.0)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
    closed = (Upstream("127.0.0.1", port),)
    async with serving(upstreams=closed) as (udp, _, _, _):
        assert (await ask(udp, "example.com")).rcode() == dns.rcode.SERVFAIL


async def test_upstreams_that_fail_at_once_cost_no_try(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 1000.0)
    async with serving(answer_with()) as (_, _, (fake,), _):
        port = fake.udp.getsockname()[1]
        # connect(2) to a broadcast address is refused at once.
        dead = tuple(Upstream("255.255.255.255", 1000 + i) for i in range(3))
        forwarder = Forwarder(lambda: (*dead, Upstream("127.0.0.1", port)))
        wire = dns.message.make_query("example.com", "A").to_wire()
        reply = await forwarder.resolve(m.parse_query(wire), udp=True)
        assert first(dns.message.from_wire(reply)) == "192.0.2.1"


async def test_without_upstreams_the_answer_is_servfail_at_once():
    async with serving() as (udp, tcp, _, _):
        assert (await ask(udp, "example.com")).rcode() == dns.rcode.SERVFAIL
        async with await trio.open_tcp_stream(*tcp) as stream:
            await stream.send_all(framed("example.com"))
            assert (await read_tcp(stream)).rcode() == dns.rcode.SERVFAIL


async def test_a_truncated_answer_is_fetched_over_tcp():
    async with serving(answer_with(count=100)) as (udp, tcp, (fake,), _):
        cut = await ask(udp, "example.com")  # too large for this client: it is told so
        assert cut.flags & dns.flags.TC
        async with await trio.open_tcp_stream(*tcp) as stream:
            await stream.send_all(framed("example.com"))
            assert len((await read_tcp(stream)).answer[0]) == 100
        assert fake.asked == ["udp example.com.", "tcp example.com."]


async def test_forged_answers_are_ignored():
    def forge(query: dns.message.Message) -> bytes:
        if forge.count == 0:  # wrong id, then wrong question, then the truth
            reply = answer_with("192.0.2.66")(query)
            reply.id ^= 1
        elif forge.count == 1:
            other = dns.message.make_query("evil.example.com", "A", id=query.id)
            reply = answer_with("192.0.2.66")(other)
        else:
            reply = answer_with()(query)
        forge.count += 1
        return reply.to_wire()

    forge.count = 0

    with trio.fail_after(DEADLINE_S), trio.socket.socket(type=socket.SOCK_DGRAM) as upstream:
        await upstream.bind(("127.0.0.1", 0))
        forwarder = Forwarder(lambda: (Upstream("127.0.0.1", upstream.getsockname()[1]),))

        async def serve() -> None:
            data, peer = await upstream.recvfrom(4096)
            for _ in range(3):
                await upstream.sendto(forge(dns.message.from_wire(data)), peer)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            wire = dns.message.make_query("example.com", "A").to_wire()
            reply = await forwarder.resolve(m.parse_query(wire), udp=True)
        assert first(dns.message.from_wire(reply)) == "192.0.2.1"


async def test_questions_in_flight_are_limited(monkeypatch):
    monkeypatch.setattr(forward, "QUESTIONS_MAX", 3)
    unanswered = serving(lambda query: None)
    async with unanswered as (udp, _, (fake,), server), trio.open_nursery() as nursery:
        for i in range(3):
            nursery.start_soon(ask, udp, f"{i}.example.com")
        while len(fake.asked) < 3:
            await trio.testing.wait_all_tasks_blocked(0.001)
        assert (await ask(udp, "3.example.com")).rcode() == dns.rcode.SERVFAIL
        assert first(await ask(udp, WEB)) == "10.43.0.7"
        assert server.statistics().forward.refused == 1
        nursery.cancel_scope.cancel()


async def test_an_upstream_that_forwards_back_to_us_ends_in_servfail(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 0.2)
    async with trio.open_nursery() as nursery:
        relay = trio.socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        await relay.bind(("127.0.0.1", 0))
        loop = (Upstream("127.0.0.1", relay.getsockname()[1]),)
        async with serving(upstreams=loop) as (udp, _, _, server):
            relayed = 0

            async def forward_back() -> None:
                nonlocal relayed
                while True:
                    data, _ = await relay.recvfrom(4096)
                    relayed += 1
                    await relay.sendto(data, udp)

            nursery.start_soon(forward_back)
            assert (await ask(udp, "example.com")).rcode() == dns.rcode.SERVFAIL
            assert relayed == forward.TRIES
            assert server.statistics().forward.asked == 1
        nursery.cancel_scope.cancel()
    relay.close()


async def test_upstream_garbage_is_servfail(monkeypatch):
    monkeypatch.setattr(forward, "TRY_TIMEOUT_S", 0.1)
    async with serving(lambda query: b"\xff" * 40) as (udp, _, _, _):
        assert (await ask(udp, "example.com")).rcode() == dns.rcode.SERVFAIL


def test_resolv_conf_is_read_again_when_it_changes(tmp_path):
    path = tmp_path / "resolv.conf"
    upstreams = ResolvConf(frozenset({"10.43.0.10"}), path)
    assert upstreams() == ()
    path.write_text("nameserver 10.43.0.10\n")
    assert upstreams() == ()
    path.write_text("nameserver 10.43.0.10\nnameserver 192.0.2.53\n")
    assert upstreams() == (Upstream("192.0.2.53"),)
    path.unlink()
    assert upstreams() == ()


# --- run ------------------------------------------------------------------------------------


def put(cache: Cache, obj: Object, revision: int = 1) -> None:
    doc = codec.unstructure(obj)
    cache.apply([Event(Revision(revision), EventType.ADDED, obj.key, doc, None)])


def config(port: int) -> Config:
    return Config(node_name="n", dns_port=port, dns_upstream=("192.0.2.1",))


async def test_run_waits_for_the_address_and_follows_changes():
    cache, port = Cache(), free_port()
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            started = trio.Event()

            async def start() -> None:
                await nursery.start(task.run, config(port), cache, FdStore())
                started.set()

            nursery.start_soon(start)
            await trio.testing.wait_all_tasks_blocked()
            assert not started.is_set()
            put(cache, Node(metadata=ObjectMeta(name="n"), spec=NodeSpec(pod_cidr="127.77.0.0/24")))
            await started.wait()
            address = ("127.77.0.1", port)
            assert (await ask(address, WEB)).rcode() == dns.rcode.NXDOMAIN
            for revision, ip in enumerate(("10.43.0.7", "10.43.0.8"), start=2):
                put(cache, service("web", ip), revision)
                await trio.testing.wait_all_tasks_blocked()
                assert first(await ask(address, WEB)) == ip
            moved = NodeSpec(pod_cidr="127.77.9.0/24")
            put(cache, Node(metadata=ObjectMeta(name="n"), spec=moved), 9)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert first(await ask(("127.77.9.1", port), WEB)) == "10.43.0.8"
            nursery.cancel_scope.cancel()


def test_sockets_bound_elsewhere_are_not_taken():
    port = free_port()
    stale = [
        socket.socket(socket.AF_INET, kind) for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)
    ]
    for sock in stale:
        sock.bind(("127.0.0.1", 0))
    store = FdStore(stored={task.UDP_NAME: [stale[0]], task.TCP_NAME: [stale[1]]})
    udp, tcp = task.open_sockets("127.77.0.1", port, store)
    assert udp.getsockname() == tcp.getsockname() == ("127.77.0.1", port)
    assert stale[0].fileno() == stale[1].fileno() == -1
    store = FdStore(stored={task.UDP_NAME: [udp], task.TCP_NAME: [tcp]})
    assert task.open_sockets("127.77.0.1", port, store) == (udp, tcp)
    udp.close()
    tcp.close()


def test_a_taken_port_is_named():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("127.77.0.1", 0))
        port = other.getsockname()[1]
        with pytest.raises(Unavailable, match=f"127.77.0.1:{port}"):
            task.open_sockets("127.77.0.1", port, FdStore())
