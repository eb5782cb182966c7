"""Services to ports, ports to elements: which endpoints, which changes, who owns a port."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from edgek.api.apps import Endpoint, EndpointConditions, EndpointPort, EndpointSlice
from edgek.api.core import (
    LoadBalancerIngress,
    LoadBalancerStatus,
    Service,
    ServicePort,
    ServiceSpec,
    ServiceStatus,
)
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import NODE_PORT_ADDRESS, TCP, UDP
from edgek.network.nftables.render import (
    ENDPOINTS_MAX,
    NodeLocation,
    Port,
    changes,
    dns_ports,
    hairpins,
    packed,
    port_key,
    ports_of,
    ready_nodes,
    split,
    stale_flows,
    target,
)
from tests.conftest import examples

READY = EndpointConditions(ready=True, serving=True, terminating=False)
UNSAID = EndpointConditions()
DRAINING = EndpointConditions(ready=False, serving=True, terminating=True)
DYING = EndpointConditions(ready=False, serving=False, terminating=True)
UNREADY = EndpointConditions(ready=False, serving=False, terminating=False)
VIP = packed("10.43.0.7")


def service(*ports: ServicePort, vip="10.43.0.7", type_="ClusterIP") -> Service:
    return Service(
        metadata=ObjectMeta(name="s", namespace="d"),
        spec=ServiceSpec(type=type_, cluster_ip=vip, ports=ports or (ServicePort(port=80),)),
    )


def slice_(endpoints, *ports: EndpointPort) -> EndpointSlice:
    return EndpointSlice(
        endpoints=tuple(Endpoint(addresses=(a,), conditions=c) for a, c in endpoints),
        ports=ports or (EndpointPort(port=8080, protocol="TCP"),),
    )


def to(*addresses: str, port: int = 8080) -> bytes:
    return b"".join(target(packed(a), port) for a in addresses)


def test_ready_endpoints_serve_in_one_order_whatever_order_they_are_listed_in():
    one = slice_([("10.42.0.9", READY), ("10.42.0.3", UNSAID)])
    two = slice_([("10.42.0.5", READY), ("10.42.0.3", READY)])
    wanted = (Port(port_key(VIP, TCP, 80), to("10.42.0.3", "10.42.0.5", "10.42.0.9")),)
    assert ports_of(service(), [one, two]) == ports_of(service(), [two, one]) == wanted


def test_endpoints_of_a_node_that_is_away_are_left_out_whatever_they_say():
    def on(node, address):
        return Endpoint(addresses=(address,), conditions=READY, node_name=node)

    both = EndpointSlice(
        endpoints=(on("n1", "10.42.1.2"), on("n2", "10.42.2.2"), on(None, "192.0.2.9")),
        ports=(EndpointPort(port=8080, protocol="TCP"),),
    )
    (port,) = ports_of(service(), [both], {"n1"}.__contains__)
    assert port.targets == to("10.42.1.2", "192.0.2.9")
    (port,) = ports_of(service(), [both])
    assert port.targets == to("10.42.1.2", "10.42.2.2", "192.0.2.9")


def test_draining_ones_serve_only_when_nobody_is_ready():
    both = slice_([("10.42.0.2", READY), ("10.42.0.3", DRAINING), ("10.42.0.4", DYING)])
    (port,) = ports_of(service(), [both])
    assert (port.targets, port.draining) == (to("10.42.0.2"), to("10.42.0.3"))
    last = slice_([("10.42.0.2", UNREADY), ("10.42.0.3", DRAINING), ("10.42.0.4", DYING)])
    (port,) = ports_of(service(), [last])
    assert (port.targets, port.draining) == (to("10.42.0.3"), b"")


def test_an_endpoint_published_although_it_terminates_is_the_controllers_choice():
    both = EndpointConditions(ready=True, serving=False, terminating=True)
    (port,) = ports_of(service(), [slice_([("10.42.0.2", both)])])
    assert port.targets == to("10.42.0.2")


def test_ports_meet_their_slices_by_name_and_protocol():
    web = ServicePort(port=80, name="web", protocol="TCP")
    dns = ServicePort(port=53, name="dns", protocol="UDP")
    odd = ServicePort(port=132, name="odd", protocol="SCTP")
    slices = [
        slice_([("10.42.0.2", READY)], EndpointPort(name="web", port=8080, protocol="TCP")),
        slice_(
            [("10.42.0.3", READY)],
            EndpointPort(name="web", port=9090, protocol="TCP"),
            EndpointPort(name="dns", port=5353, protocol="UDP"),
        ),
    ]
    first, second = ports_of(service(web, dns, odd), slices)
    assert first.targets == to("10.42.0.2") + to("10.42.0.3", port=9090)
    assert (second.key, second.targets) == (port_key(VIP, UDP, 53), to("10.42.0.3", port=5353))


def test_a_node_port_stands_beside_its_vip():
    port = ServicePort(port=80, node_port=30080)
    vip, node = ports_of(service(port, type_="NodePort"), [slice_([("10.42.0.2", READY)])])
    assert node.key == port_key(NODE_PORT_ADDRESS, TCP, 30080)
    assert node.targets == vip.targets
    assert len(ports_of(service(port), [])) == 1  # a node port left on a ClusterIP Service


def test_headless_and_unallocated_services_have_no_ports():
    for vip in ("None", None, ""):
        assert ports_of(service(vip=vip), [slice_([("10.42.0.2", READY)])]) == ()


def test_what_is_no_ipv4_address_is_left_out():
    odd = slice_([("fe80::1", READY), ("example.org", READY), ("10.42.0.2", READY)])
    empty = EndpointSlice(endpoints=(Endpoint(),), ports=odd.ports)
    six = attrs.evolve(slice_([("10.42.0.9", READY)]), address_type="IPv6")
    (port,) = ports_of(service(), [odd, empty, six])
    assert port.targets == to("10.42.0.2")


def test_a_service_of_ipv6_alone_stands_under_the_address_beside_it():
    prefix = "fd65:6467:6b::/96"
    there, strange = ipv6_of(prefix, "10.42.0.2"), "2001:db8::a2a:3"
    six = attrs.evolve(slice_([(there, READY), (strange, READY)]), address_type="IPv6")
    alone = service(vip=ipv6_of(prefix, "10.43.0.7"))
    (port,) = ports_of(alone, [six], here=NodeLocation(ipv6_prefix=prefix))
    assert (port.key, port.targets) == (port_key(VIP, TCP, 80), to("10.42.0.2"))
    assert ports_of(alone, [six]) == (), "without a prefix nobody is beside it"
    both = [six, slice_([("10.42.0.4", READY)])]
    (port,) = ports_of(service(), both, here=NodeLocation(ipv6_prefix=prefix))
    assert port.targets == to("10.42.0.4"), "one family says it all"


def test_endpoints_beyond_the_limit_wait():
    many = [(f"10.42.{n >> 8}.{n & 255}", READY) for n in range(ENDPOINTS_MAX + 5)]
    (port,) = ports_of(service(), [slice_(many)])
    assert len(port.targets) == 8 * ENDPOINTS_MAX


def test_dns_and_hairpins_need_addresses():
    assert [p.key for p in dns_ports("10.43.0.10", "10.42.0.1", 5533)] == [
        port_key(packed("10.43.0.10"), UDP, 53),
        port_key(packed("10.43.0.10"), TCP, 53),
    ]
    assert dns_ports("", "10.42.0.1", 5533) == ()
    assert hairpins(["10.42.0.2", ""], "10.42.0.1") == {
        packed("10.42.0.2") * 2: packed("10.42.0.1")
    }
    assert hairpins(["10.42.0.2"], "") == {}


def test_changing_one_endpoint_touches_only_its_slot():
    key = port_key(VIP, TCP, 80)
    was = Port(key, to("10.42.0.2", "10.42.0.3"))
    now = Port(key, to("10.42.0.2", "10.42.0.4"))
    found = changes([(was, now)])
    assert {n: len(v) for n, v in found.add.items() if v} == {"endpoints": 1}
    assert {n: len(v) for n, v in found.delete.items() if v} == {"endpoints": 1}
    assert not found.stale


def test_udp_flows_go_stale_when_a_target_is_gone_not_while_it_drains():
    key = port_key(VIP, UDP, 53)
    both, one = to("10.42.0.2", "10.42.0.3"), to("10.42.0.2")
    gone = to("10.42.0.3")
    assert not stale_flows(Port(key, both), Port(key, one, gone))
    assert {s.target for s in stale_flows(Port(key, one, gone), Port(key, one))} == {gone}
    assert {s.target for s in stale_flows(Port(key, both), None)} == {one, gone}
    assert {s.target for s in stale_flows(Port(key, b""), Port(key, one))} == {b""}
    tcp = port_key(VIP, TCP, 53)
    assert not stale_flows(Port(tcp, both), None)


# --- the book ------------------------------------------------------------------------------------

OWNERS = [ObjectKey("Service", "d", name) for name in "abc"]
KEYS = [port_key(VIP, TCP, n) for n in (80, 81)] + [port_key(NODE_PORT_ADDRESS, UDP, 30000)]
PORTS = st.lists(
    st.builds(
        Port,
        st.sampled_from(KEYS),
        st.sampled_from([b"", to("10.42.0.2"), to("10.42.0.2", "10.42.0.3"), to("10.42.0.4")]),
    ),
    max_size=4,
)


class BookMachine(RuleBasedStateMachine):
    """Applying what the book hands out always leads to what the book says; the least owner wins."""

    def __init__(self) -> None:
        super().__init__()
        self.desired = DesiredState(
            IPv4Network("10.42.0.2/31")
        )  # so that some endpoints are no pods
        self.kernel: dict[str, dict[bytes, bytes]] = {
            n: {} for n in self.desired.elements() if n != "counts"
        }
        self.claims: dict[ObjectKey, dict[bytes, Port]] = {}

    @rule(owner=st.sampled_from(OWNERS), ports=PORTS)
    def put(self, owner, ports):
        self.desired.put(owner, ports)
        self.claims[owner] = {p.key: p for p in ports}

    @rule(pods=st.sets(st.sampled_from(["10.42.0.2", "10.42.0.3"])), gw=st.sampled_from("12"))
    def hairpins(self, pods, gw):
        self.desired.set_hairpins(hairpins(pods, f"10.42.0.{gw}"))

    @rule()
    def apply(self):
        wanted = self.desired.take()
        for name, keys in wanted.delete.items():
            for key in keys:
                del self.kernel[name][key]  # KeyError: deleting what is not there
        for name, items in wanted.add.items():
            for key, data in items:
                assert key not in self.kernel[name]
                self.kernel[name][key] = data
        shall = {n: e for n, e in self.desired.elements().items() if n != "counts"}
        assert self.kernel == shall
        ends = {to[:4] for p in self.desired.ports() for to in split(p.targets + p.draining)}
        assert shall["outsiders"].keys() == ends - {packed("10.42.0.2"), packed("10.42.0.3")}
        assert not self.desired.take()

    @invariant()
    def who_is_not_reached_is_not_in_the_kernel(self):
        for owner, claims in self.claims.items():
            for address in map(packed, ("10.42.0.2", "10.42.0.3", "10.42.0.4")):
                held = any(
                    min(o for o, c in self.claims.items() if key[:12] in c) == owner
                    for key, data in self.kernel["endpoints"].items()
                    if key[:12] in claims and data.startswith(address)
                )
                assert self.desired.reaches(owner, address) or not held

    @rule(owner=st.sampled_from(OWNERS), port=st.sampled_from(KEYS))
    def leave(self, owner, port):
        """What a deleted pod waits for comes with the first transaction."""
        self.put(owner, [Port(port, to("10.42.0.2"))])
        if owner not in self.desired.contested():
            assert self.desired.reaches(owner, packed("10.42.0.2"))
        self.put(owner, [Port(port, to("10.42.0.3"), draining=to("10.42.0.2"))])
        self.apply()
        assert not self.desired.reaches(owner, packed("10.42.0.2"))

    @invariant()
    def the_least_owner_has_each_port(self):
        for key in KEYS:
            claims = {o: c[key] for o, c in self.claims.items() if key in c}
            wanted = claims[min(claims)] if claims else None
            assert self.desired.port(key) == wanted
        waiting = {
            o for key in KEYS for o in sorted(o for o, c in self.claims.items() if key in c)[1:]
        }
        assert set(self.desired.contested()) == waiting
        assert self.desired._keys.keys() == {o for o, c in self.claims.items() if c}


TestBook = BookMachine.TestCase
TestBook.settings = settings(max_examples=examples(60), stateful_step_count=20)


@given(st.binary(max_size=20).map(lambda b: b.decode("latin-1")))
def test_packed_never_raises_and_takes_only_four_numbers(text):
    raw = packed(text)
    assert raw is None or len(raw) == 4


def test_listeners_are_read_from_proc():
    from edgek.network.ports.listeners import ports

    head = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt\n"
    tail = " 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0\n"
    everywhere = f"   0: 00000000:7580 00000000:0000 0A{tail}"
    loopback = f"   1: 0100007F:7581 00000000:0000 0A{tail}"
    connected = f"   2: 0100000A:7582 0200000A:01BB 01{tail}"
    six = f"   3: {'0' * 32}:7583 {'0' * 32}:0000 0A{tail}"
    six_loopback = f"   4: {'0' * 24}01000000:7584 {'0' * 32}:0000 0A{tail}"
    datagrams = f"   5: 00000000:7585 00000000:0000 07{tail}"
    table = head + everywhere + loopback + connected + six + six_loopback + datagrams + "junk\n"
    assert list(ports(table, TCP)) == [0x7580, 0x7583]
    assert list(ports(table, UDP)) == [0x7585]
    assert list(ports("", TCP)) == []


# --- which of the ready ones ----------------------------------------------------------------


def everywhere(**conditions: EndpointConditions) -> list[EndpointSlice]:
    """One endpoint on each of n1 to n4, n1 and n2 in one zone."""
    return [
        EndpointSlice(
            endpoints=tuple(
                Endpoint(
                    addresses=(f"10.42.{n}.2",),
                    conditions=conditions.get(f"n{n}", READY),
                    node_name=f"n{n}",
                )
                for n in (1, 2, 3, 4)
            ),
            ports=(EndpointPort(port=8080, protocol="TCP"),),
        )
    ]


ZONES = {"n1": "a", "n2": "a", "n3": "b", "n5": "a", "n6": "c"}


def sent_to(node: str, slices, **spec) -> list[tuple[str, list[int]]]:
    """For each port: its address, and the nodes that it sends to from there."""
    said = ServiceSpec(
        type="LoadBalancer", cluster_ip="10.43.0.7",
        ports=(ServicePort(port=80, node_port=30080),), **spec,
    )  # fmt: skip
    balancer = LoadBalancerStatus(ingress=(LoadBalancerIngress(ip="192.0.2.200"),))
    svc = Service(metadata=ObjectMeta(name="s", namespace="d"), spec=said,
                  status=ServiceStatus(load_balancer=balancer))  # fmt: skip
    here = NodeLocation(node, lambda name: ZONES.get(name, ""))
    return [
        (str(IPv4Address(p.key[:4])), [t[2] for t in sorted(split(p.targets))])
        for p in ports_of(svc, slices, None, here)
    ]


def test_local_traffic_stays_on_its_node_and_the_other_kind_does_not():
    slices = everywhere()
    outward = sent_to("n1", slices, external_traffic_policy="Local")
    assert outward == [("10.43.0.7", [1, 2, 3, 4]), ("192.0.2.200", [1]), ("0.0.0.0", [1])]
    inward = sent_to("n1", slices, internal_traffic_policy="Local")
    assert inward == [("10.43.0.7", [1]), ("192.0.2.200", [1, 2, 3, 4]), ("0.0.0.0", [1, 2, 3, 4])]


def test_a_node_without_endpoints_refuses_local_traffic_and_lets_go_of_the_external_address():
    outward = sent_to("n5", everywhere(), external_traffic_policy="Local")
    assert outward == [("10.43.0.7", [1, 2, 3, 4]), ("0.0.0.0", [])]
    assert sent_to("n5", everywhere(), internal_traffic_policy="Local")[0][1] == []


def test_a_local_endpoint_that_drains_serves_while_it_is_the_only_one_here():
    slices = everywhere(n1=DRAINING)
    assert sent_to("n1", slices, internal_traffic_policy="Local")[0][1] == [1]


@pytest.mark.parametrize(
    ("node", "distribution", "nodes"),
    [
        ("n1", None, [1, 2, 3, 4]),
        ("n1", "PreferClose", [1, 2]),
        ("n1", "PreferSameZone", [1, 2]),
        ("n1", "PreferSameNode", [1]),
        ("n5", "PreferSameNode", [1, 2]),
        ("n6", "PreferSameZone", [1, 2, 3, 4]),  # nobody in its zone
        ("n4", "PreferSameZone", [1, 2, 3, 4]),  # in no zone
    ],
)
def test_what_is_near_is_preferred(node, distribution, nodes):
    assert sent_to(node, everywhere(), traffic_distribution=distribution)[0][1] == nodes


def test_local_addresses_are_announced_by_hosts_with_a_ready_endpoint():
    assert ready_nodes(everywhere(n1=DRAINING), {"n1", "n2", "n3"}.__contains__) == {"n2", "n3"}


def test_a_service_answers_at_its_external_ips_as_at_its_node_ports():
    local = {"external_ips": ("192.0.2.50",), "external_traffic_policy": "Local"}
    found = sent_to("n1", everywhere(), **local)
    assert ("192.0.2.50", [1]) in found
