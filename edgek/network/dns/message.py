"""Encodes and parses the parts of the DNS wire format that edgek needs. Pure.

For any input, a parser returns or raises Malformed in linear time. Compression pointers must point
backwards, so they cannot loop. Names stay in wire form and are compared in lower case, which is
safe because a length byte is never a letter.

Sources: RFC 1035 §4.1, RFC 6891 (EDNS0), RFC 2181 §11 (labels), RFC 2782 (SRV).
"""

from __future__ import annotations

from struct import Struct

from edgek.errors import BadRequest
from edgek.util.classes import frozen

A, NS, CNAME, SOA, PTR, HINFO, TXT, AAAA, SRV, OPT, ANY = 1, 2, 5, 6, 12, 13, 16, 28, 33, 41, 255
IN = 1
NOERROR, FORMERR, SERVFAIL, NXDOMAIN, NOTIMP, REFUSED = 0, 1, 2, 3, 4, 5
BADVERS = 16  # extended: its upper bits travel in the OPT record

QR, AA, TC, RD, RA, AD, CD = 0x8000, 0x0400, 0x0200, 0x0100, 0x0080, 0x0020, 0x0010
OPCODE_MASK = 0x7800

HEADER = Struct(">HHHHHH")  # id, flags, qdcount, ancount, nscount, arcount
HEADER_BYTES = 12
_PAIR = Struct(">HH")
_RECORD = Struct(">HHIH")  # type, class, ttl, rdlength

NAME_BYTES_MAX = 255  # RFC 1035 §2.3.4
LABEL_BYTES_MAX = 63
MESSAGE_BYTES_MAX = 65535  # what a TCP length prefix can say
UDP_BYTES_PLAIN = 512  # without EDNS
# With EDNS, whatever the client offers: larger datagrams are fragmented, and fragments get lost.
UDP_BYTES_MAX = 1232
# A message of 64 kB holds no more than 5957 records of 11 bytes; ours and real ones far fewer.
RECORDS_MAX = 6000

ROOT = b"\0"
QUESTION_POINTER = b"\xc0\x0c"  # the question's name always starts right after the header


class Malformed(BadRequest):
    """These bytes are no DNS message, or not one we must understand."""


@frozen(slots=True)
class Edns:
    udp_bytes: int  # what the sender can reassemble
    version: int
    dnssec_ok: bool


@frozen(slots=True)
class DnsQuery:
    """One question. `name` is as sent, `key` the lower-cased name + type + class: two queries
    with equal keys want the same records."""

    id: int
    flags: int
    name: bytes
    qtype: int
    qclass: int
    end: int  # where the question ends in the message
    edns: Edns | None

    @property
    def lname(self) -> bytes:
        return self.name.lower()

    @property
    def key(self) -> bytes:
        return self.name.lower() + _PAIR.pack(self.qtype, self.qclass)

    @property
    def question(self) -> bytes:
        """As sent, case and all: some clients hide a secret in the case (draft-vixie-dns-0x20)."""
        return self.name + _PAIR.pack(self.qtype, self.qclass)


@frozen(slots=True)
class ResourceRecord:
    """Where one resource record lies in a message."""

    section: int  # 1 answer, 2 authority, 3 additional
    start: int
    type: int
    rclass: int
    ttl: int
    ttl_at: int
    data_at: int
    end: int


# --- names ---------------------------------------------------------------------------------


def encode_name(text: str) -> bytes:
    """ "web.default.svc" (with or without the last dot) -> wire, lower-cased. Labels are ASCII.

    Raises Malformed for an empty or long label or name, or for anything but ASCII.
    """
    text = text.removesuffix(".")
    if not text:
        return ROOT
    parts: list[bytes] = []
    for label in text.lower().split("."):
        try:
            raw = label.encode("ascii")
        except UnicodeEncodeError:
            raise Malformed(f"encode name: label {label!r} is not ASCII") from None
        if not 0 < len(raw) <= LABEL_BYTES_MAX:
            raise Malformed(f"encode name: label {label[:80]!r} is not 1..63 bytes")
        parts.append(bytes((len(raw),)) + raw)
    wire = b"".join(parts) + ROOT
    if len(wire) > NAME_BYTES_MAX:
        raise Malformed(f"encode name: {text[:80]!r}… is longer than 255 bytes")
    return wire


def read_name(data: bytes, at: int) -> tuple[bytes, int]:
    """The name at `at`, uncompressed, and where reading goes on. Raises Malformed."""
    parts: list[bytes] = []
    size, resume, barrier = 1, -1, at  # a pointer must go below everything read so far
    while True:
        if at >= len(data):
            raise Malformed("read name: cut off")
        length = data[at]
        if length == 0:
            parts.append(ROOT)
            return b"".join(parts), at + 1 if resume < 0 else resume
        if length < 0x40:
            size += length + 1
            if size > NAME_BYTES_MAX or at + 1 + length > len(data):
                raise Malformed("read name: too long or cut off")
            parts.append(data[at : at + 1 + length])
            at += 1 + length
        elif length >= 0xC0:
            if at + 1 >= len(data):
                raise Malformed("read name: cut off")
            target = (length & 0x3F) << 8 | data[at + 1]
            if target >= barrier:
                raise Malformed("read name: pointer does not point backwards")
            if resume < 0:
                resume = at + 2
            at = barrier = target
        else:
            raise Malformed("read name: unknown label type")


def split(wire: bytes) -> list[bytes]:
    """Labels of an uncompressed, valid wire name, the root left out: b"\\3web\\0" -> [b"web"]."""
    labels: list[bytes] = []
    at = 0
    while wire[at]:
        labels.append(wire[at + 1 : at + 1 + wire[at]])
        at += 1 + wire[at]
    return labels


def parents(wire: bytes) -> list[bytes]:
    """The name itself and every name above it, the root included: one, two, … labels shorter."""
    names = [wire]
    at = 0
    while wire[at]:
        at += 1 + wire[at]
        names.append(wire[at:])
    return names


# --- reading -------------------------------------------------------------------------------


def parse_query(data: bytes) -> DnsQuery:
    """A query of exactly one question. Raises Malformed for responses, for other counts of
    questions, for anything unreadable, and for two OPT records (RFC 6891 §6.1.1)."""
    ident, flags, qdcount = _read_header(data)[:3]
    if flags & QR:
        raise Malformed("read query: it is a response")
    if qdcount != 1:
        raise Malformed("read query: not one question")
    name, at = read_name(data, HEADER_BYTES)
    if at != HEADER_BYTES + len(name) or at + 4 > len(data):
        raise Malformed("read query: compressed or cut off question")
    qtype, qclass = _PAIR.unpack_from(data, at)
    edns: Edns | None = None
    if len(data) > at + 4 or any(data[6:12]):
        opts = [r for r in _records(data, at + 4) if r.type == OPT and r.section == 3]
        if len(opts) > 1:
            raise Malformed("read query: more than one OPT record")
        edns = _edns(data, opts[0]) if opts else None
    return DnsQuery(ident, flags, name, qtype, qclass, at + 4, edns)


def parse_response(data: bytes) -> tuple[DnsQuery, list[ResourceRecord]]:
    """What an upstream sent: its echo of our question (`flags` are the response's) and where its
    records lie. Raises Malformed, also when it is no response."""
    ident, flags, qdcount = _read_header(data)[:3]
    if not flags & QR:
        raise Malformed("read response: it is a query")
    if qdcount != 1:
        raise Malformed("read response: not one question")
    name, at = read_name(data, HEADER_BYTES)
    if at != HEADER_BYTES + len(name) or at + 4 > len(data):
        raise Malformed("read response: compressed or cut off question")
    qtype, qclass = _PAIR.unpack_from(data, at)
    records = _records(data, at + 4)
    opt = next((r for r in records if r.type == OPT), None)
    edns = _edns(data, opt) if opt else None
    return DnsQuery(ident, flags, name, qtype, qclass, at + 4, edns), records


def portable(data: bytes, record: ResourceRecord) -> bytes | None:
    """The record as it may stand in another message: without pointers. None for types whose data
    may hold names, but for CNAME. Raises Malformed."""
    owner, _ = read_name(data, record.start)
    rdata = data[record.data_at : record.end]
    if record.type == CNAME:
        rdata, _ = read_name(data, record.data_at)
    elif record.type not in (A, AAAA, TXT, SRV, HINFO):
        return None
    return owner + _RECORD.pack(record.type, record.rclass, record.ttl, len(rdata)) + rdata


def soa_minimum(data: bytes, record: ResourceRecord) -> int:
    """The last field of an SOA record: how long absence may be believed, seconds (RFC 2308)."""
    if record.end - record.data_at < 22:
        raise Malformed("read SOA: too short")
    return int.from_bytes(data[record.end - 4 : record.end], "big")


def _read_header(data: bytes) -> tuple[int, int, int, int, int, int]:
    if len(data) < HEADER_BYTES:
        raise Malformed("read header: cut off")
    return HEADER.unpack_from(data)


def _records(data: bytes, at: int) -> list[ResourceRecord]:
    _, _, _, *counts = _read_header(data)
    if sum(counts) > RECORDS_MAX:
        raise Malformed("read records: more than a message can hold")
    found: list[ResourceRecord] = []
    for section, count in enumerate(counts, start=1):
        for _ in range(count):
            start, at = at, skip_name(data, at)
            if at + _RECORD.size > len(data):
                raise Malformed("read record: cut off")
            rtype, rclass, ttl, length = _RECORD.unpack_from(data, at)
            end = at + _RECORD.size + length
            if end > len(data):
                raise Malformed("read record: cut off")
            found.append(ResourceRecord(section, start, rtype, rclass, ttl, at + 4, at + 10, end))
            at = end
    return found


def skip_name(data: bytes, at: int) -> int:
    """Where the name at `at` ends, without following its pointer. Raises Malformed."""
    start = at
    while at < len(data) and at - start <= NAME_BYTES_MAX:
        length = data[at]
        if length == 0:
            return at + 1
        if length >= 0xC0:
            return at + 2
        if length >= 0x40:
            raise Malformed("skip name: unknown label type")
        at += 1 + length
    raise Malformed("skip name: too long or cut off")


def _edns(data: bytes, record: ResourceRecord) -> Edns:
    if data[record.start] != 0:
        raise Malformed("read OPT: its name is not the root")
    return Edns(
        udp_bytes=record.rclass,
        version=record.ttl >> 16 & 0xFF,
        dnssec_ok=bool(record.ttl & 0x8000),
    )


# --- writing -------------------------------------------------------------------------------


def record(owner: bytes, rtype: int, ttl: int, rdata: bytes) -> bytes:
    """One record of class IN. `owner` is a wire name, or ends in a compression pointer."""
    return owner + _RECORD.pack(rtype, IN, ttl, len(rdata)) + rdata


def opt(*, rcode: int = 0, dnssec_ok: bool = False) -> bytes:
    """Our OPT record. `rcode`: the whole extended code; its upper bits go here."""
    ttl = (rcode >> 4) << 24 | (0x8000 if dnssec_ok else 0)
    return ROOT + _RECORD.pack(OPT, UDP_BYTES_MAX, ttl, 0)


def query(ident: int, name: bytes, qtype: int, qclass: int, flags: int, edns: Edns | None) -> bytes:
    """A query for an upstream, with our own OPT record if the client sent one."""
    tail = opt(dnssec_ok=edns.dnssec_ok) if edns else b""
    header = HEADER.pack(ident, flags, 1, 0, 0, 1 if edns else 0)
    return header + name + _PAIR.pack(qtype, qclass) + tail


def srv(port: int, target: bytes) -> bytes:
    """SRV rdata with priority 0 and weight 100; the target is never compressed (RFC 2782)."""
    return Struct(">HHH").pack(0, 100, port) + target


def soa(mname: bytes, rname: bytes, serial: int, minimum_s: int) -> bytes:
    """SOA rdata. Nobody transfers our zone: refresh, retry and expire are for the form."""
    return mname + rname + Struct(">IIIII").pack(serial, 7200, 1800, 86400, minimum_s)


def text(value: str) -> bytes:
    """TXT rdata of one string of up to 255 bytes."""
    raw = value.encode()[:255]
    return bytes((len(raw),)) + raw
