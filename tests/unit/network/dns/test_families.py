"""What the real controllers make of Services and pods, asked for by name in both families."""

import random

import dns.message
import dns.reversename
import pytest

from edgek.api.apps import EndpointSlice
from edgek.api.machinery.dualstack import ipv6_of
from edgek.network.dns.answers import Answers, Ask
from edgek.network.dns.zone import Zone
from tests.support.benches.controllerkit import Bench, config, deployment_yaml, service_yaml

PREFIX = config().ipv6_prefix
WEB, DB = "web.default.svc.cluster.local", "db.default.svc.cluster.local"
HEADLESS = "  clusterIP: None\n  ipFamilyPolicy: PreferDualStack\n"


@pytest.fixture
def bench():
    b = Bench()
    b.apply(
        deployment_yaml(replicas=2),
        service_yaml(extra="  ipFamilyPolicy: PreferDualStack\n", ports="[{name: http, port: 80}]"),
        service_yaml("old"),
        service_yaml("six", extra="  ipFamilies: [IPv6]\n"),
        service_yaml("db", extra=HEADLESS, ports="[{name: pg, port: 5432}]").replace(
            "app: db", "app: web"
        ),
    )
    b.run_all()
    return b


def ask(b, name, rtype="AAAA", section="answer"):
    """The data of the answer; a set."""
    zone = Zone(
        b.snapshot, "cluster.local", dns_ip="10.43.0.10", prefix=b.config.ipv6_prefix,
        blocks=(b.config.pod_cidr, b.config.service_cidr),
    )  # fmt: skip
    made = dns.message.make_query(name, rtype)
    reply = Answers(zone, random.Random(1)).respond(made.to_wire(), udp=False)
    if isinstance(reply, Ask):
        return "upstream"
    read = dns.message.from_wire(reply)
    found = {str(item) for r in getattr(read, section) for item in r}
    return found if found or not read.rcode() else "NXDOMAIN"


def reverse(b, address):
    return ask(b, dns.reversename.from_address(address).to_text(), "PTR")


def ips(b):
    return {p.status.pod_ip for p in b.pods()}


def test_a_service_has_records_of_the_families_it_has(bench):
    four, six = bench.service().spec.cluster_ips
    assert (ask(bench, WEB, "A"), ask(bench, WEB)) == ({four}, {six})
    old = "old.default.svc.cluster.local"
    assert (ask(bench, old, "A"), ask(bench, old)) == (
        {bench.service("old").spec.cluster_ip},
        set(),
    )
    alone = "six.default.svc.cluster.local"
    assert (ask(bench, alone, "A"), ask(bench, alone)) == (
        set(),
        {bench.service("six").spec.cluster_ip},
    )


def test_the_server_itself_has_both(bench):
    name, six = "ns.dns.cluster.local", ipv6_of(PREFIX, "10.43.0.10")
    assert (ask(bench, name, "A"), ask(bench, name)) == ({"10.43.0.10"}, {six})


def test_a_headless_service_is_its_endpoints_in_both(bench):
    sixes = {ipv6_of(PREFIX, ip) for ip in ips(bench)}
    assert (ask(bench, DB, "A"), ask(bench, DB)) == (ips(bench), sixes)
    for six in sixes:
        assert ask(bench, f"{six.replace(':', '-')}.{DB}") == {six}
        assert ask(bench, f"{six.replace(':', '-')}.{DB}", "A") == set()


def test_a_host_below_a_headless_service_has_both_under_its_own_name(bench):
    bench.apply("""
apiVersion: v1
kind: Pod
metadata: {name: keeper, labels: {app: web}}
spec: {hostname: keeper, subdomain: db, containers: [{name: c, image: i}]}
""")
    bench.run_all()
    (four,) = ask(bench, f"keeper.{DB}", "A")
    assert ask(bench, f"keeper.{DB}") == {ipv6_of(PREFIX, four)}
    assert reverse(bench, ipv6_of(PREFIX, four)) >= {f"keeper.{DB}."}
    told = ask(bench, f"_pg._tcp.{DB}", "SRV", "additional")
    assert told >= {four, ipv6_of(PREFIX, four)}


def test_a_named_port_leads_to_the_addresses_of_both(bench):
    assert ask(bench, f"_http._tcp.{WEB}", "SRV") == {f"0 100 80 {WEB}."}
    assert ask(bench, f"_http._tcp.{WEB}", "SRV", "additional") == {
        *bench.service().spec.cluster_ips
    }
    every = ips(bench) | {ipv6_of(PREFIX, ip) for ip in ips(bench)}
    assert len(ask(bench, f"_pg._tcp.{DB}", "SRV")) == 4
    assert ask(bench, f"_pg._tcp.{DB}", "SRV", "additional") == every


def test_a_pod_has_both_addresses_by_either_of_its_names(bench):
    four = min(ips(bench))
    six = ipv6_of(PREFIX, four)
    for name in (four.replace(".", "-"), six.replace(":", "-")):
        assert ask(bench, f"{name}.default.pod.cluster.local", "A") == {four}
        assert ask(bench, f"{name}.default.pod.cluster.local") == {six}
    assert ask(bench, "2001-db8--1.default.pod.cluster.local") == "NXDOMAIN"


def test_reverse_names_lead_back(bench):
    assert reverse(bench, bench.service().spec.cluster_ips[1]) == {f"{WEB}."}
    (name,) = reverse(bench, ipv6_of(PREFIX, min(ips(bench))))
    assert ask(bench, name) == {ipv6_of(PREFIX, min(ips(bench)))}
    assert reverse(bench, ipv6_of(PREFIX, bench.service("old").spec.cluster_ip)) == "NXDOMAIN"
    assert reverse(bench, "2001:db8::1") == "upstream"


def test_reverse_names_around_the_prefix(bench):
    whole = dns.reversename.from_address(ipv6_of(PREFIX, "0.0.0.0")).to_text()
    prefix = whole.split(".", 8)[-1]
    assert ask(bench, prefix, "PTR") == set()
    assert ask(bench, f"0.0.{prefix}", "PTR") == set()
    assert ask(bench, f"0.{whole}", "PTR") == "NXDOMAIN"
    assert ask(bench, f"x.{prefix}", "PTR") == "NXDOMAIN"
    assert ask(bench, prefix.split(".", 1)[-1], "PTR") == "upstream"


def test_each_family_has_slices_of_its_own_and_they_go_with_it(bench):
    def addresses(name):
        found = {}
        for slice_ in bench.slices(name):
            held = {a for e in slice_.endpoints for a in e.addresses}
            found[slice_.address_type] = found.get(slice_.address_type, set()) | held
        return found

    sixes = {ipv6_of(PREFIX, ip) for ip in ips(bench)}
    assert addresses("web") == {"IPv4": ips(bench), "IPv6": sixes}
    assert addresses("old") == {"IPv4": set()}
    assert addresses("six") == {"IPv6": set()}
    before = {s.metadata.uid for s in bench.slices("web") if s.address_type == "IPv4"}
    bench.apply(service_yaml())
    bench.settle()
    assert {s.metadata.uid for s in bench.snapshot.list(EndpointSlice, "default")} >= before
    assert addresses("web") == {"IPv4": ips(bench)}
    assert ask(bench, WEB) == set()
