"""Sends and receives encrypted datagrams and frames on the gossip port, using trio.

The transport holds one UDP socket and one TCP listener and enforces their limits. Both bind to all
addresses, dual-stack where the kernel supports it, so interface and address changes need no
handling. A datagram that the kernel refuses counts as lost, which the protocol tolerates.

A frame is a 4-byte length and an encrypted packet. A connection carries one frame each way.
"""

from __future__ import annotations

import errno
import ipaddress
import logging
import os
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator

import trio

from edgek.cluster.gossip.messages import Address
from edgek.cluster.gossip.outbox import EVERYBODY
from edgek.cluster.gossip.seal import Channel, KeyRing, Sealer
from edgek.errors import BadRequest, EdgekError, Forbidden, TooLarge, Unavailable
from edgek.host.facts.broadcast import networks
from edgek.util.classes import frozen

log = logging.getLogger(__name__)

DATAGRAM_BYTES_MAX = 9216  # a jumbo frame; whatever preset the sender runs, it fits
DATAGRAMS_PER_TURN = 64  # some 5 ms; then other tasks get their turn
# Datagrams that wait in the kernel while we are busy elsewhere: some 2,000, seconds of a large
# cluster's traffic. Beyond, they are lost and the members probe again.
RECEIVE_BUFFER_BYTES = 1 << 20
FRAME_BYTES_MAX = 1 << 20  # a table of 2,048 members of 500 bytes each
CONNECTIONS_MAX = 32  # served at once; more wait in the backlog. Each may hold one frame
BACKLOG = 64
PORT_TRIES = 8  # for port 0 (tests): a number that is free for UDP and TCP
CLOCK_JUMP_S = 5.0  # slewing by NTP stays far below, 500 ppm; a snapshot is older
ACCEPT_PAUSE_S = 0.1  # after accept failed for want of descriptors or memory
_LENGTH_BYTES = 4
# ip(7), not named by the socket module: routers may fragment us, so that a small MTU on the way
# loses nothing.
_IP_MTU_DISCOVER, _IP_PMTUDISC_DONT = 10, 0
_MAPPED = "::ffff:"

Serve = Callable[[bytes, Address], bytes | None]  # a frame, opened -> the answer


@frozen
class Sockets:
    udp: socket.socket
    tcp: socket.socket

    @property
    def port(self) -> int:
        return int(self.udp.getsockname()[1])


def open_sockets(bind: str, port: int) -> Sockets:
    """Bound to `bind`, "" for every address. Port 0: any that is free for both.

    Raises Unavailable when the port is taken or the address is not ours.
    """
    for attempt in range(1, PORT_TRIES + 1):
        udp = _bind(socket.SOCK_DGRAM, bind, port)
        try:
            tcp = _bind(socket.SOCK_STREAM, bind, udp.getsockname()[1])
        except Unavailable:
            udp.close()
            if port or attempt == PORT_TRIES:
                raise
            continue
        return Sockets(udp, tcp)
    raise AssertionError("unreachable")


def _bind(kind: int, bind: str, port: int) -> socket.socket:
    family = _family(bind)
    sock = socket.socket(family, kind)
    try:
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DONT)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.setblocking(False)
        sock.bind((bind or ("::" if family == socket.AF_INET6 else "0.0.0.0"), port))
        if kind == socket.SOCK_STREAM:
            sock.listen(BACKLOG)
    except OSError as error:
        sock.close()
        raise Unavailable(
            f"listen for gossip on {bind or '*'}:{port}: {error.strerror}",
            hint="run `ss -lunt` to see whether another program uses the port, or set gossip_port",
        ) from error
    return sock


def _family(bind: str) -> socket.AddressFamily:
    if bind:
        version = ipaddress.ip_address(bind).version
        return socket.AF_INET6 if version == 6 else socket.AF_INET
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind(("::", 0))
    except OSError:  # a kernel without IPv6, or with it switched off
        return socket.AF_INET
    return socket.AF_INET6


class Transport:
    """Encrypts and decrypts all traffic. `counts` holds the number of losses by cause."""

    def __init__(self, sockets: Sockets, ring: KeyRing, cluster_id: str) -> None:
        self._udp = sockets.udp
        self._tcp = sockets.tcp
        self._family = sockets.udp.family
        self._datagrams = Sealer(ring, cluster_id, Channel.DATAGRAM, os.urandom)
        self._frames = Sealer(ring, cluster_id, Channel.FRAME, os.urandom)
        self._clock_s = _clock_s()
        self.counts: Counter[str] = Counter()

    def replace_keyring(self, ring: KeyRing) -> None:
        self._datagrams.replace(ring)
        self._frames.replace(ring)

    def close(self) -> None:
        self._udp.close()
        self._tcp.close()

    # --- datagrams -------------------------------------------------------------------------------

    async def wait_readable(self) -> None:
        await trio.lowlevel.wait_readable(self._udp)

    def send(self, data: bytes, to: Address) -> bool:
        """False if it was too long for the link. Any other refusal is a lost packet."""
        if to[0] != EVERYBODY:
            return self._send(data, to)
        try:
            here = networks()
        except OSError as error:  # no descriptor was free
            self.counts["unsent"] += 1
            log.debug("gossip.unsent to=%s cause=%s", EVERYBODY, error)
            return True
        sent = [self._send(data, (network, to[1])) for network in here]
        return all(sent)

    def _send(self, data: bytes, to: Address) -> bool:
        self._watch_clock()
        sealed = self._datagrams.seal(data)
        try:
            self._udp.sendto(sealed, self._sockaddr(to))
        except (OSError, OverflowError) as error:
            code = getattr(error, "errno", None)
            self.counts["unsent"] += 1
            log.debug("gossip.unsent to=%s cause=%s", to[0], error)
            return code != errno.EMSGSIZE
        self.counts["sent"] += 1
        self.counts["sent_bytes"] += len(sealed)
        return True

    def receive(self) -> Iterator[tuple[bytes, Address]]:
        """Returns the waiting datagrams, decrypted, up to DATAGRAMS_PER_TURN."""
        for _ in range(DATAGRAMS_PER_TURN):
            try:
                sealed, sender = self._udp.recvfrom(DATAGRAM_BYTES_MAX)
            except BlockingIOError:
                return
            except OSError as error:  # an earlier datagram's ICMP answer, an interface that went
                log.debug("gossip.receive_failed cause=%s", error)
                continue
            self.counts["received"] += 1
            try:
                data = self._datagrams.open(sealed)
            except Forbidden:
                self.counts["unopened"] += 1
                continue
            yield data, _address(sender)

    # --- frames ----------------------------------------------------------------------------------

    async def serve(self, serve: Serve, timeout_s: float) -> None:
        """Until cancelled."""
        listener = trio.socket.from_stdlib_socket(self._tcp)
        slots = trio.Semaphore(CONNECTIONS_MAX)

        async def handle(stream: trio.SocketStream, peer: Address) -> None:
            try:
                with trio.move_on_after(timeout_s):
                    await self.serve_stream(stream, peer, serve)
            finally:
                slots.release()

        async with trio.open_nursery() as nursery:
            while True:
                await slots.acquire()
                try:
                    accepted, sender = await listener.accept()
                except OSError as error:  # the client is gone, or no descriptor is left
                    slots.release()
                    self.counts["unaccepted"] += 1
                    log.debug("gossip.accept_failed cause=%s", error)
                    await trio.sleep(ACCEPT_PAUSE_S)
                    continue
                nursery.start_soon(handle, trio.SocketStream(accepted), _address(sender))

    async def serve_stream(self, stream: trio.abc.Stream, peer: Address, serve: Serve) -> None:
        """Reads one frame and sends one back. A misbehaving peer affects only its connection."""
        async with stream:
            try:
                data = self._frames.open(await _receive_frame(stream))
                answer = serve(data, peer)
                if answer is not None:
                    await _send_frame(stream, self._frames.seal(answer))
            except (trio.BrokenResourceError, OSError, EdgekError) as error:
                self.counts["frames_refused"] += 1
                log.debug("gossip.frame_refused from=%s cause=%s", peer[0], error)

    async def exchange(self, to: Address, data: bytes, connected: Callable[[], None]) -> bytes:
        """Connects, calls `connected`, sends one frame and returns the response.

        Raises Unavailable without a response, and Forbidden if it cannot be decrypted.
        """
        try:
            stream = await self._dial(to)
            async with stream:
                connected()
                self._watch_clock()
                await _send_frame(stream, self._frames.seal(data))
                sealed = await _receive_frame(stream)
        except trio.BrokenResourceError as error:
            raise Unavailable(f"gossip with {to[0]}: the connection broke") from error
        except (OSError, OverflowError) as error:
            cause = getattr(error, "strerror", None) or str(error)
            raise Unavailable(f"gossip with {to[0]}: {cause}") from error
        return self._frames.open(sealed)

    def _watch_clock(self) -> None:
        """Starts a new session after a wall clock jump, which may mean a restored snapshot.

        Other members would otherwise reject the reused counters as replays.
        """
        now = _clock_s()
        if abs(now - self._clock_s) > CLOCK_JUMP_S:
            self._clock_s = now
            self.counts["sessions_renewed"] += 1
            self._datagrams.renew()
            self._frames.renew()

    async def _dial(self, to: Address) -> trio.SocketStream:
        version = ipaddress.ip_address(to[0]).version
        sock = trio.socket.socket(socket.AF_INET6 if version == 6 else socket.AF_INET)
        try:
            await sock.connect(to)
        except BaseException:
            sock.close()
            raise
        return trio.SocketStream(sock)

    def _sockaddr(self, to: Address) -> Address:
        if self._family == socket.AF_INET6 and ":" not in to[0]:
            return _MAPPED + to[0], to[1]
        return to


def _clock_s() -> float:
    """Constant while nobody sets the wall clock."""
    return time.time() - time.monotonic()


def _address(sockaddr: tuple[str, int] | tuple[str, int, int, int]) -> Address:
    """IPv4 that came by an IPv6 socket is IPv4; scopes are not kept."""
    host, port = sockaddr[0].partition("%")[0], sockaddr[1]
    return (host.removeprefix(_MAPPED) if "." in host else host), port


async def _send_frame(stream: trio.abc.Stream, sealed: bytes) -> None:
    if len(sealed) > FRAME_BYTES_MAX:
        raise TooLarge(f"send gossip table: {len(sealed)} bytes are more than {FRAME_BYTES_MAX}")
    await stream.send_all(len(sealed).to_bytes(_LENGTH_BYTES, "big") + sealed)


async def _receive_frame(stream: trio.abc.Stream) -> bytes:
    """Raises BadRequest: too long; Unavailable: it ended before the frame did."""
    buffer = bytearray()
    needed = _LENGTH_BYTES
    while len(buffer) < needed:
        chunk = await stream.receive_some(min(65536, needed - len(buffer)))
        if not chunk:
            raise Unavailable(
                "read gossip frame: the other host closed the connection without an answer",
                hint="check that it is in this cluster and has the same gossip key",
            )
        buffer += chunk
        if needed == _LENGTH_BYTES and len(buffer) == needed:
            needed += int.from_bytes(buffer, "big")
            if needed > FRAME_BYTES_MAX + _LENGTH_BYTES:
                raise BadRequest(f"read gossip frame: {needed} bytes are too many")
    return bytes(buffer[_LENGTH_BYTES:])
