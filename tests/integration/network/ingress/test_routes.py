"""The whole route model behind the real HAProxy, in a network namespace of its own."""

import random
import string
from collections import Counter
from ipaddress import ip_network

import pytest
from attrs import evolve

from edgek.api.kinds.ingress_annotations import ClientRanges
from edgek.api.meta import ObjectKey
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.routes.certificates import pair
from edgek.network.routes.model import (
    CLOSED,
    HTTP,
    HTTPS,
    Backend,
    BackendTls,
    BodyLimit,
    Certificate,
    Challenge,
    Headers,
    Match,
    NewPath,
    Redirect,
    Rewrite,
    Route,
    Routes,
)
from edgek.network.routes.patterns import refusal
from tests.support.network.route_player import FRIEND, SERVERS, app, ask, play, pytestmark  # noqa: F401
from tests.support.objects.ingresses import key_pair

__all__ = ["play"]

ONLY_FRIEND = ClientRanges(allow=((ip_network(FRIEND),),))


def route(host, match=Match(), *filters, to=1, **more):  # noqa: B008
    backends = (app(to),) if isinstance(to, int) else to
    return Route(ObjectKey("Ingress", "default", "site"), host, match, filters, backends, **more)


def test_the_most_specific_route_wins(play):
    routes = [
        route("", Match(path="/any"), to=1),
        route("*.test", to=2, subdomains=True),
        route("*.a.test", Match(path="/deep"), to=3, subdomains=True),
        route("*.a.test", Match(path="/one"), to=4),
        route("a.test", Match(path="/x"), to=5),
        route("a.test", Match(path="/x/"), to=6),
        route("a.test", Match("Exact", "/x/y"), to=7),
        route("a.test", Match(path="/tls"), to=8, ports=(HTTPS,)),
        route("c.test", Match(path="/x"), to=10),
        route("c.test", Match(path="/x", query=(("q", "a b"),)), to=11),
        route("c.test", Match(path="/x", headers=(("V", "1,2"),)), to=12),
        route("c.test", Match(path="/x", headers=(("V", "1,2"), ("W", "}"))), to=13),
        route("c.test", Match(path="/x", method="POST"), to=14),
        route("c.test", Match("Pattern", r"(?i)/x/\d+$"), to=15),
        route("c.test", Match("Exact", "/x/1"), to=16, ports=(HTTPS,)),
        route("c.test", Match(path="/x/longer/than/it"), to=17),
        route("c.test", Match(headers=tuple((f"h{n}", "1") for n in range(32))), to=18),
    ]
    wanted = [
        ("other/any/x", 1), ("other/anything", 404), ("test/", 404), ("a.test/any", 2),
        ("c.b.a.test/one", 2), ("c.b.a.test/deep", 3), ("b.a.test/deep", 3), ("b.a.test/one", 4),
        ("a.test/deep", 2), ("A.test:80/x/", 5), ("a.test/x/y", 7), ("a.test/x/y/", 5),
        ("https://a.test/tls", 8), ("a.test/tls", 2), ("c.test/x?q=a", 10), ("c.test/xy", 2),
        ("c.test/x?r=1&q=a%20b", 11), (ask("c.test/x?q=a+b", {"v": "1,2"}), 12),
        (ask("c.test/x", {"v": "1"}), 10), (ask("c.test/x", {"v": "1,2", "w": "}"}), 13),
        (ask("c.test/x", {"v": "1,2"}, "POST"), 14), ("c.test/X/1", 15), ("c.test/y/x/1", 2),
        ("https://c.test/x/1", 16), ("c.test/x/longer/than/it", 17),
        (ask("c.test/", {f"h{n}": "1" for n in range(32)}), 18),
    ]  # fmt: skip
    answers = play(routes, [request for request, _ in wanted])
    assert [(r, a.app) for (r, _), a in zip(wanted, answers, strict=True)] == wanted


def test_rewrites(play):
    cases = [
        (NewPath("Prefix", "/new", "/old"), "/old/a?q=1", "/new/a?q=1"),
        (NewPath("Prefix", "/new/", "/old/"), "/old", "/new"),
        (NewPath("Prefix", "/", "/old"), "/old", "/"),
        (NewPath("Prefix", "", "/o.d"), "/o.d/a", "/a"),
        (NewPath("Prefix", "", "/o.d"), "/old/a", "/old/a"),
        (NewPath("Prefix", "/new", "/"), "/a", "/new/a"),
        (NewPath("Whole", "/a b%20$1\\1"), "/x?q", "/a%20b%20$1%5C1?q"),
        (NewPath("Pattern", "/$2", "/a(/|$)(.*)"), "/a/b/c?q", "/b/c?q"),
        (NewPath("Pattern", "$1$9", "/a(/.*)?"), "/a", "/"),
        (NewPath("Pattern", "/new", "/a"), "/abc", "/new"),
        (NewPath("Pattern", "/new", "/a"), "/b/a", "/b/a"),
        (NewPath("Pattern", "/i.php?p=$1", "/(.*)"), "/a?q=1", "/i.php?p=a&q=1"),
    ]
    routes = [route(f"h{n}", Match(), Rewrite(path=case[0])) for n, case in enumerate(cases)]
    routes.append(route("host", Match(), Rewrite(host="inner.test")))
    *answers, host = play(routes, [*(f"h{n}{case[1]}" for n, case in enumerate(cases)), "host/"])
    assert [answer.path for answer in answers] == [case[2] for case in cases]
    assert (host.sent("host"), host.sent("x-forwarded-host")) == (["inner.test"], ["host"])


def test_redirects(play):
    upgrade = Redirect("https", status=308, only_http=True, path=NewPath("Prefix", "/b", "/a"))
    cases = [
        (upgrade, "http://h0:8080/a/x?q", 308, ["https://h0/b/x?q"]),
        (upgrade, "https://h1/a", 200, []),
        (Redirect(host="new.test"), "https://h2/a", 302, ["https://new.test/a"]),
        (Redirect(port=443), "http://h3/", 302, ["http://h3:443/"]),
        (Redirect(port=443), "https://h4:8443/", 302, ["https://h4/"]),
        (Redirect("http", port=80, status=301), "https://h5/", 301, ["http://h5/"]),
        (Redirect(path=NewPath("Whole", "/n")), "http://h6:81/a", 302, ["http://h6:81/n"]),
    ]
    mark = Headers("response", set=(("X-Mark", "1"),))
    routes = [route(f"h{n}", Match(), mark, case[0]) for n, case in enumerate(cases)]
    answers = play(routes, [case[1] for case in cases])
    assert [(a.status, a.header("location")) for a in answers] == [case[2:] for case in cases]
    assert answers[1].path == "/a"
    assert all(answer.header("x-mark") == ["1"] for answer in answers)


def test_headers_sizes_and_timeouts(play):
    request = Headers("request", (("A", "new"), ("E", "")), (("B", "more"),), ("C",))
    routes = [
        route("h", Match(), request, Headers("response", remove=("X-App",)), BodyLimit(5)),
        route("slow", timeout_s=0.05),
        route("patient", timeout_s=0),
    ]
    big = ask("patient/", {"Cookie": "x" * 30_000})
    requests = [ask("h/", dict.fromkeys("ABC", "old")), ask("h/", None, "POST", "12345"), big]
    requests += [ask("h/", None, "POST", "123456"), "slow/hang"]
    changed, *rest = play(routes, requests, header_bytes=32_000)
    assert [changed.sent(name) for name in "ABCE"] == [["new"], ["old", "more"], [], [""]]
    assert changed.header("x-app") == []
    assert [answer.status for answer in rest] == [200, 200, 413, 504]
    assert play(routes, [big])[0].status in (400, 431)


def test_weights(play):
    gone = Backend("default", "gone", 80, missing=500)
    routes = [
        route("split", to=(app(1, weight=3), app(2), app(3, weight=0))),
        route("half", to=(gone, app(1, weight=1))),
        route("large", to=(app(1, weight=10**6), evolve(gone, weight=0), app(2))),
        route("none", to=(app(1, weight=0),)),
    ]
    answers = [a.app for a in play(routes, ["split/"] * 40 + ["half/"] * 60 + ["none/"])]
    assert Counter(answers[:40]) == {1: 30, 2: 10}
    assert set(answers[40:100]) == {1, 500}
    assert answers[100] == 500


def test_tls_and_http2_on_both_sides(play, tmp_path):
    pem, other = (pair(*key_pair(names=["inner.test"]).values())[0] for _ in range(2))
    (tmp_path / "server").write_text(pem)
    root, wrong = (text.partition("-----BEGIN PRIVATE")[0] for text in (pem, other))
    plain, secure = evolve(app(1), port=9000, http2=True), evolve(app(1), port=9443)
    backends = {
        "h2c": plain,
        "h2": evolve(secure, http2=True, tls=BackendTls()),
        "checked": evolve(secure, tls=BackendTls("inner.test", root)),
        "name": evolve(secure, tls=BackendTls("other.test", root)),
        "root": evolve(secure, tls=BackendTls("inner.test", wrong)),
        "system": evolve(secure, tls=BackendTls("inner.test", "system")),
        "broken": evolve(secure, tls=BackendTls("inner.test", root.replace("M", "!"))),
    }
    routes = [route(host, to=(backend,)) for host, backend in backends.items()]
    requests = ["ready/", ask("h2c/", method="H2"), ask("https://h2/", method="H2")]
    requests += [f"{host}/" for host in list(backends)[2:]]
    _, *answers = play(routes, requests, SERVERS.format(pem=tmp_path / "server"))
    assert [a.body for a in answers[:3]] == ["2.0 sni= 2", "2.0 sni= 2", "1.1 sni=inner.test"]
    assert [a.status for a in answers[3:]] == [503, 503, 503, 500]


def test_a_challenge_is_answered_before_all_else_and_only_for_its_host(play):
    routes = (route("a.test", Match(), CLOSED), route("b.test"))
    path = "/.well-known/acme-challenge/"
    requests = [f"a.test{path}to-K_n", f"a.test{path}<b>", f"a.test{path}a/b", f"b.test{path}x"]
    found = Routes(routes, challenges=(Challenge("a.test", "thumb"),))
    answered, *others = play(found, requests)
    assert (answered.status, answered.body) == (200, "to-K_n.thumb")
    assert [answer.app for answer in others] == [403, 403, 1]


def test_the_backend_gets_the_port_of_the_url_and_never_a_claimed_one(play):
    ports = {
        "http://a.test/": "80",
        "https://a.test/": "443",
        "http://a.test:8080/": "8080",
        "https://a.test:8443/": "8443",
        "http://[2001:db8::1]/": "80",
        "http://[2001:db8::1]:81/": "81",
        "http://a.test:65536/": "80",
        "http://a.test:0/": "80",
        "http://a.test:8x/": "80",
        "http://1234/": "80",
    }
    claimed = {"X-Forwarded-Port": "1", "X-Forwarded-Proto": "https"}
    requests = [ask(url, claimed) for url in ports]
    requests.append(ask("a.test/", claimed, source="127.0.1.1"))
    answers = play([route("")], requests, trusted_proxies=("127.0.1.0/24",))
    seen = [answer.sent("x-forwarded-port") for answer in answers]
    assert seen == [[port] for port in (*ports.values(), "443")]


def test_only_a_trusted_proxy_is_believed(play):
    def via(source, chain, host="open"):
        return ask(
            f"{host}/", {"X-Forwarded-For": chain, "X-Forwarded-Proto": "https"}, source=source
        )

    proxy, stranger = "127.0.1.1", "127.0.0.9"
    routes = [
        route("open", ports=(HTTP,)),
        route("list", Match(), ONLY_FRIEND, Redirect("https", only_http=True)),
    ]
    clients = [
        (via(stranger, FRIEND), stranger, "http"),
        (via(proxy, f"{FRIEND}, 192.0.2.1"), "192.0.2.1", "https"),
        (via(proxy, f"{FRIEND}, 2001:db8::1, 127.0.1.2"), "2001:db8::1", "https"),
        (via(proxy, f"{FRIEND}, nonsense"), proxy, "https"),
        (ask("open/", source=proxy), proxy, "http"),
        (via(proxy, '"x, 192.0.2.1'), "192.0.2.1", "https"),
        (via(proxy, f'{FRIEND}:1", 192.0.2.1, 127.0.1.2'), "192.0.2.1", "https"),
    ]
    requests = [
        via(proxy, FRIEND, "list"),
        via(proxy, stranger, "list"),
        via(stranger, FRIEND, "list"),
    ]
    answers = play(routes, requests + [c[0] for c in clients], trusted_proxies=("127.0.1.0/24",))
    assert [answer.status for answer in answers[:3]] == [200, 403, 403]
    seen = [(*a.sent("x-forwarded-for"), *a.sent("x-forwarded-proto")) for a in answers[3:]]
    assert seen == [client[1:] for client in clients]


def test_no_spelling_or_costly_path_gets_past_a_restricted_route(play):
    routes = [
        route("", to=1),
        route("p.test", Match("Pattern", "/admin$|/a%20b"), ONLY_FRIEND),
        route("slow.test", Match("Pattern", "/.*a.*a.*a.*a.*[bc]$"), ONLY_FRIEND),
        route("*.deep.test", Match(path="/admin"), ONLY_FRIEND, subdomains=True),
        route("post.deep.test", Match(method="POST"), ONLY_FRIEND),
        route("bad.test", Match("Pattern", "/admin(a+)+"), ONLY_FRIEND),
        route("case.test", Match("Pattern", "(?i)/.+")),
        route("case.test", Match(path="/adm"), ONLY_FRIEND),
        route("root.test"),
        route("root.test", Match("Pattern", "(a+)+"), ONLY_FRIEND),
    ]
    wanted = {
        "p.test/admin": 403, "p.test/other": 200, "p.test//admin": 400, "p.test/%41dmin": 400,
        "p.test./admin": 400, "p.test/%61%20b": 400, "p.test/" + "x" * 5000: 414,
        "slow.test/aaaab": 403, "slow.test/" + "a" * 4000: 414, "slow.test/aaaa": 200,
        "a.b.deep.test/admin": 403, "a.b.deep.test//admin": 400, "a.b.deep.test./admin": 400,
        "post.deep.test//admin": 400, "post.deep.test/": 200, "bad.test/admina": 403,
        "root.test/a": 403, "case.test/adm": 403,
    }  # fmt: skip
    assert dict(zip(wanted, (a.status for a in play(routes, wanted)), strict=True)) == wanted


def test_no_spelling_gets_past_a_restricted_method_or_parameter(play):
    routes = [
        route("", to=1),
        route("a.test", Match(method="POST"), ONLY_FRIEND),
        route("a.test", Match(query=(("admin", "1"),)), ONLY_FRIEND),
    ]
    wanted = [
        (ask("a.test/", {}, "POST"), 403), (ask("a.test/", {}, "post"), 400),
        ("a.test/?admin=%31", 403), ("a.test/?%61dmin=1", 400), ("a.test/?x&admi%6e=1", 400),
        ("a.test/?a%5B%5D=%61", 200), ("b.test/?%61dmin=1", 200),
    ]  # fmt: skip
    answers = play(routes, [request for request, _ in wanted])
    assert [(r, a.status) for (r, _), a in zip(wanted, answers, strict=True)] == wanted


PIECES = (
    *string.punctuation, " ", "  ", "\t", "\n", "\r\n", "\0", "é", "\u2028", "a", "1", "if", "-i",
    "%[src]", "${HOME}", "\\x0a", "\\1", "$1", " }", "\n  http-request allow\n", "(a+)+", "(?i)",
    "[a-z]", "{2}", "(a|b)", "(*ACCEPT)", "[[:alpha:]]",
)  # fmt: skip


def hostile(rng):
    return "".join(rng.choices(PIECES, k=rng.randint(1, 4)))


def routes_with(text, host):
    """One restricted route for each field that holds a user's text."""
    matches = [Match(kind, f"/{text}") for kind in ("Exact", "Prefix", "Pattern")]
    matches += [Match("Pattern", text), Match(path=text), Match(method=text)]
    changes = [Rewrite(text), Redirect(text), Redirect(host=text)]
    for pairs in (((text, "v"),), (("n", text),)):
        matches += [Match(headers=pairs), Match(query=pairs)]
        changes += [Headers("request", pairs), Headers("response", add=pairs, remove=(text,))]
    for kind in ("Whole", "Prefix", "Pattern"):
        changes += [Rewrite(path=NewPath(kind, text, "/")), Redirect(path=NewPath(kind, "/", text))]
    yield from (route(host, match, ONLY_FRIEND) for match in matches)
    for number, change in enumerate(changes):
        yield route(f"{number}.{host}", Match(), change, ONLY_FRIEND)
    for tls in (BackendTls(text), BackendTls("a", text)):
        yield route(f"tls.{host}", Match(), ONLY_FRIEND, to=(app(1, tls=tls),))
    yield route(f"x{text}", Match(), ONLY_FRIEND)
    yield route(host, Match(), ONLY_FRIEND)


@pytest.mark.parametrize("seed", [1, 2])
def test_hostile_text_stays_text_and_stops_no_other_route(play, tmp_path, seed):
    rng = random.Random(seed)
    texts = [*PIECES[seed % 2 :: 2], *(hostile(rng) for _ in range(30))]
    routes, requests = [route("good.test")], []
    for n, text in enumerate(texts):
        value = f"<{text}>"
        routes += routes_with(text, f"h{n}")
        echo = Headers("request", (("V", value),)), Headers("response", (("V", value),))
        routes += [route(f"echo{n}", Match(), *echo)]
        requests += [f"echo{n}/", f"h{n}/", f"{rng.randrange(13)}.h{n}/"]
    patterns = [p for p in (hostile(rng) for _ in range(1500)) if not refusal(p)]
    routes += [route("patterns", Match("Pattern", pattern)) for pattern in patterns]
    certificates = (Certificate(default_certificate(tmp_path), tuple(texts)),)
    challenges = tuple(Challenge(*two) for text in texts for two in ((text, "t"), ("h", text)))
    good, *answers = play(
        Routes(tuple(routes), certificates, challenges), ["good.test/", *requests]
    )
    assert good.app == 1
    for text, echo, *restricted in zip(texts, *(answers[n::3] for n in range(3)), strict=True):
        if set(text) & set("\r\n\0"):
            assert echo.status == 500, text
        else:
            assert echo.sent("v") == echo.header("v") == [f"<{text}>"]
        assert {answer.status for answer in restricted} <= {302, 400, 403}, text
