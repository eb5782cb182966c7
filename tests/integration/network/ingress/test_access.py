"""Restricted Ingresses behind the real HAProxy, asked by clients with several addresses."""

from pathlib import Path

from tests.integration.network.ingress.restricted import FRIEND, STRANGER, check, get
from tests.support.network.route_player import pytestmark
from tests.support.objects.annotations import ALLOW, NGINX, annotated

__all__ = ["pytestmark"]

FRIEND6, STRANGER6, SIX_TO_FOUR = "2001:db8:1::7", "2001:db8:2::7", "2002:c000:207::1"


def test_address_lists(tmp_path: Path):
    deny = f"{NGINX}denylist-source-range"
    lists = {
        "allow": {ALLOW: "192.0.2.0/24, 2001:db8:1::/48"},
        "deny": {deny: STRANGER},
        "both": {ALLOW: "0.0.0.0/0", deny: STRANGER},
        "two": {ALLOW: "0.0.0.0/0", "haproxy.org/allow-list": FRIEND},
        "six": {ALLOW: "::/0"},
    }
    served = {
        "allow": {FRIEND, FRIEND6},
        "deny": {FRIEND, FRIEND6, STRANGER6, SIX_TO_FOUR},
        "both": {FRIEND},
        "two": {FRIEND},
        "six": {FRIEND6, STRANGER6, SIX_TO_FOUR},
    }
    wanted = {
        (source, get(f"{name}.test")): 200 if source in sources else 403
        for name, sources in served.items()
        for source in (FRIEND, STRANGER, FRIEND6, STRANGER6, SIX_TO_FOUR)
    }
    wanted[STRANGER, f"{get('allow.test')}\r\nX-Forwarded-For: {FRIEND}"] = 403
    wanted[STRANGER, get("other.test")] = 200
    check(tmp_path, [annotated(n, a, f"{n}.test/ Prefix web:80") for n, a in lists.items()], wanted)


def test_what_is_not_served_does_not_fall_through(tmp_path: Path):
    login = {f"{NGINX}auth-type": "basic", ALLOW: FRIEND}
    ingresses = [
        annotated("login", login, "login.test/ Prefix web:80", "/private Prefix web:80"),
        annotated("class", login, "class.test/ Prefix web:80", more="ingressClassName: nginx"),
        annotated("text", {ALLOW: "::1%x }\n  http-request allow"}, "text.test/ Prefix web:80"),
        annotated(
            "regex",
            {ALLOW: FRIEND},
            "re.test/admin(/|$)(.*) ImplementationSpecific web:80",
            "re.test/plain Prefix web:80",
        ),
        annotated("rewrite", {"haproxy.org/path-rewrite": "/x"}, "rewrite.test/ Prefix web:80"),
    ]
    wanted = {get(f"{name}.test"): 403 for name in ("login", "class", "text")}
    wanted |= {get("re.test", "/admin/x"): 403, get("re.test"): 200, get("rewrite.test"): 503}
    wanted |= {get("any.test", "/private"): 403, get("any.test", "/a/../private"): 400}
    wanted |= {get("re.test", "/plain"): 200}
    wanted |= {get("any.test"): 200, "GET / HTTP/1.0": 200, "GET //private HTTP/1.0": 400}
    check(tmp_path, ingresses, {(FRIEND, head): status for head, status in wanted.items()})


def test_no_spelling_gets_past_an_allow_list(tmp_path: Path):
    rules = ("web.test/admin Prefix", "web.test/Key Exact", "web.test/a%20b Prefix",
             "*.wild.test/admin Prefix")  # fmt: skip
    ingresses = [
        annotated("admin", {ALLOW: FRIEND}, *(f"{rule} web:80" for rule in rules)),
        annotated("open", {}, "web.test/ Prefix web:80", "web.test/admin/public Prefix web:80"),
    ]
    restricted = ("/admin", "/admin/", "/admin?x", "/admin//X%20y", "/Key", "/a%20b/c")
    open_ = ("/", "/administrator", "/admin/public/x", "/a//b;c", "/a%2Fb", "/100%25", "/?x=/../%",
             "/.well-known/x", "/" + "x" * 12000)  # fmt: skip
    refused = (
        "//admin", "/%61dmin", "/ADMIN", "/admin%2fx", "/%2Fadmin", "/./admin", "/x/../admin",
        "/x/%2e%2E/admin", "/x/..;/admin", "/admin;x", "/;x/admin", "/\\admin", "/admin%5cx",
        "/admin%20", "/admin%09/x", "/admin%00", "/%zz/../admin", "/admin/public/..", "/Key/",
        "/admin/public/..%2fx", "//admin/PUBLIC", "/key", "/%61%20b", "admin", "admin/x", "*admin",
        "http://web.test//admin", "/" * 12000 + "admin", "//admin/" + "x" * 12000,
    )  # fmt: skip
    wanted = {(FRIEND, get("web.test", path)): 200 for path in restricted}
    for paths, status in ((restricted, 403), (open_, 200), (refused, 400)):
        wanted |= {(STRANGER, get("web.test", path)): status for path in paths}
    heads = {
        get("WEB.test:80", "/admin"): 403,
        get("web.test.", "/admin"): 400,
        get("web.test.:80", "/x/../admin"): 400,
        get("web.test, other.test", "/admin"): 400,
        get("web.test\r\nHost: other.test", "/admin"): 400,
        get("other.test", "http://web.test/admin"): 400,
        "GET http://web.test/admin HTTP/1.0": 400,
        get("a.wild.test", "/admin"): 403,
        get("a.wild.test", "/x/../admin"): 400,
        get("other.test", "/x/../%zz"): 200,
        get("[::1]:80"): 200,
    }
    check(tmp_path, ingresses, wanted | {(STRANGER, head): code for head, code in heads.items()})
