"""How the search for newer versions reads pages of tags, and how it spares the registries."""

import json
from urllib.parse import parse_qs, urlsplit

import pytest

from edgek.host.runtime import registries
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import mirrors, registry, version_search
from edgek.util.net.http_client import Response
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
        self.created = {"1.0": "2024-01-01"}  # by tag; every other image is newer
        self.index = self.built("2024-01-01")

    def built(self, day):
        labels = {"org.opencontainers.image.source": LINK}
        config = self.keep({"created": day and f"{day}T00:00:00Z", "config": {"Labels": labels}})
        image = self.keep({"config": {"digest": config}})
        return self.keep({"manifests": [{"digest": image, "platform": {"os": "linux"}}]})

    def usual(self, method, url, _headers):
        if method == "HEAD":
            index = self.built(self.created.get(url.rpartition("/")[2], "2026-01-01"))
            return Response(200, {"docker-content-digest": index}, b"")
        return self.pages.get(urlsplit(url).query) if "/tags/list" in url else None

    def serve(self, tags, *, takes_tags=True):
        """List these tags in their order. Without `takes_tags`, `last` must be from a link."""
        places = {tag: n + 1 for n, tag in enumerate(tags)}

        def answer(method, url, headers):
            if "/tags/list" not in url:
                return self.usual(method, url, headers)
            start = places.get(parse_qs(urlsplit(url).query).get("last", [""])[0], 0)
            if start % 1000 and not takes_tags:
                return Response(400, {}, b"")
            names = tags[start : start + 1000]
            return page(*names, following=f"?last={names[-1]}" if tags[start + 1000 :] else "")

        self.answer = answer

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
    for tags, requests in ([], 1), (["1.1"], 9), (["1.2"], 3):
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


async def test_an_endless_list_names_no_version(site):
    site.pages = {FIRST: page("1.1", following=f"?{FIRST}")}
    found = await site.find()
    assert (found.tags, found.pages) == ([], version_search.PAGES_MAX)
    assert "too long to read to the end, but it has higher versions" in found.problem


async def test_a_limit_is_obeyed_and_holds_up_no_update(site):
    site.pages = {FIRST: page("1.1", following="?more"), "more": LIMIT}
    for requests in 2, 0:
        found = await site.find()
        assert (found.tags, len(site.asked)) == ([], requests)
        assert "limits the rate" in found.problem
    assert (await site.client.look("reg.test/web:1.0", [], {})).digest == site.index


async def test_half_of_the_allowed_pulls_are_left_to_pods(site):
    remaining = {"pulls": 56}
    site.pages = {FIRST: page("1.1", following="?more"), "more": page("2.0")}
    site.created["2.0"] = "2026-02-02"

    def answer(method, url, headers):
        if method == "GET" and "/manifests/" in url:
            remaining["pulls"] -= 1
        if method != "HEAD":
            return site.usual(method, url, headers)
        allowance = {"ratelimit-limit": "104;w=21600"}
        allowance["ratelimit-remaining"] = f"{remaining['pulls']};w=21600"
        return Response(200, site.usual(method, url, headers).headers | allowance, b"")

    site.answer = answer
    found = await site.find()
    assert (found.tags, remaining["pulls"]) == (["1.1"], 52)
    assert found.problem == (
        "edgek has not compared it with 2.0, "
        "because half of the pulls that reg.test allows are used up"
    )
    remaining["pulls"] = 104
    found = await site.find()
    assert (found.tags, found.problem, remaining["pulls"]) == (["1.1", "2.0"], "", 102)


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
    listing = "one.test/v2/web/tags/list"
    site.answer = lambda *asked: answer if listing in asked[1] else site.usual(*asked)
    assert (await site.find(ANN)).tags == [tag]
    assert {login for _, url, login in site.asked if "one.test" in url} == {""}


@pytest.mark.parametrize("body", [b"<html>", b"[]", b'{"tags": "23"}', b'{"tags": [1.5]}'])
async def test_a_broken_list_is_a_problem(site, body):
    site.answer = lambda *_: Response(200, {}, body)
    assert (await site.find()).problem == "reg.test gives no list of this image's tags"


@pytest.mark.parametrize(("later", "major"), [([], ""), (["6.0.0"], "6.0.0")])
async def test_a_higher_number_with_an_older_image_is_not_named(site, later, major):
    site.created = {"5.2.2": "2025-06-01", "20.04.1": "2020-10-01", "14.3.9": "2021-11-01"}
    site.serve(["14.3.8", "14.3.9", "20.04.1", "5.2.2", "5.2.3", *later])
    found = await site.find(tag="5.2.2")
    assert (found.tags, found.major, found.problem) == (["5.2.3", *later], major, "")


async def test_a_new_year_is_no_major_version(site):
    site.created = {"2024.12": "2024-12-01"}
    site.serve(["2025.1"])
    found = await site.find(tag="2024.12")
    assert (found.tags, found.major) == (["2025.1"], "")


@pytest.mark.parametrize("day", [None, "never", "1970-01-01", "2024-01-01", "2023-12-30"])
async def test_a_version_whose_date_decides_nothing_is_told_and_not_advised(site, day):
    site.created["2.0"] = day
    site.serve(["2.0"])
    found = await site.find()
    assert not found.tags
    assert "cannot compare it with 2.0" in found.problem


async def test_only_a_few_images_are_read(site):
    tags = [f"{major}.{minor}" for major in range(2, 50) for minor in range(9)]
    site.created |= {tag: f"2019-01-{n % 28 + 1:02}" for n, tag in enumerate(tags)}
    site.serve(tags)
    found = await site.find()
    assert (found.tags, len(site.asked)) == ([], 1 + 4 * (1 + version_search.SERIES_MAX))
    assert "cannot compare it with 46.8" in found.problem


@pytest.mark.parametrize("tag", ["4.0.14.2939-ls281", "version-4.0.14", "20250101"])
async def test_a_tag_that_cannot_be_compared_is_told(site, tag):
    site.serve([tag, "4.0.15.2941-ls290", "version-4.0.15", "20260101"])
    assert (await site.find(tag=tag)).problem == version_search.IRREGULAR


def history(releases, commits):
    """Return the tags as they were pushed, with those of many commits before each release."""
    return [tag for it in releases for tag in (*(f"git-{it}-{n}" for n in range(commits)), it)]


@pytest.mark.parametrize(("tag", "newer"), [("v1.61", ["v1.63", "v2.0"]), ("v2.0", [])])
async def test_a_long_list_with_the_oldest_first_is_read_from_the_own_tag(site, tag, newer):
    site.created = {tag: "2025-01-01"}
    site.serve(history([*(f"v1.{n}" for n in range(64)), "v2.0"], 2999))  # 195,000 tags
    found = await site.find(tag=tag)
    assert (found.tags, found.problem) == (newer, "")
    assert sum("/tags/list" in url for _, url, _ in site.asked) <= 15  # of 195 pages


async def test_a_long_lexical_list_is_read_whole(site):
    site.created = {"v1.9": "2025-01-01"}
    site.serve(sorted(history(["v1.9", "v1.10"], 4000)))
    assert (await site.find(tag="v1.9")).tags == ["v1.10"]


async def test_a_list_is_read_on_if_the_registry_refuses_to_skip(site):
    site.serve(history(["1.0", "1.1"], 6500), takes_tags=False)
    found = await site.find()
    assert (found.tags, found.problem) == (["1.1"], "")
