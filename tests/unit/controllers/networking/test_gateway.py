"""The status of Gateway API's objects, and what they become in the route model."""

import re

import pytest
from attrs import evolve

from edgek.api.core import ConfigMap, Secret, Service
from edgek.api.decoding import unhonoured
from edgek.api.decoding.validation import warnings
from edgek.api.kinds.gateway import Gateway, GatewayClass, ReferenceGrant
from edgek.api.kinds.httproute import BackendTLSPolicy, HTTPRoute
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Replace
from edgek.controllers.runtime.writes import put_status
from edgek.errors import Invalid
from edgek.network.routes import gateway_rules, merge
from edgek.network.routes.certificates import pem_of
from edgek.network.routes.model import CLOSED, Refuse
from edgek.status.behaviours.registry import behaviour_of, explain, settled, summary
from edgek.status.printers.describe import describe
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.objects.gatewaykit import (
    ALL,
    HTTP,
    HTTPS,
    SERVE,
    TO_WEB,
    authority,
    certificate,
    gateway,
    gateway_class,
    grant,
    manifest,
    namespace,
    route,
    tls_policy,
)
from tests.support.objects.storagekit import three_nodes

FINE = {"Accepted": "True", "ResolvedRefs": "True"}
LOGIN = "filters: [{type: ExtensionRef, extensionRef: {group: a.b, kind: Login, name: x}}]"


@pytest.fixture
def cluster():
    made = three_nodes()
    made.apply(service_yaml(), namespace("far", "team: a"))
    return made


def status(cluster, cls, name="web", where="default"):
    cluster.settle()
    return cluster.snapshot.get(cls, where, name).status


def said(part):
    return {c.type: c.reason if c.status == "False" else c.status for c in part.conditions}


def causes(cluster):
    cluster.settle()
    return summary(cluster.snapshot, cluster.now).causes


def served(cluster):
    cluster.settle()
    return merge.routes(cluster.snapshot)


@pytest.mark.parametrize(("scheme", "is_taken"), [("https", False), ("http", True)])
def test_a_copy_of_a_redirect_loses_nothing(cluster, scheme, is_taken):
    cluster.apply(gateway(HTTP), filtered("RequestRedirect", "scheme: https", ""))
    rule = f"filters: [{{type: RequestRedirect, requestRedirect: {{scheme: {scheme}}}}}]"
    cluster.apply(route(rule, name="web2"))
    copy = cluster.snapshot.get(HTTPRoute, "default", "web2")
    assert any(gateway_rules.taken(copy, cluster.snapshot)) == is_taken


def test_a_gateway_reports_each_listener(cluster):
    other = "name: other, port: 8080, protocol: HTTP"
    kinds = "name: tcp, port: 80, protocol: HTTP, hostname: a.test"
    kinds += ", allowedRoutes: {kinds: [{kind: TCPRoute}]}"
    twice = route(parents=["name: web", "name: web, port: 80"])
    cluster.apply(gateway(HTTP, HTTPS, other, kinds), twice)
    found = status(cluster, Gateway)
    assert said(found) == {"Accepted": "True", "Programmed": "True"}
    assert found.conditions[0].reason == "ListenersNotValid"
    assert found.addresses
    assert [(s.attached_routes, len(s.supported_kinds), said(s)) for s in found.listeners] == [
        (1, 1, FINE | {"Programmed": "True"}),
        (1, 1, FINE | {"Programmed": "Invalid", "ResolvedRefs": "InvalidCertificateRef"}),
        (0, 1, FINE | {"Programmed": "Invalid", "Accepted": "PortUnavailable"}),
        (0, 0, FINE | {"Programmed": "True", "ResolvedRefs": "InvalidRouteKinds"}),
    ]
    cluster.apply(certificate("web.test"))
    assert said(status(cluster, Gateway).listeners[1]) == FINE | {"Programmed": "True"}
    cluster.delete(HTTPRoute, "web")
    assert status(cluster, Gateway).listeners[0].attached_routes == 0
    cluster.apply(gateway(other))
    found = status(cluster, Gateway)
    assert said(found) == {"Accepted": "ListenersNotValid", "Programmed": "Invalid"}
    assert {c.observed_generation for c in found.conditions} == {2}


def test_the_status_of_another_controller_stays_and_ours_goes(cluster):
    cluster.apply(gateway_class("theirs", "x.test/y"), gateway_class("ours"))
    cluster.apply(gateway(class_="ours"), route())
    assert said(status(cluster, GatewayClass, "ours", "")) == {"Accepted": "True"}
    assert not status(cluster, GatewayClass, "theirs", "").conditions
    ours = status(cluster, HTTPRoute)
    theirs = evolve(ours.parents[0], controller_name="x.test/y")
    both = evolve(ours, parents=(*ours.parents, theirs))
    cluster.commit(*put_status(cluster.snapshot.get(HTTPRoute, "default", "web"), both))
    cluster.apply(gateway(class_="theirs"))
    assert status(cluster, HTTPRoute).parents == (theirs,)
    assert not status(cluster, Gateway).conditions
    assert not served(cluster).routes


def test_a_class_that_nothing_serves_is_one_cause(cluster):
    site = (gateway(class_="envoy"), gateway(class_="envoy", name="far/web"), route())
    cluster.apply(deployment_yaml(replicas=1), *site)
    cluster.serve()
    for command, manifests in (("create", ()), ("annotate", [gateway_class("envoy", "x.test/y")])):
        cluster.apply(*manifests)
        (cause,) = causes(cluster)
        assert f"`edgek {command} gatewayclass" in cause.remedy
        assert [key.kind for key in cause.affects] == ["Gateway", "HTTPRoute"]
    cluster.apply(gateway_class("envoy", "x.test/y", SERVE))
    assert served(cluster).routes
    assert not causes(cluster)
    accepted = status(cluster, GatewayClass, "envoy", "")
    cluster.apply(gateway_class("envoy", "x.test/y"))
    assert causes(cluster)
    assert not served(cluster).routes

    theirs = evolve(
        accepted, conditions=(evolve(accepted.conditions[0], message="valid", facts={}),)
    )
    cluster.commit(*put_status(cluster.snapshot.get(GatewayClass, "", "envoy"), theirs))
    assert not causes(cluster)
    assert not served(cluster).routes


def test_what_other_controllers_need_is_accepted_and_named(cluster):
    ref = "parametersRef: {group: x.test, kind: Proxy, name: a}"
    https = HTTPS.replace("tls: {", "tls: {options: {x.test/alpn: h2}, ")
    https += ", allowedRoutes: {kinds: [{kind: HTTPRoute}, {kind: GRPCRoute}]}"
    more = f"addresses: [{{value: 192.0.1.1}}], infrastructure: {{labels: {{a: b}}, {ref}}}"
    more += ", allowedListeners: {namespaces: {from: All}}"
    cluster.apply(gateway_class("web", f"x.test/y, {ref}", SERVE), certificate("web.test"))
    cluster.apply(gateway(https, class_="web", more=more), route())
    assert served(cluster).routes
    reason = settled(cluster.snapshot.get(Gateway, "default", "web"), cluster.snapshot, cluster.now)
    assert reason.state == "Settled"
    for doc, paths in (
        (cluster.doc(GatewayClass, "web", ""), ["parametersRef"]),
        (cluster.doc(Gateway, "web"), ["addresses", "infrastructure", "tls.options"]),
    ):
        for texts in (warnings(doc), [reason.reason, "parametersRef"]):
            assert re.search(".*".join(paths), " ".join(texts))


def test_a_stored_gateway_with_a_private_address_is_served_and_unsettled(cluster):
    cluster.apply(gateway(), route())
    doc = cluster.doc(Gateway, "web")
    spec = {**doc["spec"], "addresses": [{"type": "IPAddress", "value": "192.168.1.9"}]}
    cluster.commit(Replace(ObjectKey("Gateway", "default", "web"), {**doc, "spec": spec}))
    assert served(cluster).routes
    found = settled(cluster.snapshot.get(Gateway, "default", "web"), cluster.snapshot, cluster.now)
    assert (found.state, "spec.addresses[0] keeps no client" in found.reason) == ("Unsettled", True)


@pytest.mark.parametrize("broken", [HTTPS, "name: https, port: 8443, protocol: HTTP"])
def test_a_broken_listener_unsettles_only_the_routes_that_have_no_other(cluster, broken):
    http, https = (f"name: web, sectionName: {name}" for name in ("http", "https"))
    cluster.apply(deployment_yaml(replicas=1), service_yaml(), gateway(HTTP, broken), route())
    cluster.apply(route(name="both", hosts="b.test", parents=[http, https]))
    cluster.apply(route(name="only", hosts="c.test", parents=[https]))
    cluster.serve()
    (cause,) = causes(cluster)
    assert (cause.key.kind, [key.name for key in cause.affects]) == ("Gateway", ["only"])
    both = cluster.snapshot.get(HTTPRoute, "default", "both")
    assert cause.reason in settled(both, cluster.snapshot, cluster.now).reason


def test_a_route_follows_the_labels_of_its_namespace_and_the_grants(cluster):
    rule = "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: b}}}}"
    backend = TO_WEB.replace("80", "80, namespace: default")
    far = route(backend, name="far/web", parents=["name: web, namespace: default"])
    cluster.apply(gateway(f"{HTTP}, {rule}"), far)

    def now():
        (parent,) = status(cluster, HTTPRoute, where="far").parents
        found = [bool(each.backends[0].address) for each in served(cluster).routes]
        return *said(parent).values(), found

    assert now() == ("NotAllowedByListeners", "RefNotPermitted", [])
    cluster.apply(namespace("far", "team: b"))
    cluster.apply(
        grant("a", "HTTPRoute", "far", "kind: Service, name: other"),
        grant("b", "HTTPRoute", "near", "kind: Service"),
        grant("c", "Gateway", "far", "kind: Service"),
        grant("d", "HTTPRoute", "far", "kind: Secret"),
        grant("far/e", "HTTPRoute", "far", "kind: Service"),
    )
    assert now() == ("True", "RefNotPermitted", [False])
    cluster.apply(grant("f", "HTTPRoute", "far", "kind: Service, name: web"))
    assert now() == ("True", "True", [True])
    cluster.delete(Service, "web")
    assert now() == ("True", "BackendNotFound", [False])


def test_a_certificate_of_another_namespace_is_served_only_with_a_grant(cluster):
    https = HTTPS.replace("name: web", "name: web, namespace: default")
    cluster.apply(certificate("web.test"), gateway(https, name="far/web"))
    assert not served(cluster).certificates
    cluster.apply(grant("a", "Gateway", "far", "kind: Secret"))
    assert served(cluster).certificates
    cluster.delete(ReferenceGrant, "a")
    (listener,) = status(cluster, Gateway, where="far").listeners
    assert said(listener)["ResolvedRefs"] == "RefNotPermitted"


def test_each_host_name_gets_the_certificate_that_is_for_it(cluster):
    cluster.apply(certificate("a.test"), certificate("b.test", name="b"))
    cluster.apply(gateway(HTTPS.replace("web}", "web}, {name: b}")), route(hosts="b.test c.test"))
    first, second = (pem_of("default", name, cluster.snapshot)[0] for name in ("web", "b"))
    found = [(each.pem, each.hosts) for each in served(cluster).certificates]
    assert found == [(first, ()), (second, ("b.test",))]
    cluster.delete(Secret, "b")
    assert [each.pem for each in served(cluster).certificates] == [first]


def test_a_more_specific_listener_keeps_its_names(cluster):
    private = "name: private, port: 80, protocol: HTTP, hostname: '*.in.test'"
    parents = ["name: web, namespace: default"]
    far = route(name="far/web", hosts="*.test a.in.test", parents=parents)
    cluster.apply(gateway(f"{HTTP}, {ALL}", private), far)
    found = [(each.host, each.filters) for each in served(cluster).routes]
    assert found == [("*.test", ()), ("*.in.test", (Refuse(404),))]


@pytest.mark.parametrize(
    "broken",
    [
        route(f"{TO_WEB}, {LOGIN}"),
        route(f"{TO_WEB}, {LOGIN}", "matches: [{method: PUT}]", parents=["name: wbe"]),
        route(meta="annotations: {konghq.com/plugins: login}"),
        route(meta="annotations: {nginx.ingress.kubernetes.io/auth-url: 'http://login'}"),
        route(meta="annotations: {nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8}"),
    ],
    ids=range(5),
)
def test_a_restriction_that_is_not_enforced_keeps_its_place_closed(cluster, broken):
    cluster.apply(gateway(), broken)
    assert [(r.host, r.filters) for r in served(cluster).routes] == [("web.test", (CLOSED,))]


def test_a_backend_gets_tls_or_nothing(cluster):
    ports = "[{name: a, port: 80}, {name: b, port: 81, appProtocol: kubernetes.io/h2c}]"
    both = route("backendRefs: [{name: web, port: 80}, {name: web, port: 81}]")
    system = tls_policy("b", "name: web, sectionName: b", "wellKnownCACertificates: System")
    cluster.apply(service_yaml(ports=ports), gateway(), both, tls_policy(), system, authority())
    first, second = served(cluster).routes[0].backends
    assert (first.tls.host, first.tls.authority[:10], first.http2) == ("web.test", "-----BEGIN", 0)
    assert (second.tls.authority, second.http2) == ("system", True)
    assert [said(each) for each in status(cluster, BackendTLSPolicy).ancestors] == [FINE]
    cluster.edit(ConfigMap, "ca", lambda doc: doc["data"].update({"ca.crt": "none"}))
    assert not served(cluster).routes[0].backends[0].address
    (ancestor,) = status(cluster, BackendTLSPolicy).ancestors
    assert [*said(ancestor).values()] == ["NoValidCACertificate", "InvalidCACertificateRef"]


def test_what_get_describe_and_why_show(cluster):
    cluster.apply(gateway_class("web"), gateway(HTTP, HTTPS), route(), tls_policy())
    cluster.apply(grant("web", "Gateway", "far", "kind: Secret"))
    cluster.settle()
    for cls, row, line in (
        (GatewayClass, "edgek.dev/gateway Accepted", "Accepted +True"),
        (Gateway, "edgek 80,443 .* InvalidCertificateRef", "https +Programmed +False"),
        (HTTPRoute, "web.test web Accepted", "web +ResolvedRefs +True"),
        (BackendTLSPolicy, "web web.test NoValid", "no ConfigMap ca"),
        (ReferenceGrant, "far/Gateway Secret", "Name: +web"),
    ):
        kind = KINDS.of(cls)
        doc, shown = cluster.doc(cls, "web", "default" * kind.namespaced), behaviour_of(kind)
        assert re.search(row, " ".join(str(c.cell(doc, cluster.now)) for c in shown.columns))
        assert re.search(line, describe(kind, shown.describe, doc, cluster.store, cluster.now))
    for cls, line in ((Gateway, "listener http: 1"), (HTTPRoute, "serves it for web.test")):
        obj = cluster.snapshot.get(cls, "default", "web")
        assert line in "\n".join(explain(obj, cluster.snapshot, cluster.now))


def filtered(type_, fields, more=TO_WEB):
    name = "urlRewrite" if type_ == "URLRewrite" else type_[0].lower() + type_[1:]
    return route(f"filters: [{{type: {type_}, {name}: {{{fields}}}}}], {more}")


PREFIX = "path: {type: ReplacePrefixMatch, replacePrefixMatch: /}"
REFUSED = {
    "1 to 64 entries": manifest("Gateway", "web", "gatewayClassName: edgek"),
    "is used twice": gateway(HTTP, HTTP),
    "certificateRefs": gateway("name: a, port: 443, protocol: HTTPS"),
    "expected Terminate": gateway(HTTPS.replace("tls: {", "tls: {mode: Passthrough, ")),
    "selector": gateway(f"{HTTP}, allowedRoutes: {{namespaces: {{from: Selector}}}}"),
    "not an address": route(hosts="192.0.2.1"),
    "sectionName": route(parents=['name: web, sectionName: "a\\nb"']),
    "backendRefs[0].port": route("backendRefs: [{name: web}]"),
    "a match of its own": route("matches: [{path: {type: RegularExpression, value: /.*}}]"),
    "without spaces": route("matches: [{path: {value: '/a b'}}]"),
    "such as X-Version": route("matches: [{headers: [{name: 'a b', value: c}]}]"),
    "printable": filtered("RequestHeaderModifier", 'set: [{name: a, value: "b\\r\\nc: d"}]'),
    "only the proxy": filtered("ResponseHeaderModifier", "remove: [Content-Length]"),
    "no backendRefs": filtered("RequestRedirect", "scheme: https"),
    "statusCode": filtered("RequestRedirect", "statusCode: 200", ""),
    "type PathPrefix": filtered("URLRewrite", PREFIX, "matches: [{path: {type: Exact}}]"),
    "if, and only if": route("filters: [{type: ExtensionRef}]"),
    "to one backend": filtered("RequestMirror", "backendRef: {name: web}"),
    "one of caCertificateRefs": tls_policy(trust=""),
}


UNENFORCED = {
    "cannot enforce": gateway(more="infrastructure: {annotations: {a.test/source-ranges: x}}"),
    "client certificates": gateway(HTTPS.replace("tls: {", "tls: {options: {a: MUTUAL}, ")),
    "addresses[0]": gateway(more="addresses: [{value: 192.168.1.9}]"),
    "lb-scheme": gateway(more="infrastructure: {annotations: {a.test/lb-scheme: internal}}"),
    "lb-internal": gateway(more="infrastructure: {annotations: {a.test/lb-internal: 'true'}}"),
    "tls.options": gateway(HTTPS.replace("tls: {", "tls: {options: {a.test/client-ca: b}, ")),
}


@pytest.mark.parametrize(("words", "text"), UNENFORCED.items())
def test_a_limit_on_clients_that_cannot_be_enforced_is_found(words, text):
    (found,) = load(text.encode(), "gateway.yaml")
    (error,) = unhonoured.of(found.obj)
    assert words in error.message


def test_bad_manifests_are_refused_with_the_reason(cluster):
    for words, text in REFUSED.items():
        with pytest.raises(Invalid, match=re.escape(words)):
            cluster.apply(text)
