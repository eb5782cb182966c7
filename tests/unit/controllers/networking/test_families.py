"""Two families of addresses: what Services get, keep and lose, and what people are told."""

from ipaddress import IPv6Address, IPv6Network

import pytest

from edgek.api.codec import unstructure
from edgek.api.core import Service
from edgek.api.machinery.dualstack import ipv6_of
from tests.support.benches.controllerkit import Bench, config, service_yaml
from tests.support.objects.admissionkit import address_errors

PREFIX = config().ipv6_prefix
PREFER = "  ipFamilyPolicy: PreferDualStack\n"
SIX = "  ipFamilies: [IPv6]\n"


def bench(**changes):
    return Bench(conf=config(**changes))


def apply(b, name="web", extra=""):
    b.apply(service_yaml(name, extra=extra))
    b.settle()
    return b.service(name).spec


def families(spec):
    return spec.cluster_ip, spec.cluster_ips, spec.ip_families


def test_a_service_has_ipv4_and_costs_no_more_than_ever_unless_it_asks():
    spec = apply(bench())
    assert families(spec) == (spec.cluster_ip, (spec.cluster_ip,), ())
    assert "." in spec.cluster_ip


@pytest.mark.parametrize("policy", ["PreferDualStack", "RequireDualStack"])
def test_both_families_go_together_in_the_order_that_is_asked_for(policy):
    b = bench()
    spec = apply(b, extra=f"  ipFamilyPolicy: {policy}\n")
    four, six = spec.cluster_ips
    assert families(spec) == (four, (four, ipv6_of(PREFIX, four)), ("IPv4", "IPv6"))
    spec = apply(b, "other", f"  ipFamilyPolicy: {policy}\n{SIX}")
    six, four = spec.cluster_ips
    assert families(spec) == (six, (ipv6_of(PREFIX, four), four), ("IPv6", "IPv4"))


def test_ipv6_alone_takes_an_ipv4_address_behind_it_that_nobody_else_gets():
    b = bench(service_cidr="10.43.0.0/29")  # six addresses
    spec = apply(b, extra=SIX)
    assert families(spec) == (spec.cluster_ip, (spec.cluster_ip,), ("IPv6",))
    assert IPv6Address(spec.cluster_ip) in IPv6Network(PREFIX)
    for n in range(6):
        apply(b, f"s{n}")
    shown = [s.spec.cluster_ip for s in b.snapshot.list(Service, "default")]
    assert len({ipv6_of(PREFIX, ip) or ip for ip in shown if ip}) == 6
    assert shown.count(None) == 1


def test_a_policy_may_be_changed_there_and_back():
    b = bench()
    four = apply(b).cluster_ip
    spec = apply(b, extra=PREFER)
    assert families(spec) == (four, (four, ipv6_of(PREFIX, four)), ("IPv4", "IPv6"))
    # as kubectl patch and replace send it: all that was there, and the one word changed
    b.edit(Service, "web", lambda d: d["spec"].update(ipFamilyPolicy="SingleStack"))
    b.settle()
    assert families(b.service("web").spec) == (four, (four,), ("IPv4",))


def test_headless_services_have_families_and_no_address():
    spec = apply(bench(), extra=f"  clusterIP: None\n{PREFER}")
    assert families(spec) == ("None", ("None",), ("IPv4", "IPv6"))


def test_a_name_that_stands_for_another_has_neither():
    b = bench()
    apply(b, extra=PREFER)
    name = {"type": "ExternalName", "externalName": "example.org"}
    b.edit(Service, "web", lambda d: d["spec"].update(name))
    b.settle()
    assert families(b.service("web").spec) == (None, (), ())


def test_a_cluster_without_a_prefix_has_ipv4_only():
    b = bench(ipv6_prefix="")
    spec = apply(b, extra=PREFER)
    assert families(spec) == (spec.cluster_ip, (spec.cluster_ip,), ())


def test_a_stated_ipv6_address_is_honoured():
    b, wanted = bench(), ipv6_of(PREFIX, "10.43.0.99")
    spec = apply(b, extra=f"  clusterIP: {wanted}\n")
    assert families(spec) == (wanted, (wanted,), ("IPv6",))
    b.advance(1)
    spec = apply(b, "young", "  clusterIP: 10.43.0.99\n")
    assert spec.cluster_ip not in ("10.43.0.99", wanted)
    assert any("10.43.0.99 belongs to Service default/web" in told for _, told in b.events())


# --- what admission says ------------------------------------------------------------------------


def stated(b, old=None, **spec):
    doc = {"apiVersion": "v1", "kind": "Service",
           "metadata": {"name": "new", "namespace": "default"},
           "spec": {"ports": [{"port": 80}], **spec}}  # fmt: skip
    old = None if old is None else unstructure(old)
    return address_errors(b, doc, old)


def test_ipv6_is_refused_where_the_cluster_has_none():
    b = bench(ipv6_prefix="")
    (said,) = stated(b, ipFamilyPolicy="RequireDualStack")
    assert said == (
        "spec.ipFamilyPolicy: this cluster has IPv4 addresses only "
        "(set ipv6_prefix on every host, or use PreferDualStack)"
    )
    (said,) = stated(b, ipFamilies=["IPv6"])
    assert said.startswith("spec.ipFamilies[0]: this cluster has IPv4 addresses only")
    assert stated(b, ipFamilyPolicy="PreferDualStack") == []
    assert stated(b, ipFamilies=["IPv4"]) == []


def test_a_stated_ipv6_address_must_be_of_the_cluster_and_free():
    b = bench()
    apply(b, extra="  clusterIP: 10.43.0.99\n")
    (said,) = stated(b, clusterIP=ipv6_of(PREFIX, "10.43.0.99"))
    assert "belongs to Service default/web" in said
    (said,) = stated(b, clusterIP="2001:db8::1")
    assert "outside the Service range" in said
    assert stated(b, clusterIP=ipv6_of(PREFIX, "10.43.0.98")) == []


def test_two_stated_addresses_must_go_together():
    b, six = bench(), ipv6_of(PREFIX, "10.43.0.98")
    dual = {"ipFamilyPolicy": "PreferDualStack"}
    assert stated(b, clusterIP="10.43.0.98", clusterIPs=["10.43.0.98", six], **dual) == []
    assert stated(b, clusterIP=six, clusterIPs=[six, "10.43.0.98"], **dual) == []
    (said,) = stated(b, clusterIP="10.43.0.97", clusterIPs=["10.43.0.97", six], **dual)
    assert said.startswith(f"spec.clusterIPs[1]: expected {ipv6_of(PREFIX, '10.43.0.97')}")


def test_two_families_need_a_policy_that_says_so_unless_they_are_on_their_way_out():
    b = bench()
    (said,) = stated(b, ipFamilies=["IPv4", "IPv6"])
    assert said.startswith("spec.ipFamilyPolicy: expected PreferDualStack or RequireDualStack")
    apply(b, "new", PREFER)
    old = b.service("new")
    echo = {k: unstructure(old)["spec"][k] for k in ("clusterIP", "clusterIPs", "ipFamilies")}
    assert stated(b, old, ipFamilyPolicy="SingleStack", **echo) == []
    assert stated(b, old, ipFamilyPolicy="SingleStack", ipFamilies=echo["ipFamilies"]) == []
