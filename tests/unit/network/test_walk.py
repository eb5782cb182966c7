"""A virtual packet through the rules: verdicts, not text. Each by IPv4 and by IPv6."""

from __future__ import annotations

import itertools

import attrs
import pytest

from edgek.api.machinery.dualstack import ipv6_of, origin
from edgek.api.meta import ObjectKey
from edgek.network.nftables.balancing import (
    SourceGuard,
    chain_id,
    chain_id_of,
    chain_of,
    count_chain,
)
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import (
    ESTABLISHED,
    ICMP,
    ICMP6,
    INET,
    IPV4,
    NEW,
    NODE_PORT_ADDRESS,
    TCP,
    UDP,
)  # fmt: skip
from edgek.network.nftables.headers import surrogate
from edgek.network.nftables.render import Port, hairpins, packed, port_key, raw, sources_of, target
from edgek.network.nftables.rules import program
from tests.fakes.nftables import FakeTable, Outcome, Packet

PREFIX = "fd65:6467:6b::/96"
WORLD = "2001:470::/96"
PROGRAM = program("10.42.0.0/16", "10.43.0.0/16", ipv6_prefix=PREFIX)
HOST = ("192.0.2.1", "10.42.0.1", "127.0.0.1")
A, B = "10.42.0.2", "10.42.0.3"


@pytest.fixture(params=[4, 6], autouse=True)
def version(request, monkeypatch):
    """Which family `walk` takes."""
    monkeypatch.setattr(f"{__name__}.VERSION", request.param)


VERSION = 4


def table(*ports: Port) -> FakeTable:
    slots = itertools.count()
    made = FakeTable(random=lambda below: next(slots) % below)
    desired = DesiredState(PROGRAM.pods)
    for n, port in enumerate(ports):
        desired.put(ObjectKey("Service", "d", str(n)), (port,))
    desired.set_hairpins(hairpins([A, B], "10.42.0.1"))
    made.install(PROGRAM, desired.counts(), desired.stream())
    return made


def to(*addresses: str) -> bytes:
    return b"".join(target(packed(a), 8080) for a in addresses)


def vip(targets: bytes, protocol: int = TCP) -> Port:
    return Port(port_key(packed("10.43.0.7"), protocol, 80), targets)


def node_port(targets: bytes) -> Port:
    return Port(port_key(NODE_PORT_ADDRESS, TCP, 30080), targets)


def walk(made: FakeTable, source: str, destination: str, port: int, **kw) -> Outcome:
    """Named by IPv4 addresses, also where the packet has those beside them."""
    ends = map(_spoken, (source, destination))
    done = made.walk(Packet(*ends, port=port, **kw), tuple(map(_spoken, HOST)))
    heard = {"source": _heard(done.packet.source), "destination": _heard(done.packet.destination)}
    return Outcome(done.verdict, attrs.evolve(done.packet, **heard))


def _spoken(address: str) -> str:
    if VERSION == 4:
        return address
    if address == "127.0.0.1":
        return "::1"
    return ipv6_of(WORLD if address.startswith(("198.51.", "203.0.")) else PREFIX, address)


def _heard(address: str) -> str:
    if address == "::1":
        return "127.0.0.1"
    return origin(PREFIX, address) or origin(WORLD, address) or address


def test_each_slot_gets_its_turn():
    made = table(vip(to(A, B)))
    went = [walk(made, "10.42.0.9", "10.43.0.7", 80).packet.destination for _ in range(4)]
    assert went == [A, B, A, B]


@pytest.mark.parametrize("came", ["pod", "host", "outside"])
def test_the_client_keeps_its_address(came):
    source = {"pod": "10.42.0.9", "host": "10.42.0.1", "outside": "198.51.100.3"}[came]
    done = walk(table(vip(to(A))), source, "10.43.0.7", 80, came=came)
    assert (done.verdict, done.packet.destination, done.packet.port) == ("forward", A, 8080)
    assert done.packet.source == source


def test_a_pod_that_meets_itself_is_masqueraded_as_the_gateway():
    assert walk(table(vip(to(A))), A, "10.43.0.7", 80).packet.source == "10.42.0.1"
    assert walk(table(vip(to(B))), A, "10.43.0.7", 80).packet.source == A


@pytest.mark.parametrize(
    ("destination", "reached"), [("192.0.2.1", True), ("10.42.0.1", True), ("127.0.0.1", False)]
)
def test_node_ports_on_every_address_but_loopback(destination, reached):
    done = walk(table(node_port(to(A))), "198.51.100.3", destination, 30080, came="outside")
    assert (done.packet.destination == A) == reached


def test_a_strangers_address_that_only_looks_like_a_node_port_is_left_alone():
    done = walk(table(node_port(to(A))), "10.42.0.9", "203.0.113.5", 30080, leaves_by="up0")
    assert done.packet.destination == "203.0.113.5"
    assert done.packet.source == "masqueraded"


@pytest.mark.parametrize("came", ["pod", "host"])
@pytest.mark.parametrize(("protocol", "verdict"), [(TCP, "reset"), (UDP, "unreachable")])
@pytest.mark.parametrize(
    ("address", "port"), [("10.43.0.7", 80), ("10.43.0.7", 81), ("10.43.9.9", 80)]
)
def test_what_nobody_serves_is_refused(came, protocol, verdict, address, port):
    made = table(vip(b"", TCP), vip(b"", UDP))
    assert walk(made, A, address, port, came=came, protocol=protocol).verdict == verdict


def test_a_node_port_without_endpoints_is_refused_and_other_local_ports_are_not():
    made = table(node_port(b""))
    assert walk(made, "198.51.100.3", "192.0.2.1", 30080, came="outside").verdict == "reset"
    assert walk(made, "198.51.100.3", "192.0.2.1", 22, came="outside").verdict == "local"
    assert walk(made, "10.42.0.1", "127.0.0.1", 30080, came="host").verdict == "local"


@pytest.mark.parametrize(
    ("source", "destination", "wanted"),
    [
        (A, "203.0.113.5", "masqueraded"),
        (A, B, A),
        (A, "10.42.7.7", A),  # a pod of another node
        ("198.51.100.3", "203.0.113.5", "198.51.100.3"),  # forwarded, not ours
    ],
)
def test_masquerade_is_outward_only(source, destination, wanted):
    assert walk(table(), source, destination, 80, leaves_by="up0").packet.source == wanted


def test_a_stranger_is_masqueraded_only_towards_another_nodes_pod():
    far = table(node_port(to("10.42.7.7")))
    done = walk(far, "198.51.100.3", "192.0.2.1", 30080, came="outside", leaves_by="up0")
    assert done.packet.source == "masqueraded"
    near = table(node_port(to(A)))
    done = walk(near, "198.51.100.3", "192.0.2.1", 30080, came="outside")
    assert done.packet.source == "198.51.100.3"


def test_a_stranger_to_an_endpoint_that_is_no_pod_is_masqueraded():
    """Else it would answer him itself, from an address that he never called."""
    if VERSION == 6:
        return  # such an endpoint has no address beside its IPv4 one
    made = table(node_port(to("203.0.113.50")))
    done = walk(made, "198.51.100.3", "192.0.2.1", 30080, came="outside", leaves_by="up0")
    assert (done.packet.source, done.packet.destination) == ("masqueraded", "203.0.113.50")
    other = Packet("198.51.100.3", "203.0.113.9", port=80, came="outside", leaves_by="docker0",
                   translated=True)  # fmt: skip
    assert made.walk(other).packet.source == "198.51.100.3", "somebody else's translation"


def test_the_mark_is_nobodys_business():
    chains = (*PROGRAM.chains, count_chain(3))
    steps = [s for c in chains for r in c.rules for s in r.steps]
    assert "mark" not in {getattr(s, "key", "") for s in steps}


def test_what_no_service_has_at_an_external_address_is_refused_and_a_ping_is_not():
    outside, client = OUTSIDE[VERSION], STRANGER[VERSION]
    desired = DesiredState()
    desired.put(ObjectKey("Service", "d", "s"), (external(outside),))
    desired.put(ObjectKey("Service", "d", "n"), (node_port(to(B)),))
    desired.set_externals([raw(outside)])
    made = FakeTable(random=lambda below: 0)
    made.install(PROGRAM, desired.counts(), desired.stream())
    desired.settle()
    here = (*HOST, outside)

    def walked(port: int, protocol: int = TCP) -> Outcome:
        packet = Packet(client, outside, port, protocol=protocol, came="outside")
        return made.walk(packet, here)

    served = walked(80)
    assert (served.verdict, served.packet.destination) == ("forward", _spoken(A))
    assert walked(22).verdict == "reset"
    assert walked(30080).verdict == "reset", "it belongs to Services, not to the host"
    assert walked(53, UDP).verdict == "unreachable"
    assert walked(0, ICMP if VERSION == 4 else ICMP6).verdict == "local"
    desired.set_externals([])
    made.change(PROGRAM, desired.take(), ())
    assert walked(22).verdict == "local"
    assert walked(80).verdict == "forward"
    desired.put(ObjectKey("Service", "d", "s"), ())
    made.change(PROGRAM, desired.take(), ())
    assert walked(80).verdict == "local"
    assert not made.held("stand-ins")


def test_an_external_address_that_ends_as_a_service_does_is_another():
    """And the other way round: neither gets what is meant for the other."""
    outside = ipv6_of("2001:db8::/96", "10.43.0.7")
    made = table(vip(to(A)), external(outside, B))
    for address, pod in ((outside, B), (ipv6_of(PREFIX, "10.43.0.7"), A)):
        found = made.walk(Packet(STRANGER[6], address, 80, came="outside"))
        assert found.packet.destination == ipv6_of(PREFIX, pod)


def test_frames_of_the_tunnel_come_from_members_only_and_strangers_tunnels_are_left_alone():
    desired = DesiredState()
    made = FakeTable(random=lambda below: 0)
    made.install(PROGRAM, desired.counts(), desired.stream())

    def frame(source: str) -> str:
        packet = Packet(source=source, destination=HOST[0], port=4789, protocol=UDP, came="outside")
        return made.walk(packet, HOST).verdict

    assert frame("198.51.100.3") == "local"
    desired.set_tunnel_ends([packed(HOST[0]), packed("192.0.2.2")])
    made.change(PROGRAM, desired.take(), ())
    assert frame("198.51.100.3") == "unreachable"
    assert frame("192.0.2.2") == "local"


def test_what_enters_the_encrypted_link_is_of_our_block_or_masqueraded_as_it():
    for source, wanted in ((A, A), ("10.42.0.1", "10.42.0.1"), ("192.0.2.1", "masqueraded")):
        done = walk(table(), source, "10.42.7.7", 80, came="host", leaves_by="edgek-wg")
        assert done.packet.source == wanted
    done = walk(table(), "192.0.2.1", "203.0.113.5", 80, came="host", leaves_by="up0")
    assert done.packet.source == "192.0.2.1"


@pytest.mark.parametrize(
    ("came", "by", "source", "destination", "verdict"),
    [
        ("outside", "up0", "10.42.7.7", A, "drop"),
        ("outside", "edgek-vx", "10.42.7.7", A, "drop"),
        ("outside", "eklbc00002c8", "10.42.7.7", A, "drop"),
        ("outside", "up0", "10.42.7.7", "192.0.2.1", "drop"),
        ("outside", "edgek-wg", "10.42.7.7", A, "forward"),
        ("outside", "edgek-wg", "10.42.7.7", "192.0.2.1", "local"),
        ("pod", "", B, A, "forward"),
        ("pod", "", B, "192.0.2.1", "local"),
        ("host", "", "10.42.0.1", A, "forward"),
        ("host", "", "10.42.0.1", "10.42.0.1", "local"),
        ("outside", "up0", "198.51.100.3", A, "forward"),
    ],
)
def test_where_encryption_is_required_pods_elsewhere_come_by_the_link(
    came, by, source, destination, verdict
):
    made = FakeTable(random=lambda below: 0)
    strict = program("10.42.0.0/16", "10.43.0.0/16", encrypted=True, ipv6_prefix=PREFIX)
    assert strict.marker != PROGRAM.marker
    made.install(strict, (), ())
    assert walk(made, source, destination, 80, came=came, comes_by=by).verdict == verdict
    made.install(PROGRAM, (), ())
    leads = "up0" if came == "outside" else ""
    found = walk(made, source, destination, 80, came=came, comes_by=by, origin=leads)
    assert found.verdict != "drop"


@pytest.mark.parametrize(
    ("by", "leads", "verdicts"),
    [
        ("up0", "up0", ("forward", "forward")),  # a neighbour's pod, by a route of its owner's
        ("up0", "edgek-vx", ("forward", "drop")),  # he goes direct, we through the tunnel
        ("edgek-vx", "up0", ("forward", "forward")),
        ("edgek-wg", "edgek-wg", ("forward", "forward")),
        ("up0", "ek0123456789a", ("drop", "drop")),  # a pod of this host
        ("up0", " ", ("drop", "drop")),  # of nobody
        ("eklbc00002c8", "up0", ("forward", "drop")),
        ("ek0123456789a", "ek0123456789a", ("forward", "forward")),
        ("ek0123456789a", "ek9999999999a", ("drop", "drop")),  # a pod under another's address
        ("ek0123456789a", " ", ("drop", "drop")),
    ],
)
@pytest.mark.parametrize("state", [NEW, ESTABLISHED])
def test_who_may_send_from_a_pods_address(by, leads, verdicts, state):
    found = walk(
        table(),
        B,
        A,
        80,
        came="outside",
        comes_by=by,
        origin=leads,
        forged=by != leads,
        state=state,
    )
    assert found.verdict == verdicts[VERSION == 6]


def test_a_client_with_affinity_stays_with_its_endpoint_and_moves_when_that_goes():
    slots = itertools.count()
    made = FakeTable(random=lambda below: next(slots) % below)
    plane = Dataplane(made, PROGRAM, lambda: 0.0)
    key = ObjectKey("Service", "d", "s")
    faithful = attrs.evolve(vip(to(A, B)), affinity_s=60)
    outside = attrs.evolve(node_port(to(A, B)), affinity_s=60)
    plane.desired.put(key, (faithful, outside))
    plane.apply()
    plane.unlearn()

    def went(client: str, destination="10.43.0.7", port=80, **kw) -> str:
        return walk(made, client, destination, port, **kw).packet.destination

    first = {client: went(client) for client in ("10.42.0.8", "10.42.0.9")}
    assert set(first.values()) == {A, B}
    assert {client: went(client) for client in first} == first
    beyond = {went("198.51.100.3", "192.0.2.1", 30080, came="outside") for _ in range(4)}
    assert len(beyond) == 1
    plane.desired.put(key, (attrs.evolve(faithful, targets=to(B), draining=to(A)), outside))
    plane.apply()
    assert plane.unlearns
    plane.unlearn()
    assert {went(client) for client in first} == {B}
    assert {k[4:8] for k in made.learned()} == {packed("10.43.0.7"), NODE_PORT_ADDRESS}
    plane.desired.put(key, (vip(to(A, B)),))
    plane.apply()
    plane.unlearn()
    assert made.learned() == {}
    assert {went("10.42.0.8") for _ in range(4)} == {A, B}


def test_a_full_memory_of_clients_refuses_nobody(monkeypatch):
    made = table(attrs.evolve(vip(to(A, B)), affinity_s=60))
    monkeypatch.setattr(made, "learn", lambda *_: False)
    assert {walk(made, "10.42.0.9", "10.43.0.7", 80).packet.destination for _ in range(4)} <= {A, B}


@pytest.mark.parametrize("affinity_s", [0, 60])
@pytest.mark.parametrize(
    ("ranges", "served"),
    [
        (("198.51.100.0/25", " 198.51.100.64/26", "2001:db8:9::/65"), (True, False)),
        (("0.0.0.0/0", "::/0"), (True, True)),
        (("10.0.0.0/8", "fd00::/8"), (False, False)),
        (("0.0.0.0/0", "::/0", "lan"), (False, False)),
        (("0.0.0.0/0",), None),
        (("::/0",), None),
    ],
)
def test_an_external_address_serves_only_the_clients_that_its_service_names(
    ranges, served, affinity_s
):
    """Blocks of one family alone name nobody of the other."""
    outside = OUTSIDE[VERSION]
    if served is None:
        served = ((":" in ranges[0]) == (VERSION == 6),) * 2
    sources = sources_of(ranges, raw(outside))
    assert len(sources) == 2 * len(raw(outside)), "blocks that overlap are one"
    only = attrs.evolve(external(outside), sources=sources, affinity_s=affinity_s)
    made = table(only, vip(to(A)))
    clients = {4: ("198.51.100.3", "198.51.100.200"), 6: ("2001:db8:9::3", "2001:db8:9:0:8000::3")}
    for client, may in zip(clients[VERSION], served, strict=True):
        found = made.walk(Packet(client, outside, 80, came="outside"))
        assert found.packet.destination == (_spoken(A) if may else outside)
        inside = made.walk(Packet(client, _spoken("10.43.0.7"), 80, came="outside"))
        assert inside.packet.destination == _spoken(A)


def test_without_a_prefix_the_table_is_of_ipv4_alone():
    alone = program("10.42.0.0/16", "10.43.0.0/16")
    assert alone.family == IPV4
    assert PROGRAM.family == INET
    assert {c.name for c in alone.chains} == {
        c.name for c in PROGRAM.chains if not c.name.endswith("-ipv6")
    }
    steps = [
        s for c in (*alone.chains, count_chain(chain_id(2, 9))) for r in c.rules for s in r.steps
    ]
    assert "nfproto" not in {getattr(s, "key", "") for s in steps}


def test_link_local_addresses_of_the_host_have_no_node_ports():
    made = table(node_port(to(A)))
    packet = Packet("fe80::2", "fe80::1", 30080, came="outside")
    assert made.walk(packet, ("fe80::1",)).verdict == "local"


OUTSIDE = {4: "192.0.2.200", 6: "2001:db8::c8"}
STRANGER = {4: "198.51.100.3", 6: "2001:db8:9::3"}


def external(address: str, pod: str = A) -> Port:
    """As `ports_of` makes it."""
    packed_ = raw(address)
    if len(packed_) == 4:
        return Port(port_key(packed_, TCP, 80), to(pod))
    return Port(port_key(surrogate(packed_), TCP, 80), to(pod), external=packed_)


@pytest.mark.parametrize("seconds", [0, 1, 10_800, 86_400])
@pytest.mark.parametrize("guard", SourceGuard)
def test_a_way_is_what_its_chain_is_called(seconds, guard):
    for count in (1, 1024):
        made = chain_id(count, seconds, guard)
        assert chain_id_of(chain_of(made)) == made < 2**32
        assert chain_id_of(count_chain(made).name) == made
