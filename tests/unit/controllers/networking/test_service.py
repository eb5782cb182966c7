"""Service addresses: unique, in range, honoured where stated, given back with the tombstone."""

import pytest

from edgek.api.codec import unstructure
from edgek.api.core import Service
from edgek.api.kinds.service import MOVE_ADDRESS
from edgek.cluster.store.api import Allocate
from edgek.controllers.networking import service
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import config, service_yaml
from tests.support.objects.admissionkit import address_errors
from tests.unit.controllers.networking.services import (
    ASKS,
    FIRST,
    KEY,
    POOL,
    SECOND,
    bench,
    held,
    put,
)

SMALL = {"service_cidr": "10.43.0.0/27"}  # 30 addresses, one of them for DNS


def addresses(b):
    return [s.spec.cluster_ip for s in b.snapshot.list(Service, "default")]


def apply(b, name, **how):
    b.apply(service_yaml(name, **how))
    b.settle()
    return b.service(name).spec


def test_an_address_is_given_and_kept():
    b = bench()
    spec = apply(b, "web")
    assert spec.cluster_ip.startswith("10.43.")
    assert spec.cluster_ips == (spec.cluster_ip,)
    b.boot()
    b.apply(service_yaml("web", extra="  publishNotReadyAddresses: true\n"))
    b.settle()
    assert b.service("web").spec.cluster_ip == spec.cluster_ip


def test_headless_gets_none():
    spec = apply(bench(), "web", extra="  clusterIP: None\n")
    assert (spec.cluster_ip, spec.cluster_ips) == ("None", ("None",))


def test_every_address_is_given_once_and_never_the_dns_address():
    b = bench(**SMALL)
    for n in range(29):
        apply(b, f"s{n}")
    got = addresses(b)
    assert len(set(got)) == 29
    assert None not in got
    assert "10.43.0.10" not in got
    assert not {"10.43.0.0", "10.43.0.31"} & set(got)


def test_a_full_range_is_said_and_heals_when_one_is_given_back():
    b = bench(**SMALL)
    for n in range(30):
        apply(b, f"s{n}")
    waiting = next(s for s in b.snapshot.list(Service, "default") if not s.spec.cluster_ip)
    assert ("ClusterIPNotAllocated", "every address of the Service range is in use") in b.events()
    gone = next(s for s in b.snapshot.list(Service, "default") if s.spec.cluster_ip)
    b.delete(Service, gone.metadata.name)
    b.advance(60)
    assert b.service(waiting.metadata.name).spec.cluster_ip == gone.spec.cluster_ip


def test_a_stated_address_is_honoured():
    assert apply(bench(), "web", extra="  clusterIP: 10.43.0.99\n").cluster_ip == "10.43.0.99"


@pytest.mark.parametrize("ip", ["10.99.0.1", "10.43.0.10", "10.43.0.0", "10.43.255.255"])
def test_an_address_that_may_not_be_given_is_replaced_and_said(ip):
    b = bench()
    spec = apply(b, "web", extra=f"  clusterIP: {ip}\n")
    assert spec.cluster_ip != ip
    assert spec.cluster_ip.startswith("10.43.")
    (message,) = [m for r, m in b.events() if r == "ClusterIPNotAllocated"]
    assert ip in message


def test_of_two_that_state_one_address_the_older_keeps_it():
    b = bench()
    apply(b, "first", extra="  clusterIP: 10.43.0.99\n")
    b.advance(5)
    second = apply(b, "second", extra="  clusterIP: 10.43.0.99\n")
    assert b.service("first").spec.cluster_ip == "10.43.0.99"
    assert second.cluster_ip not in (None, "10.43.0.99")
    assert any("belongs to Service default/first" in m for _, m in b.events())


def test_a_doubled_address_out_of_a_merge_is_parted_even_if_nobody_touches_the_services():
    b = bench()
    apply(b, "a")
    b.advance(5)
    apply(b, "b")
    ip = b.service("a").spec.cluster_ip
    key = b.service("b").key
    b.commit(Allocate(key, {"spec.clusterIP": ip, "spec.clusterIPs": [ip]}))
    b.settle()
    assert b.service("a").spec.cluster_ip == ip
    assert b.service("b").spec.cluster_ip != ip


PORTS = "[{name: d, port: 53, protocol: UDP}, {name: t, port: 53}, {name: w, port: 80}]"


def test_node_ports_are_given_and_one_number_serves_tcp_and_udp():
    spec = apply(bench(), "dns", extra="  type: NodePort\n", ports=PORTS)
    udp, tcp, web = (p.node_port for p in spec.ports)
    assert udp == tcp != web
    assert all(30000 <= p <= 32767 for p in (udp, web))


def test_a_node_port_range_that_is_full_is_said():
    b = bench(node_port_min=30000, node_port_max=30001)
    spec = apply(
        b, "web", extra="  type: NodePort\n", ports="[{name: a, port: 1}, {name: b, port: 2}]"
    )
    assert {p.node_port for p in spec.ports} == {30000, 30001}
    other = apply(b, "more", extra="  type: NodePort\n")
    assert other.ports[0].node_port is None
    assert ("NodePortNotAllocated", "every port of the NodePort range is in use") in b.events()


def test_a_stated_node_port_is_honoured_and_a_second_claim_is_not():
    b = bench()
    ports = "[{port: 80, nodePort: 30080}]"
    assert apply(b, "a", extra="  type: NodePort\n", ports=ports).ports[0].node_port == 30080
    b.advance(5)
    second = apply(b, "b", extra="  type: NodePort\n", ports=ports)
    assert second.ports[0].node_port not in (None, 30080)
    assert any("nodePort TCP/30080 belongs to Service default/a" in m for _, m in b.events())


def test_node_ports_are_given_back_when_the_type_changes():
    b = bench()
    apply(b, "web", extra="  type: NodePort\n")
    b.edit(Service, "web", lambda d: d["spec"].update(type="ClusterIP"))
    b.settle()
    assert b.service("web").spec.ports[0].node_port is None


def test_an_address_is_not_given_to_the_next_service_at_once():
    b = bench()
    seen = set()
    for n in range(20):
        seen.add(apply(b, f"s{n}").cluster_ip)
        b.delete(Service, f"s{n}")
    assert len(seen) == 20


def stated(b, name, old=None, **spec):
    """What admission is told of a Service: "path: message" each."""
    ports = spec.pop("ports", [{"port": 80}])
    doc = {"apiVersion": "v1", "kind": "Service",
           "metadata": {"name": name, "namespace": "default"},
           "spec": {"selector": {"app": "x"}, "ports": ports, **spec}}  # fmt: skip
    if old is not None:
        old = unstructure(old)
    return address_errors(b, doc, old)


def test_admission_refuses_an_address_that_is_taken_or_not_ours():
    b = bench()
    apply(b, "a", extra="  clusterIP: 10.43.0.99\n")
    assert stated(b, "b") == []
    assert stated(b, "b", clusterIP="None") == []
    assert stated(b, "b", clusterIP="10.43.0.98") == []
    (said,) = stated(b, "b", clusterIP="10.43.0.99")
    assert said.startswith("spec.clusterIP: clusterIP 10.43.0.99 belongs to Service default/a")
    assert "omit clusterIP" in said
    (said,) = stated(b, "b", clusterIP="10.99.0.1")
    assert "outside the Service range" in said
    assert stated(b, "a", b.service("a"), clusterIP="10.43.0.99") == []


def test_admission_refuses_a_node_port_that_is_taken_or_out_of_range():
    b = bench()
    apply(b, "old")
    apply(b, "a", extra="  type: NodePort\n", ports="[{port: 80, nodePort: 30080}]")
    ports = [{"port": 1, "nodePort": 30081}, {"port": 2, "nodePort": 30080}]
    (said,) = stated(b, "b", type="NodePort", ports=ports)
    assert said.startswith(
        "spec.ports[1].nodePort: nodePort TCP/30080 belongs to Service default/a"
    )
    # being older gives no right to take what another holds
    (said,) = stated(b, "old", b.service("old"), type="NodePort", ports=ports)
    assert "belongs to Service default/a" in said
    (said,) = stated(b, "b", type="NodePort", ports=[{"port": 1, "nodePort": 80}])
    assert "outside of 30000-32767" in said
    udp = [{"port": 1, "protocol": "UDP", "nodePort": 30080}]
    assert stated(b, "b", type="NodePort", ports=udp) == []
    assert stated(b, "a", b.service("a"), type="NodePort", ports=ports[1:]) == []


# --- external addresses -------------------------------------------------------------------------


def outside(b, name="web"):
    return [i.ip for i in b.service(name).status.load_balancer.ingress]


def balancer(b, name, extra=""):
    b.apply(service_yaml(name, extra=f"  type: LoadBalancer\n{extra}"))
    b.settle()
    return outside(b, name)


def test_a_balancer_gets_an_address_of_the_pool_and_node_ports_and_keeps_them():
    b = bench(**POOL)
    assert balancer(b, "web") == ["192.0.2.200"]
    spec = b.service("web").spec
    assert spec.cluster_ip
    assert spec.ports[0].node_port
    b.boot()
    b.settle()
    assert outside(b) == ["192.0.2.200"]
    assert balancer(b, "two") == ["192.0.2.201"]


def test_a_full_pool_is_said_and_heals():
    b = bench(**POOL)
    for name in ("one", "two", "three"):
        balancer(b, name)
    assert outside(b, "three") == []
    assert ("LoadBalancerNotAllocated", "every IPv4 address of lb_pool is in use") in b.events()
    b.delete(Service, "one")
    b.advance(60)
    assert outside(b, "three") == ["192.0.2.200"]


def test_without_a_pool_it_waits_and_says_so():
    b = bench()
    assert balancer(b, "web") == []
    assert ("LoadBalancerNotAllocated", "lb_pool is not set") in b.events()
    assert b.service("web").spec.cluster_ip


def test_a_stated_external_address_is_honoured_or_refused_and_said():
    b = bench(**POOL)
    assert balancer(b, "web", "  loadBalancerIP: 192.0.2.201\n") == ["192.0.2.201"]
    assert balancer(b, "odd", "  loadBalancerIP: 192.0.2.99\n") == []
    assert any("192.0.2.99 is not an address of lb_pool" in m for _, m in b.events())


def test_a_requested_address_is_granted_when_its_holder_goes():
    b = bench(**POOL)
    balancer(b, "holder")
    balancer(b, "web", "  loadBalancerIP: 192.0.2.200\n")
    assert "belongs to Service default/holder" in settled(b.service(), b.snapshot, b.now).reason
    b.delete(Service, "holder")
    b.settle()
    assert [i.ip for i in b.service().status.load_balancer.ingress] == ["192.0.2.200"]


def test_an_address_that_another_service_asks_for_is_not_handed_out():
    b = bench(**POOL)
    kind = "  type: LoadBalancer\n"
    b.apply(service_yaml("any", extra=kind))
    b.apply(service_yaml(extra=f"{kind}  loadBalancerIP: 192.0.2.200\n"))
    b.settle()
    assert [i.ip for i in b.service().status.load_balancer.ingress] == ["192.0.2.200"]


def test_of_two_with_one_external_address_the_older_keeps_it():
    b = bench(**POOL)
    balancer(b, "a")
    b.advance(5)
    balancer(b, "b")
    path = "status.loadBalancer.ingress"
    b.commit(Allocate(b.service("b").key, {path: [{"ip": "192.0.2.200"}]}))
    b.settle()
    assert outside(b, "a") == ["192.0.2.200"]
    assert outside(b, "b") == ["192.0.2.201"]


def test_what_is_no_balancer_any_more_gives_its_address_back():
    b = bench(**POOL)
    balancer(b, "web")
    b.apply(service_yaml("web", extra="  type: ClusterIP\n"))
    b.settle()
    assert outside(b) == []
    assert balancer(b, "two") == ["192.0.2.200"]


def test_an_address_outlives_a_pool_that_was_changed():
    b = bench(**POOL)
    balancer(b, "web")
    b.controllers = tuple(
        service.make(config(lb_pool=("192.0.2.100/31",))) if c.name == "service" else c
        for c in b.controllers
    )
    b.boot()
    b.settle()
    assert outside(b) == ["192.0.2.200"]
    assert balancer(b, "two") == ["192.0.2.100"]


BOTH = {"lb_pool": ("2001:db8::200/127", "192.0.2.200-192.0.2.209")}
PREFERS, SIX = "  ipFamilyPolicy: PreferDualStack\n", "  ipFamilies: [IPv6]\n"


def test_a_balancer_has_an_external_address_of_each_of_its_families():
    b = bench(**BOTH)
    assert balancer(b, "old") == ["192.0.2.200"]
    assert balancer(b, "both", PREFERS) == ["192.0.2.201", "2001:db8::200"]
    assert balancer(b, "six", SIX) == ["2001:db8::201"]
    assert balancer(b, "six-first", PREFERS + SIX) == ["192.0.2.202"]
    said = ("LoadBalancerNotAllocated", "every IPv6 address of lb_pool is in use")
    assert said in b.events()
    assert balancer(b, "both", "  ipFamilyPolicy: SingleStack\n") == ["192.0.2.201"]
    b.advance(60)
    assert outside(b, "six-first") == ["2001:db8::200", "192.0.2.202"]


def test_where_the_pool_has_no_address_of_its_family_a_balancer_has_another():
    """As before there were external addresses of IPv6; and it is no cause for alarm."""
    b = bench(**POOL)
    assert balancer(b, "both", PREFERS) == ["192.0.2.200"]
    assert balancer(b, "six", SIX) == ["192.0.2.201"]
    assert not [reason for reason, _ in b.events() if reason == "LoadBalancerNotAllocated"]
    b.controllers = tuple(
        service.make(config(**BOTH)) if c.name == "service" else c for c in b.controllers
    )
    b.boot()
    b.settle()
    assert outside(b, "both") == ["192.0.2.200", "2001:db8::200"]
    assert outside(b, "six") == ["2001:db8::201"]


def test_a_stated_external_address_counts_for_its_family():
    b = bench(**BOTH)
    asked = "  loadBalancerIP: 2001:DB8:0::0201\n"
    assert balancer(b, "both", PREFERS + asked) == ["192.0.2.200", "2001:db8::201"]
    assert balancer(b, "old", asked) == []
    assert any("lacks the IP family" in m for _, m in b.events())


def test_an_address_that_is_held_stays_while_the_stated_one_cannot_be_had():
    b = bench(**POOL)
    balancer(b, "first")
    balancer(b, "web")
    assert balancer(b, "web", "  loadBalancerIP: 192.0.2.50\n") == ["192.0.2.201"]
    b.delete(Service, "first")
    b.boot()
    b.settle()
    assert outside(b, "web") == ["192.0.2.201"]


def test_stating_an_external_address_takes_it_from_nobody():
    b = bench(**POOL)
    balancer(b, "elder")
    b.advance(5)
    balancer(b, "blog")
    assert outside(b, "blog") == ["192.0.2.201"]
    assert balancer(b, "elder", "  loadBalancerIP: 192.0.2.201\n") == ["192.0.2.200"]
    assert outside(b, "blog") == ["192.0.2.201"]


# --- shared addresses ---------------------------------------------------------------------------

LOCAL = {"externalTrafficPolicy": "Local"}


@pytest.mark.parametrize(
    ("first", "second", "refusal"),
    [
        ({}, {}, ""),
        ({"notes": {KEY: "a"}}, {"notes": {"metallb.io/allow-shared-ip": "a"}}, ""),
        ({"notes": {KEY: "a"}}, {"notes": {KEY: "b"}}, "the same annotation"),
        ({}, {"protocol": "TCP"}, "both use port 53/TCP"),
        ({}, {"namespace": "kube-system"}, "the same annotation"),
        ({}, {"namespace": "kube-system", "notes": {KEY: "a"}}, "the same annotation"),
        ({"notes": {KEY: "a"}}, {"namespace": "kube-system", "notes": {KEY: "a"}}, ""),
        (LOCAL, {}, ""),
        (LOCAL, LOCAL, "select different pods"),
        (LOCAL, {**LOCAL, "selector": {"app": "tcp"}}, ""),
    ],
)
def test_who_may_share_an_address(first, second, refusal):
    b = bench(**POOL)
    tcp = put(b, "tcp", loadBalancerIP=SECOND, **first)
    assert held(b, tcp) == [SECOND]
    udp = put(b, "udp", loadBalancerIP=SECOND, **{"protocol": "UDP", **second})
    assert (held(b, udp), held(b, tcp)) == ([] if refusal else [SECOND], [SECOND])
    verdict = settled(b.snapshot.find(udp), b.snapshot, b.now)
    assert refusal in verdict.reason
    assert (verdict.state == "Unsettled") == bool(refusal)


@pytest.mark.parametrize(
    ("text", "granted"),
    [
        (f"2001:DB8::201, {SECOND}", [SECOND, "2001:db8::201"]),
        (SECOND, [SECOND, "2001:db8::200"]),
        (f"{FIRST},{SECOND}", ["2001:db8::200"]),
        ("0.0.0.0", ["2001:db8::200"]),
    ],
)
def test_an_annotation_asks_for_addresses(text, granted):
    b = bench(**BOTH)
    notes = {"kube-vip.io/loadbalancerIPs": text}
    assert held(b, put(b, "web", notes=notes, ipFamilyPolicy="PreferDualStack")) == granted


def test_a_key_alone_shares_until_the_ports_collide():
    b = bench(**POOL)
    keys = [put(b, f"s{port}", port=port, notes={KEY: "a"}) for port in (1, 2, 3)]
    assert [held(b, key) for key in keys] == [[FIRST]] * 3
    late = put(b, "late", port=4, notes={KEY: "a"})
    assert held(b, late) == [FIRST]
    put(b, "late", port=1, notes={KEY: "a"})
    assert (held(b, late), held(b, keys[0])) == ([SECOND], [FIRST])


@pytest.mark.parametrize("consent", [{MOVE_ADDRESS: "true"}, {KEY: "a"}])
def test_an_upgrade_moves_no_address_but_a_person_does(consent):
    b = bench(**POOL)
    key = put(b, "web", notes={ASKS: SECOND})
    b.commit(Allocate(key, {service.INGRESS: [{"ip": FIRST}]}))  # An older agent chose it.
    assert held(b, put(b, "web", notes={ASKS: SECOND})) == [FIRST]
    assert held(b, put(b, "web", notes={ASKS: SECOND, **consent})) == [SECOND]
