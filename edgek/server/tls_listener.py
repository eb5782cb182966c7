"""Accepts remote clients on the API's TLS port.

Remote clients have their own `Server`, and so their own limits for connections and request bodies.
They get only a share of the connections to other members. However many there are, the socket and
replication therefore keep working.
"""

from __future__ import annotations

import hashlib
import logging
import ssl
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import trio
from attrs import evolve

from edgek.cluster.security import port_certificate
from edgek.cluster.security.trust import Trust
from edgek.config import Config
from edgek.errors import EdgekError, TooManyRequests, Unauthorized
from edgek.server import app, audit
from edgek.server.authentication import authenticate
from edgek.server.context import Context, Remote
from edgek.server.http.messages import Peer, Request
from edgek.server.listener import DESCRIPTORS_RETRY_S, Server, limits_of
from edgek.util.net.keypair import load_key_pair
from edgek.util.net.sockets import allow_slow_reader, enable_keepalive, plain_address

log = logging.getLogger(__name__)

HANDSHAKE_TIMEOUT_S = 10.0
ALERT_WAIT_S = 1.0
HANDSHAKES_MAX = 128  # Each takes about 60 kB. The oldest makes room for a new one.
PER_ADDRESS_MAX = 100  # Clients use one connection for each watch and each parallel request.
FORWARDED_PER_NODE_MAX = 32  # A member accepts 64 connections from each other member.
FORWARD_WAIT_S = 5.0


class TLSListener:
    def __init__(
        self, context: Context, trust: Trust, addresses: Callable[[], tuple[str, ...]]
    ) -> None:
        if context.remote is not None:
            context = evolve(context, remote=_limited(context.remote))
        self._context, self._trust, self._addresses = context, trust, addresses
        config = context.config
        handler = app.make_handler(context)  # It authenticates every peer that has an address.
        self._server = Server(handler, limits_of(config), config.connections_max, self._screen)
        self._tls: tuple[tuple[str, ...], ssl.SSLContext] | None = None
        self._certificate = b""  # that of `_tls`, as PEM
        self._handshakes: dict[trio.CancelScope, None] = {}  # The oldest is first.
        self._by_address: Counter[str] = Counter()

    def counts(self) -> dict[str, int]:
        return self._server.counts()

    def fingerprint(self) -> str:
        """Return the SHA-256 of the certificate that the next client gets, as browsers show it."""
        self._tls_context()
        encoded = ssl.PEM_cert_to_DER_cert(self._certificate.decode())
        return hashlib.sha256(encoded).digest().hex(":").upper()

    async def serve(self, sockets: Sequence[trio.socket.SocketType]) -> None:
        """Accept until cancelled. Running requests may then finish."""
        async with trio.open_nursery() as nursery:
            try:
                for listening in sockets:
                    nursery.start_soon(self._accept, listening, nursery)
                await trio.sleep_forever()
            finally:
                self._server.drain()

    def _screen(self, request: Request) -> None:
        """Refuse a stranger's request before its body takes any memory."""
        try:
            authenticate(self._context, request)
        except Unauthorized as error:
            audit.unauthenticated(request, error.status, self._context.now())
            raise

    async def _accept(self, listening: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        with listening:
            while True:
                try:
                    accepted, remote = await listening.accept()
                except OSError as error:
                    log.debug("api.accept_failed error=%s", error)
                    await trio.sleep(DESCRIPTORS_RETRY_S)
                    continue
                address = plain_address(remote[0])
                if self._by_address[address] >= PER_ADDRESS_MAX:
                    accepted.close()
                    continue
                self._by_address[address] += 1
                nursery.start_soon(self._attend, accepted, address)

    async def _attend(self, accepted: trio.socket.SocketType, address: str) -> None:
        try:
            enable_keepalive(accepted)
            allow_slow_reader(accepted)
            stream = trio.SSLStream(
                trio.SocketStream(accepted),
                self._tls_context(),
                server_side=True,
                https_compatible=True,
            )
            if await self._handshake(stream):
                certificate = stream.getpeercert(binary_form=True) or b""
                peer = Peer(address=address, certificate=certificate)
                await self._server.attend(stream, peer, shielded=True)
        except (trio.BrokenResourceError, OSError) as error:
            cause = error.__cause__ or error
            log.debug("api.handshake_failed from=%s cause=%s", address, cause)
            if isinstance(cause, ssl.SSLCertVerificationError):
                handshake = Request("TLS", "-", peer=Peer(address=address))
                audit.unauthenticated(handshake, Unauthorized.status, self._context.now())
        except EdgekError as error:
            log.warning("api.no_certificate error=%s", error)
        except Exception:
            log.exception("api.connection_failed from=%s", address)
        finally:
            accepted.close()
            self._by_address[address] -= 1
            if not self._by_address[address]:
                del self._by_address[address]

    async def _handshake(self, stream: trio.SSLStream[trio.SocketStream]) -> bool:
        if len(self._handshakes) >= HANDSHAKES_MAX:
            oldest = next(iter(self._handshakes))
            del self._handshakes[oldest]
            oldest.cancel()
        with trio.move_on_after(HANDSHAKE_TIMEOUT_S) as scope:
            self._handshakes[scope] = None
            try:
                await stream.do_handshake()
            except trio.BrokenResourceError:
                await _send_alert(stream)
                raise
            finally:
                self._handshakes.pop(scope, None)
        return not scope.cancel_called

    def _tls_context(self) -> ssl.SSLContext:
        """The certificate is issued again when the host gets a new address."""
        addresses = self._addresses()
        if self._tls is None or self._tls[0] != addresses:
            ca = self._trust.authority
            names = server_names(self._context.config, addresses)
            certificate, key = port_certificate.ensure(self._trust, *names)
            made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            made.set_alpn_protocols(["http/1.1"])
            made.num_tickets = 0
            made.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
            made.verify_mode = ssl.CERT_OPTIONAL
            made.load_verify_locations(cadata=ca.certificate.decode())
            load_key_pair(made, certificate, key)
            self._tls = addresses, made
            self._certificate = certificate
        return self._tls[1]


async def _send_alert(stream: trio.SSLStream[trio.SocketStream]) -> None:
    """Tell the client why its handshake failed. trio leaves OpenSSL's alert in its buffer."""
    transport = stream.transport_stream
    with trio.move_on_after(ALERT_WAIT_S), suppress(trio.BrokenResourceError):
        await transport.send_all(stream._outgoing.read())
        await transport.send_eof()
        while await transport.receive_some():  # Unread data would reset the connection.
            pass


def server_names(config: Config, addresses: Sequence[str]) -> tuple[list[str], list[str]]:
    """The DNS names and IP addresses by which users and pods reach this node's port."""
    service = "kubernetes.default.svc"
    names = [config.node_name, "localhost", "kubernetes", "kubernetes.default", service]
    return (
        [*names, f"{service}.{config.cluster_domain}"],
        [address for address in (*addresses, "127.0.0.1", "::1", config.dns_address) if address],
    )


def _limited(remote: Remote) -> Remote:
    """Allow at most FORWARDED_PER_NODE_MAX open streams to each other node."""
    slots: dict[str, trio.Semaphore] = defaultdict(partial(trio.Semaphore, FORWARDED_PER_NODE_MAX))

    async def connect(node: str) -> trio.abc.Stream:
        with trio.move_on_after(FORWARD_WAIT_S) as waiting:
            await slots[node].acquire()
        if waiting.cancelled_caught:
            raise TooManyRequests(
                f"ask node {node}: remote clients have {FORWARDED_PER_NODE_MAX} streams open to it",
                hint=f"close some, or use the context of node {node}",
            )
        try:
            return _CountedStream(await remote(node), slots[node])
        except BaseException:
            slots[node].release()
            raise

    return connect


class _CountedStream(trio.abc.Stream):
    """A stream that releases its slot when it is closed."""

    def __init__(self, stream: trio.abc.Stream, slot: trio.Semaphore) -> None:
        self._stream = stream
        self._slot: trio.Semaphore | None = slot

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        return await self._stream.receive_some(max_bytes)

    async def aclose(self) -> None:
        slot, self._slot = self._slot, None
        if slot is not None:
            slot.release()
        await self._stream.aclose()
