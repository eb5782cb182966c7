"""A login that has ended stays so."""

import time
from types import SimpleNamespace

import pytest

from edgek.api.machinery import times
from tests.shell.server.dashboard.lasting_logins import listed, log_in, status
from tests.shell.server.dashboard.page import LINK, LOGIN
from tests.support.cluster.peerkit import until
from tests.support.server.accesskit import serving_tls

ANN = "/apis/edgek.dev/v1/users/ann"


async def short_login(site, pair):
    code = (await (await site.client(pair)).ask("POST", LINK)).json()["code"]
    return (await (await site.client()).ask("POST", LOGIN, {"code": code})).json()["token"]


async def expire_at(site, at):
    ann = (await site.admin("GET", ANN)).json()
    ann["spec"]["expires"] = times.epoch_to_wire(at)
    assert (await site.admin("PUT", ANN, ann)).status == 200
    if site.port.logins:
        await until(lambda: all(it.user_expires == at for it in site.port.logins.oldest_first()))


@pytest.mark.parametrize("logs_in", [log_in, short_login])
@pytest.mark.parametrize(("extended_after_s", "answer"), [(50, 200), (150, 401)])
async def test_only_an_extension_in_time_keeps_a_login(tmp_path, logs_in, extended_after_s, answer):
    began = int(time.time())
    clock = SimpleNamespace(now=began)
    async with serving_tls(tmp_path, now=lambda: clock.now) as site:
        pair = await site.user("ann", role="view")
        await expire_at(site, began + 100)
        token = await logs_in(site, pair)
        clock.now += extended_after_s
        await expire_at(site, began + 1000)
        assert await status(site, token) == answer
        clock.now = began + 200
        assert await status(site, token) == answer


async def test_a_lasting_login_ends_with_an_expiry_that_was_set_later(site):
    token = await log_in(site, await site.user("ann", role="view"))
    await expire_at(site, int(time.time()) - 60)
    await expire_at(site, int(time.time()) + 3600)
    assert await status(site, token) == 401
    assert list(site.port.logins_folder.iterdir()) == []


@pytest.mark.parametrize("logs_in", [log_in, short_login])
async def test_a_viewer_logs_out_of_that_login_alone(site, logs_in):
    pair = await site.user("ann", role="view")
    token, other = await logs_in(site, pair), await log_in(site, pair)
    assert await status(site, token, "DELETE", LOGIN) == 200
    assert (await status(site, token), await status(site, other)) == (401, 200)
    assert len(await listed(site)) == len(list(site.port.logins_folder.iterdir())) == 1
