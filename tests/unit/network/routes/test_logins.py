"""Secrets and URLs become logins, or problems that say what to change."""

import base64
import json

import pytest

from edgek.api.core import Service
from edgek.network.routes import logins
from edgek.network.routes.model import Backend, BackendTls, BasicLogin, Problem
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.objects.logins import ADA, APR1, BEN, DES, FILE, HASHES, USERS


def basic(data, form="auth-file", kind="Opaque", name="users", **more):
    encoded = {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}
    doc = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "users"}}
    bench = Bench()
    bench.apply(json.dumps({**doc, "type": kind, "data": encoded}))
    return logins.basic(bench.snapshot, "default", name, form, **more)


@pytest.fixture(scope="module")
def snapshot():
    bench = Bench()
    bench.apply(service_yaml("auth"))
    bench.settle()
    return bench.snapshot


def test_the_forms_of_a_secret():
    assert basic({"auth": FILE, "other": "x"}, name="default/users") == BasicLogin(USERS)
    assert basic({"any": FILE}, "traefik") == BasicLogin(USERS)
    assert basic({"ada": f"{ADA}\n"}, "auth-map") == BasicLogin(USERS[:1])
    plain = basic({"username": "ada", "password": "secret"}, "traefik", "kubernetes.io/basic-auth")
    assert plain == BasicLogin((("ada", HASHES["sha1"]),))


def test_secrets_that_give_no_login():
    assert basic({"auth": FILE}, name="absent").reason == "SecretMissing"
    assert "secret login absent -n default" in basic({"auth": FILE}, name="absent").remedy
    assert "secret login NAME -n default" in basic({"auth": FILE}, name="a; b").remedy
    assert "another namespace" in basic({"auth": FILE}, name="other/users").message
    assert "no key auth" in basic({"users": FILE}).message
    assert "no key auth" in basic({"a": FILE, "b": FILE}, "traefik").message
    empty = basic({"username": "ada", "password": ""}, "traefik", "kubernetes.io/basic-auth")
    assert isinstance(empty, Problem)


@pytest.mark.parametrize(
    "content",
    [
        FILE.replace("\n", "\r\n").encode("utf-8-sig"),
        FILE.replace("\n", "\r").encode(),
        FILE.encode("utf-16"),
        FILE.replace("\n", "\n\ufeff").encode(),
        f"# family\n\n  ada : {ADA} \n\nbén:{BEN}:a comment\nada:{ADA}".encode(),
    ],
)
def test_a_password_file_as_editors_save_it(content):
    assert logins.password_file(content) == USERS


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (f"cy:{APR1}", "line 3 (user 'cy') has an apr1 hash"),
        (f"cy:{DES}", "no whole bcrypt"),
        ("cy:hunter2", "no whole bcrypt"),
        ("cy:", "no whole bcrypt"),
        (f"cy:{ADA[:-1]}", "no whole bcrypt"),
        (f"cy:{BEN[:-1]}", "no whole bcrypt"),
        (f"cy:{ADA.replace('$', '$$')}", "write $ once"),
        (f"cy:{ADA.replace('$04$', '$11$')}", "above bcrypt's cost 10"),
        (f"cy:{HASHES['rounds'].replace('=2000', '=200000')}", "102400 rounds"),
        ("hunter2", "line 3 is not NAME:HASH"),
        (f":{ADA}", "line 3 has no valid user name"),
        (f"c\ay:{ADA}", "line 3 has no valid user name"),
        (f"ada:{BEN}", "a second password"),
        ("".join(f"u{n}:{ADA.replace('$04$', '$10$')}\n" for n in range(32)), "too long to load"),
    ],
    ids=lambda value: value[:12],
)
def test_a_bad_line_is_named_but_not_shown(line, words):
    problem = basic({"auth": FILE + line})
    assert words in str(problem)
    assert problem.remedy
    assert not any(text in str(problem) for text in ("hunter2", ADA[-20:], BEN[-20:], APR1, DES))


def test_files_without_users_or_in_another_encoding():
    with pytest.raises(ValueError, match="no user"):
        logins.password_file(b"# nobody\n")
    with pytest.raises(ValueError, match="line 2 is not UTF-8"):
        logins.password_file(FILE.encode("latin-1"))
    for encoding in ("utf-16-le", "utf-16-be", "utf-32"):
        with pytest.raises(ValueError, match="line 1 has zero bytes, as in UTF-32"):
            logins.password_file(f"ada:{ADA}".encode(encoding))


@pytest.mark.parametrize("name", ["auth", "auth.default", "AUTH.default.svc.cluster.local."])
def test_a_service_as_login_server(snapshot, name):
    login = logins.forward(snapshot, "default", f"http://{name}?a=b", [" Remote-User", ""])
    address = snapshot.get(Service, "default", "auth").spec.cluster_ip
    assert login.server == Backend("default", "auth", 80, address)
    assert (login.path, login.identity) == ("/?a=b", ("Remote-User",))


def test_a_server_outside_has_its_certificate_checked(snapshot):
    login = logins.forward(snapshot, "default", "https://$host/auth", host="example.org")
    tls = BackendTls("example.org", "system")
    assert login.server == Backend("", "", 443, "example.org", tls=tls)


@pytest.mark.parametrize(
    ("url", "more", "reason"),
    [
        ("http://example.org/", {}, "ServiceMissing"),
        ("http://auth:81/", {}, "PortMissing"),
        *(
            (url, {}, logins.INVALID)
            for url in (
                "", "auth", "ftp://auth", "http://me:pw@auth/", "http://auth:65536", "http://$host/",
                "http://auth/a b", "http://auth/\r\nX: y", "http://auth/#", "http://auth/$uri",
                "http://\u212a.b.c/", "http://256.0.0.1", "http://1.2.3", "https://-a.b.c",
            )
        ),
        ("http://auth", {"sign_in": "https://a/\nSet-Cookie: x"}, logins.INVALID),
        ("http://auth", {"identity": ["a b"]}, logins.INVALID),
        ("http://auth", {"identity": ["Content-Length"]}, logins.INVALID),
    ],
)  # fmt: skip
def test_urls_that_give_no_login(snapshot, url, more, reason):
    assert logins.forward(snapshot, "default", url, **more).reason == reason


def test_which_servers_an_editor_may_name():
    def power(url):
        return logins.power(url, "shop", lambda service: service.name == "shared")

    for url in ("http://auth", "http://auth.shop.svc:9091/x", "http://shared.sso"):
        assert power(url) == ""
    assert "no ReferenceGrant in sso" in power("http://auth.sso.svc.cluster.local")
    for url in ("http://192.0.2.1", "http://3221225985", "http://a.example.org", "https://$host/"):
        assert "no Service" in power(url)
