"""Gateway API from the manifests to the answers of the real HAProxy."""

import base64

from tests.support.benches.controllerkit import service_yaml
from tests.support.network.route_player import SERVERS, ask, on_loopback, play, pytestmark  # noqa: F401
from tests.support.objects.gatewaykit import (
    HTTP,
    HTTPS,
    authority,
    certificate,
    gateway,
    route,
    tls_policy,
)
from tests.support.objects.ingresses import key_pair
from tests.support.objects.storagekit import three_nodes

APPS = [service_yaml(f"app{n}", ports="[{port: 8080}]") for n in (1, 2, 3)]
MIDDLEWARE = "group: traefik.io, kind: Middleware"
LAN = """{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: lan},
  spec: {ipAllowList: {sourceRange: [127.0.0.7/32]}}}"""


def rule(path, app=1, match="", filters="", port=8080):
    to = f"[{{name: app{app}, port: {port}}}]" if app else "[]"
    matches = f"[{{path: {{value: {path}}}, {match}}}]"
    return f"matches: {matches}, backendRefs: {to}, filters: [{filters}]"


def filter_(name, fields):
    type_ = name[0].upper() + name[1:]
    return f"{{type: {type_.replace('Url', 'URL')}, {name}: {{{fields}}}}}"


def test_routes_answer_as_their_manifests_ask(play, tmp_path):  # noqa: F811
    pair = key_pair("web.test", names=["web.test"])
    pem = tmp_path / "backend.pem"
    pem.write_bytes(b"".join(map(base64.b64decode, pair.values())))
    prefix = "path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}"
    changes = 'set: [{name: A, value: "%[src] \' #"}], remove: [B]'
    cluster = three_nodes()
    cluster.apply(
        *APPS, LAN, certificate("*.test"), authority(pair),
        service_yaml("good-app1", ports="[{port: 9443}]"), tls_policy("good", "name: good-app1"),
        service_yaml("bad-app1", ports="[{port: 9443}]"),
        tls_policy("bad", "name: bad-app1", host="other.test"),
        gateway(HTTP, HTTPS, "name: own, port: 80, protocol: HTTP, hostname: own.test"),
        route(
            rule("/"),
            rule("/", 2, "headers: [{name: V, value: two}, {name: v, value: ignored}]"),
            rule("/", 3, "queryParams: [{name: v, value: three}]"),
            rule("/old", filters=filter_("urlRewrite", f"hostname: in.test, {prefix}")),
            rule("/head", filters=filter_("requestHeaderModifier", changes)),
            rule("/missing", 9),
            rule("/none", 0),
            rule("/drained", port="8080, weight: 0"),
            rule("/lan", filters=filter_("extensionRef", f"{MIDDLEWARE}, name: lan")),
            rule("/login", filters=filter_("extensionRef", "group: a.b, kind: C, name: d")),
            rule("/good", port=9443).replace("app1", "good-app1"),
            rule("/bad", port=9443).replace("app1", "bad-app1"),
            f"{rule('/hang')}, timeouts: {{request: 0s, backendRequest: 50ms}}",
            hosts="*.test", parents=["name: web, sectionName: http", "name: web, port: 443"],
        ),
        route(
            rule("/", 0, filters=filter_("requestRedirect", "scheme: https")),
            name="redirect", hosts="safe.test", parents=["name: web, port: 80"],
        ),
    )  # fmt: skip
    cluster.settle()
    expected = [
        ("a.b.test/x", 1),
        (ask("a.test/", {"v": "two"}), 2),
        ("a.test/?v=three", 3),
        ("test/", 404),
        ("own.test/", 404),  # Its listener has no route.
        ("https://own.test/", 1),
        ("https://safe.test/", 1),
        ("a.test/missing", 500),
        ("a.test/none", 500),
        ("a.test/drained", 500),
        ("a.test/lan", 403),
        (ask("a.test/lan", source="127.0.0.7"), 1),
        ("a.test/login", 403),
        ("a.test/bad", 503),
        ("a.test/hang", 504),
    ]
    more = ["a.test/old/x?q", ask("a.test/head", {"B": "1"}), "safe.test/a?b", "a.test/good"]
    requests = [*(request for request, _ in expected), *more]
    found = play(on_loopback(cluster.snapshot), requests, SERVERS.format(pem=pem))
    *plain, rewritten, changed, redirected, secure = found
    assert list(zip(requests, (each.app for each in plain), strict=False)) == expected
    assert (rewritten.path, rewritten.sent("host")) == ("/new/x?q", ["in.test"])
    assert (changed.sent("a"), changed.sent("b")) == (["%[src] ' #"], [])
    assert (redirected.status, redirected.header("location")) == (302, ["https://safe.test/a?b"])
    assert secure.body == "1.1 sni=web.test"
