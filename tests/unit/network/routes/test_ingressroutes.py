"""IngressRoutes become routes, or are refused with their place."""

import re

import pytest

from edgek.api.core import Service
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.errors import Invalid
from edgek.network.routes.merge import routes
from edgek.network.routes.model import CLOSED, BackendTls
from edgek.network.routes.powers import APPROVED
from edgek.network.routes.usage import routed_ports
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import service_yaml
from tests.support.objects.annotations import LAN, admitted, annotated, with_annotations
from tests.support.objects.certificatekit import acme
from tests.unit.controllers.certificates.routes import bench, made, served
from tests.unit.status.behaviours.delivered.cases_middlewares import ingressroute, middleware, rule

HOST = "Host(`web.test`)"


def verdict(it, namespace="default"):
    return settled(it.snapshot.get(IngressRoute, namespace, "web"), it.snapshot, it.now)


def secure(it):
    return [route for route in routes(it.snapshot).routes if 443 in route.ports]


@pytest.mark.parametrize(
    ("text", "place"),
    [
        (ingressroute(entryPoints=["internal"]), "spec.entryPoints"),
        (ingressroute(entryPoints=["web"], tls={}), "spec.tls"),
        (ingressroute(tls={"options": {"name": "mtls"}}), "spec.tls.options"),
        (ingressroute(rule(), rule(f"{HOST} && ClientIP(`::1`)")), "spec.routes[1].match"),
        (ingressroute(rule(f"{HOST} && !Path(`/a`)")), "spec.routes[0].match"),
        (ingressroute(rule(f"PathPrefix(`/{'.' * 128}`)")), "spec.routes[0].match"),
        (ingressroute(rule(HOST, "login@file")), "spec.routes[0].middlewares[0].name"),
        (ingressroute(rule(to={"kind": "TraefikService"})), "spec.routes[0].services[0]"),
        (ingressroute(rule(to={"sticky": {"cookie": {}}})), "spec.routes[0].services[0].sticky"),
        (ingressroute(*[rule()] * 65), "spec.routes"),
    ],
    ids=lambda value: value[-24:],
)
def test_what_cannot_be_kept_is_refused_with_its_place(text, place):
    with pytest.raises(Invalid, match=re.escape(f"{place}:")):
        admitted(text)


def test_the_older_group_and_harmless_fields_are_accepted():
    tls = {"certResolver": "le", "options": {}, "domains": [{"main": "web.test"}]}
    text = ingressroute(rule(to={"name": "noop@internal", "kind": "TraefikService"}), tls=tls)
    doc = admitted(text.replace("traefik.io", "traefik.containo.us"))
    assert doc["apiVersion"] == "traefik.io/v1alpha1"


def test_backends_have_their_weight_and_scheme():
    ports = "[{name: https-ui, port: 8443}, {name: grpc, port: 81}]"
    services = [
        {"name": "web", "port": "https-ui", "weight": 3},
        {"name": "web", "port": "81", "scheme": "h2c"},
    ]
    it = bench(service_yaml(ports=ports), ingressroute(rule(services=services)))
    found = [(b.port, b.weight, b.tls, b.http2) for b in secure(it)[0].backends]
    assert found == [(8443, 3, BackendTls(), False), (81, 1, None, True)]
    assert len(routed_ports(it.snapshot.get(Service, "default", "web"), it.snapshot)) == 2


def test_the_default_issuer_signs_for_tls():
    issuer = with_annotations(acme(), {"edgek.dev/default-issuer": "true"})
    it = bench(issuer, ingressroute(tls={"certResolver": "le"}))
    assert (made(it), served(it)) == ({"web-tls": ("web.test",)}, {"web.test"})
    assert verdict(it).state == "Settled"
    it.delete(IngressRoute, "web")
    it.advance(5)
    assert made(it) == {}


def test_an_unknown_class_is_not_served_and_keeps_only_its_restrictions():
    rules = rule(), rule(f"{HOST} && Path(`/a`)", "lan")
    text = with_annotations(ingressroute(*rules), {"kubernetes.io/ingress.class": "internal"})
    it = bench(middleware("lan", ipAllowList=LAN), text)
    assert [(route.match.path, route.filters) for route in secure(it)] == [("/a", (CLOSED,))]


def test_another_namespaces_service_needs_a_grant_or_approval_while_it_is_served():
    text = ingressroute(rule(to={"namespace": "default"}), namespace="shop")
    it = bench(text)
    assert [(route.filters, route.backends) for route in secure(it)] == [((CLOSED,), ())]
    assert "edgek annotate ingressroute/web -n shop" in verdict(it, "shop").remedy
    it.apply(with_annotations(text, {APPROVED: "true"}))
    assert (secure(it)[0].filters, verdict(it, "shop").state) == ((), "Settled")


def test_priority_does_not_reach_into_another_namespace():
    mine = ingressroute(rule(f"{HOST} && Path(`/a`)"))
    it = bench(mine, ingressroute(rule("PathPrefix(`/`)", priority=999), namespace="shop"))
    assert {r.source.namespace for r in secure(it) if r.host} == {"default"}


def test_a_restricted_rule_wins_a_tie():
    guarded = ingressroute(rule(HOST, "lan"), name="z")
    it = bench(middleware("lan", ipAllowList=LAN), ingressroute(), guarded)
    assert [route.source.name for route in secure(it)] == ["z"]


@pytest.mark.parametrize("path", ["/", "/a.b"])
def test_the_verdict_tells_of_an_ingress_with_its_path(path):
    mine = ingressroute(rule(f"{HOST} && PathPrefix(`{path}`)"))
    it = bench(mine, annotated("site", {}, f"web.test{path} Prefix web:80"))
    assert f"web.test{path} belongs to" in verdict(it).reason
    assert "Ingress" in verdict(it).reason
