"""Login links, sessions and client certificates in browsers, on the TLS port."""

import logging

import pytest

from edgek.controllers.access.principal import Principal
from edgek.errors import Unauthorized
from edgek.server.dashboard.sessions import CODE_S, PER_USER_MAX, Sessions
from tests.shell.server.dashboard.page import LINK, LOGIN, PODS, WATCH, Page, bearer, upgrade
from tests.support.cluster.peerkit import until
from tests.support.server.accesskit import CREDENTIALS
from tests.support.server.serverkit import websocket_headers


async def test_a_link_works_once_with_its_users_role_until_revoked(site, caplog):
    caplog.set_level(logging.DEBUG)
    own = await site.client(await site.user("ann", role="view"))
    await site.user("bob")  # The port stays open for this user.
    code, browser = (await own.ask("POST", LINK)).json()["code"], await site.client()
    token = (await browser.ask("POST", LOGIN, {"code": code})).json()["token"]
    assert (await browser.ask("POST", LOGIN, {"code": code})).status == 401
    assert (await browser.ask("GET", PODS)).status == 401
    assert (await browser.ask("GET", PODS, headers=bearer(token))).status == 200
    assert (await browser.ask("DELETE", PODS, headers=bearer(token))).status == 403
    assert (await browser.ask("POST", LINK, headers=bearer(token))).status == 403
    unused = (await own.ask("POST", LINK)).json()["code"]
    page = await Page.open(await site.client(), token)
    await page.until(lambda: page.user == "ann")

    await site.admin("DELETE", f"{CREDENTIALS}/ann")
    await page.until(lambda: page.closed)
    assert (await browser.ask("GET", PODS, headers=bearer(token))).status == 401
    assert (await browser.ask("POST", LOGIN, {"code": unused})).status == 401
    assert code not in caplog.text
    assert token not in caplog.text


async def test_a_link_needs_the_users_own_credential(site):
    own = await site.client(await site.user("ann"))
    assert (await own.ask("POST", LINK, headers={"impersonate-user": "bob"})).status == 403
    assert "--kubeconfig" in (await site.admin("POST", LINK)).json()["message"]
    stranger = await site.client()
    assert (await stranger.ask("POST", LINK)).status == 401
    assert (await stranger.ask("GET", WATCH, headers=upgrade("edgek.session.x"))).status == 401
    assert (await (await site.client()).ask("POST", LOGIN, [])).status == 400
    assert (await (await site.client()).ask("POST", LOGIN, body=b" " * 1000)).status == 401


async def test_only_the_nodes_own_page_can_use_a_browsers_certificate(site):
    pair = await site.user("ann")
    browser = {"user-agent": "Mozilla/5.0 (X11; Linux x86_64)"}
    own = {"host": "192.0.2.1:6443", "origin": "https://192.0.2.1:6443"}
    for headers, status in (
        (own, 200),
        ({"host": "[::1]:6443", "sec-fetch-site": "none"}, 200),
        (own | {"origin": "http://localhost:8001", "x-forwarded-for": "127.0.0.1"}, 200),
        (own | {"origin": "http://localhost:3000"}, 403),
        (own | {"origin": "null"}, 403),  # This is a page from the pod proxy.
        (own | {"origin": "https://other.example"}, 403),
        ({"host": own["host"], "sec-fetch-site": "cross-site"}, 403),
        ({"host": own["host"], "sec-fetch-site": "same-site"}, 403),
        ({"host": "other.example:6443", "origin": "https://other.example:6443"}, 403),
    ):
        client = await site.client(pair)
        assert (await client.ask("GET", PODS, headers=headers)).status == status, headers
        opened = await client.begin("GET", WATCH, headers=upgrade() | headers | browser)
        assert opened.status == (101 if status == 200 else status), headers


async def test_a_websocket_library_may_send_an_origin_with_its_certificate(site):
    pair = await site.user("ann")
    for origin, status in (("http://localhost", 101), ("https://other.example", 403)):
        client = await site.client(pair)
        opened = await client.begin("GET", WATCH, headers=upgrade() | {"origin": origin})
        assert opened.status == status


def test_codes_and_sessions_expire_and_are_bounded_for_each_user():
    now = 0.0
    sessions = Sessions(lambda: now, 1000)

    def login(code):
        return sessions.login(b'{"code": "%b"}' % code.encode())["token"]

    other = sessions.new_code(Principal("bob"))
    oldest, *_, late, newest = [
        sessions.new_code(Principal("ann")) for _ in range(PER_USER_MAX + 1)
    ]
    with pytest.raises(Unauthorized):
        login(oldest)
    assert sessions.user_of(login(other)).name == "bob"
    user = sessions.user_of(login(newest))
    now = CODE_S
    with pytest.raises(Unauthorized):
        login(late)
    assert user.valid()
    now = 1000
    assert not user.valid()


async def test_a_shell_needs_the_role_and_the_pages_origin_and_ends_with_the_session(site, caplog):
    caplog.set_level(logging.DEBUG)
    await site.world.put_pod()
    tokens = {}
    for name, role in (("ed", "edit"), ("vera", "view")):
        own = await site.client(await site.user(name, role=role))
        code = (await own.ask("POST", LINK)).json()["code"]
        tokens[name] = (await own.ask("POST", LOGIN, {"code": code})).json()["token"]

    async def open_shell(name, origin="https://edgek"):
        headers = websocket_headers("v5.channel.k8s.io", tokens[name]) | {"origin": origin}
        target = f"{PODS}/web/exec?command=cat&stdin=true&stdout=true&tty=true"
        return (await (await site.client()).begin("GET", target, headers=headers)).status

    assert await open_shell("vera") == 403
    for other in ("https://other.example", "http://localhost:3000", "null"):
        assert await open_shell("ed", other) == 403
    assert await open_shell("ed") == 101
    await until(lambda: site.world.pod_io.sessions)
    (session,) = site.world.pod_io.sessions
    assert not session.killed
    await site.admin("DELETE", f"{CREDENTIALS}/ed")
    await until(lambda: session.killed)
    assert "session: user='ed'" in caplog.text
    assert tokens["ed"] not in caplog.text
