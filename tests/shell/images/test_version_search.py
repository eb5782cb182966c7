"""How the search for newer versions reads pages of tags, and how it spares the registries."""

import json
from urllib.parse import urlsplit

import pytest

from edgek.host.runtime import registries
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import mirrors, registry, version_search
from edgek.util.http_client import Response
from tests.support.benches.tagkit import Hosts

ANN = Credentials("ann", "s3cret")
FIRST, LINK = "n=1000", "https://git.test/web"
LIMIT = Response(429, {"retry-after": "60"}, b"")
LOCKED = Response(401, {"www-authenticate": "Basic"}, b"")


def page(*tags, following=""):
    headers = {"link": f'</back?a>; rel="prev", <{following}>; rel="next"'} if following else {}
    return Response(200, headers, json.dumps({"tags": tags or None}).encode())


class Site(Hosts):
    """`pages` has the lists by their query."""

    def __init__(self, own):
        super().__init__()
        self.pages, self.answer, self.client = {}, self.usual, registry.Registries(own)
        self.search = version_search.VersionSearch(self.client)
        config = self.keep({"config": {"Labels": {"org.opencontainers.image.source": LINK}}})
        image = self.keep({"config": {"digest": config}})
        self.index = self.keep({"manifests": [{"digest": image, "platform": {"os": "linux"}}]})

    def usual(self, _method, url, _headers):
        if url.endswith("/manifests/1.0"):
            return Response(200, {"docker-content-digest": self.index}, b"")
        return self.pages.get(urlsplit(url).query) if "/tags/list" in url else None

    async def find(self, *logins, tag="1.0"):
        self.asked, question = [], (f"reg.test/web:{tag}", logins)
        return (await self.search.find([question, question])).get(question)


@pytest.fixture
def site(monkeypatch, tmp_path):
    made = Site(tmp_path)
    monkeypatch.setattr(registry, "fetch", made.fetch)
    monkeypatch.setattr(mirrors, "ETC", tmp_path / "etc")
    return made


async def test_pages_are_read_once_from_the_registry_alone_and_kept_for_that_login(site):
    site.pages = {
        FIRST: page("1.1", following="/v2/web/tags/list?next=a%3D"),
        "next=a%3D": page(following="https://other.test/v2/web/tags/list?next=b"),
        "next=b": page("2.0"),
    }
    site.answer = lambda *asked: site.usual(*asked) if "Authorization" in asked[2] else LOCKED
    found = await site.find(ANN)
    assert (found.tags, found.source, found.problem) == (["1.1", "2.0"], LINK, "")
    assert {urlsplit(url).netloc for _, url, _ in site.asked} == {"reg.test"}
    assert (await site.find(ANN), site.asked) == (found, [])
    assert not (await site.find()).tags


async def test_a_short_list_is_read_anew_and_a_name_costs_no_request(site):
    for tags, requests in ([], 1), (["1.1"], 5), (["1.2"], 1):
        site.pages = {FIRST: page("1.0", *tags)}
        assert ((await site.find()).tags, len(site.asked)) == (tags, requests)
    assert (await site.find(tag="latest"), site.asked) == (None, [])


@pytest.mark.parametrize(
    "pages",
    [
        {FIRST: page(*(f"0.{n}" for n in range(1000))), f"{FIRST}&last=0.999": page("1.1")},
        {FIRST: Response(413, {}, b""), "": page("1.1")},
    ],
)
async def test_a_registry_may_omit_the_link_or_refuse_a_large_page(site, pages):
    site.pages = pages
    found = await site.find()
    assert (found.tags, found.problem) == (["1.1"], "")


async def test_an_endless_list_ends_with_what_was_found(site):
    site.pages = {FIRST: page("1.1", following=f"?{FIRST}")}
    found = await site.find()
    assert (found.tags, found.pages) == (["1.1"], version_search.PAGES_MAX)
    assert "too long" in found.problem


async def test_a_limit_is_obeyed_and_holds_up_no_update(site):
    site.pages = {FIRST: page("1.1", following="?more"), "more": LIMIT}
    for tags, requests in (["1.1"], 2), ([], 0):
        found = await site.find()
        assert (found.tags, len(site.asked)) == (tags, requests)
        assert "limits the rate" in found.problem
    assert (await site.client.look("reg.test/web:1.0", [], {})).digest == site.index


async def test_the_limit_that_a_check_has_met_is_obeyed(site):
    site.answer = lambda *_: LIMIT
    with pytest.raises(registry.Passing):
        await site.client.look("reg.test/web:1.0", [], {})
    assert "limits the rate" in (await site.find()).problem
    assert not site.asked


@pytest.mark.parametrize(
    ("answer", "tag"), [(page("1.1"), "1.1"), (page(), "1.2"), (LOCKED, "1.2")]
)
async def test_a_mirror_is_asked_first_and_gets_no_credentials(site, tmp_path, answer, tag):
    (tmp_path / "registries.conf").write_text(registries.podman_conf(["reg.test=one.test"], []))
    site.pages = {FIRST: page("1.2")}
    site.answer = lambda *asked: answer if "one.test" in asked[1] else site.usual(*asked)
    assert (await site.find(ANN)).tags == [tag]
    assert {login for _, url, login in site.asked if "one.test" in url} == {""}


@pytest.mark.parametrize("body", [b"<html>", b"[]", b'{"tags": "23"}', b'{"tags": [1.5]}'])
async def test_a_broken_list_is_a_problem(site, body):
    site.answer = lambda *_: Response(200, {}, body)
    assert (await site.find()).problem == "reg.test gives no list of this image's tags"
