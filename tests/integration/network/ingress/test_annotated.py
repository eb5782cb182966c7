"""Ingresses that were written for ingress-nginx and Traefik, behind the real HAProxy."""

import base64
import json

from attrs import evolve

from edgek.api.kinds.ingress_annotations import TRAEFIK
from edgek.network.routes.merge import routes
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.network.route_player import FRIEND, app, ask, play, pytestmark
from tests.support.objects.annotations import BASIC, annotated, nginx, users, using
from tests.support.objects.compose import LOGIN, labelled
from tests.unit.status.behaviours.delivered.cases_middlewares import (
    HTTPS,
    chain,
    ingressroute,
    middleware,
    rule,
)

__all__ = ["play", "pytestmark"]
ONLY_FRIEND = {"allowlist-source-range": FRIEND}


def translated(*manifests):
    bench = Bench()
    bench.apply(service_yaml("web"), users(), annotated("rest", {}, "/ Prefix web:80"), *manifests)
    bench.settle()
    return [evolve(route, backends=(app(1),)) for route in routes(bench.snapshot).routes]


def site(name, annotations, *paths):
    return annotated(name, annotations, *(f"{path} Prefix web:80" for path in paths))


def test_ingress_nginx(play):
    served = translated(
        site("shop", nginx({"rewrite-target": "/$2"}), "a.test/shop(/|$)(.*)"),
        site("whole", nginx({"rewrite-target": "/new$1"}), "a.test/old"),
        site("root", nginx({"rewrite-target": "/"}), "root.test/"),
        site("query", nginx({"rewrite-target": "/find?q=$1"}), "a.test/q/(.+)"),
        site("any", nginx({"use-regex": "true"}), "b.test/.+"),
        site("plain", nginx(ONLY_FRIEND), "b.test/adm"),
        site("inner", nginx({**ONLY_FRIEND, "rewrite-target": "/$2"}), "a.test/in(/|$)(.*)"),
        site("tls", nginx({"force-ssl-redirect": "true", "proxy-body-size": "1k"}), "c.test/"),
    )
    wanted = {
        "a.test/shop/cart?id=1": "/cart?id=1", "a.test/SHOP": "/", "a.test/shops": "/shops",
        "a.test/old/x": "/new", "root.test/x": "/x", "a.test/q/x?y": "/find?q=x&y",
        "b.test/x": "/x", "b.test/adm": 403, "a.test/in/x": 403, "a.test//in/x": 400,
        "a.test/%69n": 400, "c.test/x": 308, "https://c.test/x": "/x",
    }  # fmt: skip
    posts = (ask("https://c.test/", method="POST", body="x" * size) for size in (1024, 1025))
    *got, friend, fits, large = play(served, [*wanted, ask("a.test/in/x", source=FRIEND), *posts])
    assert dict(zip(wanted, (answer.path for answer in got), strict=True)) == wanted
    assert (friend.path, fits.status, large.status) == ("/x", 200, 413)


def test_redirects_to_another_site(play):
    moved = {"permanent-redirect": "http://n.test:81/new/", "permanent-redirect-code": "308"}
    served = translated(
        site("www", nginx({"permanent-redirect": "https://n.test$request_uri"}), "a.test/"),
        site("moved", nginx(moved), "b.test/"),
        site("away", nginx({"temporal-redirect": "https://n.test"}), "c.test/"),
    )
    got = play(served, ["a.test/x/?y", "https://b.test/x", "c.test/x"])
    assert [(answer.status, *answer.header("location")) for answer in got] == [
        (301, "https://n.test/x/?y"),
        (308, "http://n.test:81/new/"),
        (302, "https://n.test/"),
    ]


def test_ingressroutes_choose_as_traefik_does(play):
    """Traefik 3.7 gave the numbered answers."""
    host = "Host(`a.test`)"
    served = translated(
        *(middleware(f"p{n}", addPrefix={"prefix": f"/{n}"}) for n in range(1, 7)),
        middleware("lan", ipAllowList={"sourceRange": [FRIEND]}),
        ingressroute(
            rule(host, "p1"), rule(f"{host} && PathPrefix(`/api`)", "p2"),
            rule(f"{host} && Path(`/admin/open`)", "p4"),
            rule(f"{host} && PathPrefix(`/dir/`)", "p5"),
            rule(f"{host} && Path(`/low`)", "p6", priority=1),
        ),
        ingressroute(rule("PathPrefix(`/admin`)", "p3", priority=100), name="high"),
        ingressroute(rule(f"{host} && PathPrefix(`/lan`)", "lan"), name="lan", tls={}),
    )  # fmt: skip
    numbers = {
        "/": 1, "/api": 2, "/apiv2": 2, "/admin": 3, "/admin.php": 3, "/admin/open": 3, "/dir": 1,
        "/dir/x": 5, "/low": 1,
    }  # fmt: skip
    wanted = {f"a.test{path}": f"/{number}{path}" for path, number in numbers.items()}
    wanted |= {"a.test/lan": 308, "https://a.test/lan.php": 403, "https://a.test//lan": 400}
    *got, friend = play(served, [*wanted, ask("https://a.test/lan", source=FRIEND)])
    assert dict(zip(wanted, (answer.path for answer in got), strict=True)) == wanted
    assert friend.path == "/lan"


def test_traefik(play):
    headers = {
        "customRequestHeaders": {"X-Site": "100% \"a\" $b #c", "Cookie": "", "Host": "inner.test"},
        "customResponseHeaders": {"X-App": ""},
        "stsSeconds": 60, "stsPreload": True, "frameDeny": True,
        "contentSecurityPolicy": "default-src 'self'\n",
    }  # fmt: skip
    secure = {f"{TRAEFIK}router.entrypoints": "websecure"}
    served = translated(
        middleware("https", redirectScheme={**HTTPS, "port": "8443", "permanent": True}),
        middleware("lan", "kube-system", ipWhiteList={"sourceRange": [FRIEND]}),
        middleware("strip", stripPrefix={"prefixes": ["/a.b", "/c/"]}),
        middleware("headers", headers=headers),
        chain("all", "https", "strip", "headers"),
        site("all", using("default-all"), "a.test/a.b", "a.test/c", "a.test/axb"),
        site("lan", {**secure, **using("kube-system-lan")}, "b.test/"),
        site("secure", {**secure, **using("default-strip")}, "c.test/"),
    )
    wanted = {
        "https://a.test/a.b": "/", "https://a.test/c/a.b?x": "/a.b?x", "https://a.test/axb": "/axb",
        "https://b.test/": 403, "c.test/": 308, "https://c.test/c/d": "/d",
    }  # fmt: skip
    friends = (ask(url, source=FRIEND) for url in ("https://b.test/", "b.test/"))
    full = ask("https://a.test/a.b/c/d", {"Cookie": "a=1"})
    *got, friend, plain, moved, full = play(served, [*wanted, *friends, "a.test/c/d?e", full])
    assert dict(zip(wanted, (answer.path for answer in got), strict=True)) == wanted
    assert (friend.status, plain.status) == (200, 308)
    assert (moved.status, moved.header("location")) == (308, ["https://a.test:8443/c/d?e"])
    assert (full.path, full.sent("x-forwarded-prefix")) == ("/c/d", ["/a.b"])
    assert (full.sent("x-site"), full.sent("cookie")) == (['100% "a" $b #c'], [])
    assert (full.sent("host"), full.header("x-app")) == (["inner.test"], [])
    assert full.header("strict-transport-security") == ["max-age=60; preload"]
    assert full.header("x-frame-options") == ["DENY"]
    assert full.header("content-security-policy") == ["default-src 'self'"]


def test_middlewares_that_restrict_nobody_leave_the_route_open(play):
    served = translated(
        middleware("gzip", compress={}),
        middleware("again", retry={"attempts": 4, "initialInterval": "100ms"}),
        middleware("any", buffering={"maxRequestBodyBytes": 0}),
        middleware("small", buffering={"maxRequestBodyBytes": 8, "memRequestBodyBytes": 4}),
        middleware("admin", addPrefix={"prefix": "/admin"}),
        chain("all", "gzip", "again", "any", "small", "admin"),
        site("all", using("default-all"), "a.test/"),
    )
    posts = (ask("a.test/x?y", method="POST", body="x" * size) for size in (8, 9))
    got = play(served, ["a.test/", *posts])
    assert [answer.path for answer in got] == ["/admin/", "/admin/x?y", 413]


def test_passwords(play):
    served = translated(
        middleware("login", basicAuth={"secret": "users", "removeHeader": True}),
        site("traefik", using("default-login"), "a.test/"),
        site("nginx", nginx({**BASIC, "auth-realm": "Staff only"}), "b.test/"),
    )
    ann = {"Authorization": f"Basic {base64.b64encode(b'ann:password').decode()}"}
    got = play(served, ["a.test/", "b.test/", ask("a.test/", ann), ask("b.test/", ann)])
    assert [answer.status for answer in got] == [401, 401, 200, 200]
    assert "Staff only" in got[1].header("www-authenticate")[0]
    assert [len(answer.sent("authorization")) for answer in got[2:]] == [0, 1]


def test_the_labels_of_a_compose_file(play):
    project = labelled(
        LOGIN, "middlewares.tls.redirectscheme.scheme=https",
        f"middlewares.lan.ipallowlist.sourcerange={FRIEND}", "routers.a.rule=Host(`a.test`)",
        "routers.b.rule=Host(`a.test`) && PathPrefix(`/admin`)", "routers.b.middlewares=auth",
        "routers.c.rule=Host(`a.test`) && PathPrefix(`/admin/public`)",
        "routers.d.rule=Host(`b.test`)", "routers.d.entrypoints=web", "routers.d.middlewares=tls",
        "routers.e.rule=Host(`b.test`)", "routers.e.tls=true",
        "routers.f.rule=Host(`c.test`)", "routers.f.tls=true", "routers.f.middlewares=lan",
        "routers.g.rule=Host(`d.test`)", "routers.g.entrypoints=web",
    )  # fmt: skip
    kept = ("Namespace", "Secret", "Service", "Middleware", "Ingress")
    served = translated(*(json.dumps(doc) for doc in project.docs.values() if doc["kind"] in kept))
    wanted = {
        "a.test/": 200, "a.test/admin": 401, "a.test/admin.php": 401, "a.test/ADMIN/x": 401,
        "a.test/%61dmin": 400, "a.test/admin/public/x": 200, "a.test/admin/publicx": 401,
        "b.test/": 307, "https://b.test/": 200, "c.test/": 308, "https://c.test/": 403,
        "d.test/": 200, "https://d.test/": 404,
    }  # fmt: skip
    ann = {"Authorization": f"Basic {base64.b64encode(b'ann:password').decode()}"}
    known = [ask("a.test/admin", ann), ask("https://c.test/", source=FRIEND)]
    *got, user, friend = play(served, [*wanted, *known])
    assert dict(zip(wanted, (answer.status for answer in got), strict=True)) == wanted
    assert (user.status, friend.status) == (200, 200)
