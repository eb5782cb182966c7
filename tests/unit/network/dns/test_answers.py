"""Zone and answers without a socket: bytes in, bytes out, read by dnspython."""

import dns.edns
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.reversename
import dns.rrset
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.apps import Endpoint, EndpointConditions, EndpointPort
from edgek.api.core import Service
from edgek.api.meta import ObjectKey
from edgek.errors import Invalid
from edgek.network.dns import answers, zone
from edgek.network.dns import message as m
from edgek.network.dns.answers import Answers, Ask
from edgek.network.dns.zone import Zone
from tests.unit.network.dns.zones import DOMAIN, ask, endpoint, server, service, slice_of, world


def records(answer, section="answer") -> set[str]:
    return {f"{r.name} {r.ttl} {item}" for r in getattr(answer, section) for item in r}


def rcode(answer) -> str:
    return dns.rcode.to_text(answer.rcode())


def assert_empty(answer, code: str) -> None:
    """No records, and an SOA that says how long to believe it."""
    assert (rcode(answer), answer.answer) == (code, [])
    (soa,) = answer.authority
    assert soa.ttl == zone.NEGATIVE_TTL_S == soa[0].minimum


def test_a_service_is_its_vip():
    reply = ask(server(), "web.default.svc.cluster.local")
    assert records(reply) == {"web.default.svc.cluster.local. 5 10.43.0.7"}
    assert rcode(reply) == "NOERROR"
    assert reply.flags & dns.flags.AA
    assert reply.flags & dns.flags.RA
    assert reply.flags & dns.flags.RD


@pytest.mark.parametrize(
    ("name", "rtype"),
    [
        ("web.default.svc.cluster.local", "AAAA"),
        ("web.default.svc.cluster.local", "MX"),
        ("pending.default.svc.cluster.local", "A"),  # its address is not allocated yet
        ("empty.default.svc.cluster.local", "A"),  # no endpoint yet
        ("db.default.svc.cluster.local", "AAAA"),
        ("_tcp.web.default.svc.cluster.local", "A"),
        ("_http._tcp.web.default.svc.cluster.local", "A"),
        ("default.svc.cluster.local", "A"),
        ("default.pod.cluster.local", "A"),
        ("svc.cluster.local", "A"),
        ("cluster.local", "A"),
        ("10-42-0-9.default.pod.cluster.local", "AAAA"),
        ("db-0.db.default.svc.cluster.local", "AAAA"),
        ("42.10.in-addr.arpa", "PTR"),
        ("7.0.43.10.in-addr.arpa", "A"),
    ],
)
def test_what_exists_without_such_records_is_noerror(name, rtype):
    assert_empty(ask(server(), name, rtype), "NOERROR")


@pytest.mark.parametrize(
    "name",
    [
        "nope.default.svc.cluster.local",
        "web.nope.svc.cluster.local",
        "nope.svc.cluster.local",
        "example.com.default.svc.cluster.local",
        "a.b.c.web.default.svc.cluster.local",
        "x.web.default.svc.cluster.local",  # a VIP has no hosts below it
        "nope.db.default.svc.cluster.local",
        "10-42-0-7.db.default.svc.cluster.local",  # not ready
        "_nope._tcp.web.default.svc.cluster.local",
        "_http._udp.web.default.svc.cluster.local",
        "_pg._sctp.db.default.svc.cluster.local",
        "10-42-0-9.nope.pod.cluster.local",
        "10-42-0-10.default.pod.cluster.local",  # finished
        "10-42-0-99.default.pod.cluster.local",
        "bogus.default.pod.cluster.local",
        "nope.cluster.local",
        "99.0.42.10.in-addr.arpa",
        "1.7.0.43.10.in-addr.arpa",
    ],
)
def test_what_does_not_exist_is_nxdomain(name):
    assert_empty(ask(server(), name), "NXDOMAIN")


def test_a_headless_service_is_all_its_ready_endpoints_in_changing_order():
    answerer = server()
    name = "db.default.svc.cluster.local"
    firsts = set()
    for _ in range(40):
        reply = ask(answerer, name)
        assert records(reply) == {f"{name}. 5 10.42.0.5", f"{name}. 5 10.42.0.6"}
        firsts.add(str(reply.answer[0][0]))
    assert firsts == {"10.42.0.5", "10.42.0.6"}


def test_unready_endpoints_are_published_when_asked_for():
    reply = ask(server(), "early.default.svc.cluster.local")
    assert records(reply) == {"early.default.svc.cluster.local. 5 10.42.0.8"}


def test_endpoints_have_names_of_their_own():
    for name, ip in {"db-0": "10.42.0.5", "10-42-0-6": "10.42.0.6"}.items():
        full = f"{name}.db.default.svc.cluster.local"
        assert records(ask(server(), full)) == {f"{full}. 5 {ip}"}


def test_srv_of_a_vip():
    name = "_http._tcp.web.default.svc.cluster.local"
    reply = ask(server(), name, "SRV")
    assert records(reply) == {f"{name}. 5 0 100 80 web.default.svc.cluster.local."}
    assert records(reply, "additional") == {"web.default.svc.cluster.local. 5 10.43.0.7"}
    udp = ask(server(), "_dns._udp.web.default.svc.cluster.local", "SRV")
    assert udp.answer[0][0].port == 53


@pytest.mark.parametrize("port", ["_pg._tcp.", ""])
def test_srv_of_a_headless_service_names_every_endpoint(port):
    name = f"{port}db.default.svc.cluster.local"
    reply = ask(server(), name, "SRV")
    assert records(reply) == {
        f"{name}. 5 0 100 5432 db-0.db.default.svc.cluster.local.",
        f"{name}. 5 0 100 5432 10-42-0-6.db.default.svc.cluster.local.",
    }
    assert records(reply, "additional") == {
        "db-0.db.default.svc.cluster.local. 5 10.42.0.5",
        "10-42-0-6.db.default.svc.cluster.local. 5 10.42.0.6",
    }


def test_pods_by_their_dashed_address():
    name = "10-42-0-9.default.pod.cluster.local"
    assert records(ask(server(), name)) == {f"{name}. 5 10.42.0.9"}


def test_reverse_names():
    def targets(address: str) -> set[str]:
        reply = ask(server(), dns.reversename.from_address(address).to_text(), "PTR")
        return {str(item) for r in reply.answer for item in r}

    assert targets("10.43.0.7") == {"web.default.svc.cluster.local."}
    assert targets("10.42.0.9") == {"10-42-0-9.default.pod.cluster.local."}
    assert targets("10.42.0.5") == {
        "db-0.db.default.svc.cluster.local.",
        "10-42-0-5.default.pod.cluster.local.",
    }


@pytest.mark.parametrize(
    "name",
    [
        "example.com",
        "cluster.local.example.com",
        "notcluster.local",
        "local",
        ".",
        "1.0.168.192.in-addr.arpa",
        "10.in-addr.arpa",  # larger than our block
        "in-addr.arpa",
        "x.42.10.in-addr.arpa",
        "07.0.43.10.in-addr.arpa",
        "1.0.0.0.ip6.arpa",
    ],
)
def test_other_names_are_for_upstream(name):
    reply = server().respond(dns.message.make_query(name, "PTR").to_wire(), udp=True)
    assert isinstance(reply, Ask)
    assert reply.query.name == dns.name.from_text(name).to_wire()


def test_other_names_are_refused_to_who_wants_no_recursion():
    assert rcode(ask(server(), "example.com", flags=0)) == "REFUSED"


def test_labels_that_look_like_the_domain_are_not_it():
    index = world()
    fake = b"\x0fx\7cluster\5local\0"  # one label
    data = m.HEADER.pack(9, m.RD, 1, 0, 0, 0) + fake + b"\0\1\0\1"
    assert isinstance(server(index).respond(data, udp=True), Ask)


def test_case_is_ignored_and_echoed():
    answerer = server()
    for name in ("wEb.DEFAULT.svc.Cluster.LOCAL", "WEB.default.SVC.cluster.local"):
        for _ in range(2):  # rendered, then kept
            wire = dns.message.make_query(name, "A").to_wire()
            reply = answerer.respond(wire, udp=True)
            assert isinstance(reply, bytes)
            end = wire.index(0, 12) + 5
            assert reply[12:end] == wire[12:end]
            assert records(dns.message.from_wire(reply)) == {f"{name}. 5 10.43.0.7"}


def test_any_is_answered_minimally():
    reply = ask(server(), "web.default.svc.cluster.local", "ANY")
    assert records(reply) == {'web.default.svc.cluster.local. 5 "RFC8482" ""'}


@pytest.mark.parametrize("rtype", ["AXFR", "IXFR"])
def test_transfers_are_refused(rtype):
    made = dns.message.make_query("cluster.local", rtype)
    reply = server().respond(made.to_wire(), udp=False)
    assert isinstance(reply, bytes)
    assert reply[3] & 15 == m.REFUSED


def test_version_bind_is_refused():
    made = dns.message.make_query("version.bind", "TXT", rdclass=dns.rdataclass.CH)
    reply = server().respond(made.to_wire(), udp=True)
    assert isinstance(reply, bytes)
    assert rcode(dns.message.from_wire(reply)) == "REFUSED"


def test_the_zone_says_who_it_is():
    apex = ask(server(), "cluster.local", "SOA")
    assert str(apex.answer[0][0].mname) == "ns.dns.cluster.local."
    assert records(ask(server(), "cluster.local", "NS")) == {
        "cluster.local. 5 ns.dns.cluster.local."
    }
    assert records(ask(server(), "ns.dns.cluster.local")) == {"ns.dns.cluster.local. 5 10.43.0.10"}
    assert records(ask(server(), "dns-version.cluster.local", "TXT")) == {
        'dns-version.cluster.local. 5 "1.1.0"'
    }


def test_the_cluster_domain_is_configurable_and_bounded():
    reply = ask(server(domain="shelf.example"), "web.default.svc.shelf.example")
    assert str(reply.answer[0][0]) == "10.43.0.7"
    with pytest.raises(Invalid, match="longer than"):
        server(domain="x" * 60)


def test_other_opcodes_and_versions():
    made = dns.message.make_query("web.default.svc.cluster.local", "A")
    made.set_opcode(dns.opcode.NOTIFY)
    reply = server().respond(made.to_wire(), udp=True)
    assert isinstance(reply, bytes)
    assert reply[3] & 15 == m.NOTIMP
    version = ask(server(), "web.default.svc.cluster.local", use_edns=1)
    assert rcode(version) == "BADVERS"


def test_malformed_queries_get_formerr_and_noise_gets_nothing():
    answerer = server()
    reply = answerer.respond(m.HEADER.pack(5, m.RD, 0, 0, 0, 0), udp=True)
    assert isinstance(reply, bytes)
    assert (reply[:2], reply[3] & 15) == (b"\0\5", m.FORMERR)
    assert answerer.respond(b"", udp=True) is None
    assert answerer.respond(b"\0" * 11, udp=True) is None
    response = dns.message.make_response(dns.message.make_query("a.b", "A"))
    assert answerer.respond(response.to_wire(), udp=True) is None


def test_an_answer_too_large_for_the_datagram_is_cut_and_says_so():
    index = world()
    many = [endpoint(f"10.42.9.{i}") for i in range(1, 101)]
    index.put(slice_of("db", *many, suffix="2"))
    name = "db.default.svc.cluster.local"
    for edns, size in ((False, 512), (0, m.UDP_BYTES_MAX)):
        wire = dns.message.make_query(name, "A", use_edns=edns, payload=4096).to_wire()
        reply = server(index).respond(wire, udp=True)
        assert isinstance(reply, bytes)
        assert size - 16 <= len(reply) <= size
        assert dns.message.from_wire(reply).flags & dns.flags.TC
    whole = ask(server(index), name, udp=False)
    assert not whole.flags & dns.flags.TC
    assert len(whole.answer[0]) == 102


def test_a_client_that_says_it_takes_little_is_believed_down_to_512():
    index = world()
    index.put(slice_of("db", *[endpoint(f"10.42.9.{i}") for i in range(1, 101)], suffix="2"))
    made = dns.message.make_query("db.default.svc.cluster.local", "A", use_edns=0, payload=100)
    reply = server(index).respond(made.to_wire(), udp=True)
    assert isinstance(reply, bytes)
    assert 400 < len(reply) <= 512


def test_even_tcp_answers_have_an_end():
    index = world()
    ports = (EndpointPort(name="pg", port=5432, protocol="TCP"),)
    many = [endpoint(f"10.42.{i // 250}.{i % 250}") for i in range(2000)]
    index.put(slice_of("db", *many, ports=ports, suffix="2"))
    made = dns.message.make_query("_pg._tcp.db.default.svc.cluster.local", "SRV")
    reply = server(index).respond(made.to_wire(), udp=False)
    assert isinstance(reply, bytes)
    assert len(reply) <= m.MESSAGE_BYTES_MAX
    assert dns.message.from_wire(reply).flags & dns.flags.TC


NAMES = [
    "web.default.svc.cluster.local",
    "_http._tcp.web.default.svc.cluster.local",
    "pending.default.svc.cluster.local",
]


@pytest.mark.parametrize("edns", [False, 0])
@pytest.mark.parametrize("flags", [0, dns.flags.RD])
@pytest.mark.parametrize("rtype", ["A", "AAAA", "SRV"])
def test_a_kept_answer_is_the_rendered_one(edns, flags, rtype):
    answerer = server()
    for name in NAMES:
        wire = dns.message.make_query(name, rtype, use_edns=edns, flags=flags, id=7).to_wire()
        rendered = answerer.respond(wire, udp=True)
        assert answerer.ready  # the second time it comes from there
        assert answerer.respond(wire, udp=True) == rendered
        assert answerer.respond(wire, udp=False) == rendered


WEB = ObjectKey("Service", "default", "web")


def test_a_kept_answer_changes_with_its_service_before_anybody_asks():
    index = world()
    answerer = server(index)
    ask(answerer, NAMES[0])
    for there in ("10.43.0.8", None, "10.43.0.9"):
        if there is None:
            index.pop(WEB)
        else:
            index.put(service("web", there))
        answerer.renew(WEB)
        (kept,) = answerer.ready.values()
        reply = dns.message.from_wire(b"\0\0" + kept)
        assert [str(item) for r in reply.answer for item in r] == ([there] if there else [])
        assert rcode(reply) == ("NOERROR" if there else "NXDOMAIN")


def test_a_name_that_is_not_there_is_kept_until_its_service_comes():
    index = world()
    answerer = server(index)
    for name in ("new.default.svc", "www.new.default.svc", "www.example.com"):
        assert_empty(ask(answerer, f"{name}.{DOMAIN}"), "NXDOMAIN")
    assert len(answerer.ready) == 3
    index.put(service("new", "10.43.0.9"))
    answerer.renew(ObjectKey("Service", "default", "new"))
    assert str(ask(answerer, f"new.default.svc.{DOMAIN}").answer[0][0]) == "10.43.0.9"
    assert_empty(ask(answerer, f"www.new.default.svc.{DOMAIN}"), "NXDOMAIN")


@pytest.mark.parametrize(
    "name",
    [
        f"later.svc.{DOMAIN}",  # a namespace may come
        f"10-42-0-99.default.pod.{DOMAIN}",  # a pod
        "99.0.42.10.in-addr.arpa",
        f"db.default.svc.{DOMAIN}",  # its endpoints come in a new order
        f"WEB.default.svc.{DOMAIN}",  # of which there are too many spellings
    ],
)
def test_what_depends_on_more_than_one_service_is_not_kept(name):
    answerer = server()
    ask(answerer, name)
    assert answerer.ready == {}


def test_kept_answers_are_limited(monkeypatch):
    monkeypatch.setattr(answers, "KEPT_BYTES_MAX", 5000)
    index = world()
    answerer = server(index)
    for i in range(50):
        index.put(service(f"s{i}", "10.43.0.9"))
        ask(answerer, f"s{i}.default.svc.cluster.local")
        assert 1 <= len(answerer.ready) <= 15
        assert sum(map(len, answerer._asked.values())) == len(answerer.ready)


def test_many_names_below_one_absent_service_do_not_hold_up_its_coming(monkeypatch):
    monkeypatch.setattr(answers, "RENEWED_MAX", 5)
    answerer = server()
    for i in range(6):
        ask(answerer, f"x{i}.new.default.svc.{DOMAIN}")
    answerer.renew(ObjectKey("Service", "default", "new"))
    assert answerer.ready == {}
    assert answerer._bytes == 0


def test_edns_options_do_not_grow_the_books():
    answerer = server()
    option = dns.edns.GenericOption(10, b"12345678")
    for _ in range(5):
        ask(answerer, NAMES[0], use_edns=0, options=[option])
    assert answerer.ready == {}


@given(st.binary(max_size=400))
def test_any_bytes_get_an_answer_or_silence(data):
    reply = FUZZED.respond(data, udp=True)
    assert reply is None or isinstance(reply, Ask) or len(reply) <= m.UDP_BYTES_MAX


@given(st.data())
def test_a_damaged_query_gets_an_answer_that_dnspython_can_read(data):
    name = data.draw(st.sampled_from([*NAMES, "7.0.43.10.in-addr.arpa"]))
    wire = bytearray(dns.message.make_query(name, "A", use_edns=0, id=1).to_wire())
    for _ in range(data.draw(st.integers(1, 4))):
        wire[data.draw(st.integers(0, len(wire) - 1))] = data.draw(st.integers(0, 255))
    reply = FUZZED.respond(bytes(wire), udp=True)
    if isinstance(reply, bytes) and reply[3] & 15 not in (m.FORMERR, m.NOTIMP):
        dns.message.from_wire(reply)
        assert reply[:2] == wire[:2]


FUZZED = server()
for warm in NAMES:
    ask(FUZZED, warm)


def test_endpoints_of_a_node_that_is_away_are_left_out_of_answers():
    def on(node: str, address: str) -> Endpoint:
        return Endpoint(
            addresses=(address,), conditions=EndpointConditions(ready=True), node_name=node
        )

    index = world()
    index.put(slice_of("db", on("n1", "10.42.1.5"), on("n2", "10.42.2.5")))
    live = {"n1", "n2"}
    made = Zone(index, DOMAIN, blocks=(), dns_ip="10.43.0.10", live=lambda name: name in live)
    name = m.encode_name("db.default.svc.cluster.local")

    def found() -> set[bytes]:
        answer = made.find(name, m.A)
        assert answer is not None
        return set(answer.rdata)

    both = {bytes((10, 42, 1, 5)), bytes((10, 42, 2, 5))}
    assert found() == both
    live.discard("n2")
    assert found() == {bytes((10, 42, 1, 5))}
    live.add("n2")
    assert found() == both


# --- names that stand for others ------------------------------------------------------------


def named(name: str, of: str) -> Service:
    return service(name, None, type="ExternalName", external_name=of)


def aliased() -> Answers:
    index = world()
    for name, of in (
        ("shop", "web.default.svc.cluster.local"),
        ("far", "www.example.com."),
        ("twice", "shop.default.svc.cluster.local"),
        ("once-more", "far.default.svc.cluster.local"),
        ("ring", "ring.default.svc.cluster.local"),
        ("void", "nobody.default.svc.cluster.local"),
    ):
        index.put(named(name, of))
    return server(index)


def test_an_external_name_brings_the_address_of_what_it_stands_for():
    reply = ask(aliased(), "twice.default.svc.cluster.local")
    assert records(reply) == {
        "twice.default.svc.cluster.local. 5 shop.default.svc.cluster.local.",
        "shop.default.svc.cluster.local. 5 web.default.svc.cluster.local.",
        "web.default.svc.cluster.local. 5 10.43.0.7",
    }
    only = ask(aliased(), "twice.default.svc.cluster.local", "CNAME")
    assert records(only) == {"twice.default.svc.cluster.local. 5 shop.default.svc.cluster.local."}
    six = ask(aliased(), "shop.default.svc.cluster.local", "AAAA")
    assert records(six) == {"shop.default.svc.cluster.local. 5 web.default.svc.cluster.local."}


def test_external_names_that_lead_nowhere_or_in_a_ring_end():
    assert rcode(ask(aliased(), "void.default.svc.cluster.local")) == "NXDOMAIN"
    assert rcode(ask(aliased(), "ring.default.svc.cluster.local")) == "SERVFAIL"
    assert rcode(ask(aliased(), "below.far.default.svc.cluster.local")) == "NXDOMAIN"


@pytest.mark.parametrize("udp", [True, False])
def test_what_upstream_says_of_an_external_name_stands_behind_its_alias(udp):
    made = dns.message.make_query("Once-More.default.svc.cluster.local", "A", use_edns=True)
    found = aliased().respond(made.to_wire(), udp=udp)
    assert isinstance(found, Ask)
    inner = dns.message.make_query("www.example.com", "A", id=made.id)
    reply = dns.message.make_response(inner)
    for owner, rtype, value in (
        ("www.example.com.", "CNAME", "cdn.example.com."),
        ("cdn.example.com.", "A", "192.0.2.80"),
    ):
        reply.answer.append(dns.rrset.from_text(owner, 60, "IN", rtype, value))
    assert found.query.lname == m.encode_name("www.example.com")
    read = dns.message.from_wire(found.finish(reply.to_wire(), udp=udp))
    assert made.is_response(read)
    assert [str(r.name) + " " + str(r[0]) for r in read.answer] == [
        "Once-More.default.svc.cluster.local. far.default.svc.cluster.local.",
        "far.default.svc.cluster.local. www.example.com.",
        "www.example.com. cdn.example.com.",
        "cdn.example.com. 192.0.2.80",
    ]
    refused = answers.failure(found.query, m.SERVFAIL)
    assert rcode(dns.message.from_wire(found.finish(refused, udp=udp))) == "SERVFAIL"
    assert rcode(dns.message.from_wire(found.finish(b"noise", udp=udp))) == "SERVFAIL"
