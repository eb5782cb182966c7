"""Opens TLS connections to other members and verifies the peer's node id and pinned key.

Every failure raises PeerUnavailable (retry later) or PeerRefused (an operator must act). The dialer
does not retry, because only the caller knows how long a retry is useful.
"""

from __future__ import annotations

import os
from collections.abc import Callable

import trio

from edgek.agent.peers import frames, tls_errors
from edgek.agent.peers.directory import Directory, PeerIdentity, authenticate
from edgek.agent.peers.listener import HTTP, TLSStream
from edgek.agent.peers.tls import Contexts
from edgek.cluster.membership import Peer
from edgek.cluster.security import certificates
from edgek.cluster.security.tokens import join_address
from edgek.errors import PeerRefused, PeerUnavailable, Removed
from edgek.util.classes import define
from edgek.util.net.sockets import allow_slow_reader, enable_keepalive

CONNECT_TIMEOUT_S = 5.0  # for TCP only; a dead host does not respond
DIAL_TIMEOUT_S = 10.0  # with TLS and the other side's "ready"
READY_BYTES_MAX = 4096  # a refusal takes about 300 bytes


class NoConnection(PeerUnavailable):
    """The peer's port has not accepted a TCP connection."""


class NoAnswer(PeerUnavailable):
    """The peer's host has accepted the connection, and its agent has not answered in time."""


@define(eq=False, repr=False, slots=False)
class Dialer:
    """One per agent. `now` gives seconds since the epoch."""

    _contexts: Contexts
    _directory: Directory
    _cluster_id: str
    _now: Callable[[], float]
    _on_removed: Callable[[str], None] = lambda _by: None
    _on_failure: Callable[[str], None] = lambda _name: None

    def listen_failures(self, listener: Callable[[str], None]) -> None:
        """Calls `listener(peer name)` whenever a peer's port accepts no connection."""
        self._on_failure = listener

    def listen_removed(self, listener: Callable[[str], None]) -> None:
        """Calls `listener(peer name)` whenever a peer refuses this node as no longer a member."""
        self._on_removed = listener

    async def dial(self, peer: Peer, protocol: str) -> tuple[TLSStream, PeerIdentity]:
        """An open stream that speaks `protocol`; the caller closes it. Raises PeerUnavailable or
        PeerRefused."""
        who = f"{peer.name} ({join_address(peer.address, peer.peer_port)})"
        if not peer.address or not peer.peer_port:
            raise PeerUnavailable(f"talk to {peer.name}: its address is not known yet")
        with trio.move_on_after(DIAL_TIMEOUT_S):
            try:
                transport = await connect(who, peer.address, peer.peer_port)
            except NoConnection:
                self._on_failure(peer.name)
                raise
            try:
                return await self._secure(transport, peer, protocol, who)
            except BaseException:
                await trio.aclose_forcefully(transport)
                raise
        raise NoAnswer(f"talk to {who}: no answer in {DIAL_TIMEOUT_S:.0f} s")

    async def _secure(
        self, transport: trio.SocketStream, peer: Peer, protocol: str, who: str
    ) -> tuple[TLSStream, PeerIdentity]:
        context = self._contexts.client(protocol)
        stream = trio.SSLStream(transport, context, https_compatible=True)
        try:
            await stream.do_handshake()
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise tls_errors.of_failure(who, error) from error
        identity = self._verify(stream, peer, who)
        if stream.selected_alpn_protocol() != protocol:
            raise PeerRefused(
                f"talk to {who}: it does not support {protocol}",
                hint="upgrade the older of the two hosts",
            )
        if protocol == HTTP:
            allow_slow_reader(transport.socket)
        else:
            await self._await_ready(stream, peer, who)
        return stream, identity

    def _verify(self, stream: TLSStream, peer: Peer, who: str) -> PeerIdentity:
        shown = stream.getpeercert(binary_form=True)
        if shown is None:
            raise PeerRefused(f"talk to {who}: it sent no certificate")
        said = certificates.read(shown)
        if (said.name, said.node_id) != (peer.name, peer.node_id):
            raise PeerRefused(
                f"talk to {who}: {said.name} ({said.node_id}) answers there, "
                f"not {peer.name} ({peer.node_id})",
                hint="an IP address has moved to another host, or two hosts have the same address",
            )
        return authenticate(
            said,
            self._directory,
            cluster_id=self._cluster_id,
            now=self._now(),
            remote=peer.address,
        )

    async def _await_ready(self, stream: TLSStream, peer: Peer, who: str) -> None:
        """Waits for the peer's "ready". Raises PeerRefused with the peer's reason otherwise."""
        try:
            said = await frames.receive(stream, READY_BYTES_MAX)
        except PeerUnavailable as error:
            raise tls_errors.of_failure(who, error.__cause__ or error) from error
        if refusal := said.get("refusal"):
            text = refusal.get("message") if isinstance(refusal, dict) else refusal
            hint = refusal.get("hint") if isinstance(refusal, dict) else ""
            if isinstance(refusal, dict) and refusal.get("reason") == Removed.reason:
                self._on_removed(peer.name)
            raise PeerRefused(
                f"talk to {who}: it refused the connection: {str(text)[:500]}",
                hint=str(hint or "")[:500],
            )


async def connect(who: str, address: str, port: int) -> trio.SocketStream:
    """TCP. Raises NoConnection."""
    try:
        with trio.fail_after(CONNECT_TIMEOUT_S):
            stream = await trio.open_tcp_stream(address, port)
        enable_keepalive(stream.socket)
        return stream
    except trio.TooSlowError as error:
        raise NoConnection(
            f"connect to {who}: no answer in {CONNECT_TIMEOUT_S:.0f} s",
            hint="check that the host is up and that firewalls allow TCP to its peer_port",
        ) from error
    except OSError as error:
        cause = getattr(error.__cause__, "exceptions", (error,))[0]  # trio's repeats the address
        number = getattr(cause, "errno", None) or 0
        text = os.strerror(number) if number > 0 else str(error)
        raise NoConnection(
            f"connect to {who}: {text}", hint="check that an agent listens on that port"
        ) from error
