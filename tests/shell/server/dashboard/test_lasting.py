"""Logins that are stored."""

import errno
import os
import pwd
import shutil
import time
from types import SimpleNamespace

import pytest
import trio

from edgek.cluster.security import identity, port_certificate
from edgek.cluster.security.trust import Trust
from edgek.cluster.store.api import Create, key_in
from edgek.controllers.access.tokens import Signer, issue
from edgek.server import guard, listener
from edgek.server.dashboard import lasting, link_port, login, sessions, watches
from edgek.server.http.messages import Peer
from edgek.util import atomic
from tests.shell.server.dashboard.lasting_logins import LASTING, MONTH_S, listed, log_in, status
from tests.shell.server.dashboard.page import LINK, LOGIN, Page
from tests.shell.server.documents import EDGEK
from tests.support.cluster.peerkit import until
from tests.support.paths import FIXTURES
from tests.support.server.accesskit import CREDENTIALS, serving_tls

ANN = "/apis/edgek.dev/v1/users/ann"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(guard, "RECHECK_S", 0.02)
    monkeypatch.setattr(watches, "HEARTBEAT_S", 0.02)
    return SimpleNamespace(now=time.time())


async def open_page(site, token):
    page = await Page.open(await site.client(), token)
    await page.until(lambda: page.user)
    return page


def written(folder):
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*")}


def fill_disk(monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(atomic, "draft", refuse)


async def test_a_login_outlasts_a_restart_writes_nothing_and_ends_on_time(tmp_path, clock):
    async with serving_tls(tmp_path, now=lambda: clock.now) as site:
        token, fingerprint = await log_in(site), site.port.fingerprint()
    before, secret = written(tmp_path), token.rpartition(".")[2].encode()
    assert not [path for path in before if path.is_file() and secret in path.read_bytes()]

    began, clock.now = clock.now, 60  # The host boots without a clock.
    async with serving_tls(tmp_path, now=lambda: clock.now) as site:
        await until(lambda: site.port.number)
        revision = site.world.store.revision()
        assert site.port.fingerprint() == fingerprint
        assert await status(site, token) == 503
        assert (await site.admin("POST", LASTING)).status == 503
        clock.now = began + MONTH_S - 2
        assert await status(site, token) == 200
        assert await status(site, token + "x") == 401
        assert await status(site, token, "POST", LASTING) == 403
        page = await open_page(site, token)
        assert (written(tmp_path), site.world.store.revision()) == (before, revision)
        clock.now += 2
        await page.until(lambda: page.closed)
        assert await status(site, token) == 401
        assert await listed(site) == []
    async with serving_tls(tmp_path, now=lambda: clock.now) as site:
        await until(lambda: not written(site.port.logins_folder))
        assert not site.port.is_held()


async def test_a_login_has_its_users_present_role_and_ends_with_the_user(site):
    await site.user("bob")  # The port stays open for this user.
    token = await log_in(site, await site.user("ann", role="view", groups=["ops"]))
    assert await status(site, token, "DELETE") == 403
    binding = {
        "metadata": {"name": "ops"},
        "subjects": [{"kind": "Group", "name": "ops"}],
        "roleRef": {"kind": "ClusterRole", "name": "edit"},
    }
    await site.admin("POST", BINDINGS, binding)
    assert await status(site, token, "DELETE") == 200
    (row,) = await listed(site)
    assert await status(site, token, "DELETE", f"{CREDENTIALS}/logins/{row['name']}") == 403

    page, ann = await open_page(site, token), (await site.admin("GET", ANN)).json()
    ann["spec"]["groups"] = []
    await site.admin("PUT", ANN, ann)
    await page.until(lambda: page.closed)
    assert await status(site, token, "DELETE") == 403

    page = await open_page(site, token)
    await site.admin("DELETE", f"{CREDENTIALS}/ann")
    await page.until(lambda: page.closed)
    again = ann | {"metadata": {"name": "ann"}}
    assert (await site.admin("POST", ANN.removesuffix("/ann"), again)).status == 201
    assert await status(site, token) == 401
    assert await listed(site) == []


async def test_an_account_that_leaves_the_sockets_group_loses_its_login(site, monkeypatch):
    nobody, groups = pwd.getpwnam("nobody"), [site.world.config.socket.stat().st_gid]
    monkeypatch.setattr(listener, "peer_of", lambda _: Peer(1, nobody.pw_uid, nobody.pw_gid))
    monkeypatch.setattr(os, "getgrouplist", lambda *_: groups)
    token = await log_in(site)
    page = await open_page(site, token)
    assert page.user == "nobody@n1"
    groups.clear()
    await page.until(lambda: page.closed)
    assert await status(site, token) == 401
    assert (await site.admin("POST", LASTING)).status == 403
    assert (await site.admin("POST", f"{LINK}?open=true")).status == 200


async def test_the_commands_make_list_and_revoke_a_login_on_a_full_disk(site, monkeypatch):
    async def edgek(*words):
        command = [*EDGEK, "--socket", site.world.config.socket, *words]
        done = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
        return (done.stdout + done.stderr).decode()

    told = await edgek("dashboard", "--ttl", "30d")
    assert "an administrator, for up to 30 days." in told
    body, browser = {"code": told.split()[0].partition("#login=")[2]}, await site.client()
    token = (await browser.ask("POST", LOGIN, body)).json()["token"]
    assert (await browser.ask("POST", LOGIN, body)).status == 401
    name, user, address, *_ = (await edgek("user", "list")).splitlines()[-1].split()
    assert address == "127.0.0.1"
    other, page = await log_in(site), await open_page(site, token)

    fill_disk(monkeypatch)
    body = {"code": (await site.admin("POST", LASTING)).json()["code"]}
    assert (await (await site.client()).ask("POST", LOGIN, body)).status == 503
    assert await edgek("user", "revoke", name) == f"{name} of {user} revoked\n"
    await page.until(lambda: page.closed)
    assert (await status(site, token), await status(site, other)) == (401, 200)
    assert len(await listed(site)) == len(written(site.port.logins_folder)) == 1
    for unknown in (user, name.removeprefix("login/"), name.replace("login/", "logins/")):
        refusal = await site.admin("DELETE", f"{CREDENTIALS}/{unknown}")
        assert (refusal.status, b"edgek user list" in refusal.body) == (404, True)


async def test_logins_are_bounded_and_the_port_closes_with_the_last(site, monkeypatch):
    monkeypatch.setattr(sessions, "PER_USER_MAX", 1)
    monkeypatch.setattr(link_port, "OPEN_WAIT_S", 2)
    monkeypatch.setattr(login, "CODE_S", 2)
    monkeypatch.setattr(lasting, "LINGER_S", 0)
    tokens = [await log_in(site), await log_in(site)]
    assert [await status(site, token) for token in tokens] == [401, 200]
    (row,) = await listed(site)
    await site.admin("DELETE", f"{CREDENTIALS}/logins/{row['name']}")
    await until(lambda: site.port.number == 0)


@pytest.mark.parametrize("seconds", [0, -1, MONTH_S + 1, "soon"])
async def test_a_bad_lifetime_opens_no_port(site, seconds):
    assert (await site.admin("POST", f"{LINK}?open=true&ttlSeconds={seconds}")).status == 400
    assert not site.port.is_held()


async def test_a_service_accounts_token_gets_no_lasting_login(site):
    await site.user("bob")
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    made = (await site.admin("POST", accounts, {"metadata": {"name": "bob"}})).json()
    member = {"apiVersion": "edgek.dev/v1", "kind": "Member", "metadata": {"name": "n1"}}
    member["spec"] = {"publicKey": site.port.trust.key.public}
    await site.world.store.commit([Create(key_in(member), member)])
    signer = Signer("n1", site.port.trust.key)
    token = issue(signer, key_in(made), made["metadata"]["uid"], now=time.time(), lifetime_s=600)
    assert await status(site, token, "POST", LINK) == 200
    assert await status(site, token, "POST", LASTING) == 403


async def test_the_stored_format_is_read_beside_damaged_files_and_only_in_its_cluster(tmp_path):
    async with serving_tls(tmp_path, now=lambda: 1_800_000_001) as site:
        await site.admin("POST", LASTING)
        folder = shutil.copytree(FIXTURES / "logins", site.port.logins_folder)
        endless = (folder / "6b43ccdf8b.json").read_text().replace("1802592000", "1802e92000")
        for number, text in enumerate(("", "[]", '{"format": 1}', '{"format": 2}', endless)):
            (folder / f"{number}.json").write_text(text)
        assert await status(site, "edgek.session.sample") == 401
        site.port.trust.cluster_id = "sample"
        assert await status(site, "edgek.session.sample") == 200
        (row,) = await listed(site)
        assert (row["user"], row["expires"]) == ("root@n1", "2027-02-14T08:00:00Z")


def test_the_ports_certificate_is_kept_while_it_fits(tmp_path, monkeypatch):
    def trust_in(folder):
        folder.mkdir()
        return Trust(folder, identity.ensure(folder, "n1"))

    def ensure(trust, *addresses):
        return port_certificate.ensure(trust, ["n1"], addresses)

    own, other = trust_in(tmp_path / "own"), trust_in(tmp_path / "other")
    first, foreign = ensure(own, "192.0.2.1", "2001:db8::1"), ensure(other)
    assert ensure(own, "192.0.2.1") == first
    shutil.copy(other.folder / "api.key", own.folder)
    assert ensure(own)[0] != first[0]
    for name in ("api.key", "api.crt"):
        shutil.copy(other.folder / name, own.folder)
    fill_disk(monkeypatch)
    assert ensure(own) != foreign
