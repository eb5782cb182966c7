"""Other controllers' annotations are honoured, keep an Ingress from being served, or are named."""

import pytest
import yaml

from edgek.api.decoding.validation import warnings
from edgek.api.kinds.ingress_annotations import ENTRY_POINTS, NOBODY, PRIORITY, read
from edgek.network.routes.merge import routes
from edgek.network.routes.model import CLOSED, Refuse
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.objects.annotations import (
    ALLOW,
    NGINX,
    ROOT,
    annotated,
    bench,
    verdict,
    with_annotations,
)
from tests.support.objects.ingresses import CLASS, by_place, state

__all__ = ["bench"]


RESTRICTING = f"""
{NGINX}auth-type {NGINX}auth-url {NGINX}auth-tls-secret {NGINX}configuration-snippet
{NGINX}server-snippet {NGINX}enable-modsecurity ingress.kubernetes.io/auth-secret
nginx.org/basic-auth-secret nginx.org/location-snippets nginx.org/policies nginx.com/jwt-key
appprotect.f5.com/app-protect-enable traefik.ingress.kubernetes.io/router.middlewares
traefik.ingress.kubernetes.io/router.tls.options traefik.ingress.kubernetes.io/router.entrypoints
haproxy.org/auth-type haproxy.org/backend-config-snippet haproxy.org/client-ca
haproxy-ingress.github.io/oauth haproxy-ingress.github.io/config-backend haproxy.org/src-ip-header
haproxy-ingress.github.io/waf konghq.com/plugins konghq.com/methods konghq.com/override
alb.ingress.kubernetes.io/auth-idp-oidc alb.ingress.kubernetes.io/security-groups
alb.ingress.kubernetes.io/mutual-authentication alb.ingress.kubernetes.io/conditions.web
alb.ingress.kubernetes.io/wafv2-acl-arn k8s.apisix.apache.org/http-block-methods
ingress.pomerium.io/allowed_users zalando.org/skipper-filter example.com/ip-whitelist
"""
HARMLESS = f"""
{NGINX}proxy-buffering {NGINX}auth-cache-key {NGINX}cors-allow-methods {NGINX}limit-whitelist
{NGINX}enable-access-log projectcontour.io/response-timeout alb.ingress.kubernetes.io/ssl-policy
alb.ingress.kubernetes.io/scheme cert-manager.io/subject-organizations
"""


@pytest.mark.parametrize("key", RESTRICTING.split())
def test_a_restriction_that_cannot_be_enforced_lets_nobody_in(key: str):
    found = read({key: "x"})
    ((reason, message),) = found.refusals
    assert (found.access, reason) == (NOBODY, "AccessUnsupported")
    assert key in message


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *((key, "x") for key in HARMLESS.split()),
        (f"{NGINX}enable-global-auth", "false"),
        ("nginx.org/rewrite-target", "/"),
        ("haproxy.org/server-proto", "h1"),
        (f"{NGINX}ssl-passthrough", "false"),
    ],
)
def test_other_annotations_of_controllers_are_named(key: str, value: str):
    found = read({key: value, "example.com/author": "x", "auth": "x"}, frozenset("/"))
    assert (found.access, found.refusals, found.ignored) == (None, (), (key,))


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("ingress.kubernetes.io/force-ssl-redirect", "true"),
        ("nginx.org/redirect-to-https", "True"),
        ("ingress.cilium.io/force-https", "enabled"),
        ("k8s.apisix.apache.org/http-to-https", "true"),
        ("alb.ingress.kubernetes.io/ssl-redirect", "443"),
        ("alb.ingress.kubernetes.io/listen-ports", '[{"HTTPS": 443}]'),
        ("konghq.com/protocols", "https, grpcs"),
        ("traefik.ingress.kubernetes.io/redirect-entry-point", "https"),
    ],
)
def test_any_controllers_demand_for_https_is_met(key: str, value: str):
    found = read({key: value})
    assert (found.needs_https, found.refusals, found.ignored) == (True, (), ())


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("example.com/force-ssl-redirect", "true"),
        ("nginx.org/redirect-to-https", "false"),
        ("alb.ingress.kubernetes.io/listen-ports", '[{"HTTP": 80}, {"HTTPS": 443}]'),
        ("konghq.com/protocols", "http,https"),
    ],
)
def test_these_do_not_demand_https(key: str, value: str):
    assert (read({key: value}).needs_https, read({key: value}).refusals) == (False, ())


@pytest.mark.parametrize(
    "given",
    [
        {"nginx.org/listen-ports": "8080"},
        {"alb.ingress.kubernetes.io/listen-ports": '[{"HTTPS": 8443}]'},
        {"kubernetes.io/ingress.allow-http": "false", ENTRY_POINTS: "web"},
    ],
)
def test_a_route_for_another_port_is_not_served_on_the_public_ones(bench: Bench, given):
    bench.apply(annotated("site", given, ROOT))
    assert next(iter(given)) in verdict(bench).reason
    assert {route.filters for route in routes(bench.snapshot).routes} == {(CLOSED,)}


def test_a_canary_gets_no_requests_even_if_it_is_older(bench: Bench):
    bench.apply(annotated("next", {f"{NGINX}canary": "true", f"{NGINX}canary-weight": "5"}, ROOT))
    assert by_place(routes(bench.snapshot))["web.test/"].filters == (Refuse(503),)
    bench.advance(5)
    bench.apply(annotated("site", {}, ROOT))
    assert by_place(routes(bench.snapshot))["web.test/"].source.name == "site"
    assert verdict(bench).state == "Settled"
    assert f"{NGINX}canary" in verdict(bench, "next").reason


@pytest.mark.parametrize(
    ("first", "own", "is_closed"),
    [
        ({PRIORITY: "100", ALLOW: "192.0.2.0/24"}, {}, True),
        ({PRIORITY: "100", f"{NGINX}auth-url": "http://web/"}, {PRIORITY: "99"}, True),
        ({PRIORITY: "100", ALLOW: "192.0.2.0/24"}, {PRIORITY: "101"}, False),
        ({PRIORITY: "1", ALLOW: "192.0.2.0/24"}, {}, False),
        ({PRIORITY: "100"}, {}, False),
    ],
)
def test_a_longer_path_does_not_escape_a_restriction_of_higher_priority(
    bench: Bench, first, own, is_closed
):
    bench.apply(annotated("all", first, ROOT), annotated("site", own, "web.test/a Prefix web:80"))
    assert ("restricts /a by its" in verdict(bench).reason) == is_closed
    (route,) = (each for each in routes(bench.snapshot).routes if each.source.name == "site")
    assert (route.filters == (CLOSED,)) == is_closed


@pytest.mark.parametrize(
    ("key", "value", "refusal"),
    [
        ("alb.ingress.kubernetes.io/auth-type", "oidc", CLOSED),
        ("traefik.ingress.kubernetes.io/service.middlewares", "a@kubernetescrd", CLOSED),
        ("traefik.ingress.kubernetes.io/service.serversscheme", "https", Refuse(503)),
        ("haproxy.org/server-ssl", "true", Refuse(503)),
    ],
)
def test_what_a_service_asks_of_its_routes_is_not_ignored(bench: Bench, key, value, refusal):
    bench.apply(with_annotations(service_yaml("web"), {key: value}), annotated("site", {}, ROOT))
    assert key in verdict(bench).reason
    assert by_place(routes(bench.snapshot))["web.test/"].filters == (refusal,)
    bench.apply(annotated("site", {f"{NGINX}backend-protocol": "HTTPS"}, ROOT))
    assert (key in verdict(bench).reason) == (refusal == CLOSED)


@pytest.mark.parametrize("value", ["", " , ", "lan", "10.0.0.0/33", "fe80::1%x", "::1 !::2", "1"])
def test_a_wrong_allow_list_lets_nobody_in(value: str):
    found = read({ALLOW: value})
    assert (found.access, found.refusals[0][0]) == (NOBODY, "SourceRangeInvalid")


def test_an_ingress_that_is_not_served_says_why_until_it_is_corrected(bench: Bench):
    bench.apply(annotated("site", {f"{NGINX}auth-type": "basic", ALLOW: "192.0.2.0/24"}, ROOT))
    assert verdict(bench).state == "Unsettled"
    assert f"{NGINX}auth-type" in verdict(bench).reason
    assert state(bench) == [(80, "AccessUnsupported")]
    bench.apply(annotated("site", {ALLOW: "192.0.2.0/24"}, ROOT))
    assert verdict(bench).state == "Settled"
    assert state(bench) == [(80, None)]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *((f"{NGINX}backend-protocol", value) for value in ("FCGI", "AJP")),
        (f"{NGINX}ssl-passthrough", "true"),
        ("nginx.org/ssl-services", "web"),
        ("haproxy.org/server-ssl", "true"),
        ("alb.ingress.kubernetes.io/backend-protocol-version", "GRPC"),
    ],
)
def test_a_backend_that_expects_another_protocol_gets_no_plain_http(bench: Bench, key, value):
    bench.apply(annotated("site", {key: value}, ROOT))
    assert verdict(bench).state == "Unsettled"
    assert key in verdict(bench).remedy
    assert state(bench) == [(80, "ProtocolUnsupported")]
    assert by_place(routes(bench.snapshot))["web.test/"].filters == (Refuse(503),)


def test_an_ignored_annotation_is_named_in_an_event_and_in_the_verdict(bench: Bench):
    bench.apply(annotated("site", {f"{NGINX}enable-cors": "true"}, ROOT))
    said = f"edgek ignores annotation {NGINX}enable-cors"
    assert (verdict(bench).state, verdict(bench).reason) == ("Settled", said)
    assert said in [event["message"] for event in bench.store.list("Event").docs]


def test_warnings_fit_a_header():
    doc = yaml.safe_load(annotated("site", {ALLOW: "\x1b\u202eé", f"{NGINX}app-root": "/a"}, ROOT))
    wrong, ignored = warnings(doc)
    assert wrong.isascii()
    assert wrong.isprintable()
    assert ignored == f"Ingress site: edgek ignores annotation {NGINX}app-root"
    assert list(warnings({"kind": "Service"})) == []


def test_a_restricted_ingress_takes_its_path_from_an_older_open_one(bench: Bench):
    bench.apply(annotated("older", {}, ROOT))
    bench.advance(5)
    bench.apply(annotated("site", {ALLOW: "192.0.2.0/24"}, ROOT))
    assert verdict(bench).state == "Settled"
    assert "restricts access" in verdict(bench, "older").reason
    assert by_place(routes(bench.snapshot))["web.test/"].restricted


def test_a_restriction_of_the_whole_host_closes_its_other_ingresses(bench: Bench):
    bench.apply(annotated("site", {}, "web.test/a Prefix web:80", "b.test/ Prefix web:80"))
    bench.apply(annotated("certs", {f"{NGINX}auth-tls-secret": "default/ca"}, ROOT))
    assert verdict(bench).state == "Unsettled"
    found = by_place(routes(bench.snapshot))
    assert (found["web.test/a/"].filters, found["b.test/"].filters) == ((CLOSED,), ())


def test_a_restriction_on_the_service_closes_its_routes(bench: Bench):
    bench.apply(with_annotations(service_yaml("web"), {"konghq.com/plugins": "key-auth"}))
    bench.apply(annotated("site", {}, ROOT))
    assert "konghq.com/plugins of Service web" in verdict(bench).reason
    assert by_place(routes(bench.snapshot))["web.test/"].filters == (CLOSED,)


def test_a_default_backend_is_restricted_too(bench: Bench):
    backend = "defaultBackend: {service: {name: web, port: {number: 80}}}"
    bench.apply(annotated("site", {f"{NGINX}auth-url": "http://login.test"}, more=backend))
    assert by_place(routes(bench.snapshot))["/"].filters == (CLOSED,)


def test_the_old_class_annotation(bench: Bench):
    bench.apply(annotated("site", {"kubernetes.io/ingress.class": "nginx"}, ROOT))
    assert "kubernetes.io/ingress.class" in verdict(bench).reason
    assert by_place(routes(bench.snapshot)) == {}
    bench.apply(CLASS.format(name="nginx", usual="false", controller="edgek.dev/ingress"))
    assert (verdict(bench).state, verdict(bench).reason) == ("Settled", "")
    assert list(by_place(routes(bench.snapshot))) == ["web.test/"]
