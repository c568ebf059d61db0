"""Uses the setup page of a simulated host (tests/harness/hosts.py), as a browser without scripts does."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence

from tests.harness.hosts import NamespaceHost
from tests.harness.waiting import wait_until

CTL = (sys.executable, "-m", "clusterd.cli")
CURL = ["curl", "--silent", "--insecure", "--location", "-b", "/run/jar", "-c", "/run/jar", "--header"]


class SetupPage:
    """The page that `clusterctl web` serves on a host, and a browser on the same host."""

    def __init__(self, host: NamespaceHost, program: Sequence[str] = CTL) -> None:
        """program: the command that runs clusterctl."""
        self.host, self.command = host, host.start_command(*program, "web", "--json")
        assert self.command.stdout is not None
        self.link = json.loads(self.command.stdout.readline())
        self.origin, _, self.once = self.link["url"].partition("/login?once=")

    def open(self) -> str:
        """Use the link, and return the first page."""
        return self.send("/login", once=self.once)

    def get(self, path: str) -> str:
        return self._load(path)

    def send(self, path: str, **fields: str) -> str:
        """Submit a form, and return the page that follows. The form's fields may have spaces, here written as `_`."""
        data = [f"{name.replace('_', ' ')}={value}" for name, value in fields.items()]
        return self._load(path, *(word for one in data or [""] for word in ("--data-urlencode", one)))

    def _load(self, path: str, *options: str) -> str:
        return self.host.run(*CURL, "Sec-Fetch-Site: same-origin", *options, f"{self.origin}{path}").stdout

    def wait_until_done(self) -> str:
        """Wait until the command has ended, and return the page with its output."""
        wait_until(lambda: "Running</strong>" not in self.get("/progress"), timeout=60)
        return self.get("/progress")

    def signal(self, name: str) -> None:
        """Send a signal to the command on the terminal."""
        self.host.run("pkill", f"-{name}", "--full", "clusterd.cli web")

    def create(self, name: str, **fields: str) -> str:
        """Create a cluster, and return the last page."""
        self.open()
        assert self.host.address() in self.get("/create")
        self.send("/create", name=name, run="yes", **fields)
        return self.wait_until_done()

    def join(self, invitation: str) -> str:
        """Check whether this host can join, join, and return the last page. invitation: the copied text."""
        self.open()
        checks = self.send("/join", invitation=invitation)
        assert "can join</h1>" in checks, checks
        self.send("/join/run")
        return self.wait_until_done()
