"""The mutual-TLS listener on `peer_port`. It authenticates peers and dispatches by ALPN name.

Each protocol handler receives the stream and a `PeerIdentity`.

Unauthenticated connections and join requests have their own limits, in total and per address, so
outsiders cannot crowd out members. Handshakes have a deadline, and each member has a connection
limit. In edgek's own protocols, the listener first sends one frame with `ready` or the reason for a
refusal, which TLS alone cannot convey. On http/1.1, a refusal is a 403.

If `peer_port` is in use, the agent runs alone, reports it (`problem`) and retries every
BIND_RETRY_S. A broken stream or a failing handler closes only that connection.
"""

from __future__ import annotations

import errno
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from ssl import SSLError

import orjson
import trio

from edgek.agent.peers import frames, tls_errors
from edgek.agent.peers.directory import Directory, PeerIdentity, authenticate
from edgek.agent.peers.tls import Contexts
from edgek.cluster.security import certificates, joining
from edgek.errors import EdgekError, PeerRefused
from edgek.server import statuses
from edgek.util.classes import Factory, define, frozen
from edgek.util.net.sockets import allow_slow_reader, bind, enable_keepalive, plain_address

log = logging.getLogger(__name__)

JOIN, HTTP = joining.ALPN, "http/1.1"
HANDSHAKE_TIMEOUT_S = 10.0  # 3 ms on a LAN; an overloaded host on bad Wi-Fi needs seconds
UNAUTHENTICATED_MAX = 64  # each takes about 60 kB
UNAUTHENTICATED_PER_ADDRESS_MAX = 16  # several hosts may share an address behind NAT
MEMBERS_MAX = 1024  # connections of members; 128 of 8 each
CONNECTIONS_PER_MEMBER_MAX = 64  # replication, keys and forwarded API requests
JOIN_TIMEOUT_S = 60.0  # for a whole join, including slow disk writes
BIND_RETRY_S = 5.0
DESCRIPTORS_RETRY_S = 0.1  # after EMFILE, as trio's serve_listeners
CLOSE_TIMEOUT_S = 2.0  # to send the TLS close_notify
_SHORT_OF_DESCRIPTORS = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}

TLSStream = trio.SSLStream[trio.SocketStream]
Handler = Callable[[TLSStream, PeerIdentity], Awaitable[None]]


@frozen
class ListenerStatistics:
    open: int
    accepted: int
    crowded: int  # closed at once, by a limit
    refused: int  # failed handshakes and rejected certificates
    problem: str  # "": listening


@define(eq=False, repr=False, slots=False)
class Listener:
    """All connections of `peer_port`."""

    _contexts: Contexts
    _directory: Directory
    _handlers: Mapping[str, Handler]  # by ALPN name; all but edgek-join/1 need a certificate
    _cluster_id: str
    _now: Callable[[], float]
    _handshake_timeout_s: float = HANDSHAKE_TIMEOUT_S
    _unauthenticated: Counter[str] = Factory(Counter)  # by address
    _members: Counter[str] = Factory(Counter)  # by name
    _scopes: dict[trio.CancelScope, PeerIdentity] = Factory(dict)  # of members' connections
    _counts: Counter[str] = Factory(Counter)  # by the field of ListenerStatistics
    problem: str = ""
    port: int = 0  # where it listens; 0: not yet

    def statistics(self) -> ListenerStatistics:
        c = self._counts
        opened = self._unauthenticated.total() + self._members.total()
        return ListenerStatistics(opened, c["accepted"], c["crowded"], c["refused"], self.problem)

    def end(self, is_member: Callable[[PeerIdentity], bool]) -> None:
        """Closes the connections of members that are no longer accepted."""
        for scope, peer in self._scopes.items():
            if not is_member(peer):
                log.info("peers.revoked node=%s remote=%s", peer.name, peer.remote)
                scope.cancel()

    async def run(
        self, port: int, *, task_status: trio.TaskStatus[Listener] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serves `port` (0 for any free one) on all addresses until cancelled. The task reports
        that it has started even if the port is in use."""
        sockets = self._bind(port)
        task_status.started(self)
        while not sockets:
            await trio.sleep(BIND_RETRY_S)
            sockets = self._bind(port)
        async with trio.open_nursery() as nursery:
            for sock in sockets:
                nursery.start_soon(self._accept_all, sock, nursery)

    def _bind(self, port: int) -> list[trio.socket.SocketType]:
        """Binds IPv4 and, if available, IPv6. On failure, sets `problem` and returns []."""
        try:
            sockets = bind(port)
        except OSError as error:
            problem = f"listen on TCP port {port}: {error.strerror or error}"
            if problem != self.problem:
                log.warning("peers.listen_failed port=%d error=%s", port, error)
            self.problem = problem
            return []
        self.problem = ""
        self.port = sockets[0].getsockname()[1]
        return sockets

    async def _accept_all(self, sock: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        with sock:
            while True:
                try:
                    accepted, address = await sock.accept()
                except OSError as error:
                    if error.errno in _SHORT_OF_DESCRIPTORS:
                        log.warning("peers.accept_failed error=%s", error)
                        await trio.sleep(DESCRIPTORS_RETRY_S)
                    continue  # Otherwise the client has already disconnected.
                self._counts["accepted"] += 1
                remote = plain_address(address[0])
                if self._over_limit(remote):
                    self._counts["crowded"] += 1
                    accepted.close()
                    continue
                self._unauthenticated[remote] += 1
                enable_keepalive(accepted)
                nursery.start_soon(self._serve, trio.SocketStream(accepted), remote)

    def _over_limit(self, remote: str) -> bool:
        return (
            self._unauthenticated.total() >= UNAUTHENTICATED_MAX
            or self._unauthenticated[remote] >= UNAUTHENTICATED_PER_ADDRESS_MAX
        )

    # --- one connection ----------------------------------------------------------------------

    async def _serve(self, transport: trio.SocketStream, remote: str) -> None:
        """Serves one connection, from handshake to close. Raises only Cancelled."""
        slot = ExitStack()
        slot.callback(_release, self._unauthenticated, remote)
        try:
            await self._handle(transport, remote, slot)
        except (EdgekError, trio.BrokenResourceError, trio.ClosedResourceError, SSLError) as error:
            log.info("peers.ended remote=%s cause=%s", remote, error)
        except Exception:
            log.exception("peers.failed remote=%s", remote)
        finally:
            slot.close()
            await trio.aclose_forcefully(transport)

    async def _handle(self, transport: trio.SocketStream, remote: str, slot: ExitStack) -> None:
        stream = await self._handshake(transport, remote)
        if stream is None:
            return
        protocol = stream.selected_alpn_protocol() or ""
        if protocol == JOIN:
            with trio.move_on_after(JOIN_TIMEOUT_S):
                await self._handlers[JOIN](stream, PeerIdentity(remote=remote))
                await close(stream)
            return
        with trio.move_on_after(self._handshake_timeout_s) as deadline:
            peer = await self._identify(stream, protocol, remote)
        if deadline.cancelled_caught or peer is None:
            return
        slot.close()
        if protocol == HTTP:
            allow_slow_reader(transport.socket)
        with _held(self._members, peer.name), trio.CancelScope() as scope:
            self._scopes[scope] = peer
            try:
                await self._handlers[protocol](stream, peer)
                await close(stream)
            finally:
                del self._scopes[scope]

    async def _handshake(self, transport: trio.SocketStream, remote: str) -> TLSStream | None:
        context = self._contexts.server(tuple(self._handlers))
        stream = trio.SSLStream(transport, context, server_side=True, https_compatible=True)
        try:
            with trio.fail_after(self._handshake_timeout_s):
                await stream.do_handshake()
        except (trio.BrokenResourceError, trio.TooSlowError) as error:
            self._counts["refused"] += 1
            log.info("peers.refused cause=%s", tls_errors.of_failure(remote, error).message)
            return None
        return stream

    async def _identify(self, stream: TLSStream, protocol: str, remote: str) -> PeerIdentity | None:
        """Returns the peer's identity after accepting it, or None after sending it a refusal."""
        try:
            if protocol not in self._handlers:
                raise PeerRefused("accept connection: the client requested no supported protocol")
            peer = self._authenticate(stream, remote)
        except PeerRefused as error:
            self._counts["refused"] += 1
            log.info("peers.refused remote=%s cause=%s", remote, error)
            await _refuse(stream, protocol, error)
            return None
        if protocol != HTTP:
            await frames.send(stream, {"ready": {}})
        return peer

    def _authenticate(self, stream: TLSStream, remote: str) -> PeerIdentity:
        shown = stream.getpeercert(binary_form=True)
        if shown is None:
            raise PeerRefused(
                "accept connection: the client sent no certificate",
                hint="only members can use this port",
            )
        said = certificates.read(shown)
        peer = authenticate(
            said, self._directory, cluster_id=self._cluster_id, now=self._now(), remote=remote
        )
        crowded = self._members[peer.name] >= CONNECTIONS_PER_MEMBER_MAX
        if crowded or self._members.total() >= MEMBERS_MAX:
            raise PeerRefused(
                f"talk to {peer.name}: too many connections: {self._members[peer.name]} from this "
                f"member, {self._members.total()} in total",
                hint=f"the limits are {CONNECTIONS_PER_MEMBER_MAX} per member, {MEMBERS_MAX} total",
            )
        return peer


@contextmanager
def _held(counter: Counter[str], key: str) -> Iterator[None]:
    counter[key] += 1
    try:
        yield
    finally:
        _release(counter, key)


def _release(counter: Counter[str], key: str) -> None:
    counter[key] -= 1
    if not counter[key]:
        del counter[key]  # Zero entries would accumulate.


async def _refuse(stream: TLSStream, protocol: str, error: EdgekError) -> None:
    if protocol == HTTP:
        body = orjson.dumps(statuses.failure(error.status, str(error), reason=error.reason))
        head = (
            f"HTTP/1.1 {error.status} {error.reason}\r\nconnection: close\r\n"
            f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
        )
        await stream.send_all(head.encode() + body)
    elif protocol:
        await frames.send(stream, joining.refusal(error))
    await close(stream)


async def close(stream: TLSStream) -> None:
    """Closes the stream, with a TLS close_notify if the peer accepts it in time."""
    with trio.move_on_after(CLOSE_TIMEOUT_S):
        await stream.aclose()
