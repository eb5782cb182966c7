"""Logins in the real HAProxy: nothing gets through but what a password or a server admits."""

import base64
import json
import subprocess
import sys
from pathlib import Path

import pytest
from attrs import evolve, frozen

from edgek.api.meta import ObjectKey
from edgek.network.ingress import logins as rendering
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.ingress.haproxy import ListenConfig, render
from edgek.network.routes import logins, powers
from edgek.network.routes.model import Backend, BasicLogin, Match, Route, Routes
from tests.integration.network.ingress import restricted
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.network import route_player
from tests.support.objects.annotations import NGINX, annotated
from tests.support.objects.ingresses import key_pair
from tests.support.objects.logins import HASHES
from tests.support.objects.logins import run as create_login
from tests.unit.status.behaviours.delivered.cases_middlewares import chain, middleware

pytestmark = route_player.pytestmark
APP = (Backend("default", "app", 80, "127.0.0.2"),)
SESSION = ("Cookie", "session=good")
ADA = BasicLogin((("ada", HASHES["bcrypt"]),))


@frozen
class Answer:
    status: int
    headers: list
    body: str

    def all(self, name):
        return [value for key, value in self.headers if key == name]

    def seen(self, name):
        """What the server that echoes requests got in this header, in any spelling."""
        headers = json.loads(self.body)["headers"]
        return [value for key, value in headers if key.lower().replace("_", "-") == name]


@pytest.fixture
def ask(tmp_path_factory, monkeypatch):
    monkeypatch.setattr(rendering, "ANSWER_S", 60)  # for a loaded machine
    folder = tmp_path_factory.mktemp("logins")  # A socket's path must be short.

    def run(sites, *requests, server_pem=""):
        """`sites` maps "HOST/PATH" to filters. All else is served to everybody."""
        found = []
        for site, filters in {**sites, "": ()}.items():
            host, _, path = site.partition("/")
            key = ObjectKey("Ingress", "default", "site")
            found.append(Route(key, host, Match(path=f"/{path}"), tuple(filters), APP))
        place = ListenConfig(str(folder), "127.0.0.1", 5580, 5543)
        files = render(Routes(tuple(found)), place, default_certificate(folder))
        more = {"server.crt": server_pem} if server_pem else {}
        for name, text in {**files.others, "haproxy.cfg": files.config, **more}.items():
            (folder / name).write_text(text)
        world = Path(__file__).with_name("login_world.py")
        done = subprocess.run(
            ["unshare", "-rnm", sys.executable, world, folder],
            input=json.dumps(requests).encode(), stdout=subprocess.PIPE, check=True, timeout=110,
        )  # fmt: skip
        return [Answer(*answer) for answer in json.loads(done.stdout)]

    return run


def password(user, text="secret"):
    return "Authorization", f"Basic {base64.b64encode(f'{user}:{text}'.encode()).decode()}"


def server(path, *more, at="http://127.0.0.2", **named):
    return logins.forward(Bench().snapshot, "default", at + path, *more, **named)


def test_every_kind_of_hash_admits_its_password_only(ask):
    tries = {"secre": 401, "secret": 200}
    sites = {"a.test": [BasicLogin(tuple(HASHES.items()))]}
    requests = [("a.test", "/", [password(user, text)]) for user in HASHES for text in tries]
    assert [a.status for a in ask(sites, *requests)] == [*tries.values()] * len(HASHES)


def test_an_ingress_with_a_secret_from_the_command(tmp_path):
    secret = create_login("--user=ada", "--password-stdin", stdin="sécret\n").output
    asked = {f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": "family"}
    head = restricted.get("a.test")
    wanted = {head: 401}
    for text, status in (("sécret", 200), ("secret", 401)):
        wanted[f"{head}\r\n{': '.join(password('ada', text))}"] = status
    docs = [secret, annotated("site", asked, "a.test/ Prefix web:80")]
    restricted.check(tmp_path, docs, {(restricted.FRIEND, h): s for h, s in wanted.items()})


def test_a_remembered_password_opens_nothing_else(ask):
    other = BasicLogin((("ada", HASHES["bcrypt"][:-4] + "aaa."),))
    sites = {"a.test/admin": [ADA], "b.test": [other], "both.test": [ADA, other]}
    wanted = [
        (200, "a.test", "/admin", [password("ada")]),
        (200, "a.test", "/admin", [password("ada")]),
        (401, "a.test", "/admin", []),
        (401, "a.test", "/admin", [password("ada", "")]),
        (401, "a.test", "/admin", [password("ada", "wrong")]),
        (401, "a.test", "/admin", [password("")]),
        (401, "a.test", "/admin", [password("ADA")]),
        (401, "a.test", "/admin", [("Authorization", "Bearer secret")]),
        (401, "a.test", "/admin", [("Authorization", "Basic !")]),
        (400, "a.test", "/admin", [password("ada"), password("root")]),
        (400, "a.test", "//admin", []),
        (400, "a.test", "/x/../admin", []),
        (401, "b.test", "/", [password("ada")]),
        (401, "both.test", "/", [password("ada")]),
        (200, "a.test", "/", []),
    ]
    answers = ask(sites, *(request for _, *request in wanted))
    assert [a.status for a in answers] == [status for status, *_ in wanted]


def test_guessing_is_slowed_but_known_users_go_on(ask):
    good, bad = (("a.test", "/", [password("ada", text)]) for text in ("secret", "guess"))
    *guesses, last = ask({"a.test": [ADA]}, good, *[bad] * 20 * rendering.FAILURES_MAX, good)
    assert {a.status for a in guesses[1:]} == {401, 429}
    assert last.status == 200


def test_names_and_realms_stay_text(ask):
    name = "é \"'#$HOME\\ password x"
    login = BasicLogin(((name, HASHES["bcrypt"]),), '%[src] "$HOME" \\ #\r\n  http-request allow')
    sites = {"a.test": [login], "b.test": [evolve(login, remove_header=True)]}
    refused, kept, removed = ask(
        sites, ("a.test",), ("a.test", "/", [password(name)]), ("b.test", "/", [password(name)])
    )
    realm = 'Basic realm="%[src] \\"$HOME\\" \\\\ #  http-request allow", charset="UTF-8"'
    assert (refused.status, refused.all("www-authenticate")) == (401, [realm])
    assert (kept.seen("authorization"), removed.seen("authorization")) == ([password(name)[1]], [])


def test_authelia(ask):
    sites = {"a.test": [server("/api/authz/forward-auth", ["Remote-User", "Remote-Groups"])]}
    claims = [("Remote-User", "root"), ("remote_user", "root"), ("REMOTE_GROUPS", "admins")]
    stranger, user = ask(
        sites, ("a.test", "/x?y=1", claims, "text"), ("a.test", "/", [SESSION, *claims], "text")
    )
    place = "https://auth.test/?rd=http%3A%2F%2Fa.test%2Fx%3Fy%3D1&rm=POST"
    assert (stranger.status, stranger.all("location"), stranger.body) == (302, [place], "Found")
    assert [user.seen(n) for n in ("remote-user", "remote-groups", "x-private")] == [
        ["ada"],
        [],
        [],
    ]
    assert json.loads(user.body)["body"] == "text"


def test_authentik(ask):
    sites = {"a.test": [server("/outpost.goauthentik.io/auth/traefik", ["X-authentik-username"])]}
    stranger, user = ask(sites, ("a.test", "/x"), ("a.test", "/x", [SESSION]))
    assert stranger.status == 302
    assert stranger.all("set-cookie") == ["state=1", "back=http://a.test/x"]
    assert user.seen("x-authentik-username") == ["ada"]


def test_oauth2_proxy(ask):
    start = "https://$host/oauth2/start"
    sites = {
        "a.test": [server("/oauth2/auth", ["Authorization"], start)],
        "b.test": [server("/oauth2/auth", (), f"{start}?rd=$escaped_request_uri")],
    }
    a, b, user = ask(
        sites, ("a.test", "/x?y=1&z"), ("b.test", "/%20"), ("a.test", "/", [SESSION, password("x")])
    )
    assert (a.status, a.all("set-cookie")) == (302, ["session="])
    assert a.all("location") == ["https://a.test/oauth2/start?rd=http://a.test%2Fx%3Fy%3D1%26z"]
    assert b.all("location") == ["https://b.test/oauth2/start?rd=%2F%2520"]
    assert user.seen("authorization") == ["Bearer new"]
    assert user.all("set-cookie") == ["part0=a", "part1=b"]


def test_what_the_login_server_is_told(ask):
    path = "/'\"%[src]\\/echo?rm=$request_method"
    wanted = {
        "x-forwarded-method": ["POST"], "x-original-method": ["POST"], "x-forwarded-uri": ["/x?y"],
        "x-forwarded-proto": ["http"], "x-forwarded-host": ["a.test"], "remote-user": [],
        "x-forwarded-for": ["127.0.0.1"], "x-real-ip": ["127.0.0.1"], "x-original-login": [],
        "x-original-url": ["http://a.test/x?y"],
    }  # fmt: skip
    claims = [(spelled, "/claimed") for n in wanted for spelled in (n, n.replace("-", "_"))]
    sites = {"a.test": [server(path, ["Remote-User", "Authorization"])]}
    [told] = ask(sites, ("a.test", "/x?y", [*claims, password("ada")], "text"))
    wanted |= {"host": ["127.0.0.2"], "authorization": [password("ada")[1]], "content-length": []}
    assert {name: told.seen(name) for name in wanted} == wanted
    assert json.loads(told.body)["path"] == path.replace("$request_method", "POST")


def test_a_broken_login_server_admits_nobody(ask):
    sites = {f"{n}.test": [server(f"/{n}")] for n in ("garbage", "chunks", "endless")}
    sites["down.test"] = [server("/", at="http://127.0.0.2:81")]
    sites["new.test"] = [evolve(server("/"), server=Backend("default", "auth", 80))]
    sites["second.test"] = [server("/"), *sites["garbage.test"]]
    answers = ask(sites, *((host,) for host in sites), ("open.test",))
    assert [a.status for a in answers] == [502, 403, 403, 503, 503, 502, 200]
    assert [a.body for a in answers[1:3]] == ["no entry\r\nhere", ""]


def test_a_login_server_that_hangs(ask, monkeypatch):
    monkeypatch.setattr(rendering, "ANSWER_S", 2)
    sites = {f"{name}.test": [server(f"/{name}")] for name in ("hang", "drip")}
    answers = ask(sites, ("hang.test",), ("drip.test",), ("open.test",))
    assert [a.status for a in answers] == [504, 504, 200]


def test_an_error_in_lua_admits_nobody(ask, monkeypatch):
    broken = rendering._SCRIPT.replace("core.tcp()", "core.no_such_function()")
    monkeypatch.setattr(rendering, "_SCRIPT", broken)
    assert ask({"a.test": [server("/")]}, ("a.test",))[0].status == 503


def test_a_login_server_outside_the_cluster(ask):
    root, key = (base64.b64decode(part).decode() for part in key_pair("sso.example.test").values())
    wanted = [
        (200, server("/", at="https://sso.example.test", authority=root)),
        (200, server("/", at="https://other.example.test", authority="")),
        (503, server("/", at="https://other.example.test", authority=root)),
        (503, server("/", at="https://sso.example.test")),
        (503, server("/", at="http://no.such.test")),
    ]
    sites = {f"{n}.test": [login] for n, (_, login) in enumerate(wanted)}
    answers = ask(sites, *((host,) for host in sites), server_pem=root + key)
    assert [a.status for a in answers] == [status for status, _ in wanted]


def oauth2_chain(**errors):
    """The filters of a chain as oauth2-proxy's manual has it, with the server at 127.0.0.2."""
    page = {"status": ["401-403"], "service": {"name": "web", "port": 80}, **errors}
    login = {"address": "http://web/oauth2/auth", "maxResponseBodySize": 4096}
    bench = Bench()
    bench.apply(service_yaml("web"), middleware("page", errors=page))
    bench.apply(middleware("login", forwardAuth=login))
    bench.apply(chain("sso", "default-page@kubernetescrd", "default-login@kubernetescrd"))
    steps, problems = powers.filters("default", "sso", "/", bench.snapshot)
    assert not problems
    return [evolve(step, server=APP[0]) for step in steps]


def test_an_error_page_replaces_a_refusal_and_admits_nobody(ask):
    page, login = oauth2_chain(query="/oauth2/sign_in?s={status}")
    sites = {
        "start": oauth2_chain(query="oauth2/start?rd={url}", statusRewrites={"401": 302}),
        "page": [page, login], "after": [login, page], "other": oauth2_chain(status=["500-599"]),
        "ok": oauth2_chain(query="/p/{originalStatus}/{status}", statusRewrites={"400-402": 200}),
        "down": [evolve(page, server=evolve(page.server, port=81)), login],
        "garbage": oauth2_chain(query="/garbage"),
    }  # fmt: skip
    answers = ask(sites, *((host, "/secret?a=b") for host in sites), ("start", "/in", [SESSION]))
    start, shown, after, other, ok, down, garbage, admitted = answers
    assert [a.status for a in answers] == [302, 401, 401, 401, 200, 401, 401, 200]
    assert (start.all("location"), start.all("set-cookie")) == (["https://sso.test/"], ["csrf=1"])
    assert start.seen("host") == ["start"]
    assert [json.loads(a.body)["path"] for a in (start, shown, ok, admitted)] == [
        "/oauth2/start?rd=http%3A%2F%2Fstart%2Fsecret%3Fa%3Db", "/oauth2/sign_in?s=401",
        "/p/401/200", "/in",
    ]  # fmt: skip
    assert after.body == other.body == "Unauthorized"
    assert "secret" not in down.body + garbage.body
