"""The DNS wire codec against dnspython as the oracle, and against arbitrary bytes."""

import dns.flags
import dns.message
import dns.name
import dns.rdatatype
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.network.dns import message as m

labels = st.binary(min_size=1, max_size=63)
names = st.lists(labels, max_size=6).filter(lambda ls: sum(len(x) + 1 for x in ls) < 255)


@given(names)
def test_names_read_as_dnspython_writes_them(parts):
    wire = dns.name.Name([*parts, b""]).to_wire()
    assert m.read_name(wire, 0) == (wire, len(wire))
    assert m.split(wire) == parts
    assert m.parents(wire)[0] == wire
    assert m.parents(wire)[-1] == m.ROOT
    assert m.skip_name(wire, 0) == len(wire)


@given(
    st.from_regex(r"[a-zA-Z0-9_-]{1,63}(\.[a-zA-Z0-9_-]{1,63}){0,2}", fullmatch=True),
    st.booleans(),
)
def test_encode_name_agrees_with_dnspython(text, absolute):
    assert m.encode_name(text + "." * absolute) == dns.name.from_text(text).to_wire().lower()


@pytest.mark.parametrize("text", ["a..b", "x" * 64, ".".join(["abcdefgh"] * 30), "ü.de", ".a"])
def test_names_that_cannot_be_encoded(text):
    with pytest.raises(m.Malformed):
        m.encode_name(text)


@given(st.binary(max_size=600))
def test_any_bytes_are_parsed_or_refused(data):
    for parse in (m.parse_query, m.parse_response):
        try:
            parse(data)
        except m.Malformed:
            continue


@given(st.binary(max_size=300), st.integers(0, 0xFFFF), st.lists(st.integers(0, 9), max_size=4))
def test_plausible_headers_with_any_bytes_behind_are_parsed_or_refused(rest, flags, counts):
    header = m.HEADER.pack(7, flags, 1, *(counts + [0] * 3)[:3])
    for parse in (m.parse_query, m.parse_response):
        try:
            parse(header + rest)
        except m.Malformed:
            continue


@given(
    st.sampled_from(["web.default.svc.cluster.local", "Example.COM", "."]),
    st.sampled_from(["A", "AAAA", "SRV", "PTR", "ANY"]),
    st.one_of(st.none(), st.integers(512, 65535)),
    st.booleans(),
)
def test_queries_of_dnspython_are_understood(name, rtype, size, dnssec):
    made = dns.message.make_query(name, rtype)
    if size is None:
        made.use_edns(False)
    else:
        made.use_edns(0, dns.flags.DO if dnssec else 0, size)
    query = m.parse_query(made.to_wire())
    assert query.id == made.id
    assert query.flags & m.RD
    assert query.name == dns.name.from_text(name).to_wire()
    assert query.qtype == dns.rdatatype.from_text(rtype)
    assert (query.edns and (query.edns.udp_bytes, query.edns.dnssec_ok)) == (
        size and (size, dnssec)
    )


def test_our_queries_are_understood_by_dnspython():
    wire = m.query(77, m.encode_name("a.b"), m.SRV, m.IN, m.RD, m.Edns(4096, 0, True))
    read = dns.message.from_wire(wire)
    assert (read.id, read.question[0].to_text()) == (77, "a.b. IN SRV")
    assert (read.payload, bool(read.ednsflags & dns.flags.DO)) == (m.UDP_BYTES_MAX, True)


def question(name: bytes) -> bytes:
    return m.HEADER.pack(1, 0, 1, 0, 0, 0) + name + b"\0\1\0\1"


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\0" * 11,
        m.HEADER.pack(1, m.QR, 1, 0, 0, 0) + b"\0\0\1\0\1",  # a response
        m.HEADER.pack(1, 0, 0, 0, 0, 0),  # no question
        m.HEADER.pack(1, 0, 2, 0, 0, 0) + b"\0\0\1\0\1" * 2,  # two
        question(b"\xc0\x0c"),  # points at itself
        question(b"\1a\xc0\x0c"),  # points at its own start
        question(b"\1a\xc0\x10"),  # forwards
        question(b"\1a\xc0"),  # a cut off pointer
        question(b"\x80"),  # unknown label type
        question(b"\x3fa"),  # a cut off label
        question(b"".join(b"\x3f" + b"x" * 63 for _ in range(4)) + b"\0"),  # 257 bytes
        m.HEADER.pack(1, 0, 1, 0, 0, 1) + b"\0\0\1\0\1",  # a missing additional record
        m.HEADER.pack(1, 0, 1, 0, 0, 2) + b"\0\0\1\0\1" + m.opt() * 2,  # two OPT records
        m.HEADER.pack(1, 0, 1, 0, 0, 1) + b"\0\0\1\0\1" + b"\1a" + m.opt(),  # OPT with a name
        m.HEADER.pack(1, 0, 1, 0xFFFF, 0xFFFF, 0xFFFF) + b"\0\0\1\0\1",  # more than can be
    ],
)
def test_malformed_queries(data):
    with pytest.raises(m.Malformed):
        m.parse_query(data)


def test_pointer_chains_end():
    chain = b"\0" + b"".join((0xC000 | max(0, 2 * i - 1)).to_bytes(2, "big") for i in range(4000))
    name, end = m.read_name(chain, len(chain) - 2)
    assert (name, end) == (b"\0", len(chain))


def test_soa_minimum_is_its_last_field():
    rdata = m.soa(m.encode_name("ns.x"), m.encode_name("admin.x"), 1, 42)
    wire = b"\0" * 12 + m.record(b"\0", m.SOA, 5, rdata)
    found = m.ResourceRecord(2, 12, m.SOA, 1, 5, 17, 23, len(wire))
    assert m.soa_minimum(wire, found) == 42
    with pytest.raises(m.Malformed):
        m.soa_minimum(wire, m.ResourceRecord(2, 12, m.SOA, 1, 5, 17, len(wire) - 4, len(wire)))
