"""The registry client: whom it asks, with which credentials, and what counts as an update."""

import base64
import os

import pytest
import trio

from edgek.errors import EdgekError
from edgek.host.runtime import registries
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import mirrors, registry
from edgek.images.tags.registry import Passing, Registries
from edgek.util.net import http_client
from edgek.util.net.http_client import Response
from tests.support.benches.tagkit import Hosts
from tests.support.services.webhook import Webhook, private_authority

WEB = "reg.test/team/web:latest"
ANN = Credentials("ann", "s3cret")
BASIC = "Basic " + base64.b64encode(b"ann:s3cret").decode()


@pytest.fixture
def hosts(monkeypatch, tmp_path):
    made = Hosts()
    monkeypatch.setattr(registry, "fetch", made.fetch)
    monkeypatch.setattr(mirrors, "ETC", tmp_path / "etc")
    monkeypatch.setattr(mirrors, "SHARE", tmp_path / "share")
    made.client, made.old = Registries(tmp_path), made.push("web", amd64="1", arm64="1", s390x="1")
    made.configure = (tmp_path / "registries.conf").write_text
    return made


async def unresolved(hosts):
    """Shortens the pauses, because reading Podman's settings in a thread makes the clock real."""
    hosts.client.pauses_s = [pause_s / 100 for pause_s in registry.RETRY_PAUSES_S[:-1]] + [1.0]
    return (await hosts.client.candidates(WEB, [], {}))[0]


def with_tokens(realm):
    def answer(method, url, headers):
        if url.startswith(realm):
            is_known = headers.get("Authorization") == BASIC or method == "POST"
            return Response(200, {}, b'{"token": "t0k"}') if is_known else Response(401, {}, b"")
        challenge = {"www-authenticate": f'Bearer realm="{realm}",service="reg"'}
        return (
            None if headers.get("Authorization") == "Bearer t0k" else Response(401, challenge, b"")
        )

    return answer


async def test_only_the_token_server_gets_the_password_and_the_challenge_is_remembered(hosts):
    hosts.answer = with_tokens("https://auth.test/token")
    for _ in range(2):
        assert (await hosts.client.look(WEB, [ANN], {})).digest == hosts.old
    head = "HEAD", "https://reg.test/v2/team/web/manifests/latest"
    token = "GET", "https://auth.test/token?scope=repository%3Ateam%2Fweb%3Apull&service=reg", BASIC
    assert hosts.asked == [(*head, ""), *[token, (*head, "Bearer t0k")] * 2]
    await hosts.client.look(WEB, [Credentials("", "", "refresh")], {})
    assert "refresh_token=refresh" in hosts.asked[-2][2]
    with pytest.raises(EdgekError, match="refuses a client without a pull Secret"):
        await hosts.client.look(WEB, [], {})


@pytest.mark.parametrize("step", [1, -1])
async def test_of_bearer_and_basic_in_two_headers_the_token_is_used(hosts, step):
    server = Webhook()
    server.headers = [
        ("WWW-Authenticate", 'Basic realm="a registry"'),
        ("WWW-Authenticate", 'Bearer realm="https://auth.test/token", service="reg"'),
    ][::step]
    async with trio.open_nursery() as nursery:
        offer = await http_client.fetch("GET", await server.start(nursery), timeout_s=10)
        nursery.cancel_scope.cancel()
    usual = with_tokens("https://auth.test/token")

    def answer(method, url, headers):
        given = usual(method, url, headers)
        return Response(401, offer.headers, b"") if given and "reg.test" in url else given

    hosts.answer = answer
    assert (await hosts.client.look(WEB, [ANN], {})).digest == hosts.old
    assert hosts.asked[-2][1].endswith("service=reg")


async def test_no_password_goes_to_a_token_server_without_tls(hosts):
    hosts.answer = with_tokens("http://auth.test/token")
    with pytest.raises(EdgekError, match="without TLS"):
        await hosts.client.look(WEB, [ANN], {})
    assert hosts.methods() == ["HEAD"]


async def test_each_login_is_tried_and_a_redirect_takes_none_along(hosts):
    def answer(_, url, headers):
        if "reg.test" in url and headers.get("Authorization") == BASIC:
            return Response(307, {"location": url.replace("reg.test", "cdn.test")}, b"")
        return Response(401, {"www-authenticate": "Basic"}, b"") if "reg.test" in url else None

    hosts.answer = answer
    assert (await hosts.client.look(WEB, [Credentials("ann", "old"), ANN], {})).digest == hosts.old
    assert hosts.asked[-1] == ("HEAD", "https://cdn.test/v2/team/web/manifests/latest", "")


async def test_mirrors_come_first_and_get_no_credentials(hosts):
    mirrors = ["reg.test=one.test/cache", "reg.test=http://two.test"]
    hosts.configure(registries.podman_conf(mirrors, []))
    await hosts.client.look(WEB, [ANN], {})
    assert hosts.asked == [("HEAD", "https://one.test/v2/cache/team/web/manifests/latest", "")]
    locked = Response(401, {"www-authenticate": "Basic"}, b"")
    hosts.asked, hosts.answer = [], lambda _, url, headers: (
        "TLS failed" if "https://two" in url else None if "Authorization" in headers else locked
    )  # fmt: skip
    await hosts.client.look(WEB, [ANN], {})
    assert [(url.partition("/v2")[0], login) for _, url, login in hosts.asked] == [
        ("https://one.test", ""), ("https://two.test", ""), ("http://two.test", ""),
        ("https://reg.test", ""), ("https://reg.test", BASIC),
    ]  # fmt: skip


async def test_podmans_own_settings_can_block_or_replace_a_registry(hosts):
    hosts.configure(
        '[[registry]]\nprefix = "*.test"\nblocked = true\n'
        '[[registry]]\nprefix = "reg.test/team"\nlocation = "other.test/ours"\n'
    )
    await hosts.client.look(WEB, [ANN], {})
    with pytest.raises(EdgekError, match="blocked"):
        await hosts.client.look("reg.test/teammate/web:latest", [], {})
    assert [url for _, url, _ in hosts.asked] == ["https://other.test/v2/ours/web/manifests/latest"]


@pytest.mark.parametrize(
    ("versions", "is_new"),
    [
        ({"amd64": "1", "arm64": "1", "s390x": "2"}, False),
        ({"amd64": "1", "arm64": "2"}, True),
        ({"amd64": "2"}, False),  # The image for arm64 is not pushed yet.
        ({"s390x": "2"}, False),
    ],
)
async def test_only_a_change_for_an_architecture_of_the_cluster_counts(hosts, versions, is_new):
    hosts.push("web", **versions)
    tag = await hosts.client.look(WEB, [], {})
    assert (await tag.compare([hosts.old], set(), {"amd64", "arm64"})).is_new == is_new


async def test_an_offer_has_size_and_version_and_each_document_is_fetched_once(hosts):
    new = hosts.push("web", amd64="2.0")
    tag = await hosts.client.look(WEB, [], {})
    for _ in range(2):
        offer = await tag.compare([hosts.old, hosts.image("1")], set(), {"amd64"})
    assert (offer.digest, offer.is_new, offer.size, offer.version) == (new, True, 777, "2.0")
    assert hosts.methods() == ["HEAD", "GET", "GET", "GET"]
    assert not (await tag.compare([hosts.image("2.0")], set(), {"amd64"})).is_new


@pytest.mark.parametrize("body", [b"<html>", b"[]", b'{"manifests": [7]}', b'{"config": {}}'])
async def test_a_broken_manifest_is_a_problem_and_no_offer(hosts, body):
    hosts.answer = lambda *_: Response(200, {}, body)
    tag = await hosts.client.look(WEB, [], {})
    with pytest.raises(EdgekError, match="not valid"):
        await tag.compare([hosts.old], set(), {"amd64"})


async def test_a_limit_and_an_outage_spare_the_registry_further_requests(hosts):
    down = {}
    for answer, words in (("connection refused", "cannot be reached"), (None, "cannot be reached")):
        hosts.answer = lambda *_, answer=answer: answer
        with pytest.raises(Passing, match=words):
            await hosts.client.look(WEB, [], down)
    hosts.answer = lambda *_: Response(429, {"retry-after": "7200"}, b"")
    for _ in range(2):
        with pytest.raises(Passing, match="limits the rate") as raised:
            await hosts.client.look(WEB, [], {})
        assert raised.value.wait_s == pytest.approx(7200, abs=30)
    assert hosts.methods() == ["HEAD", "HEAD"]


@pytest.mark.parametrize("named", [None, "1.16676ms", "0"])
async def test_a_429_that_passes_at_once_fails_no_check(hosts, named):
    limit = Response(429, {"retry-after": named} if named else {}, b"")
    hosts.answer = lambda *_: limit if len(hosts.asked) < 3 else None
    tag = await unresolved(hosts)
    assert (await tag.resolve()).digest == hosts.old
    assert (hosts.methods(), hosts.client.limited) == (["HEAD"] * 3, {})


async def test_a_429_that_lasts_is_waited_out(hosts):
    hosts.answer = lambda *_: Response(429, {}, b"")
    tag = await unresolved(hosts)
    for _ in range(2):
        with pytest.raises(Passing, match="limits the rate") as raised:
            await tag.resolve()
        assert raised.value.wait_s == pytest.approx(registry.WAIT_S, abs=30)
    assert hosts.methods() == ["HEAD"] * (len(registry.RETRY_PAUSES_S) + 1)


async def test_a_token_that_has_expired_is_renewed_once(hosts):
    valid = {"issued": "first", "accepted": "first"}

    def answer(_, url, headers):
        if "auth.test" in url:
            return Response(200, {}, b'{"token": "%s"}' % valid["issued"].encode())
        if headers.get("Authorization") != f"Bearer {valid['accepted']}":
            return Response(401, {"www-authenticate": 'Bearer realm="https://auth.test/t"'}, b"")
        return None

    hosts.answer = answer
    tag = await hosts.client.look(WEB, [], {})
    valid.update(issued="second", accepted="second")
    assert (await tag.resolve()).digest == hosts.old
    valid.update(accepted="none")
    hosts.asked = []
    with pytest.raises(EdgekError, match="refuses a client"):
        await tag.resolve()
    assert hosts.methods() == ["HEAD", "GET", "HEAD"]


@pytest.mark.parametrize("top", ["etc", "share"])
@pytest.mark.parametrize(
    "name",
    [
        "registries.conf",
        "registries.conf.d/a.conf",
        "registries.rootless.conf.d/a.conf",
        f"registries.rootless.conf.d/{os.getuid()}/a.conf",
    ],
)
async def test_each_place_of_podmans_settings_is_read(hosts, tmp_path, top, name):
    file = tmp_path / top / "containers" / name
    file.parent.mkdir(parents=True)
    file.write_text('[[registry]]\nprefix = "reg.test"\nblocked = true\n')
    with pytest.raises(EdgekError, match="blocked"):
        await hosts.client.look(WEB, [], {})


async def test_a_file_in_etc_hides_the_distributions_file_of_that_name(hosts, tmp_path):
    for top, text in ("etc", ""), ("share", '[[registry]]\nprefix = "reg.test"\nblocked = true\n'):
        folder = tmp_path / top / "containers" / "registries.conf.d"
        folder.mkdir(parents=True)
        (folder / "a.conf").write_text(text)
    assert (await hosts.client.look(WEB, [], {})).digest == hosts.old


async def test_a_registrys_own_authority_is_trusted(hosts, tmp_path, monkeypatch):
    monkeypatch.setattr(registry, "fetch", http_client.fetch)
    (context, authority), server = private_authority(tmp_path), Webhook()
    server.headers = [("Docker-Content-Digest", hosts.old)]
    async with trio.open_nursery() as nursery:
        host = (await server.start(nursery, context)).split("/")[2]
        with pytest.raises(Passing, match="not trusted"):
            await hosts.client.look(f"{host}/web:latest", [], {})
        (tmp_path / "certs.d" / host).mkdir(parents=True)
        (tmp_path / "certs.d" / host / "edgek.crt").write_text(authority)
        assert (await hosts.client.look(f"{host}/web:latest", [], {})).digest == hosts.old
        nursery.cancel_scope.cancel()


async def test_an_error_in_one_repository_does_not_stop_the_check_of_others(hosts):
    down, hosts.answer = {}, lambda _, url, __: Response(500, {}, b"") if "bad" in url else None
    with pytest.raises(Passing, match="outage"):
        await hosts.client.look("reg.test/bad:latest", [], down)
    assert (await hosts.client.look(WEB, [], down)).digest == hosts.old
