"""What port 80 does for the host names and routes that have TLS, behind the real HAProxy."""

import json

from attrs import evolve

from edgek.api.kinds.ingress_annotations import ENTRY_POINTS, TRAEFIK
from edgek.network.routes.merge import routes
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.network.route_player import FRIEND, app, ask, play, pytestmark
from tests.support.objects.annotations import BASIC, annotated, nginx, users, using
from tests.support.objects.compose import LOGIN, labelled
from tests.support.objects.gatewaykit import gateway, route
from tests.unit.status.behaviours.delivered.cases_middlewares import (
    HTTPS,
    ingressroute,
    middleware,
    rule,
)

__all__ = ["play", "pytestmark"]
CHALLENGE = "/.well-known/acme-challenge/a-token"
TUNNELLED = {"X-Forwarded-Proto": "https"}


def translated(*manifests):
    bench = Bench()
    bench.apply(service_yaml("web"), users(), *manifests)
    bench.settle()
    found = routes(bench.snapshot)
    return evolve(found, routes=tuple(evolve(each, backends=(app(1),)) for each in found.routes))


def site(name, annotations, place, tls=None):
    more = "" if tls is None else f"tls: [{{hosts: {json.dumps(tls)}, secretName: not-yet}}]"
    return annotated(name, annotations, f"{place} Prefix web:80", more=more)


def statuses(play, served, urls, headers=None, source="127.0.0.1", **settings):
    got = play(served, [ask(url, headers, source=source) for url in urls], **settings)
    return dict(zip(urls, (answer.status for answer in got), strict=True))


def test_a_host_name_with_tls_is_redirected_unless_its_route_says_otherwise(play):
    served = translated(
        middleware("login", basicAuth={"secret": "users"}),
        middleware("https", redirectScheme=HTTPS),
        site("login", nginx(BASIC), "a.test/", ["a.test"]),
        site("beside", {}, "a.test/open"),
        site("plain", nginx({"ssl-redirect": "false"}), "a.test/plain"),
        site("web", {ENTRY_POINTS: "web"}, "a.test/web"),
        site("late", using("default-login", "default-https"), "a.test/late"),
        site("own", using("default-https", "default-login"), "a.test/own"),
        site("unnamed", {}, "b.test/", []),
        site("wild", {}, "x.c.test/", ["*.c.test"]),
        site("rest", {}, "/", ["d.test"]),
        ingressroute(rule("Host(`a.test`) && PathPrefix(`/traefik`)")),
        gateway(),
        route(hosts="y.c.test"),
    )
    wanted = {
        "a.test/": 308, "https://a.test/": 401, "a.test/open": 308, "https://a.test/open": 200,
        "a.test/plain": 200, "a.test/web": 200, "a.test/late": 308, "a.test/own": 307,
        "a.test/traefik": 308, "b.test/": 308, "x.c.test/": 308, "d.test/": 308, "D.test./": 308,
        "y.c.test/": 200, "x.y.c.test/": 200, "e.test/": 200,
        f"b.test{CHALLENGE}": 200, f"b.test{CHALLENGE}/../../../x": 308,
    }  # fmt: skip
    assert statuses(play, served, wanted) == wanted
    moved, tunnelled = play(served, ["b.test:80/x?y", ask("b.test/", TUNNELLED)])
    assert moved.header("location") == ["https://b.test/x?y"]
    assert (tunnelled.status, tunnelled.sent("x-forwarded-proto")) == (200, ["http"])


def test_a_default_certificate_redirects_only_the_routes_of_its_ingress(play):
    served = translated(site("all", {}, "/", []), site("other", {}, "a.test/"))
    wanted = {"b.test/": 308, "a.test/": 200}
    assert statuses(play, served, wanted) == wanted


def test_a_route_is_served_only_at_its_entry_points(play):
    project = labelled(
        LOGIN, "routers.a.rule=Host(`compose.test`)", "routers.a.entrypoints=websecure"
    )
    kept = ("Namespace", "Secret", "Service", "Middleware", "Ingress")
    served = translated(
        *(json.dumps(doc) for doc in project.docs.values() if doc["kind"] in kept),
        site("rest", {}, "/"),
        site("secure", {ENTRY_POINTS: "websecure"}, "a.test/"),
        site("tls", {ENTRY_POINTS: "web,websecure", f"{TRAEFIK}router.tls": "true"}, "b.test/"),
        ingressroute(rule("Host(`c.test`)"), entryPoints=["websecure"]),
        site("web", {ENTRY_POINTS: "web"}, "web.test/"),
        site("google", {"kubernetes.io/ingress.allow-http": "false"}, "google.test/"),
    )
    secure = ["a.test/", "b.test/", "c.test/", "compose.test/"]
    wanted = dict.fromkeys(secure, 308) | {f"https://{url}": 200 for url in secure}
    wanted |= {"web.test/": 200, "https://web.test/": 404}
    wanted |= {"google.test/": 404, "https://google.test/": 200}
    assert statuses(play, served, wanted) == wanted
    # A router may forward only port 80, so a client's own word does not open these routes.
    claimed = statuses(play, served, [*secure, "google.test/"], TUNNELLED)
    assert claimed == dict.fromkeys(secure, 403) | {"google.test/": 404}
    trusted = statuses(play, served, secure, TUNNELLED, FRIEND, trusted_proxies=(FRIEND,))
    assert trusted == dict.fromkeys(secure, 200)
