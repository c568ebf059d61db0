"""Opens the web interface of a lab in a real browser: Debian's Chromium, driven by Playwright.

    from playwright.sync_api import expect
    from tests.harness.pages import Pages

    def test_a_node_has_a_page(pages: Pages) -> None:
        page = pages.open("/nodes")                             # node 1 of three, logged in as administrator
        page.get_by_role("link", name="n2").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("n2")

The lab is `pages.cluster` (cluster.py). `expect` waits until its condition is true; never wait for a fixed
time. After each test, any line in the browser's console and any error in a script fails the test. This also finds
everything that the Content-Security-Policy blocks. If a test causes such a line itself, for example by stopping a node,
it first calls `pages.expect_in_console("ERR_CONNECTION_REFUSED")`.
"""

from __future__ import annotations

import re
import shlex
import shutil
import ssl
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Page, expect, sync_playwright

from clusterd.web import assets
from clusterd.web.callers import COOKIE
from tests.harness.cluster import Cluster
from tests.harness.waiting import PATIENCE

FLAGS = (
    "--ignore-certificate-errors",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-first-run",
)
PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True, "is_mobile": True}
"""Options of `Pages.open` for a phone."""
needs_assets = pytest.mark.skipif(not assets.FOLDER.exists(), reason="needs noVNC and xterm.js: run `make assets`")

OPENING = 60.0
"""Seconds to wait for a page. The first one starts the web service, whose processor others may be using."""
expect.set_options(timeout=PATIENCE * 1000)
_UNCHECKED = ssl._create_unverified_context()


@contextmanager
def chromium(start: Sequence[str] = ()) -> Iterator[Browser]:
    """Run Chromium without a window. Skip the test if it is not installed.

    start: the start of the command line, such as that of a simulated host.
    """
    program = shutil.which("chromium")
    if program is None:
        pytest.skip("needs chromium: run `make test-deps` as root")
    with tempfile.TemporaryDirectory() as folder:
        if start:
            script = Path(folder, "chromium")
            script.write_text(f'#!/bin/sh\nexec {shlex.join(start)} {program} "$@"\n')
            script.chmod(0o700)
            program = str(script)
        yield from _run(program)


def _run(program: str) -> Iterator[Browser]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=list(FLAGS))
        yield browser
        browser.close()


class Pages:
    """The pages of a lab in a browser that has no cookies yet. Collects the lines in its console."""

    def __init__(self, browser: Browser, cluster: Cluster) -> None:
        self.cluster = cluster
        self._browser = browser
        self._contexts: dict[str, BrowserContext] = {}
        self._console: list[str] = []
        self._expected: list[str] = []

    def address(self, path: str, node: int = 1) -> str:
        return f"{self.cluster.lab.web_address(node)}{path.removeprefix('/')}"

    def open(self, path: str = "/", node: int = 1, login: tuple[str, str] | None = ("", ""), **options: Any) -> Page:
        """Open a page of a node in a new tab.

        login:   user and password; by default, those of a one-time link for the administrator. None: nobody.
        options: those of Playwright's `new_context`, such as `color_scheme="dark"`, `java_script_enabled=False` or
                 `**PHONE`. Tabs with the same options share their cookies, as in one browser.
        """
        self._start_service(node)
        context = self._context(options)
        if login is not None:
            context.add_cookies([{"name": COOKIE, "value": self._ticket(node, *login), **self._cookie(node)}])
        page = context.new_page()
        page.goto(self.address(path, node))
        return page

    def expect_in_console(self, pattern: str) -> None:
        """Accept lines in the console that match a regular expression."""
        self._expected.append(pattern)

    def close(self) -> None:
        """Close all tabs. Fail if the console has unexpected lines."""
        for context in self._contexts.values():
            context.close()
        unexpected = [line for line in self._console if not any(re.search(one, line) for one in self._expected)]
        assert not unexpected, "\n".join(["in the browser's console:", *unexpected])

    def _start_service(self, node: int) -> None:
        """Wait until the node's web service answers. It starts with its first visitor, and Chromium is impatient."""
        with urlopen(self.address("/static/icon.svg", node), timeout=OPENING, context=_UNCHECKED):
            pass

    def _context(self, options: Mapping[str, Any]) -> BrowserContext:
        key = repr(sorted(options.items()))
        if key not in self._contexts:
            context = self._browser.new_context(ignore_https_errors=True, **options)
            context.set_default_timeout(PATIENCE * 1000)
            context.set_default_navigation_timeout(OPENING * 1000)
            context.on("console", self._on_console)
            context.on("weberror", lambda error: self._console.append(f"error: {error.error}"))
            self._contexts[key] = context
        return self._contexts[key]

    def _on_console(self, message: ConsoleMessage) -> None:
        self._console.append(f"{message.type}: {message.text} ({message.location['url']})")

    def _ticket(self, node: int, user: str, secret: str) -> str:
        with self.cluster.client(node) as client:
            return str(client.log_in("127.0.0.1", user, secret or client.create_web_link()["secret"])["ticket"])

    def _cookie(self, node: int) -> dict[str, Any]:
        return {"url": self.address("/", node), "secure": True, "httpOnly": True, "sameSite": "Strict"}


def paste(page: Page, text: str) -> None:
    """Paste a text into the element that has the focus."""
    script = """(text) => {
      const clipboardData = new DataTransfer();
      clipboardData.setData("text", text);
      document.activeElement.dispatchEvent(new ClipboardEvent("paste", {clipboardData, bubbles: true}));
    }"""
    page.evaluate(script, text)


def accessibility_faults(page: Page) -> list[str]:
    """Return what axe finds in light and dark: missing labels, low contrast and other obstacles.

    They make a page hard to use for people with disabilities.
    """
    axe, faults = Axe(), []
    for colors, rules in (("light", {}), ("dark", {"runOnly": ["color-contrast"]})):
        page.emulate_media(color_scheme=colors)
        found = axe.run(page, options={"resultTypes": ["violations"], **rules}).response["violations"]
        faults += [
            f"{colors}: {one['id']}: {node['html']} ({node['failureSummary']})"
            for one in found
            for node in one["nodes"]
        ]
    return faults
