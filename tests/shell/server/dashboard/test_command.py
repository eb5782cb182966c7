"""`edgek dashboard`, as a process of its own."""

import os
import re
import subprocess
from base64 import b64encode
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import orjson
import trio

from tests.shell.server.dashboard.page import LOGIN, PODS, WATCH, Page, bearer, upgrade
from tests.shell.server.documents import EDGEK
from tests.support.cluster.peerkit import until
from tests.support.server.accesskit import CREDENTIALS
from tests.support.server.serverkit import Client, serving


class Loopback:
    def __init__(self, link):
        self.port, self.code = urlsplit(link).port, link.partition("#login=")[2]
        self.own, self.streams = {"host": f"127.0.0.1:{self.port}"}, []

    async def client(self):
        self.streams.append(await trio.open_tcp_stream("127.0.0.1", self.port))
        return Client(self.streams[-1])

    async def ask(self, method, path, document=None, **headers):
        return await (await self.client()).ask(method, path, document, headers=self.own | headers)

    async def login(self):
        return (await self.ask("POST", LOGIN, {"code": self.code})).json()["token"]


@asynccontextmanager
async def running(*arguments, **environment):
    process = await trio.lowlevel.open_process(
        [*EDGEK, *map(str, arguments)], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        env=os.environ | environment,
    )  # fmt: skip
    loopback = None
    try:
        loopback = Loopback((await process.stdout.receive_some()).decode().strip())
        yield loopback
    finally:
        for stream in loopback.streams if loopback else ():
            stream.socket.close()
        process.stdout.close()
        process.terminate()
        with trio.CancelScope(shield=True):
            await process.wait()


async def test_only_the_page_with_the_link_reaches_the_agent(site):
    async with running("--socket", site.world.config.socket, "dashboard", "--no-open") as local:
        assert "content-security-policy" in (await local.ask("GET", "/ui/")).headers
        for path in (PODS, "/ui/../api/v1/pods", f"{PODS}/web/proxy/", WATCH):
            assert (await local.ask("GET", path)).status == 401, path
        assert (await local.ask("POST", LOGIN, {"code": "guess"})).status == 401
        token = await local.login()
        assert (await local.ask("POST", LOGIN, {"code": local.code})).status == 401
        made = await local.ask(
            "POST", "/api/v1/namespaces", {"metadata": {"name": "a"}}, **bearer(token)
        )
        assert made.status == 201
        for other in ({"origin": "http://127.0.0.1:1"}, {"origin": "null"}, {"host": "a.example"}):
            assert (await local.ask("GET", PODS, **bearer(token), **other)).status == 403
            assert (await local.ask("GET", WATCH, **upgrade(token), **other)).status == 403

        stream, host = (await local.client()).stream, local.own["host"]
        two = "".join(f"GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n" for path in ("/ui/", PODS))
        await stream.send_all(two.encode())
        assert b"".join([data async for data in stream]).count(b"HTTP/1.1 ") == 1


async def test_a_session_outlasts_the_agent(tmp_path, nursery):
    link = tmp_path / "s"

    async def agent(task_status):
        with trio.CancelScope() as scope:
            async with serving() as world:
                link.unlink(missing_ok=True)
                link.symlink_to(world.config.socket)
                task_status.started(scope)
                await trio.sleep_forever()

    first = await nursery.start(agent)
    async with running("--socket", link, "dashboard", "--no-open") as local:
        token = await local.login()
        page = await Page.open(await local.client(), token, headers=local.own)
        first.cancel()
        await page.until(lambda: page.closed)
        await until(lambda: not link.exists())
        assert (await local.ask("GET", PODS, **bearer(token))).status == 503
        await nursery.start(agent)
        page = await Page.open(await local.client(), token, headers=local.own)
        assert await page.list(1, PODS) == set()


async def test_the_browsers_arguments_have_no_code(site, tmp_path):
    browser, seen = tmp_path / "browser", tmp_path / "seen"
    browser.write_text(f'#!/bin/sh\nprintf %s "$*" > {seen}.new; mv {seen}.new {seen}\n')
    browser.chmod(0o755)
    environment = {"BROWSER": str(browser), "TMPDIR": str(tmp_path)}
    async with running("--socket", site.world.config.socket, "dashboard", **environment) as local:
        while not seen.exists():  # noqa: ASYNC110
            await trio.sleep(0.02)
        file = Path(seen.read_text().removeprefix("file://"))
        assert os.stat(file).st_mode & 0o777 == 0o600
        local.code = re.search(r"#login=([\w-]+)", await trio.Path(file).read_text())[1]
        assert await local.login()


async def test_a_kubeconfig_gives_its_users_role_on_loopback_and_on_the_tls_port(site, tmp_path):
    certificate, key = await site.user("ann", role="view")
    await site.user("bob")
    server, config = f"https://127.0.0.1:{site.port.number}", tmp_path / "kubeconfig"
    authority = b64encode(site.port.trust.authority.certificate).decode()
    user = {"client-certificate-data": certificate, "client-key-data": key}
    config.write_bytes(orjson.dumps({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [
            {"name": "c", "cluster": {"server": server, "certificate-authority-data": authority}}
        ],
        "users": [{"name": "u", "user": {k: b64encode(v).decode() for k, v in user.items()}}],
    }))  # fmt: skip
    command = [*EDGEK, "--kubeconfig", config, "dashboard", "--remote"]
    link = (await trio.run_process(command, capture_stdout=True)).stdout.decode().strip()
    address, _, code = link.partition("#login=")
    assert address == f"{server}/ui/"
    assert (await (await site.client()).ask("POST", LOGIN, {"code": code})).status == 200

    async with running("--kubeconfig", config, "dashboard", "--no-open") as local:
        token = await local.login()
        assert (await local.ask("DELETE", PODS, **bearer(token))).status == 403
        page = await Page.open(await local.client(), token, headers=local.own)
        assert (await page.list(1, PODS), page.user) == (set(), "ann")
        await site.admin("DELETE", f"{CREDENTIALS}/ann")
        await page.until(lambda: page.closed)
        assert (await local.ask("GET", PODS, **bearer(token))).status == 401
