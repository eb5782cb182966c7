"""Log out in headless Chromium, on the page of `edgek dashboard` and on the agent's own."""

import queue
import sys
import threading
from contextlib import contextmanager

import pytest
import trio
from playwright.sync_api import expect

from tests.support.browser import CHROMIUM, chromium, login_link
from tests.support.network import netns
from tests.support.polling import until
from tests.support.server.accesskit import serving_tls
from tests.support.server.serverkit import FakePodIO

pytestmark = [
    pytest.mark.long,
    pytest.mark.netns,
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium (scripts/test installs it)"),
]
expect.set_options(timeout=60_000)
RUNNING = {"phase": "Running", "containerStatuses": [{"name": "c", "state": {"running": {}}}]}
LINK = "/apis/edgek.dev/v1/dashboard/link?open=true"
POD = "#/object/pods/default/web"
# The page closes no socket by itself here, so each end that a test sees is the server's.
KEEP_SOCKETS = """
  window.sockets = [];
  window.WebSocket = class extends WebSocket {
    constructor(...given) { super(...given); sockets.push(this); }
    close() {}
  };
"""
OPEN_SOCKETS = """() => [...new Set(sockets.filter((it) => it.readyState === WebSocket.OPEN)
  .map((it) => new URL(it.url).pathname.split("/").at(-1)))].sort()"""


class EchoingShells(FakePodIO):
    async def exec(self, pod, container, argv, **options):
        return await super().exec(pod, container, ["cat"], **options)


class Agent:
    """The server runs in a thread, because Playwright blocks."""

    def __init__(self, server):
        self.server, self.stop = server, trio.Event()
        self.token = trio.lowlevel.current_trio_token()

    def link(self, query=""):
        ask = self.server.admin
        made = trio.from_thread.run(ask, "POST", LINK + query, trio_token=self.token).json()
        return f"https://127.0.0.1:{made['port']}/ui/#login={made['code']}"


@pytest.fixture(scope="module")
def space():
    netns.skip_unless_possible()
    with netns.Namespace("log-out") as made:
        yield made


@pytest.fixture(scope="module")
def agent(space, tmp_path_factory):
    started, state = queue.Queue(), tmp_path_factory.mktemp("state")

    async def serve():
        async with serving_tls(state, pod_io=EchoingShells(lines={"c": [b"hello\n"]})) as server:
            await server.world.put_pod(status=RUNNING)
            made = Agent(server)
            started.put(made)
            await made.stop.wait()

    def run():
        with space.entered():
            trio.run(serve)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    made = started.get(timeout=60)
    yield made
    made.token.run_sync_soon(made.stop.set)
    thread.join()


@pytest.fixture(scope="module")
def browser(space):
    with chromium(space.name) as made:
        yield made


@pytest.fixture
def profile(browser):
    with browser.new_context(ignore_https_errors=True) as made:
        made.add_init_script(KEEP_SOCKETS)
        yield made


@contextmanager
def link_of(server, agent, space):
    if server == "agent":
        yield agent.link()
        return
    socket = str(agent.server.world.config.socket)
    edgek = [sys.executable, "-m", "edgek.cli.main", "--socket", socket]
    with login_link(["nsenter", f"--net={space.path}", *edgek]) as link:
        yield link


def opened(profile, address):
    page = profile.new_page()
    page.goto(address)
    expect(page.get_by_role("banner")).to_contain_text("Live")
    return page


def duplicate(page, fragment):
    """A tab that a page opens gets a copy of its sessionStorage, as a duplicated one does."""
    with page.context.expect_page() as made:
        page.evaluate("(fragment) => void open(location.pathname + fragment)", fragment)
    expect(made.value.get_by_role("banner")).to_contain_text("Live")
    return made.value


def expect_logged_out(page):
    expect(page.get_by_role("heading", name="Log in with a new link")).to_be_visible()


@pytest.mark.parametrize("server", ["command", "agent"])
def test_log_out_closes_the_watch_log_and_shell_of_a_duplicated_tab(server, agent, space, profile):
    with link_of(server, agent, space) as link:
        first = opened(profile, link)
        second = duplicate(first, f"{POD}?tab=logs")
        expect(second.get_by_role("main")).to_contain_text("hello")
        second.get_by_role("button", name="Shell", exact=True).click()
        expect(second.get_by_role("dialog").get_by_role("status")).to_have_text("Connected")
        assert second.evaluate(OPEN_SOCKETS) == ["exec", "log", "watch"]
        shell = agent.server.world.pod_io.sessions[-1]
        assert not shell.killed

        first.get_by_role("button", name="Log out").click()
        until(lambda: second.evaluate(OPEN_SOCKETS) == [], "the sockets close", 30)
        until(lambda: shell.killed, "the shell ends", 30)
        expect_logged_out(first)
        expect_logged_out(second)


def test_log_out_does_not_land_in_a_lasting_login_of_the_same_browser(agent, profile):
    lasting = opened(profile, agent.link("&ttlSeconds=600"))
    first = opened(profile, agent.link())
    second = duplicate(first, "#/")
    first.get_by_role("button", name="Log out").click()
    for page in (first, second):
        expect_logged_out(page)
        page.reload()
        expect_logged_out(page)
    lasting.reload()
    expect(lasting.get_by_role("banner")).to_contain_text("Live")
    first.goto(agent.link())
    expect(first.get_by_role("banner")).to_contain_text("Live")
