"""What the pods of a Compose project resolve."""

import random

import dns.message
import dns.rcode
import pytest
from attrs import evolve

from edgek.api.container import Capabilities, Container, SecurityContext
from edgek.api.pod import PodDNSConfig, PodDNSConfigOption
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.network.dns.answers import Answers, Ask
from edgek.network.dns.zone import Zone
from tests.unit.network.dns.zones import DOMAIN, ask, meta, pod, server, service, world

NDOTS = PodDNSConfig(options=(PodDNSConfigOption(name="ndots", value="1"),))


def project():
    index, labels = world(), {COMPOSE_SERVICE: "api"}
    api = service("api", "None", selector=labels, publish_not_ready_addresses=True)
    marks = {"edgek.dev/aliases": "api.example.org"}
    index.put(evolve(api, metadata=evolve(api.metadata, annotations=marks)))
    for name, ip, node, config in (
        ("a", "10.42.0.20", "n1", NDOTS),
        ("b", "10.42.1.2", "n2", None),
    ):
        made = pod(name, ip, node_name=node, dns_config=config)
        index.put(evolve(made, metadata=meta(name, **labels)))
    return index


def addresses(reply):
    return {str(item) for found in reply.answer for item in found}


def test_a_service_resolves_before_it_has_endpoints_and_not_to_a_failed_node():
    name = "api.default.svc.cluster.local"
    assert addresses(ask(server(project()), name)) == {"10.42.0.20", "10.42.1.2"}
    zone = Zone(project(), DOMAIN, blocks=(), dns_ip="10.43.0.10", live="n2".__eq__)
    assert addresses(ask(Answers(zone, random.Random(1)), name)) == {"10.42.1.2"}


def test_whole_names_of_peers_resolve_only_for_a_compose_pod():
    answers = server(project())

    def find(name, client="10.42.0.20", rtype="A"):
        wire = dns.message.make_query(name, rtype).to_wire()
        reply = answers.respond(wire, udp=True, client=client)
        return "outside" if isinstance(reply, Ask) else addresses(dns.message.from_wire(reply))

    assert find("api.example.org") == find("api") == {"10.42.0.20", "10.42.1.2"}
    assert find("web") == find("web.default.svc") == {"10.43.0.7"}
    assert find("api.example.org", rtype="MX") == set()
    assert find("example.org") == find("web.default") == find(".") == "outside"
    for other in ("10.42.0.9", "10.42.1.2", "192.0.2.1"):
        assert find("api.example.org", other) == find("web", other) == "outside"


@pytest.mark.parametrize(
    ("capability", "servers", "forwarded"),
    [("NET_ADMIN", ("10.8.0.1",), False), ("NET_ADMIN", (), True), ("CHOWN", ("10.8.0.1",), True)],
)
def test_the_host_asks_nobody_for_a_vpn_client_with_name_servers(capability, servers, forwarded):
    context = SecurityContext(capabilities=Capabilities(add=(capability,)))
    containers = (Container(name="vpn", security_context=context), Container(name="app"))
    config = evolve(NDOTS, nameservers=servers)
    made = pod("vpn", "10.42.0.30", containers=containers, dns_config=config)
    index = project()
    index.put(evolve(made, metadata=meta("vpn", **{COMPOSE_SERVICE: "vpn"})))

    def respond(name):
        wire = dns.message.make_query(name, "A").to_wire()
        return server(index).respond(wire, udp=True, client="10.42.0.30")

    assert addresses(dns.message.from_wire(respond("web"))) == {"10.43.0.7"}
    reply = respond("example.org")
    assert isinstance(reply, Ask) is forwarded
    assert forwarded or dns.message.from_wire(reply).rcode() == dns.rcode.SERVFAIL


@pytest.mark.parametrize("marks", [{}, {"edgek.dev/own-dns": "true"}])
def test_the_host_asks_nobody_for_a_service_with_its_own_name_servers(marks):
    made = pod("app", "10.42.0.30", dns_config=evolve(NDOTS, nameservers=("192.0.2.53",)))
    index = project()
    index.put(evolve(made, metadata=evolve(made.metadata, annotations=marks)))
    wire = dns.message.make_query("printer.private", "A").to_wire()
    reply = server(index).respond(wire, udp=True, client="10.42.0.30")
    assert isinstance(reply, Ask) == (not marks)
