"""Asks a registry about its tags, at the hosts and with the credentials of a pull.

Messages never quote an answer, and their words stay the same while a problem lasts.

Source: the OCI distribution and image specifications; the token protocol of Docker's registry;
docker_image_src.go of containers/image, which gives a mirror on another host no credentials; Docker
Hub's usage and limits.
"""

from __future__ import annotations

import base64
import hashlib
import re
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urljoin, urlsplit

import orjson
import trio
from attrs import evolve

from edgek.api.machinery import times
from edgek.api.stored.offers import LOGIN_NEEDED, NO_LOGIN, Offer
from edgek.controllers.scheduling.images import runs
from edgek.errors import EdgekError
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.images.tags import versions
from edgek.images.tags.mirrors import TagLocation, places
from edgek.util.net.http_client import HTTPError, Response, fetch

TIMEOUT_S = 15.0  # of one request
BYTES_MAX = 4 << 20  # of one answer, as Podman allows for a manifest
REDIRECTS_MAX = 3
PAGE_TAGS = 1000  # the most that Amazon's registry allows
CREATED_MIN = 1e9  # Reproducible builds state a time in 1970 or 1980.
WAIT_S, WAIT_MAX_S = 600.0, 86400.0  # after a 429 that names no time, and the longest obeyed
RETRY_PAUSES_S = (0.5, 2.0, 5.0)  # GHCR often sends a 429 that passes within a millisecond.
_ACCEPT = (
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, "
    "application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.docker.distribution.manifest.v2+json"
)
_DIGEST = re.compile("sha256:[0-9a-f]{64}")
_BEARER = re.compile(r'(?:^|,) *(bearer (?:[ ,]*\w+=(?:"[^"]*"|[^ ,]*))+)', re.IGNORECASE)
_NEXT = re.compile(r'<([^<>\s]*)>[^<]*\brel *= *"?next\b', re.IGNORECASE)
_COUNT = re.compile("[0-9]{1,9}")
_MALFORMED = (ValueError, LookupError, TypeError, AttributeError)

Platforms = dict[str, list[str]]  # by architecture, the digests that a host would choose from
Page = tuple[list[str], str]  # some tags, and the query for the next page, or "" at the end


class ImageOrigin(NamedTuple):
    created: float | None  # when the image was built, if it says so
    source: str  # a web address, or ""


class Passing(EdgekError):
    """A limit or an outage, which is waited out for at least `wait_s`."""

    def __init__(self, message: str, wait_s: float = 0.0) -> None:
        super().__init__(message)
        self.wait_s = wait_s


class FewPulls(Passing):
    """Half of the pulls that a registry allows are used up, and the rest is kept for pods."""


class Registries:
    """What this node remembers of registries, which saves requests. `own` is as for `places`.

    A request that gets a 429 is repeated after each of the pauses."""

    def __init__(self, own: Path | None = None, pauses_s: Sequence[float] = RETRY_PAUSES_S) -> None:
        self._own = own or Path.home() / ".config" / "containers"
        self.pauses_s = pauses_s
        self.plain: set[str] = set()  # the insecure hosts that have answered without TLS
        self.challenges: dict[str, str] = {}  # by host
        self.limited: dict[tuple[str, Credentials | None], float] = {}  # until when, monotonic
        self.built: dict[str, list[str]] = {}  # the architectures, by digest
        self.origins: dict[
            str, ImageOrigin
        ] = {}  # by digest. Docker Hub counts each reading as a pull.

    async def look(self, name: str, logins: Sequence[Credentials], down: dict[str, str]) -> Tag:
        """`down` collects the outages of one check, by host. Raises EdgekError."""
        tags = await self.candidates(name, logins, down)
        for tag in tags[:-1]:
            with suppress(EdgekError):
                return await tag.resolve()
        return await tags[-1].resolve()

    async def candidates(
        self, name: str, logins: Sequence[Credentials], down: dict[str, str]
    ) -> list[Tag]:
        """Return the tag at each place and with each login, in a pull's order. Raises Forbidden."""
        found = await trio.to_thread.run_sync(places, name, self._own)
        own, tags = name.partition("/")[0], []
        for place in found:
            tried: Sequence[Credentials | None] = logins if place.host == own else ()
            tags += [Tag(self, place, login, down) for login in tried or [None]]
        return tags


class Tag:
    """One tag at one place, for one check. It fetches each document at most once."""

    def __init__(
        self,
        shared: Registries,
        place: TagLocation,
        login: Credentials | None,
        down: dict[str, str],
    ) -> None:
        self.digest = ""
        self._shared, self._place, self._login, self._down = shared, place, login, down
        self._host, self._authorization = place.host, ""
        self._documents: dict[str, bytes | EdgekError] = {}
        self._has_few_pulls = False

    async def resolve(self) -> Tag:
        path = f"manifests/{self._place.tag}"
        answer = await self._ask("HEAD", path)
        self.digest = answer.headers.get("docker-content-digest", "")
        self._has_few_pulls = _is_half_used(answer)
        if not _DIGEST.fullmatch(self.digest):  # The header is optional for older registries.
            body = (await self._ask("GET", path)).body
            self.digest = f"sha256:{hashlib.sha256(body).hexdigest()}"
            self._documents[self.digest] = body
        return self

    async def architectures(self) -> list[str]:
        """Those that the image is built for; none if that is unclear. Raises EdgekError."""
        built = self._shared.built
        with suppress(*_MALFORMED):
            if self.digest not in built:
                manifest = await self._get("manifests", self.digest)
                found = [entry["platform"] for entry in manifest.get("manifests", ())]
                found = found or [await self._get("blobs", manifest["config"]["digest"])]
                names = {it["architecture"][:20] for it in found if it["os"] == "linux"}
                built[self.digest] = [name for name in names if name.isalnum()][:20]
        return built.get(self.digest, [])

    async def origin(self, tag: str) -> ImageOrigin:
        """Describe the image of any tag in this repository. Raises EdgekError or FewPulls."""
        other = Tag(self._shared, evolve(self._place, tag=tag), self._login, self._down)
        other._authorization = self._authorization
        await other.resolve()
        if other.digest not in self._shared.origins:
            if other._has_few_pulls:
                raise FewPulls(f"half of the pulls that {self._host} allows are used up")
            self._shared.origins[other.digest] = await other._read_origin()
        self._authorization = other._authorization  # It may have been renewed.
        return self._shared.origins[other.digest]

    async def _read_origin(self) -> ImageOrigin:
        created, link = 0.0, ""
        with suppress(OverflowError, *_MALFORMED):
            manifest = await self._get("manifests", self.digest)
            link = versions.source(manifest.get("annotations"))
            if "manifests" in manifest:
                images = [it for it in manifest["manifests"] if it["platform"]["os"] == "linux"]
                manifest = await self._get("manifests", images[0]["digest"])
            config = await self._get("blobs", manifest["config"]["digest"])
            labels = (config.get("config") or {}).get("Labels")
            link = link or versions.source(manifest.get("annotations")) or versions.source(labels)
            created = times.from_wire(config["created"]).timestamp()
        return ImageOrigin(created if created > CREATED_MIN else None, link)

    async def first_page(self) -> Page:
        """Begin to list the repository's tags. Raises EdgekError."""
        try:
            return await self.page(f"n={PAGE_TAGS}")
        except Passing:
            raise
        except EdgekError:  # A registry may refuse that size.
            return await self.page("")

    async def page(self, query: str) -> Page:
        """Only the query of a link is used, so no link leads to another host. Raises EdgekError."""
        try:
            answer = await self._ask("GET", f"tags/list?{query}")
            names = orjson.loads(answer.body)["tags"] or []
            if not (isinstance(names, list) and all(isinstance(name, str) for name in names)):
                raise TypeError
            if link := _NEXT.search(answer.headers.get("link", "")):
                return names, urlsplit(link[1]).query
        except Passing:
            raise
        except (EdgekError, *_MALFORMED):
            raise EdgekError(f"{self._host} gives no list of this image's tags") from None
        if len(names) == PAGE_TAGS:  # After a full page, the link is optional.
            return names, urlencode({"n": PAGE_TAGS, "last": names[-1]})
        return names, ""

    async def compare(self, old: Sequence[str], ids: set[str], hosts: Collection[str]) -> Offer:
        """Describe the tag's image for a workload whose own has the digests `old` and one of these
        ids, on hosts of these architectures. Raises EdgekError."""
        same = Offer(digest=self.digest, over=old[0])
        try:
            manifest = await self._get("manifests", self.digest)
            labels = [manifest.get("annotations")]
            if "manifests" in manifest:
                new = _platforms(manifest, hosts)
                if not new or not await self._differs(new, old, hosts):
                    return same
                manifest = await self._get("manifests", new[min(new)][0])
                labels.append(manifest.get("annotations"))
            config = manifest["config"]["digest"]
            if config.removeprefix("sha256:") in ids:  # A copy from a peer has another digest.
                return same
            size = max(0, min(sum(int(layer["size"]) for layer in manifest["layers"]), 1 << 50))
        except _MALFORMED:
            raise EdgekError(f"{self._host} has sent a manifest that is not valid") from None
        with suppress(EdgekError, *_MALFORMED):
            if not image_names.version(labels):
                labels.append((await self._get("blobs", config))["config"]["Labels"])
        return evolve(same, is_new=True, size=size, version=image_names.version(labels))

    async def _differs(self, new: Platforms, old: Sequence[str], hosts: Collection[str]) -> bool:
        if len(old) > 1 or any(old[0] in each for each in new.values()):  # One is a platform's.
            return all(set(old).isdisjoint(each) for each in new.values())
        try:
            before = _platforms(await self._get("manifests", old[0]), hosts)
        except Passing:
            raise
        except EdgekError:  # A registry may delete what has lost its tag.
            return True
        # An index that has lost an architecture is often still being pushed.
        return new != before and before.keys() <= new.keys()

    async def _get(self, kind: str, digest: str) -> Any:
        if not _DIGEST.fullmatch(digest):
            raise ValueError(digest)
        if digest not in self._documents:
            try:
                self._documents[digest] = (await self._ask("GET", f"{kind}/{digest}")).body
            except EdgekError as error:
                self._documents[digest] = error
        if isinstance(found := self._documents[digest], EdgekError):
            raise found
        return orjson.loads(found)

    async def _ask(self, method: str, path: str) -> Response:
        shared, host = self._shared, self._host
        if host in self._down:
            raise Passing(self._down[host])
        if (left_s := shared.limited.get((host, self._login), 0) - trio.current_time()) > 0:
            raise self._limit(left_s)
        try:
            used = shared.challenges.pop(host, "")  # It is forgotten if it leads nowhere.
            may_have_expired = self._authorization.startswith("Bearer ")
            if used and not self._authorization:
                await self._log_in(used)
            answer = await self._request(method, path)
            asked = _preferred(answer.headers.get("www-authenticate", used))
            is_new_challenge = not used or _realm(asked) != _realm(used)
            if answer.status == 401 and (is_new_challenge or may_have_expired):
                used = asked
                await self._log_in(used)
                answer = await self._request(method, path) if self._authorization else answer
            shared.challenges[host] = used
            return self._accepted(answer)
        except HTTPError as error:
            self._down[host] = f"{host} cannot be reached ({error.message})"
            raise Passing(self._down[host]) from None
        except _MALFORMED:
            raise EdgekError(f"{host} has sent an answer that is not valid") from None

    async def _request(self, method: str, path: str) -> Response:
        place, plain = self._place, self._shared.plain
        host = "registry-1.docker.io" if place.host == "docker.io" else place.host
        url = f"://{host}/v2/{place.path}/{path}"
        if not (place.insecure and host in plain):
            try:
                return await self._fetch(method, f"https{url}", self._authorization)
            except HTTPError:
                if not place.insecure:
                    raise
        plain.discard(host)
        answer = await self._fetch(method, f"http{url}", self._authorization)
        plain.add(host)
        return answer

    async def _fetch(self, method: str, url: str, authorization: str, form: str = "") -> Response:
        """Repeat the request after a 429, unless that names a longer wait than any pause."""
        pauses_s = self._shared.pauses_s
        for pause_s in pauses_s:
            answer = await self._follow(method, url, authorization, form)
            named_s = _retry_after_s(answer) or 0.0
            if answer.status != 429 or named_s > max(pauses_s):
                return answer
            await trio.sleep(max(pause_s, named_s))
        return await self._follow(method, url, authorization, form)

    async def _follow(self, method: str, url: str, authorization: str, form: str) -> Response:
        """A redirect to another server takes no credentials along."""
        first = urlsplit(url)[:2]
        for _ in range(REDIRECTS_MAX + 1):
            if not (url.startswith("https://") or self._place.insecure):
                raise EdgekError(f"{self._host} refers to a server without TLS")
            headers = {"Accept": _ACCEPT}
            if authorization and urlsplit(url)[:2] == first:
                headers["Authorization"] = authorization
            if form:
                headers["Content-Type"] = "application/x-www-form-urlencoded"
            answer = await fetch(
                method,
                url,
                timeout_s=TIMEOUT_S,
                headers=headers,
                body=form.encode(),
                body_bytes_max=BYTES_MAX,
                tls=self._place.tls,
            )
            if form or answer.status not in (301, 302, 303, 307, 308):
                break
            url = urljoin(url, answer.headers["location"])
        return answer

    async def _log_in(self, challenge: str) -> None:
        login, basic = self._login, ""
        if login and login.username:
            basic = (
                f"Basic {base64.b64encode(f'{login.username}:{login.password}'.encode()).decode()}"
            )
        if not challenge.lower().startswith("bearer "):
            self._authorization = basic
            return
        realm, service = _realm(challenge)
        query = {"scope": f"repository:{self._place.path}:pull"}
        query |= {"service": service} if service else {}
        if login and login.token:
            query |= {
                "grant_type": "refresh_token",
                "refresh_token": login.token,
                "client_id": "edgek",
            }
            answer = await self._fetch("POST", realm, "", urlencode(query))
        else:
            separator = "&" if "?" in realm else "?"
            answer = await self._fetch("GET", f"{realm}{separator}{urlencode(query)}", basic)
        doc = orjson.loads(self._accepted(answer).body)
        self._authorization = "Bearer " + (doc.get("token") or doc["access_token"])

    def _accepted(self, answer: Response) -> Response:
        host, status = self._host, answer.status
        if status == 429:
            wait_s = _retry_after_s(answer) or WAIT_S
            self._shared.limited[host, self._login] = trio.current_time() + wait_s
            raise self._limit(wait_s)
        if status >= 500:
            outage = f"{host} has an outage (HTTP {status})"
            if status > 500:  # One broken repository must not hold up the others.
                self._down[host] = outage
            raise Passing(outage)
        if status in (401, 403):
            who = "the pull Secret" if self._login else NO_LOGIN
            error = EdgekError(f"{host} refuses {who}, or has no such image (HTTP {status})")
            raise error if self._login else error.with_facts(cause=LOGIN_NEEDED)
        if status != 200:
            wanted = "digest" if ":" in self._place.tag else "tag"
            what = f"has no such {wanted}" if status == 404 else "gives an unexpected answer"
            raise EdgekError(f"{host} {what} (HTTP {status})")
        return answer

    def _limit(self, wait_s: float) -> Passing:
        return Passing(f"{self._host} limits the rate of requests (HTTP 429)", wait_s)


def _preferred(challenges: str) -> str:
    """Return the Bearer challenge if there is one, since only that also serves without a login."""
    bearer = _BEARER.search(challenges)
    return bearer[1] if bearer else challenges


def _realm(challenge: str) -> tuple[str, str]:
    """Return the token server's URL, and the name that it has for the registry."""
    stated = dict(re.findall(r'\b(realm|service)="([^"]*)"', challenge))
    return stated.get("realm", ""), stated.get("service", "")


def _retry_after_s(answer: Response) -> float | None:
    """Return the wait that the answer names, if it names one in a standard form."""
    text = answer.headers.get("retry-after", "")
    try:
        wait_s = (
            int(text) if text.isdigit() else parsedate_to_datetime(text).timestamp() - time.time()
        )
    except ValueError, OverflowError:
        return None
    return max(1.0, min(wait_s, WAIT_MAX_S))


def _is_half_used(answer: Response) -> bool:
    """Docker Hub states its allowance of pulls as in `ratelimit-limit: 100;w=21600`."""
    allowed = _COUNT.match(answer.headers.get("ratelimit-limit", ""))
    remaining = _COUNT.match(answer.headers.get("ratelimit-remaining", ""))
    if allowed is None or remaining is None:
        return False
    return int(remaining[0]) <= int(allowed[0]) / 2


def _platforms(index: Any, architectures: Collection[str]) -> Platforms:
    built: Platforms = {}
    for entry in index.get("manifests", ()):
        if (platform := entry.get("platform", {})).get("os") == "linux":
            built.setdefault(platform["architecture"], []).append(entry["digest"])
    usable = ((host, name) for host in architectures for name in built if runs(host, name))
    return {host: sorted(built.get(host, built[name])) for host, name in usable}
