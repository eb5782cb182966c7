"""ingress-nginx's annotations and Traefik's Middlewares become filters, or close their routes."""

import json
import re

import pytest
import yaml

from edgek.api.kinds.ingress_annotations import ENTRY_POINTS, MIDDLEWARES, TRAEFIK, read
from edgek.api.kinds.middleware import KIND, Middleware
from edgek.errors import Invalid
from edgek.network.routes.merge import routes
from edgek.network.routes.model import CLOSED, ONLY_HTTPS, BackendTls, BodyLimit, Refuse
from edgek.network.routes.powers import APPROVED
from edgek.status.behaviours.middleware import MIDDLEWARE
from edgek.status.behaviours.registry import explain
from edgek.status.printers.describe_pods import Page
from tests.support import paths
from tests.support.benches.controllerkit import service_yaml
from tests.support.objects.annotations import (
    BASIC,
    LAN,
    ROOT,
    admitted,
    annotated,
    bench,
    nginx,
    users,
    using,
    verdict,
)
from tests.support.objects.ingresses import state
from tests.unit.status.behaviours.delivered.cases_middlewares import HTTPS, chain, middleware

__all__ = ["bench"]


def route(bench, annotations, rule=ROOT, more=""):
    bench.apply(annotated("site", annotations, rule, more=more))
    bench.settle()
    (found,) = routes(bench.snapshot).routes
    return found


@pytest.mark.parametrize(
    ("given", "timeout_s", "filters"),
    [
        ({"proxy-read-timeout": "5", "proxy-body-size": "0"}, 5, ()),
        ({"proxy-send-timeout": "5", "proxy-body-size": "2M"}, 60, (BodyLimit(2 << 20),)),
        ({"proxy-read-timeout": "90", "proxy-send-timeout": "600s"}, 600, ()),
        ({"proxy-read-timeout": "0", "proxy-body-size": "0m"}, 0, ()),
        ({"proxy-body-size": " 100 "}, None, (BodyLimit(100),)),
    ],
)
def test_limits(bench, given, timeout_s, filters):
    found = route(bench, nginx(given))
    assert (found.timeout_s, found.filters, verdict(bench).reason) == (timeout_s, filters, "")


@pytest.mark.parametrize(
    ("name", "value", "hint"),
    [
        ("proxy-body-size", "50MB", "such as 50m"),
        ("proxy-read-timeout", "1h", "number of seconds"),
        ("ssl-redirect", "yes", "true or false"),
        ("ssl-redirect", "true", "needs spec.tls"),
    ],
)
def test_a_harmless_mistake_is_served_and_explained(bench, name, value, hint):
    assert route(bench, nginx({name: value})).filters == ()
    assert verdict(bench).state == "Settled"
    assert hint in verdict(bench).reason


@pytest.mark.parametrize(
    ("value", "http2", "tls"),
    [("HTTP", False, None), ("https", False, BackendTls()), ("GRPC", True, None),
     ("GRPCS", True, BackendTls())],
)  # fmt: skip
def test_backend_protocols(bench, value, http2, tls):
    (backend,) = route(bench, nginx({"backend-protocol": value})).backends
    assert (backend.http2, backend.tls) == (http2, tls)


@pytest.mark.parametrize(
    ("given", "path", "reason"),
    [
        ({"backend-protocol": "HTTPS", "proxy-ssl-verify": "on"}, "", "ProtocolUnsupported"),
        ({"rewrite-target": "/$uri"}, "a", "RewriteUnsupported"),
        ({"rewrite-target": "https://other.test/"}, "a", "RewriteUnsupported"),
        ({"rewrite-target": "/a\nhttp-request allow"}, "a", "RewriteUnsupported"),
        ({"rewrite-target": "/$1"}, "(a+)+b", "PatternInvalid"),
        ({"use-regex": "true"}, "(a", "PatternInvalid"),
    ],
)
def test_what_would_reach_the_backend_wrongly_is_not_served(bench, given, path, reason):
    found = route(bench, nginx(given), f"web.test/{path} Prefix web:80")
    assert (found.filters, state(bench)) == ((Refuse(503),), [(80, reason)])


@pytest.mark.parametrize(
    ("annotations", "words"),
    [
        (nginx({"auth-type": "basic"}), "needs auth-secret"),
        (nginx({"auth-secret": "users"}), "needs auth-type"),
        (nginx({**BASIC, "auth-secret": " "}), "needs auth-secret"),
        (nginx({**BASIC, "auth-type": "digest"}), "expected basic"),
        (nginx({**BASIC, "auth-realm": "a\nb"}), "expected one line"),
        (nginx({**BASIC, "auth-secret": "other/users"}), "another namespace"),
        (nginx({**BASIC, "auth-secret": "gone"}), "no Secret"),
        (nginx({"auth-signin": "https://login.test/"}), "needs auth-url"),
        (nginx({"auth-url": "http://gone/"}), "no Service gone"),
        (nginx({"auth-url": "http://web/", "auth-snippet": "return 200;"}), "auth-snippet"),
        (using("default-gone"), "no Middleware 'gone'"),
        (using("default-https", "other-gone"), "no Middleware other-gone"),
        (using("default-circle"), "is a circle"),
        (using("a-b-c"), "a-b-c names"),
        ({MIDDLEWARES: "login@file"}, "expected NAMESPACE-NAME@kubernetescrd"),
        ({f"{TRAEFIK}router.entrypoints": "lan,web-internal"}, "may be a private entry point"),
    ],
)
def test_a_restriction_that_is_not_whole_closes_the_route(bench, annotations, words):
    bench.apply(users(), middleware("https", redirectScheme=HTTPS), chain("circle", "circle"))
    bench.apply(middleware("c", "a-b", ipAllowList=LAN), middleware("b-c", "a", ipAllowList=LAN))
    assert route(bench, annotations).filters == (CLOSED,)
    assert verdict(bench).state == "Unsettled"
    assert words in verdict(bench).reason


def test_the_annotations_of_authentiks_manual(bench):
    given = {
        "auth-url": "http://web.default.svc.cluster.local/outpost/auth/nginx",
        "auth-signin": "https://web.test/outpost/start?rd=$escaped_request_uri",
        "auth-response-headers": "X-authentik-username, X-authentik-groups",
        "auth-snippet": "proxy_set_header X-Forwarded-Host $http_host;\n",
    }
    (login,) = route(bench, nginx(given)).filters
    assert (login.server.service, login.sign_in) == ("web", given["auth-signin"])
    assert login.identity == ("X-authentik-username", "X-authentik-groups")
    assert verdict(bench).reason == ""


def test_the_state_follows_objects_of_other_namespaces(bench):
    route(bench, {**using("auth-login"), APPROVED: "true"})
    for manifest, reason in (
        (service_yaml("unrelated"), "MiddlewareMissing"),
        (middleware("login", "auth", basicAuth={"secret": "users"}), "SecretMissing"),
        (users("auth"), None),
    ):
        bench.apply(manifest)
        bench.settle()
        assert state(bench) == [(80, reason)]


@pytest.mark.parametrize("name", ["auth-token", "default-all"])
def test_an_unapproved_reference_is_served_only_while_it_is_granted(bench, name):
    kinds = (("networking.k8s.io", "Ingress"), ("traefik.io", "Middleware"))
    grant = {
        "apiVersion": "gateway.networking.k8s.io/v1beta1",
        "kind": "ReferenceGrant",
        "metadata": {"name": "all", "namespace": "auth"},
        "spec": {
            "from": [{"group": g, "kind": kind, "namespace": "default"} for g, kind in kinds],
            "to": [{"group": "traefik.io", "kind": "Middleware"}],
        },
    }
    bench.apply(middleware("token", "auth", headers={"customRequestHeaders": {"a": "b"}}))
    bench.apply(middleware("all", chain={"middlewares": [{"name": "token", "namespace": "auth"}]}))
    assert route(bench, using(name)).filters == (CLOSED,)
    assert state(bench) == [(80, "RefNotPermitted")]
    bench.apply(json.dumps(grant))
    bench.settle()
    assert state(bench) == [(80, None)]
    assert CLOSED not in routes(bench.snapshot).routes[0].filters


PAGES = {"status": ["401"], "service": {"name": "web", "port": 80, "namespace": "auth"}}


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"errors": PAGES}, "no ReferenceGrant in auth"),
        ({"errors": {**PAGES, "service": {"name": "web", "port": "x"}}}, "no Service web with"),
        ({"chain": {"middlewares": [{"name": "auth-login@kubernetescrd"}]}}, "ReferenceGrant"),
        ({"chain": {"middlewares": [{"name": "auth-gone@kubernetescrd"}]}}, "no Middleware"),
    ],
)
def test_pages_and_qualified_names_have_level_4_and_need_their_grant(bench, spec, words):
    theirs = yaml.safe_load(service_yaml("web"))
    theirs["metadata"]["namespace"] = "auth"
    bench.apply(json.dumps(theirs), users("auth"), middleware("it", **spec))
    bench.apply(middleware("login", "auth", basicAuth={"secret": "users"}))
    assert route(bench, using("default-it")).filters == (CLOSED,)
    assert words in verdict(bench).reason


def test_a_stored_outside_login_server_waits_for_approval(bench):
    given = nginx({"auth-url": "http://192.0.2.1/"})
    assert route(bench, given).filters == (CLOSED,)
    assert f"edgek annotate ingress/site -n default {APPROVED}=true" in verdict(bench).remedy
    assert route(bench, {**given, APPROVED: "true"}).filters[0].server.address == "192.0.2.1"


def test_another_namespace_cannot_take_the_place_of_an_own_middleware(bench):
    bench.apply(middleware("lan", "default-only", redirectScheme=HTTPS))
    assert route(bench, using("default-only-lan")).filters == (CLOSED,)


def test_two_ingresses_share_a_path_by_entry_point(bench):
    entry = f"{TRAEFIK}router.entrypoints"
    bench.apply(annotated("site", {entry: "websecure"}, ROOT))
    bench.advance(5)
    alone = {r.ports: r.filters for r in routes(bench.snapshot).routes}
    assert alone == {(443,): (), (80,): (ONLY_HTTPS,)}
    bench.apply(middleware("https", redirectScheme=HTTPS))
    bench.apply(annotated("plain", {entry: "web", **using("default-https")}, ROOT))
    assert verdict(bench).state == verdict(bench, "plain").state == "Settled"
    found = {r.source.name: (r.ports, len(r.filters)) for r in routes(bench.snapshot).routes}
    assert found == {"site": ((443,), 0), "plain": ((80,), 1)}


@pytest.mark.parametrize(
    ("names", "ports"),
    [
        ("web-secure", (443,)), ("webSecure", (443,)), ("https-public", (443,)), ("web_ext", (80,)),
        ("external", (80, 443)), ("internal, websecure", (443,)), ("internal", ()), ("ext-vpn", ()),
        ("websecure-int", ()), ("web8080", ()), ("traefik", ()), ("-", ()), ("web;lan", ()),
    ],
)  # fmt: skip
def test_only_entry_points_with_public_names_are_served(bench, names, ports):
    bench.apply(middleware("lan", ipAllowList=LAN))
    bench.apply(annotated("site", {ENTRY_POINTS: names, **using("default-lan")}, ROOT))
    found = routes(bench.snapshot).routes
    served = [r.ports for r in found if r.filters[0] not in (CLOSED, ONLY_HTTPS)]
    assert served == ([ports] if ports else [])
    assert verdict(bench).state == ("Settled" if ports else "Unsettled")
    assert ports or re.search("allow-list.*then name websecure", verdict(bench).remedy)


def test_a_backend_may_name_a_target_port_unless_a_port_has_that_number(bench):
    pairs = {"a": (81, 82), "b": (82, 8080)}
    ports = [{"name": name, "port": p, "targetPort": t} for name, (p, t) in pairs.items()]
    head = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "two"}}
    bench.apply(json.dumps({**head, "spec": {"ports": ports}}))
    for asked in (8080, 82):
        assert route(bench, {}, f"web.test/ Prefix two:{asked}").backends[0].port == 82
        assert state(bench) == [(80, None)]


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({}, "one of redirectScheme"),
        ({"redirectScheme": HTTPS, "ipAllowList": LAN}, "only one of"),
        ({"redirectScheme": {"scheme": "ftp"}}, "expected https"),
        ({"redirectScheme": {**HTTPS, "port": "443/x"}}, "port number"),
        ({"redirectScheme": {**HTTPS, "port": 70000}}, "1 to 65535"),
        ({"basicAuth": {}}, "basicAuth.secret"),
        ({"forwardAuth": {"address": "login"}}, "expected a URL"),
        ({"headers": {"customRequestHeaders": {"A b": "c"}}}, "header's name"),
        ({"headers": {"customRequestHeaders": {"Host": "a b"}}}, "host name"),
        ({"headers": {"customResponseHeaders": {"Content-Length": "1"}}}, "frame"),
        ({"headers": {"referrerPolicy": "hunter2\r\nA: b"}}, "one line"),
        ({"headers": {"allowedHosts": ["a"]}}, "name the hosts"),
        ({"ipAllowList": {"sourceRange": []}}, "is empty"),
        ({"ipWhiteList": {"sourceRange": ["lan"]}}, "ipWhiteList.sourceRange"),
        ({"ipAllowList": {**LAN, "ipStrategy": {"depth": 1}}}, "trusted"),
        ({"stripPrefix": {"prefixes": ["a"]}}, "absolute path"),
        ({"chain": {"middlewares": [{"name": "a@file"}]}}, "middlewares[0].name"),
        ({"addPrefix": {"prefix": "a"}}, "absolute path"),
        ({"buffering": {"maxRequestBodyBytes": -1}}, "maxRequestBodyBytes"),
        ({"rateLimit": {}}, "leave it out"),
    ],
)
def test_a_wrong_middleware_is_refused(spec, words):
    with pytest.raises(Invalid, match=re.escape(words)) as refused:
        admitted(middleware(**spec))
    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize("name", ["compress", "retry"])
def test_a_middleware_without_effect_draws_a_warning(name):
    (warning,) = KIND.warnings(admitted(middleware(**{name: {}})))
    assert f"ignores {name}" in warning


def test_describe_shows_no_value_of_a_header():
    page, headers = Page(), {"customRequestHeaders": {"Authorization": "hunter2"}}
    MIDDLEWARE.describe(page, admitted(middleware(headers=headers)), None, 0.0)
    assert "Authorization" in page.text()
    assert "hunter2" not in page.text()


def test_why_follows_a_chain(bench):
    bench.apply(chain("all", "inner"), chain("inner", "lan"), middleware("lan", ipAllowList=LAN))
    *steps, name = explain(bench.snapshot.get(Middleware, "default", "all"), bench.snapshot, 0.0)
    assert steps == [f"it applies Middleware default/{each}" for each in ("inner", "lan")]
    assert "default-all@kubernetescrd" in name


def test_the_older_group_is_converted():
    text = middleware(ipAllowList=LAN)
    older = text.replace("traefik.io", "traefik.containo.us")
    assert admitted(older) == admitted(text)


@pytest.mark.parametrize("kind", ["IngressRouteTCP", "IngressRouteUDP"])
def test_traefiks_other_routes_are_refused_with_what_to_write(kind):
    with pytest.raises(Invalid, match="LoadBalancer"):
        admitted(middleware().replace("Middleware", kind))


def test_the_manuals_manifests_are_valid():
    page = (paths.ROOT / "edgek" / "docs" / "annotations.md").read_text()
    found = [admitted(b) for b in re.findall(r"```yaml\n(.*?)```", page, re.S)]
    assert read(found[0]["metadata"]["annotations"]).given == {"rewrite-target": "/$2"}
