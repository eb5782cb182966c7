"""NetworkPolicies in a manifest, pods around them, and a virtual packet that passes or does not."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from attrs import evolve

from edgek.api.machinery.dualstack import ipv6_block_of, ipv6_of
from edgek.api.podspec.spec import Results
from edgek.api.results import before_copy
from edgek.network.nftables.expressions import ALLOWED, ESTABLISHED, ICMP, ISOLATED, PEERS, TCP, UDP
from tests.fakes.nftables import Packet
from tests.support.network.policies import (
    DB,
    DNS,
    FAR,
    GATEWAY,
    HOST,
    OTHER,
    PODS,
    PREFIX,
    STRANGER,
    WEB,
    GuardedTable,
    pod,
    policy,
)


def pods_like(**labels: str) -> dict[str, object]:
    return {"podSelector": {"matchLabels": labels}}


def test_without_policies_everybody_talks_and_the_maps_are_empty():
    host = GuardedTable()
    assert host.ask(DB, WEB)
    assert host.ask(STRANGER, WEB)
    assert host.ask(WEB, STRANGER)
    assert not any(host.desired.elements()[m.name] for m in (ISOLATED, PEERS, ALLOWED))


def test_default_deny_of_ingress_stops_newcomers_only():
    host = GuardedTable(policy())
    assert not host.ask(DB, WEB)
    assert not host.ask(FAR, WEB)
    assert not host.ask(STRANGER, WEB)
    assert host.ask(WEB, DB), "egress is not isolated"
    assert host.ask(WEB, STRANGER), "egress is not isolated"
    assert host.ask(DB, OTHER), "nobody selects that one"
    assert host.ask(DB, WEB, state=ESTABLISHED), "replies and old connections pass"
    assert host.ask(GATEWAY, WEB), "the host reaches its pods: probes"
    assert host.ask(WEB, WEB), "a pod reaches itself"


def test_an_isolated_pod_that_is_refused_is_told_and_a_stray_packet_is_not_answered():
    host = GuardedTable(policy())
    packet = Packet(source=DB, destination=WEB, port=8080)
    assert host.table.walk(packet).verdict == "reset"
    stray = Packet(source=DB, destination=WEB, port=8080, state=1)
    assert host.table.walk(stray).verdict == "drop"


@pytest.mark.parametrize(
    ("peer", "who"),
    [
        (pods_like(app="db"), {DB}),
        (pods_like(app="far"), {FAR}),
        ({"podSelector": {}}, {DB, FAR}),
        ({"namespaceSelector": {}}, {DB, FAR, OTHER}),
        ({"namespaceSelector": {"matchLabels": {"team": "two"}}}, {OTHER}),
        ({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "e"}}}, {OTHER}),
        ({"namespaceSelector": {"matchLabels": {"team": "two"}}, **pods_like(app="db")}, set()),
        ({"namespaceSelector": {}, **pods_like(tier="back")}, {OTHER}),
        ({"ipBlock": {"cidr": "0.0.0.0/0"}}, {DB, FAR, OTHER, STRANGER}),
        ({"ipBlock": {"cidr": "198.51.100.0/24"}}, {STRANGER}),
        ({"ipBlock": {"cidr": "198.51.100.0/24", "except": ["198.51.100.8/30"]}}, set()),
        ({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.42.0.0/24"]}}, {FAR, STRANGER}),
        ({"ipBlock": {"cidr": "2001:db8::/32"}}, set()),
    ],
)
def test_peers(peer, who):
    inward = GuardedTable(policy(ingress=[{"from": [peer]}]))
    assert {a for a in (DB, FAR, OTHER, STRANGER) if inward.ask(a, WEB)} == who
    outward = GuardedTable(policy(policyTypes=["Egress"], egress=[{"to": [peer]}]))
    assert {a for a in (DB, FAR, OTHER, STRANGER) if outward.ask(WEB, a)} == who


@pytest.mark.parametrize(
    ("blocks", "who"),
    [
        (["::/0"], {DB, FAR, OTHER, STRANGER}),
        (["0.0.0.0/0"], set()),
        ([f"{ipv6_of(PREFIX, DB)}/128"], {DB}),
        (["::/0", ipv6_block_of(PREFIX, "10.42.0.0/24")], {FAR, STRANGER}),
        (["2001:db8::/32"], set()),
    ],
)
def test_a_block_of_ipv6_is_for_ipv6_and_one_of_ipv4_is_not(blocks, who):
    peer = {"ipBlock": {"cidr": blocks[0], "except": blocks[1:]}}
    inward = GuardedTable(policy(ingress=[{"from": [peer]}]))
    assert {a for a in (DB, FAR, OTHER, STRANGER) if inward.ask6(a, WEB)} == who
    outward = GuardedTable(policy(policyTypes=["Egress"], egress=[{"to": [peer]}]))
    assert {a for a in (DB, FAR, OTHER, STRANGER) if outward.ask6(WEB, a)} == who


def test_a_stranger_whose_address_ends_as_a_pods_is_no_pod():
    host = GuardedTable(policy(ingress=[{"from": [pods_like(app="db")]}]))
    assert host.ask(DB, WEB)
    for end in (DB, WEB):
        stranger = ipv6_of("2001:db8::/96", end)
        assert not host.ask6(stranger, WEB)
    out = GuardedTable(policy(policyTypes=["Egress"], egress=[{"to": [pods_like(app="db")]}]))
    assert out.ask(WEB, DB)
    assert not out.ask6(WEB, ipv6_of("2001:db8::/96", DB))


def test_what_a_pod_sends_by_ipv6_under_anothers_address_is_dropped():
    host = GuardedTable()
    for to in (WEB, GATEWAY):
        assert host.ask6(DB, to)
        assert not host.ask6(DB, to, forged=True)
        assert not host.ask6(DB, to, forged=True, state=ESTABLISHED)


@pytest.mark.parametrize(
    ("ports", "tcp", "udp"),
    [
        ([], {1, 80, 8080, 9000}, {1, 80, 8080, 9000}),
        ([{"port": 80}], {80}, set()),
        ([{"port": 80, "protocol": "UDP"}], set(), {80}),
        ([{"port": 80, "endPort": 8080}], {80, 8080}, set()),
        ([{"port": 80}, {"port": 81, "endPort": 9000}], {80, 8080, 9000}, set()),
        ([{"protocol": "TCP"}], {1, 80, 8080, 9000}, set()),
        ([{"port": "http"}], {8080}, set()),
        ([{"port": "nobody-has-it"}], set(), set()),
        ([{"port": "http", "protocol": "UDP"}], set(), set()),
    ],
)
@pytest.mark.parametrize("peers", [[], [pods_like(app="db")]])
def test_ports(ports, tcp, udp, peers):
    all_ports = (1, 80, 8080, 9000)
    inward = GuardedTable(policy(ingress=[{"from": peers, "ports": ports}]))
    outward = GuardedTable(policy(policyTypes=["Egress"], egress=[{"to": peers, "ports": ports}]))
    for host, source, to in ((inward, DB, WEB), (outward, WEB, DB)):
        assert {p for p in all_ports if host.ask(source, to, p)} == tcp
        assert {p for p in all_ports if host.ask(source, to, p, UDP)} == udp
        assert host.ask(source, to, 0, ICMP) == (not ports)


def test_policies_add_up():
    one = policy("one", ingress=[{"from": [pods_like(app="db")], "ports": [{"port": 80}]}])
    two = policy("two", app=None, ingress=[{"from": [pods_like(app="far")]}])
    host = GuardedTable(one, two)
    assert host.ask(DB, WEB, 80)
    assert not host.ask(DB, WEB, 81)
    assert host.ask(FAR, WEB, 80)
    assert host.ask(FAR, WEB, 81)
    assert host.ask(FAR, DB)
    assert not host.ask(WEB, DB)


def test_both_ends_must_allow_it():
    out = policy("out", policyTypes=["Egress"], egress=[{"to": [pods_like(app="db")]}])
    host = GuardedTable(out, policy("in", app="db"))
    assert not host.ask(WEB, DB)
    host.say(out, policy("in", app="db", ingress=[{}]))
    assert host.ask(WEB, DB)
    assert not host.ask(WEB, OTHER)


DNS_POD = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
    "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
}


@pytest.mark.parametrize(
    ("egress", "udp", "tcp"),
    [
        ([], False, False),
        ([{}], True, True),
        ([{"ports": [{"port": 53, "protocol": "UDP"}]}], True, False),
        ([{"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53}]}], True, True),
        ([{"to": [DNS_POD], "ports": [{"port": 53, "protocol": "UDP"}]}], True, False),
        ([{"to": [DNS_POD], "ports": [{"port": "dns", "protocol": "UDP"}]}], True, False),
        ([{"to": [{"namespaceSelector": {}}]}], True, True),
        ([{"to": [{"podSelector": {}}]}], False, False),
        ([{"to": [{"ipBlock": {"cidr": f"{DNS}/32"}}]}], True, True),
        ([{"to": [{"ipBlock": {"cidr": "198.51.100.0/24"}}]}], False, False),
    ],
)
def test_names_are_asked_for_as_of_kubernetes_own_dns(egress, udp, tcp):
    host = GuardedTable(policy(policyTypes=["Egress"], egress=egress))
    assert (host.ask(WEB, DNS, 53, UDP), host.ask(WEB, DNS, 53, TCP)) == (udp, tcp)
    assert host.ask(WEB, HOST, 22), "its host is always reached"
    assert host.ask(WEB, GATEWAY, 9100), "its host is always reached"
    assert host.ask(DB, DNS, 53, UDP), "who is not isolated asks as before"


def test_pods_come_change_and_go():
    host = GuardedTable(policy(ingress=[{"from": [pods_like(tier="front")]}]))
    assert not host.ask(DB, WEB)
    host.put(pod("db", DB, tier="front"))
    assert host.ask(DB, WEB)
    host.put(pod("late", "10.42.0.9", tier="front"))
    assert host.ask("10.42.0.9", WEB)
    host.guard.put(pod("heir", DB, tier="front").key, pod("heir", DB, tier="front"))
    host.guard.put(pod("db", DB).key, None)  # told after the address has its next owner
    host.keep()
    assert host.ask(DB, WEB)
    for key in (pod("heir", DB).key, pod("late", DB).key, PODS[0].key):
        host.guard.put(key, None)
    host.keep()
    assert host.ask(DB, WEB), "nobody is isolated any more"
    host.say()
    assert not any(host.desired.elements()[m.name] for m in (ISOLATED, PEERS, ALLOWED))


def test_elements_grow_with_what_policies_tell_apart_and_not_with_pods():
    peers = [pod(f"p{n}", f"10.42.9.{n}", node="n2", tier="front") for n in range(200)]
    mine = [pod(f"w{n}", f"10.42.0.{n}", app="web") for n in range(10, 60)]
    rule = {"from": [pods_like(tier="front")], "ports": [{"port": 80}, {"port": 443}]}
    host = GuardedTable(policy(ingress=[rule]), pods=(*mine, *peers))
    elements = host.desired.elements()
    assert len(elements["isolated"]) == 50
    assert len(elements["peers"]) == 201  # and the DNS server
    assert len(elements["allowed"]) == 1
    assert len(elements["ports"]) == 2


BLOCKS = {"n1": "10.42.0.0/24", "n2": "10.42.7.0/24", "n3": "no block"}
FROM_STRANGER = {"from": [{"ipBlock": {"cidr": f"{STRANGER}/32"}}], "ports": [{"port": 8080}]}


def test_a_client_is_checked_for_another_host_only_while_its_pod_has_an_ip_block():
    host = GuardedTable(policy(app="far", ingress=[FROM_STRANGER]))

    def seen(client):
        done = host.table.walk(
            Packet(client, FAR, 8080, came="outside", translated=True, leaves_by="up0")
        )
        return done.packet.source if done.verdict == "forward" else done.verdict

    host.guard.set_hosts(BLOCKS)
    host.keep()
    assert (seen(STRANGER), seen("198.51.100.10")) == ("10.42.0.255", "reset")
    host.guard.put(pod("far", FAR).key, None)
    host.keep()
    assert seen(STRANGER) == "masqueraded"
    host.say(policy(app="far", ingress=[{"from": [pods_like(app="db")]}]))
    assert not any(host.desired.elements()[name] for name in ("isolated", "relayed"))


def test_a_relay_address_gets_only_the_ports_that_an_ip_block_opens():
    host = GuardedTable(policy(ingress=[FROM_STRANGER]), policy("closed", app="db"))
    host.guard.set_hosts(BLOCKS)
    host.keep()
    assert host.ask("10.42.7.255", WEB)
    assert not host.ask("10.42.7.255", WEB, 9000)
    assert not host.ask("10.42.7.255", DB)
    assert not host.ask("10.42.7.1", WEB)
    host.guard.set_hosts({"n1": BLOCKS["n1"]})
    host.keep()
    assert not host.ask("10.42.7.255", WEB)


def test_the_address_of_a_pod_that_only_copies_its_results_has_none_of_its_rights():
    peers = [{"podSelector": {"matchLabels": {"app": "fit"}}}]
    only_fit = policy("p", "db", ingress=[{"from": peers}])
    fit, db = pod("fit", "10.42.0.2"), pod("db", "10.42.0.3")
    copying = evolve(
        fit,
        spec=evolve(fit.spec, results=Results(volume="out", claim_name="results")),
        status=before_copy(fit.status, datetime.now(UTC)),
    )
    assert GuardedTable(only_fit, pods=[fit, db]).ask("10.42.0.2", "10.42.0.3", 80)
    assert not GuardedTable(only_fit, pods=[copying, db]).ask("10.42.0.2", "10.42.0.3", 80)
