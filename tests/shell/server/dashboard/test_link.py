"""A link for another device, from the node's socket."""

import hashlib
import logging
import os
import pty
import pwd
import socket
import subprocess

import pytest
import trio

from edgek.server.dashboard import link_port, login
from tests.shell.server.dashboard.page import LINK, LOGIN, PODS, bearer
from tests.shell.server.documents import EDGEK
from tests.support.cluster.peerkit import until
from tests.support.server.accesskit import serving_tls

OPEN = f"{LINK}?open=true"
NO_SCREEN = {"DISPLAY": "", "WAYLAND_DISPLAY": "", "BROWSER": ""}


async def test_the_command_opens_the_port_and_names_its_certificate_and_the_login(site, caplog):
    caplog.set_level(logging.INFO)
    assert site.port.number == 0
    command = [*EDGEK, "--socket", site.world.config.socket, "dashboard", "--remote"]
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
    address, _, code = done.stdout.decode().strip().partition("#login=")
    assert address == f"https://127.0.0.1:{site.port.number}/ui/"
    browser = await site.client()
    certificate = browser.stream.getpeercert(binary_form=True)
    assert hashlib.sha256(certificate).digest().hex(":").upper() in done.stderr.decode()

    assert (await browser.ask("GET", PODS)).status == 401
    browser = await site.client()
    session = bearer((await browser.ask("POST", LOGIN, {"code": code})).json()["token"])
    assert (await browser.ask("POST", LOGIN, {"code": code})).status == 401
    namespace = {"metadata": {"name": "a"}}
    made = await browser.ask("POST", "/api/v1/namespaces", namespace, headers=session)
    assert made.status == 201
    assert (await browser.ask("POST", OPEN, headers=session)).status == 403
    name = f"{pwd.getpwuid(os.getuid()).pw_name}@{site.world.config.node_name}"
    assert f"login: user='{name}' from=127.0.0.1" in caplog.text
    assert f"write: user='{name}' from=127.0.0.1 method=POST path=/api/v1/names" in caplog.text
    assert code not in caplog.text


async def test_the_port_closes_with_an_unused_link_and_with_the_session(site, monkeypatch):
    monkeypatch.setattr(link_port, "OPEN_WAIT_S", 0.5)
    monkeypatch.setattr(login, "CODE_S", 1)
    monkeypatch.setattr(login, "SESSION_S", 2)
    assert (await site.admin("POST", OPEN)).json()["port"] == site.port.number != 0
    await until(lambda: site.port.number == 0)

    code = (await site.admin("POST", OPEN)).json()["code"]
    began = trio.current_time()
    assert (await (await site.client()).ask("POST", LOGIN, {"code": code})).status == 200
    await until(lambda: site.port.number == 0)
    assert trio.current_time() - began >= 2


async def test_asking_to_open_the_port_gives_nobody_more_rights(site):
    own = await site.client(await site.user("ann", role="view"))
    code = (await own.ask("POST", OPEN)).json()["code"]
    session = bearer((await own.ask("POST", LOGIN, {"code": code})).json()["token"])
    assert (await (await site.client()).ask("DELETE", PODS, headers=session)).status == 403
    local = await site.world.client()
    assert (await local.ask("POST", OPEN, headers={"impersonate-user": "ann"})).status == 403
    assert not site.port.is_held()


async def test_a_port_that_another_program_has_is_explained(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        async with serving_tls(tmp_path, api_port=other.getsockname()[1]) as site:
            answer = await site.admin("POST", OPEN)
    assert answer.status == 503
    assert "set api_port to a free port" in answer.json()["message"]


@pytest.mark.parametrize("has_terminal", [True, False])
async def test_without_a_screen_a_person_is_offered_the_link_and_a_script_is_not(
    site, has_terminal
):
    ours, theirs = pty.openpty()
    command = ["setsid", *["--ctty"] * has_terminal, *EDGEK]
    process = await trio.lowlevel.open_process(
        [*command, "--socket", site.world.config.socket, "dashboard"],
        stdin=theirs if has_terminal else subprocess.DEVNULL,
        stdout=theirs,
        stderr=theirs,
        env=os.environ | NO_SCREEN,
    )
    os.close(theirs)
    shown = b""
    try:
        async with trio.lowlevel.FdStream(ours) as terminal:
            await terminal.send_all(b"\n")
            while b"#login=" not in shown:
                shown += await terminal.receive_some()
    finally:
        process.kill()
        await process.wait()
    assert (b"https://" if has_terminal else b"http://127.0.0.1") in shown
    assert (b"has no screen" if has_terminal else b"add --remote") in shown
    assert site.port.is_held() == has_terminal
