"""Visits the dashboard of a real host in Chromium, and notes the page's errors."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import Browser, BrowserContext, Locator, Page, expect

PATIENCE_MS = 60_000
PHONE = {"width": 390, "height": 844}
MARKUP = "<img src=x onerror=alert(1)><b>bold"
TOO_WIDE = """[...document.querySelectorAll("body *")]
    .filter((it) => it.scrollWidth > it.clientWidth && it.clientWidth)
    .map((it) => it.outerHTML.slice(0, 400)).join("\\n")"""
expect.set_options(timeout=PATIENCE_MS)


class Observer:
    """Opens browser profiles, and records their requests and what must never happen in them."""

    def __init__(self, browser: Browser) -> None:
        self.browser = browser
        self.requests: list[str] = []
        self.problems: list[str] = []

    def profile(self, link: str, **options) -> BrowserContext:
        def on_request(url: str) -> None:
            self.requests.append(url)
            if urlsplit(url).netloc != urlsplit(link).netloc:
                self.problems.append(f"request to another origin: {url}")

        def on_console(message) -> None:
            # Chromium also logs the API's refusals, and failed connections to a node that is away.
            # Violations of the content security policy have other texts.
            refusal = re.match("Failed to load resource|WebSocket connection to", message.text)
            is_file = "/ui/" in message.location["url"] and "status of 404" in message.text
            if message.type == "error" and (is_file or not refusal):
                self.problems.append(f"console: {message.text} {message.location['url']}")

        context = self.browser.new_context(**options)
        context.set_default_timeout(PATIENCE_MS)
        context.on("request", lambda request: on_request(request.url))
        context.on("page", lambda page: page.on("websocket", lambda ws: on_request(ws.url)))
        context.on("console", on_console)
        context.on("weberror", lambda error: self.problems.append(f"exception: {error.error}"))
        return context


def visit(page: Page, route: str) -> None:
    page.goto(f"{page.url.partition('#')[0]}#/{route}")


def region(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name)


def link_of(node, *flags):
    return node.edgek(*flags, "dashboard", "--remote").strip()


def link_as(role, node, tmp_path):
    kubeconfig = tmp_path / role
    name = f"{role}-{os.urandom(3).hex()}"
    kubeconfig.write_text(node.edgek("user", "create", name, "--role", role))
    return link_of(node, "--kubeconfig", str(kubeconfig))


def press(scope, name):
    scope.get_by_role("button", name=name, exact=True).click()


def look(page, name):
    """Asserts that the page and its dialog fit a phone, and that no text has become markup."""
    if folder := os.environ.get("EDGEK_SCREENSHOTS"):
        is_whole = not page.get_by_role("dialog").count()
        page.screenshot(path=Path(folder, f"{name}.png"), full_page=is_whole)
    # One script finds and measures them, because a closed dialog is removed a moment later.
    overflows = "(parts) => parts.map((it) => it.scrollWidth - it.clientWidth)"
    assert max(page.locator("html, dialog").evaluate_all(overflows)) <= 0, page.evaluate(TOO_WIDE)
    assert page.locator("img, b").count() == 0
