"""A bounded cache of upstream DNS responses. Pure.

A response is served with its TTLs reduced by its age, and with the client's id and spelling.
Negative answers are kept for as long as their SOA allows (RFC 2308). Failures are not cached.
"""

from __future__ import annotations

from collections import OrderedDict

from edgek.network.dns import message as m
from edgek.util.classes import frozen

ENTRIES_MAX = 1024  # distinct names a small node's pods ask for; the least recently used one goes
RESPONSE_BYTES_MAX = 4096  # larger answers are rare: passed on, not kept. 4 MB at the very most
TTL_MAX_S = 300  # a wrong answer from upstream does not stay longer, whatever it claims
_TTL_BITS = 0x7FFFFFFF  # RFC 2181 §8: the top bit means nothing


@frozen(slots=True)
class _Entry:
    data: bytes
    ttls: tuple[tuple[int, int], ...]  # (where, seconds) of every record's TTL
    stored_at: float
    expires_at: float


def question_key(query: m.DnsQuery) -> bytes:
    """Queries with equal keys may share one upstream response: the same question, asked with and
    without EDNS and DNSSEC apart, since the answers differ in their records."""
    edns = 0 if query.edns is None else 1 + query.edns.dnssec_ok
    checking = bool(query.flags & m.CD)
    return query.key + bytes((edns, checking))


class ResponseCache:
    """Least recently used first out. All times are seconds of one monotonic clock."""

    def __init__(self) -> None:
        self._entries: OrderedDict[bytes, _Entry] = OrderedDict()

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: bytes, now: float) -> bytes | None:
        """The response with TTLs of this moment, or None. Id and question are the first asker's:
        see `readdress`."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        if now >= entry.expires_at:
            del self._entries[key]
            return None
        self._entries.move_to_end(key)
        age = int(now - entry.stored_at)
        data = bytearray(entry.data)
        for at, ttl in entry.ttls:
            data[at : at + 4] = max(0, ttl - age).to_bytes(4, "big")
        return bytes(data)

    def put(self, key: bytes, data: bytes, records: list[m.ResourceRecord], now: float) -> None:
        """Keep a response, if it is one to keep: whole, of moderate size, an answer or a denial."""
        flags = int.from_bytes(data[2:4], "big")
        if flags & m.TC or len(data) > RESPONSE_BYTES_MAX:
            return
        ttl = _lifetime_s(data, flags & 0xF, records)
        if ttl <= 0:
            return
        ttls = tuple((r.ttl_at, r.ttl & _TTL_BITS) for r in records if r.type != m.OPT)
        self._entries[key] = _Entry(data, ttls, now, now + ttl)
        self._entries.move_to_end(key)
        if len(self._entries) > ENTRIES_MAX:
            self._entries.popitem(last=False)


def readdress(data: bytes, query: m.DnsQuery) -> bytes:
    """The response as an answer to `query`: its id, its spelling of the question, its RD bit."""
    flags = int.from_bytes(data[2:4], "big") & ~(m.AA | m.RD) | query.flags & m.RD | m.RA
    head = query.id.to_bytes(2, "big") + flags.to_bytes(2, "big") + data[4:12]
    return head + query.question + data[query.end :]


def truncated(query: m.DnsQuery, data: bytes) -> bytes:
    """In place of a response too large for the asker's datagram: the same without records, TC."""
    flags = int.from_bytes(data[2:4], "big") | m.TC
    tail = m.opt(dnssec_ok=query.edns.dnssec_ok) if query.edns else b""
    head = m.HEADER.pack(query.id, flags, 1, 0, 0, bool(tail))
    return head + query.question + tail


def _lifetime_s(data: bytes, rcode: int, records: list[m.ResourceRecord]) -> int:
    if rcode not in (m.NOERROR, m.NXDOMAIN):
        return 0
    answers = [r.ttl & _TTL_BITS for r in records if r.section == 1]
    if answers and rcode == m.NOERROR:
        return min(*answers, TTL_MAX_S)
    soa = next((r for r in records if r.section == 2 and r.type == m.SOA), None)
    if soa is None:
        return 0
    try:
        minimum = m.soa_minimum(data, soa)
    except m.Malformed:
        return 0
    return min(soa.ttl & _TTL_BITS, minimum, *answers, TTL_MAX_S)
