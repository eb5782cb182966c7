"""Serves DNS over UDP and TCP on this node's gateway addresses.

The sockets use IP_FREEBIND, so they can be bound before the address exists. They are kept in the
service manager's file descriptor store, so queries wait in the kernel while the agent restarts. A
server that stops first answers the datagrams that it has read; one that is killed loses those. The
dataplane forwards <dns_ip>:53 to `dns_port`, which needs no capability to bind.

A stop closes TCP connections at once. Clients must repeat the queries that got no answer, which
glibc does after five seconds over UDP.
"""

from __future__ import annotations

import contextlib
import logging
import socket
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from random import SystemRandom

import trio

from edgek.api.apps import EndpointSlice
from edgek.api.core import Node, Service
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.kinds.service import ALIASES, NETWORKS
from edgek.api.machinery.dualstack import pair
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Membership, View
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.host.facts.health import HealthRegistry
from edgek.network.addresses import ipam
from edgek.network.dns import message as m
from edgek.network.dns import outage
from edgek.network.dns.answers import Answers, Ask, failure
from edgek.network.dns.forward import (
    Forwarder,
    ForwardStatistics,
    ResolvConf,
    Upstream,
    parse_upstreams,
)
from edgek.network.dns.responder import QUERY_BYTES_MAX, Address, Responder
from edgek.network.dns.zone import Zone
from edgek.network.nftables.nfnl import SO_RCVBUFFORCE, grow_buffer
from edgek.util.classes import frozen
from edgek.util.systemd import FdStore

log = logging.getLogger(__name__)

UDP_NAME, TCP_NAME = "dns-udp", "dns-tcp"  # in the service manager's store
OF_IPV6 = "-ipv6"  # behind them, for the sockets of the IPv6 address
# Queries that wait in the kernel while the agent restarts: about 1,000, a second of a busy node.
RECEIVE_BUFFER_BYTES = 1 << 20
DATAGRAMS_PER_TURN = 64  # 2 to 4 ms; then other tasks get their turn
MISSES_MAX = 4096  # datagrams of a socket that wait for the loop, 300 bytes each; more are dropped
CLIENTS_WAITING_MAX = 1024  # for upstream answers, over UDP; then SERVFAIL. About 3 kB each
LAST_ANSWERS_S = 0.5  # how long a stop waits for upstream answers, while new queries wait for it
TCP_BACKLOG = 128
TCP_CONNECTIONS_MAX = 64  # more wait in the backlog until one ends or idles out
TCP_IDLE_S = 5.0  # RFC 7766 §6.2.3: a few seconds, and less is allowed under pressure
TCP_SEND_S = 5.0  # a client that does not read its answers is cut off
TCP_PIPELINE_MAX = 16  # forwarded questions of one connection in flight; then we stop reading
# ip(7), ipv6(7); the socket module names the first from 3.13 on
_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}


@frozen
class DnsStatistics:
    address: str  # "10.42.0.1:5533", and behind it "[fd65:6467:6b::a2a:1]:5533", if there is one
    queries: int
    dropped: int  # answers the kernel would not take, and datagrams that deserve none
    forward: ForwardStatistics


class DnsServer:
    """The loops over one `Answers` and one `Forwarder`: `serve` once for each address."""

    def __init__(self, answers: Answers, forwarder: Forwarder) -> None:
        self.address = ""  # where it is asked, for people
        self._answers = answers
        self._forwarder = forwarder
        self._queries = self._dropped = 0
        self._listeners: list[_UdpListener] = []

    def statistics(self) -> DnsStatistics:
        return DnsStatistics(
            self.address,
            self._queries + sum(d.responder.queries for d in self._listeners),
            self._dropped + sum(d.dropped for d in self._listeners),
            self._forwarder.statistics(),
        )

    async def serve(self, udp: socket.socket, tcp: socket.socket) -> None:
        """Until cancelled. Takes both sockets over."""
        with udp, tcp:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.serve_udp, udp)
                nursery.start_soon(self.serve_tcp, tcp)

    # --- UDP ---------------------------------------------------------------------------------

    async def serve_udp(self, sock: socket.socket) -> None:
        listener = _UdpListener(sock, self._answers.ready)
        self._listeners.append(listener)
        answering = trio.CancelScope(shield=True)

        async def answer() -> None:
            with answering:
                await self._answer_misses(sock, listener)

        responder = listener.responder
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_stop_at_end, responder)
            nursery.start_soon(answer)
            try:
                await trio.to_thread.run_sync(responder.run, limiter=trio.CapacityLimiter(1))
            finally:
                answering.deadline = trio.current_time() + LAST_ANSWERS_S
                listener.close()

    async def _answer_misses(self, sock: socket.socket, listener: _UdpListener) -> None:
        """Return once the listener is closed and all its misses are answered."""
        async with trio.open_nursery() as nursery:
            while await listener.wait():
                for _ in range(min(len(listener.misses), DATAGRAMS_PER_TURN)):
                    data, peer = listener.misses.popleft()
                    self._answer_one(sock, data, peer, nursery)

    def _answer_one(
        self, sock: socket.socket, data: bytes, peer: Address, nursery: trio.Nursery
    ) -> None:
        reply = self._answers.respond(data, udp=True, client=peer[0])
        if isinstance(reply, Ask):
            ask, query = reply, reply.query
            reply = self._forwarder.cached(query, udp=True)
            if reply is None and len(nursery.child_tasks) >= CLIENTS_WAITING_MAX:
                reply = failure(query, m.SERVFAIL)
            if reply is None:
                nursery.start_soon(self._forward_udp, sock, ask, peer)
                return
            reply = ask.finish(reply, udp=True)
        self._send(sock, reply, peer)

    async def _forward_udp(self, sock: socket.socket, ask: Ask, peer: Address) -> None:
        reply = await self._forwarder.resolve(ask.query, udp=True)
        self._send(sock, ask.finish(reply, udp=True), peer)

    def _send(self, sock: socket.socket, reply: bytes | None, peer: Address) -> None:
        if reply is None:
            self._dropped += 1
            return
        try:
            sock.sendto(reply, socket.MSG_DONTWAIT, peer)
        except OSError as error:  # no route back, a full queue: the client asks again
            self._dropped += 1
            log.debug("dns.answer_dropped peer=%s cause=%s", peer[0], error.strerror)

    # --- TCP ---------------------------------------------------------------------------------

    async def serve_tcp(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        slots = trio.Semaphore(TCP_CONNECTIONS_MAX)
        listener = _Bounded(trio.SocketListener(trio.socket.from_stdlib_socket(sock)), slots)

        async def handle(stream: trio.SocketStream) -> None:
            client = ""
            with contextlib.suppress(OSError):  # It may have gone already.
                client = stream.socket.getpeername()[0]
            try:
                await self.serve_stream(stream, client)
            finally:
                slots.release()

        await trio.serve_listeners(handle, [listener])

    async def serve_stream(self, stream: trio.abc.Stream, client: str = "") -> None:
        """One connection: questions with a two-byte length each, answers as they come."""
        send_lock = trio.Lock()
        pipeline = trio.Semaphore(TCP_PIPELINE_MAX)
        async with stream, trio.open_nursery() as nursery:

            async def send(reply: bytes) -> None:
                with trio.move_on_after(TCP_SEND_S) as patience:
                    try:
                        async with send_lock:
                            await stream.send_all(len(reply).to_bytes(2, "big") + reply)
                    except trio.BrokenResourceError, trio.ClosedResourceError:
                        nursery.cancel_scope.cancel()
                if patience.cancelled_caught:  # half an answer may be out: the stream is lost
                    nursery.cancel_scope.cancel()

            async def forward(ask: Ask) -> None:
                try:
                    reply = await self._forwarder.resolve(ask.query, udp=False)
                    await send(ask.finish(reply, udp=False))
                finally:
                    pipeline.release()

            buffer = b""
            while (chunk := await _receive(stream)) and len(buffer) <= QUERY_BYTES_MAX + 2:
                buffer += chunk
                while True:
                    size = int.from_bytes(buffer[:2], "big")
                    if len(buffer) < 2 or len(buffer) < size + 2:
                        break
                    data, buffer = buffer[2 : size + 2], buffer[size + 2 :]
                    self._queries += 1
                    reply = self._answers.respond(data, udp=False, client=client)
                    if isinstance(reply, Ask):
                        await pipeline.acquire()
                        nursery.start_soon(forward, reply)
                    elif reply is None:
                        return  # this peer does not speak DNS
                    else:
                        await send(reply)
                if len(buffer) >= 2 and int.from_bytes(buffer[:2], "big") > QUERY_BYTES_MAX:
                    return


class _UdpListener:
    """A UDP socket's responder, and the queue of its cache misses for the event loop."""

    def __init__(self, sock: socket.socket, ready: Mapping[bytes, bytes]) -> None:
        self.responder = Responder(sock, ready, self._enqueue)
        self.misses: deque[tuple[bytes, Address]] = deque()
        self._lost = 0  # for want of room in there
        self._closed = False
        self._woken = trio.Event()
        self._token = trio.lowlevel.current_trio_token()

    @property
    def dropped(self) -> int:
        return self.responder.dropped + self._lost

    async def wait(self) -> bool:
        """Wait until a miss is queued. Return False if none is, and no more will come."""
        await trio.lowlevel.checkpoint()
        while not self.misses and not self._closed:
            await self._woken.wait()
            self._woken = trio.Event()
        return bool(self.misses)

    def close(self) -> None:
        """Call it after the responder has returned."""
        self._closed = True
        self._wake()

    def _enqueue(self, queries: list[tuple[bytes, Address]]) -> None:
        """In the responder's thread: these are for the loop."""
        room = MISSES_MAX - len(self.misses)
        self.misses.extend(queries[:room])
        self._lost += max(0, len(queries) - room)
        with contextlib.suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._wake, idempotent=True)

    def _wake(self) -> None:
        self._woken.set()


async def _stop_at_end(responder: Responder) -> None:
    try:
        await trio.sleep_forever()
    finally:
        responder.stop()


class _Bounded(trio.abc.Listener[trio.SocketStream]):
    """Accepts only while a slot is free; whoever handles the stream gives the slot back."""

    def __init__(self, inner: trio.SocketListener, slots: trio.Semaphore) -> None:
        self._inner = inner
        self._slots = slots

    async def accept(self) -> trio.SocketStream:
        await self._slots.acquire()
        try:
            return await self._inner.accept()
        except BaseException:
            self._slots.release()
            raise

    async def aclose(self) -> None:
        await self._inner.aclose()


async def _receive(stream: trio.abc.Stream) -> bytes:
    """What came; b"" at the end, after TCP_IDLE_S of nothing, or when the peer is lost."""
    with trio.move_on_after(TCP_IDLE_S), contextlib.suppress(trio.BrokenResourceError):
        return bytes(await stream.receive_some(QUERY_BYTES_MAX))
    return b""


# --- start ---------------------------------------------------------------------------------


async def run(
    config: Config,
    cache: Cache,
    fdstore: FdStore,
    membership: Membership | None = None,
    ipv6_prefix: str = "",
    health: HealthRegistry | None = None,
    *,
    task_status: trio.TaskStatus[DnsServer] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Until cancelled. Started once all sockets are bound, which waits for this node's podCIDR; and
    bound anew when that is another, for pods are sent to its first address.

    `membership`: endpoints of nodes that it does not find are left out of answers.
    `ipv6_prefix`: as the dataplane has it; "": nobody here asks by IPv6.
    Raises Unavailable when the address is taken by another program.
    """
    gateway, port = await _gateway(config, cache), config.dns_port
    dns_ip = config.dns_address
    zone = Zone(
        cache.snapshot,
        config.cluster_domain,
        blocks=(config.pod_cidr, config.service_cidr),
        dns_ip=dns_ip,
        prefix=config.ipv6_prefix,
        live=_answering(membership),
    )
    answers = Answers(zone, SystemRandom())
    cache.observe(partial(_renew, answers))
    if membership is not None:
        membership.listen(_LivenessWatcher(membership.view, answers).see)
    own = frozenset((*pair(ipv6_prefix, gateway), *pair(ipv6_prefix, dns_ip)))
    forwarder = Forwarder(_upstreams(config, own))
    server = DnsServer(answers, forwarder)
    started = False
    while True:
        addresses = pair(ipv6_prefix, gateway)
        sockets = [open_sockets(address, port, fdstore) for address in addresses]
        async with trio.open_nursery() as nursery:
            if health is not None:
                nursery.start_soon(outage.watch, forwarder, health)
            for udp, tcp in sockets:
                nursery.start_soon(server.serve, udp, tcp)
            server.address = ", ".join(
                f"[{a}]:{port}" if ":" in a else f"{a}:{port}" for a in addresses
            )
            log.info("dns.listening address=%s", server.address)
            if not started:
                started = True
                task_status.started(server)
            gateway = await _gateway(config, cache, before=gateway)
            nursery.cancel_scope.cancel()


def _renew(answers: Answers, obj: Object, prev: Object | None) -> None:
    """At every change of an object, at once: the next answer has it."""
    if isinstance(obj, Service):
        answers.renew(obj.key)
        if not {ALIASES, NETWORKS}.isdisjoint(obj.metadata.annotations):
            answers.forget()  # Names that did not exist may now be its.
    elif isinstance(obj, EndpointSlice):
        for slice_ in (obj, prev) if prev is not None else (obj,):
            name = slice_.metadata.labels.get(SERVICE_NAME_LABEL)
            if name:
                answers.renew(ObjectKey(Service.KIND, obj.key.namespace, name))


class _LivenessWatcher:
    """Drops the cached answers when a node fails or returns."""

    def __init__(self, view: View, answers: Answers) -> None:
        self._answering = view.answering
        self._answers = answers

    def see(self, view: View) -> None:
        if view.answering != self._answering:
            self._answering = view.answering
            self._answers.forget()


def open_sockets(address: str, port: int, fdstore: FdStore) -> tuple[socket.socket, socket.socket]:
    """The UDP and the listening TCP socket: those an earlier agent left if they are bound to
    this very address, else new ones, which are then left for the next agent."""
    behind = OF_IPV6 if ":" in address else ""
    return (
        _open(UDP_NAME + behind, socket.SOCK_DGRAM, address, port, fdstore),
        _open(TCP_NAME + behind, socket.SOCK_STREAM, address, port, fdstore),
    )


def _open(name: str, kind: int, address: str, port: int, fdstore: FdStore) -> socket.socket:
    kept = fdstore.take(name)
    if kept is not None:
        if kept.type == kind and kept.getsockname()[:2] == (address, port):
            return kept
        log.warning("dns.socket_discarded name=%s bound=%s", name, kept.getsockname())
        kept.close()
        fdstore.forget(name)
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
    try:
        sock.setsockopt(*_FREEBIND[sock.family], 1)
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            grow_buffer(sock, SO_RCVBUFFORCE, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        sock.bind((address, port))
        if kind == socket.SOCK_STREAM:
            sock.listen(TCP_BACKLOG)
    except OSError as error:
        sock.close()
        raise Unavailable(
            f"listen for DNS on {address}:{port}: {error.strerror}",
            hint="check with `ss -lunt` whether the port is in use, or change dns_port",
        ) from error
    fdstore.keep(name, sock)
    return sock


def _answering(membership: Membership | None) -> Callable[[str], bool]:
    if membership is None:
        return lambda name: True
    return lambda name: name in membership.view.answering


async def _gateway(config: Config, cache: Cache, before: str = "") -> str:
    """This node's, once it has one other than `before`."""
    with cache.changes({Node}) as changes:
        while True:
            node = cache.snapshot.get(Node, "", config.node_name)
            cidr = node.spec.pod_cidr if node is not None else None
            if cidr and (gateway := ipam.gateway(cidr)) != before:
                return gateway
            await changes.wait()


def _upstreams(config: Config, own: frozenset[str]) -> Callable[[], tuple[Upstream, ...]]:
    if not config.dns_upstream:
        return ResolvConf(own)
    fixed = parse_upstreams(config.dns_upstream, own)
    return lambda: fixed
