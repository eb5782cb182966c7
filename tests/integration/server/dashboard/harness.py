"""An API server over a store in memory, and a tab of Chromium that is logged in to its page."""

import queue
import sys
import threading
from contextlib import contextmanager

import trio
from playwright.sync_api import expect

from tests.support.browser import chromium, login_link
from tests.support.network import netns
from tests.support.server.rolekit import cluster


class Agent:
    """The server runs in a thread, because Playwright blocks."""

    def __init__(self, it, stop):
        self.it, self.world, self.stop = it, it.world, stop
        self.token = trio.lowlevel.current_trio_token()

    def run(self, function, *arguments):
        async def connected():
            self.it.client = await self.world.client()  # An idle connection may have been closed.
            return await function(*arguments)

        return trio.from_thread.run(connected, trio_token=self.token)

    def put(self, *documents):
        self.run(self.it.put, *documents)

    def ask(self, *request):
        return self.run(self.it.ask, "", *request).json()

    def commit(self, write):
        self.run(self.world.store.commit, [write])


@contextmanager
def serving_agent(**options):
    started = queue.Queue()

    async def serve():
        async with cluster(**options) as it:
            stop = trio.Event()
            started.put(Agent(it, stop))
            await stop.wait()

    thread = threading.Thread(target=trio.run, args=(serve,), daemon=True)
    thread.start()
    made = started.get(timeout=60)
    try:
        yield made
    finally:
        made.token.run_sync_soon(made.stop.set)
        thread.join()


@contextmanager
def open_tab(name, socket, **options):
    """The browser and `edgek dashboard` run in a network namespace of this name."""
    netns.skip_unless_possible()
    edgek = [sys.executable, "-m", "edgek.cli.main", "--socket", str(socket)]
    with (
        netns.Namespace(name) as space,
        login_link(["nsenter", f"--net={space.path}", *edgek]) as link,
        chromium(space.name) as browser,
    ):
        page = browser.new_page(**options)
        page.problems = []
        page.on("pageerror", lambda error: page.problems.append(str(error)))
        page.on("console", lambda line: "Policy" in line.text and page.problems.append(line.text))
        page.goto(link)
        expect(page.get_by_role("banner")).to_contain_text("Live")
        yield page


def press(scope, name):
    scope.get_by_role("button", name=name, exact=True).click()
