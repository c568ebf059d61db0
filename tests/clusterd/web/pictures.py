"""Takes pictures of the web interface.

python -m tests.clusterd.web.pictures                  the picture in README.md, of a real lab with one node down
python -m tests.clusterd.web.pictures DIRECTORY [N]    all pages of an invented cluster of N nodes (default: 3) that
                                                       is healthy, has problems, or has lost quorum
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Route, expect

from tests.clusterd.web import browser as fake
from tests.clusterd.web.invented import STATES, InventedCluster, served
from tests.harness.cluster import Cluster, clusterctl
from tests.harness.pages import PHONE, Pages, chromium

ROOT = Path(__file__).resolve().parents[3]
README = ROOT / "docs/web.png"
PAGES = ("/", "/nodes", "/nodes/hp2", "/network", "/files", "/files/corosync.conf", "/history", "/options", "/login")
SIZES: dict[str, dict[str, Any]] = {"desktop": {"viewport": {"width": 1280, "height": 800}}, "phone": PHONE}


def take(browser: Browser, pages: fake.Browser, path: str, file: Path, **options: Any) -> None:
    """Take a picture of one page. Its requests are answered by the application in this process."""

    def answer(route: Route) -> None:
        found = pages.get(route.request.url)
        route.fulfill(status=found.status_code, headers=dict(found.headers), body=found.content)

    context = browser.new_context(java_script_enabled=False, **options)
    context.route("**/*", answer)
    page = context.new_page()
    page.goto(f"{fake.ORIGIN}{path}")
    page.screenshot(path=file, full_page=True)
    context.close()


def take_readme(browser: Browser) -> None:
    """Take the picture for README.md, and print the status that belongs to it."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster.up("example", Path(folder, "lab"), 5, 2, "system.sched_rr=yes")
        try:
            page = Pages(browser, cluster).open(color_scheme="light", viewport={"width": 1280, "height": 1100})
            page.wait_for_timeout(20_000)  # until the round trips no longer show the start
            expect(page.locator(".meter")).to_have_count(10)
            cluster.kill(3)
            expect(page.locator(".events")).to_contain_text("n3")
            expect(page.locator(".problems")).to_contain_text("n3")
            page.screenshot(path=README, full_page=True)
            print(clusterctl("--socket", cluster.lab.socket(1), "status").stdout.decode())
        finally:
            cluster.down()


def main() -> None:
    with chromium() as browser:
        if len(sys.argv) == 1:
            take_readme(browser)
            return
        place, count = Path(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 3
        place.mkdir(parents=True, exist_ok=True)
        for state in STATES:
            with served(InventedCluster(count, state)) as pages:
                for path in PAGES:
                    for size, options in SIZES.items():
                        for colors in ("light", "dark"):
                            name = path.strip("/").replace("/", "-") or "overview"
                            take(
                                browser,
                                pages,
                                path,
                                place / f"{name}-{state}-{size}-{colors}.png",
                                color_scheme=colors,
                                **options,
                            )


if __name__ == "__main__":
    main()
