"""Forwards queries for names outside the cluster to upstream name servers.

Each attempt uses a new connected UDP socket and a random id, so a forged answer must guess about 30
bits. A query fails after two timeouts; an attempt that fails at once does not count. A truncated
answer is retried over TCP. Without a reachable upstream, the result is SERVFAIL.

Identical queries share one attempt, which also ends forwarding loops. This server's own addresses
are never used as upstreams. Sources: RFC 5452 (forgery), RFC 7766 (TCP).
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from random import SystemRandom

import trio

from edgek.network.dns import message as m
from edgek.network.dns.answers import failure, size_max
from edgek.network.dns.cache import ResponseCache, question_key, readdress, truncated
from edgek.util.classes import frozen

log = logging.getLogger(__name__)

TRIES = 2  # that time out; those that fail at once cost nothing
_UNABLE = frozenset({m.SERVFAIL, m.NOTIMP, m.REFUSED})  # says nothing of the name
_ERRORS = (trio.TooSlowError, OSError, m.Malformed, trio.BrokenResourceError)
TRY_TIMEOUT_S = 1.5  # two tries end before the 5 s after which glibc asks again
# Distinct questions in flight. Each costs a socket and about 8 kB; beyond it clients get SERVFAIL
# and ask again.
QUESTIONS_MAX = 256
UPSTREAMS_MAX = 8  # resolv.conf knows three; more only delay the last answer
DNS_PORT = 53
RESOLV_CONF = Path("/etc/resolv.conf")

_random = SystemRandom()


@frozen
class Upstream:
    host: str
    port: int = DNS_PORT


@frozen
class ForwardStatistics:
    upstreams: tuple[str, ...]
    in_flight: int
    cached: int
    asked: int
    failed: int
    refused: int  # at QUESTIONS_MAX


class Forwarder:
    """`upstreams` gives the list of the moment, our own addresses already left out."""

    def __init__(
        self,
        upstreams: Callable[[], tuple[Upstream, ...]],
        clock: Callable[[], float] = trio.current_time,
    ) -> None:
        self._upstreams = upstreams
        self._clock = clock
        self._cache = ResponseCache()
        self._waiting: dict[bytes, _Flight] = {}
        self._preferred = 0  # an upstream that timed out is asked last for a while
        self._asked = self._failed = self._refused = 0
        self.failed = trio.Event()  # set when no upstream answers a query

    def statistics(self) -> ForwardStatistics:
        return ForwardStatistics(
            upstreams=tuple(f"{u.host}:{u.port}" for u in self._upstreams()),
            in_flight=len(self._waiting),
            cached=len(self._cache),
            asked=self._asked,
            failed=self._failed,
            refused=self._refused,
        )

    def cached(self, query: m.DnsQuery, *, udp: bool) -> bytes | None:
        """An answer that needs no waiting: from the cache, or a failure that is certain now."""
        data = self._cache.get(question_key(query), self._clock())
        if data is not None:
            return _fit(query, data, udp)
        if not self._upstreams():
            self.failed.set()
            return failure(query, m.SERVFAIL)
        if len(self._waiting) >= QUESTIONS_MAX and question_key(query) not in self._waiting:
            self._refused += 1
            return failure(query, m.SERVFAIL)
        return None

    async def resolve(self, query: m.DnsQuery, *, udp: bool) -> bytes:
        """The answer for this client; SERVFAIL if no upstream gave one. Never raises for what
        the network does."""
        ready = self.cached(query, udp=udp)
        if ready is not None:
            return ready
        key = question_key(query)
        flight = self._waiting.get(key)
        if flight is not None:
            await flight.landed.wait()
            data = flight.data
        else:
            flight = self._waiting[key] = _Flight()
            try:
                data = flight.data = await self._ask(query, key)
            finally:
                del self._waiting[key]
                flight.landed.set()
        return failure(query, m.SERVFAIL) if data is None else _fit(query, data, udp)

    async def _ask(self, query: m.DnsQuery, key: bytes) -> bytes | None:
        self._asked += 1
        upstreams = self._upstreams()
        slow, dead, refusal = 0, 0, None
        for attempt in range(max(TRIES, len(upstreams)) if upstreams else 0):
            upstream = upstreams[(self._preferred + attempt) % len(upstreams)]
            try:
                with trio.fail_after(TRY_TIMEOUT_S):
                    data, records = await _exchange(query, upstream)
            except _ERRORS as error:
                log.debug("dns.try_failed upstream=%s cause=%r", upstream.host, error)
                slow += isinstance(error, trio.TooSlowError)
                dead += refusal is None
                if slow >= TRIES:
                    break
                continue
            if data[3] & 0x0F in _UNABLE:  # another may know, as the host's own resolver has it
                refusal = refusal or (data, records)
                if attempt + 1 < len(upstreams):
                    continue
                break
            self._preferred += dead  # not past one that only did not know this name
            return self._keep(key, data, records)
        if refusal is not None:
            return self._keep(key, *refusal)
        self._failed += 1
        self.failed.set()
        return None

    async def probe(self) -> bool:
        """Return whether any upstream responds to a query for the root's name servers."""
        query = m.parse_query(m.query(0, b"\0", m.NS, m.IN, m.RD, None))
        for upstream in self._upstreams():
            with trio.move_on_after(TRY_TIMEOUT_S), suppress(*_ERRORS):
                await _exchange(query, upstream)
                return True
        return False

    def _keep(self, key: bytes, data: bytes, records: list[m.ResourceRecord]) -> bytes:
        self._cache.put(key, data, records, self._clock())
        return data


class _Flight:
    """One question on its way; others that ask the same wait for it."""

    def __init__(self) -> None:
        self.landed = trio.Event()
        self.data: bytes | None = None


async def _exchange(query: m.DnsQuery, upstream: Upstream) -> tuple[bytes, list[m.ResourceRecord]]:
    ident = _random.getrandbits(16)
    flags = m.RD | query.flags & (m.CD | m.AD)
    asked = m.query(ident, query.lname, query.qtype, query.qclass, flags, query.edns)
    family = trio.socket.AF_INET6 if ":" in upstream.host else trio.socket.AF_INET
    address = (upstream.host, upstream.port)
    with trio.socket.socket(family, trio.socket.SOCK_DGRAM) as sock:
        await sock.connect(address)
        await sock.send(asked)
        while True:
            data = await sock.recv(m.MESSAGE_BYTES_MAX)
            records = _matching(data, ident, query)
            if records is not None:
                break
    if not int.from_bytes(data[2:4], "big") & m.TC:
        return data, records
    with trio.socket.socket(family, trio.socket.SOCK_STREAM) as sock:
        await sock.connect(address)
        stream = trio.SocketStream(sock)
        await stream.send_all(len(asked).to_bytes(2, "big") + asked)
        size = int.from_bytes(await _receive_exactly(stream, 2), "big")
        data = await _receive_exactly(stream, size)
    records = _matching(data, ident, query)
    if records is None:
        raise m.Malformed("read upstream's answer: not to our question")
    return data, records


def _matching(data: bytes, ident: int, query: m.DnsQuery) -> list[m.ResourceRecord] | None:
    """The records of a response to exactly our question; None for anything else."""
    try:
        echoed, records = m.parse_response(data)
    except m.Malformed:
        return None
    return records if echoed.id == ident and echoed.key == query.key else None


async def _receive_exactly(stream: trio.SocketStream, size: int) -> bytes:
    data = b""
    while len(data) < size:
        chunk = await stream.receive_some(size - len(data))
        if not chunk:
            raise m.Malformed("read upstream's answer: cut off")
        data += chunk
    return data


def _fit(query: m.DnsQuery, data: bytes, udp: bool) -> bytes:
    if len(data) > size_max(query, udp):
        return truncated(query, data)
    return readdress(data, query)


# --- which upstreams -----------------------------------------------------------------------


def parse_upstreams(texts: Iterable[str], own: frozenset[str]) -> tuple[Upstream, ...]:
    """ "9.9.9.9", "9.9.9.9:5353", "2620:fe::9", "[2620:fe::9]:5353"; our own addresses, doubles
    and what is no address (asking DNS for a DNS server) left out, at most UPSTREAMS_MAX."""
    found: dict[Upstream, None] = {}
    for text in texts:
        host, port = text, DNS_PORT
        if text.startswith("["):
            host, _, rest = text[1:].partition("]")
            port = int(rest[1:]) if rest[1:].isdigit() else DNS_PORT
        elif text.count(":") == 1:
            host, _, number = text.partition(":")
            port = int(number) if number.isdigit() else DNS_PORT
        if host not in own and _is_address(host):
            found[Upstream(host, port)] = None
    return tuple(found)[:UPSTREAMS_MAX]


def _is_address(text: str) -> bool:
    try:
        ip_address(text)  # with a zone, too: fe80::1%eth0
    except ValueError:
        log.warning("dns.upstream_is_no_address %s", text[:80])
        return False
    return True


def parse_resolv_conf(text: str) -> tuple[str, ...]:
    """The addresses of its `nameserver` lines, in order (resolv.conf(5))."""
    lines = (line.split() for line in text.splitlines())
    return tuple(fields[1] for fields in lines if len(fields) > 1 and fields[0] == "nameserver")


class ResolvConf:
    """The host's name servers, read again when the file has changed: a machine that boots with
    no network gets them later, from DHCP. One stat(2) a question, a microsecond."""

    def __init__(self, own: frozenset[str], path: Path = RESOLV_CONF) -> None:
        self._own = own
        self._path = path
        self._seen: tuple[int, int, int] | None = None
        self._upstreams: tuple[Upstream, ...] = ()

    def __call__(self) -> tuple[Upstream, ...]:
        try:
            status = os.stat(self._path)
            seen = (status.st_ino, status.st_mtime_ns, status.st_size)
            if seen == self._seen:
                return self._upstreams
            text = self._path.read_text(errors="replace")
        except OSError as error:
            if self._upstreams:
                log.warning("dns.upstreams_lost path=%s cause=%s", self._path, error.strerror)
            self._seen, self._upstreams = None, ()
            return ()
        named = parse_resolv_conf(text)
        self._seen, self._upstreams = seen, parse_upstreams(named, self._own)
        if len(self._upstreams) < len(set(named)):
            log.warning("dns.upstream_is_ourselves path=%s named=%s", self._path, ",".join(named))
        log.info("dns.upstreams %s", ",".join(u.host for u in self._upstreams) or "none")
        return self._upstreams
