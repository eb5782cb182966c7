"""A registry's 429 is told as that, and its wait is obeyed."""

import time

import pytest
import trio

from edgek.host.runtime.model import Image
from edgek.images.imported import Imported
from edgek.images.manager import Images, ImageUnavailable
from edgek.images.rate_limits import RateLimits
from edgek.images.tags import registry
from edgek.images.tags.mirrors import TagLocation
from edgek.util.net.http_client import Response
from tests.fakes.podman import FakeRuntime

WEB = "reg.test/team/web:1"


@pytest.mark.parametrize("limited", [("HEAD", "GET"), ("GET",), ()])
async def test_a_silent_pull_names_the_limit_and_waits(limited, nursery, tmp_path, monkeypatch):
    async def fetch(method, url, **_):
        if method in limited:
            return Response(429, {"retry-after": "3600"}, b"")
        return Response(200, {"docker-content-digest": "sha256:" + "a" * 64}, b"{}")

    async def at_once(function, *args, **_):  # A thread would make the clock real.
        return function(*args)

    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    monkeypatch.setattr(time, "time", lambda: 0.5)
    monkeypatch.setattr(registry, "fetch", fetch)
    monkeypatch.setattr(
        registry, "places", lambda *_: [TagLocation("reg.test", "web", "1", False, None)]
    )
    runtime = FakeRuntime({})
    runtime.remote[WEB], runtime.stalls[WEB] = Image("sha256:web"), trio.Event()
    images = Images(runtime, 2, Imported(tmp_path))
    images.rate_limits = RateLimits()
    await nursery.start(images.run)
    words = (
        r"reg.test limits .*429.* until 01:00:00 UTC \(hint: wait" if limited else "sent nothing"
    )
    for _ in range(2):
        with pytest.raises(ImageUnavailable, match=words):
            await images.ensure(WEB, "IfNotPresent", lambda *_: None)
    assert runtime.calls.count(f"pull {WEB}") == (1 if limited else 2)
    runtime.stalls[WEB].set()
    await trio.sleep(3600)
    assert (await images.ensure(WEB, "IfNotPresent", lambda *_: None)).id == "sha256:web"
