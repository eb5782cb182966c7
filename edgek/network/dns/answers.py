"""Turns a DNS query into an answer, a refusal or a request to forward it. Pure.

An answer that depends on only one Service, or on its absence, is cached in `ready` under the
query's bytes without the id. Any thread can then answer it with one lookup. `renew` rebuilds these
answers when the Service changes. Answers for headless Services, pods and mixed-case names are built
each time.

Sources: RFC 1035 §4.1, RFC 2308 (negative answers), RFC 6891 (EDNS0), RFC 8482 (ANY).
"""

from __future__ import annotations

from typing import Protocol

from edgek.api.core import Service
from edgek.api.meta import ObjectKey
from edgek.network.dns import message as m
from edgek.network.dns.zone import NEGATIVE_TTL_S, TTL_S, Found, Zone
from edgek.util.classes import evolve, frozen

# What kept answers may take, about 500 bytes each: 8,000 questions that pods really ask. When full,
# all are dropped.
ALIASES_MAX = 8  # ExternalNames that lead to each other; a ring of them ends there
KEPT_BYTES_MAX = 4 << 20
KEPT_BYTES_EACH = 300  # of dictionaries and objects, besides the question and the answer
# Rendered anew at a change, 40 us each; if a Service has more (names below one that is not there),
# they go and are rendered when asked for.
RENEWED_MAX = 64
# RFC 8482: the answer to ANY that says nobody should ask.
_HINFO = b"\7RFC8482\0"
_REFUSED_TYPES = (251, 252)  # IXFR, AXFR: there is nothing to transfer
_OPT_BYTES = 11  # of an OPT record without options
_REVERSE = b"\4arpa\0"
NOBODY = ObjectKey("", "", "")  # the source of what is so whatever anybody makes


class Rng(Protocol):
    def randrange(self, stop: int, /) -> int: ...


@frozen(slots=True)
class Ask:
    """A query to forward; pass the reply to `finish`. If CNAMEs led to it, `behind` is the client's
    original query."""

    query: m.DnsQuery
    behind: m.DnsQuery | None = None
    aliases: tuple[bytes, ...] = ()  # CNAME records

    def finish(self, reply: bytes, *, udp: bool) -> bytes:
        """The answer for the client, from the answer to `query`."""
        if self.behind is None:
            return reply
        try:
            echo, records = m.parse_response(reply)
            found = [r for r in (m.portable(reply, r) for r in records if r.section == 1) if r]
        except m.Malformed:
            return failure(self.behind, m.SERVFAIL)
        room = size_max(self.behind, udp)
        answers, rcode = [*self.aliases, *found], echo.flags & 0xF
        return render(self.behind, rcode, answers, [], [], room, echo.flags & m.TC)


class Answers:
    """One server's answers. For one thread, but for `ready`, which others may read. No method
    awaits or raises on any input."""

    def __init__(self, zone: Zone, rng: Rng) -> None:
        self._zone = zone
        self._rng = rng
        self.ready: dict[bytes, bytes] = {}  # query -> answer, both without their id; for UDP
        self._asked: dict[ObjectKey, list[bytes]] = {}  # Service -> what is kept because of it
        self._bytes = 0

    def respond(self, data: bytes, *, udp: bool, client: str = "") -> bytes | Ask | None:
        """The answer to one message; None when none is due (responses, noise)."""
        kept = self.ready.get(data[2:]) if udp else None
        return self._respond(data, udp, client) if kept is None else data[:2] + kept

    def renew(self, service: ObjectKey) -> None:
        """This Service or an endpoint of it changed, came or went."""
        questions = self._asked.pop(service, ())
        for question in questions:
            kept = self.ready.pop(question, None)
            if kept is not None:
                self._bytes -= _size(question, kept)
        if len(questions) <= RENEWED_MAX:
            for question in questions:
                self._respond(b"\0\0" + question, udp=True)

    def forget(self) -> None:
        """Anything may have changed."""
        self.ready.clear()
        self._asked.clear()
        self._bytes = 0

    def _respond(self, data: bytes, udp: bool, client: str = "") -> bytes | Ask | None:
        if len(data) < m.HEADER_BYTES or data[2] & 0x80:
            return None  # noise, and responses: answering those would build loops
        if data[2] & 0x78:
            return _bare(data, m.NOTIMP)
        try:
            query = m.parse_query(data)
        except m.Malformed:
            return _bare(data, m.FORMERR)
        if query.edns is not None and query.edns.version > 0:
            return failure(query, m.BADVERS)
        if query.qclass != m.IN or query.qtype in _REFUSED_TYPES:
            return failure(query, m.REFUSED)  # version.bind and its like are CHAOS
        if query.qtype == m.OPT:
            return failure(query, m.FORMERR)
        try:
            found = self._zone.find(query.lname, query.qtype)
            if found is None and client:
                found = self._zone.find_peer(query.lname, query.qtype, client)
            if found is not None and found.alias:
                return self._follow(query, found.alias, udp)
        except m.Malformed:  # an object's own name does not fit into a DNS name
            return failure(query, m.SERVFAIL)
        if found is None:
            if client and not self._zone.forwards_for(client):
                return failure(query, m.SERVFAIL)  # Tailscale would take REFUSED as final.
            return Ask(query) if query.flags & m.RD else failure(query, m.REFUSED)
        reply = self._answer(query, found, udp)
        if udp and len(data) - query.end in (0, _OPT_BYTES) and query.name == query.lname:
            self._keep(data[2:], reply[2:], _source(query.lname, found))
        return reply

    def _follow(self, query: m.DnsQuery, alias: bytes, udp: bool) -> bytes | Ask:
        """What the name stands for, and what that name has: resolvers of programs do not ask
        again. Of a name that is not ours, upstream says it."""
        records = [m.record(m.QUESTION_POINTER, m.CNAME, TTL_S, alias)]
        rcode = m.NOERROR
        for _ in range(ALIASES_MAX if query.qtype not in (m.CNAME, m.ANY) else 0):
            found = self._zone.find(alias, query.qtype)
            if found is None:
                if query.flags & m.RD:
                    inner = evolve(query, name=alias, end=m.HEADER_BYTES + len(alias) + 4)
                    return Ask(inner, query, tuple(records))
                break
            if not found.alias:
                records += [m.record(alias, query.qtype, TTL_S, raw) for raw in found.rdata]
                rcode = m.NOERROR if found.exists else m.NXDOMAIN
                break
            records.append(m.record(alias, m.CNAME, TTL_S, found.alias))
            alias = found.alias
        else:
            rcode = m.NOERROR if query.qtype in (m.CNAME, m.ANY) else m.SERVFAIL
        return render(query, rcode, records, [], [], size_max(query, udp), m.AA)

    def _answer(self, query: m.DnsQuery, found: Found, udp: bool) -> bytes:
        rdata, qtype = found.rdata, query.qtype
        if qtype == m.ANY and found.exists:
            rdata, qtype = (_HINFO,), m.HINFO
        answers = [m.record(m.QUESTION_POINTER, qtype, TTL_S, raw) for raw in rdata]
        if len(answers) > 1:
            first = self._rng.randrange(len(answers))
            answers = answers[first:] + answers[:first]
        additional = [
            m.record(_compress(name, query.lname), m.A if len(raw) == 4 else m.AAAA, TTL_S, raw)
            for name, raw in found.additional
        ]
        authority: list[bytes] = []
        if not answers:
            # The question always ends in its zone's name.
            at = query.end - 4 - len(found.apex)
            apex = (0xC000 | at).to_bytes(2, "big")
            authority.append(m.record(apex, m.SOA, NEGATIVE_TTL_S, self._zone.soa))
        rcode = m.NOERROR if found.exists else m.NXDOMAIN
        return render(query, rcode, answers, authority, additional, size_max(query, udp), m.AA)

    def _keep(self, question: bytes, reply: bytes, source: ObjectKey | None) -> None:
        if source is None or question in self.ready:
            return
        self._bytes += _size(question, reply)
        if self._bytes > KEPT_BYTES_MAX:
            self.forget()
            self._bytes = _size(question, reply)
        self.ready[question] = reply
        self._asked.setdefault(source, []).append(question)


def _source(lname: bytes, found: Found) -> ObjectKey | None:
    """The Service that alone decides this answer (NOBODY if none ever will); None: more than one
    object does."""
    if found.exists or found.passing or found.apex.endswith(_REVERSE):
        return found.source if len(found.rdata) <= 1 else None
    match m.split(lname)[: -len(m.split(found.apex))]:
        case [*_, name, namespace, b"svc"]:
            return ObjectKey(Service.KIND, namespace.decode("latin-1"), name.decode("latin-1"))
        case [*_, b"svc" | b"pod"]:  # a namespace or a pod may come
            return None
        case _:
            return NOBODY


def _size(question: bytes, reply: bytes) -> int:
    return len(question) + len(reply) + KEPT_BYTES_EACH


def failure(query: m.DnsQuery, rcode: int) -> bytes:
    """An answer without records: SERVFAIL, REFUSED, BADVERS, …"""
    return render(query, rcode, [], [], [], m.UDP_BYTES_PLAIN, 0)


def size_max(query: m.DnsQuery, udp: bool) -> int:
    """The largest answer this client can take, bytes."""
    if not udp:
        return m.MESSAGE_BYTES_MAX
    if query.edns is None:
        return m.UDP_BYTES_PLAIN
    return max(m.UDP_BYTES_PLAIN, min(query.edns.udp_bytes, m.UDP_BYTES_MAX))


def render(
    query: m.DnsQuery,
    rcode: int,
    answers: list[bytes],
    authority: list[bytes],
    additional: list[bytes],
    bytes_max: int,
    flags: int,
) -> bytes:
    """A whole message of at most `bytes_max`. What does not fit is left out: additional records
    silently, the others with the TC bit, so that the client asks again over TCP."""
    tail = m.opt(rcode=rcode, dnssec_ok=query.edns.dnssec_ok) if query.edns else b""
    room = bytes_max - query.end - len(tail)
    sections: list[list[bytes]] = []
    for section in (answers, authority, additional):
        fit: list[bytes] = []
        for one in section:
            if len(one) > room:
                flags |= 0 if section is additional else m.TC
                room = 0
                break
            fit.append(one)
            room -= len(one)
        sections.append(fit)
    flags |= m.QR | m.RA | query.flags & (m.RD | m.CD) | rcode & 0xF
    an, ns, ar = map(len, sections)
    header = m.HEADER.pack(query.id, flags, 1, an, ns, ar + bool(tail))
    return b"".join((header, query.question, *(r for s in sections for r in s), tail))


def _bare(data: bytes, rcode: int) -> bytes:
    """To a message we cannot or will not read: its id, its opcode and RD, and the reason."""
    flags = (data[2] << 8) & (m.OPCODE_MASK | m.RD) | m.QR | m.RA | rcode
    return m.HEADER.pack(int.from_bytes(data[:2], "big"), flags, 0, 0, 0, 0)


def _compress(name: bytes, question: bytes) -> bytes:
    """`name` with its longest tail that the question also ends in replaced by a pointer there."""
    tails = set(m.parents(question)[:-1])
    for tail in m.parents(name)[:-1]:
        if tail in tails:
            at = m.HEADER_BYTES + len(question) - len(tail)
            return name[: len(name) - len(tail)] + (0xC000 | at).to_bytes(2, "big")
    return name
