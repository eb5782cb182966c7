"""What upstreams said, kept under a clock that is an argument."""

import dns.flags
import dns.message
import dns.rrset
from hypothesis import given
from hypothesis import strategies as st

from edgek.network.dns import cache as c
from edgek.network.dns import message as m
from edgek.network.dns.cache import ResponseCache, question_key, readdress, truncated
from edgek.network.dns.forward import Upstream, parse_resolv_conf, parse_upstreams


def response(name: str = "example.com", *, ttl: int = 60, rcode: int = 0, soa: str = "") -> bytes:
    made = dns.message.make_response(dns.message.make_query(name, "A", id=7))
    made.set_rcode(rcode)
    if rcode == 0 and not soa:
        made.answer.append(dns.rrset.from_text(name + ".", ttl, "IN", "A", "192.0.2.1"))
    if soa:
        made.authority.append(dns.rrset.from_text("com.", ttl, "IN", "SOA", f"a. b. 1 2 3 4 {soa}"))
    return made.to_wire()


def put(cache: ResponseCache, data: bytes, now: float) -> bytes:
    query, records = m.parse_response(data)
    cache.put(question_key(query), data, records, now)
    return question_key(query)


def test_ttls_run_down_and_out():
    cache = ResponseCache()
    key = put(cache, response(ttl=60), 100.0)
    for age, left in ((0, 60), (1.9, 59), (59.9, 1)):
        found = cache.get(key, 100.0 + age)
        assert found is not None
        assert dns.message.from_wire(found).answer[0].ttl == left
    assert cache.get(key, 160.0) is None
    assert len(cache) == 0


def test_no_answer_is_believed_for_longer_than_the_limit():
    cache = ResponseCache()
    key = put(cache, response(ttl=2**31 - 1), 0.0)
    assert cache.get(key, c.TTL_MAX_S - 1) is not None
    assert cache.get(key, c.TTL_MAX_S) is None


def test_absence_is_believed_as_long_as_the_soa_says():
    cache = ResponseCache()
    key = put(cache, response(rcode=3, ttl=60, soa="9"), 0.0)
    assert cache.get(key, 8.9) is not None
    assert cache.get(key, 9.0) is None


def test_failures_and_unfounded_absence_are_not_kept():
    cache = ResponseCache()
    put(cache, response(rcode=2), 0.0)
    put(cache, response(rcode=3), 0.0)
    put(cache, response(ttl=0), 0.0)
    cut = bytearray(response())
    cut[2] |= m.TC >> 8
    put(cache, bytes(cut), 0.0)
    assert len(cache) == 0


def test_large_responses_are_not_kept():
    made = dns.message.make_response(dns.message.make_query("example.com", "TXT"))
    for i in range(30):
        text = f'"{i}{"x" * 200}"'
        made.answer.append(dns.rrset.from_text("example.com.", 60, "IN", "TXT", text))
    cache = ResponseCache()
    put(cache, made.to_wire(max_size=65535), 0.0)
    assert len(cache) == 0


def test_the_least_recently_used_goes_first(monkeypatch):
    monkeypatch.setattr(c, "ENTRIES_MAX", 3)
    cache = ResponseCache()
    keys = [put(cache, response(f"{i}.example.com"), 0.0) for i in range(3)]
    cache.get(keys[0], 1.0)
    put(cache, response("3.example.com"), 1.0)
    assert cache.get(keys[0], 1.0) is not None
    assert cache.get(keys[1], 1.0) is None
    assert len(cache) == 3


def test_edns_dnssec_and_checking_are_questions_of_their_own():
    base = m.DnsQuery(1, m.RD, b"\1a\0", 1, 1, 20, None)
    keys = {
        question_key(m.DnsQuery(1, flags, b"\1a\0", 1, 1, 20, edns))
        for flags in (m.RD, m.RD | m.CD)
        for edns in (None, m.Edns(512, 0, False), m.Edns(512, 0, True))
    }
    assert len(keys) == 6
    assert question_key(base) == question_key(m.DnsQuery(9, m.RD, b"\1A\0", 1, 1, 20, None))


def test_a_response_is_readdressed_to_who_asks():
    query = m.parse_query(dns.message.make_query("EXAMPLE.com", "A", id=99).to_wire())
    data = readdress(response(), query)
    read = dns.message.from_wire(data)
    assert read.id == 99
    assert b"\7EXAMPLE\3com\0" in data
    assert str(read.answer[0][0]) == "192.0.2.1"
    empty = dns.message.from_wire(truncated(query, response()))
    assert (empty.answer, bool(empty.flags & dns.flags.TC)) == ([], True)


@given(st.binary(max_size=200))
def test_any_parsable_response_can_be_kept_and_read(rest):
    data = m.HEADER.pack(1, m.QR, 1, 1, 1, 0) + b"\1a\0\0\1\0\1" + rest
    try:
        query, records = m.parse_response(data)
    except m.Malformed:
        return
    cache = ResponseCache()
    cache.put(question_key(query), data, records, 0.0)
    cache.get(question_key(query), 0.5)


def test_upstreams_are_read_and_ourselves_left_out():
    own = frozenset({"10.42.0.1", "10.43.0.10"})
    texts = ("10.43.0.10", "9.9.9.9", "9.9.9.9", "1.1.1.1:5353", "2620:fe::9", "[2620:fe::9]:54")
    assert parse_upstreams(texts, own) == (
        Upstream("9.9.9.9"),
        Upstream("1.1.1.1", 5353),
        Upstream("2620:fe::9"),
        Upstream("2620:fe::9", 54),
    )
    assert parse_upstreams(("dns.example.com", "", "[", "300.1.1.1"), own) == ()
    assert len(parse_upstreams([f"192.0.2.{i}" for i in range(20)], own)) == 8


def test_resolv_conf():
    text = "# a\nsearch x\nnameserver 192.0.2.1\nnameserver\n nameserver fe80::1%eth0 # b\n"
    assert parse_resolv_conf(text) == ("192.0.2.1", "fe80::1%eth0")
