"""The page on which a fresh host creates or joins a cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Literal

import pytest

from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.setup_page import CTL, CURL, SetupPage
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.needs("root")]


def members(host: NamespaceHost) -> list[str]:
    """Return the names of the online nodes, or nothing without quorum."""
    status = json.loads(host.ctl("status", "--json").stdout)
    return [node["name"] for node in status["nodes"] if node["online"]] if status["quorum"]["quorate"] else []


def served_fingerprint(host: NamespaceHost) -> str:
    """Return the fingerprint of the certificate that the web interface uses."""
    show = "openssl s_client -connect localhost:8006 </dev/null 2>/dev/null | openssl x509 -noout -sha256 -fingerprint"
    return host.run_line(show).stdout.strip().partition("=")[2]


@pytest.mark.system
def test_r035_two_fresh_hosts_become_a_cluster(tmp_path: Path) -> None:
    """The chapters "Create via Web GUI" and "Join Node to Cluster via GUI", with forms only."""
    with hosts(tmp_path, ["hp1", "hp2"], networks=2) as (one, two):
        page = SetupPage(one)
        created = page.create("prod", **{f"link_{one.address(1)}": "1", f"link_{one.address(0)}": "0"})
        assert "is in cluster prod" in created, created
        assert served_fingerprint(one) in created
        assert "logs in one browser as administrator" in page.get("/continue"), "the creator needs no password"
        assert page.command.wait(20) == 0

        invitation = one.ctl("node", "invite").stdout
        page = SetupPage(two)
        networks = page.open() and page.get("/join")
        assert re.search(r"ms</span> to \d+ neighbor", networks), "the measured quality"
        assert "another cluster on this network is also named prod" in page.send("/create", name="prod")
        joined = page.join(invitation)
        assert served_fingerprint(two) in joined, joined
        assert 'name="password"' in page.get("/continue"), "the next login is that of the cluster"
        assert page.command.wait(20) == 0
        assert members(one) == members(two) == ["hp1", "hp2"]
        links = json.loads(two.ctl("link", "list", "--json").stdout)["links"]
        assert {link["local"].partition(":")[0] for link in links} == {two.address(0), two.address(1)}


@pytest.mark.timeout(300)
def test_the_page_in_a_browser_with_scripts(tmp_path: Path) -> None:
    """The effect appears while the user types, the output while the command runs. No page has accessibility faults."""
    from tests.harness.pages import accessibility_faults, chromium

    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two), chromium(["nsenter", "-t", str(one.pid), "--net"]) as browser:
        tab = browser.new_page(ignore_https_errors=True)
        tab.set_default_timeout(60000)
        console, faults = list[str](), list[str]()
        tab.on("console", lambda message: console.append(message.text))
        tab.on("pageerror", lambda error: console.append(str(error)))

        def click(role: Literal["button", "link"], name: str) -> None:
            tab.get_by_role(role, name=name, exact=True).wait_for()
            faults.extend(accessibility_faults(tab))
            tab.get_by_role(role, name=name, exact=True).click()

        tab.goto(SetupPage(one).link["url"])
        click("button", "Continue")
        click("link", "Create a cluster")
        tab.get_by_label("Name").fill("prod")
        tab.get_by_text("clusterctl create prod --link0 10.100.0.1").wait_for()
        click("button", "Create")
        click("link", "Open the web interface")
        tab.get_by_role("button", name="Log in").click()
        tab.get_by_role("button", name="Add a node").click()
        command = tab.locator("#command").inner_text()

        tab.goto(SetupPage(two).link["url"])
        click("button", "Continue")
        click("link", "Join a cluster")
        tab.get_by_label("Join information or token").fill(command)
        click("button", "Check")
        click("button", "Join")
        click("link", "Open the web interface")
        tab.get_by_label("Password").wait_for()
        assert members(one) == ["hp1", "hp2"]
        assert (console, faults) == ([], [])


def test_a_page_that_is_still_open_ends_without_a_traceback(tmp_path: Path) -> None:
    with hosts(tmp_path, ["hp1"]) as (host,):
        page = SetupPage(host, ("sh", "-c", 'exec "$@" 2> /run/errors', "sh", *CTL))
        page.open()
        stream = host.start_command(*CURL, "Sec-Fetch-Site: same-origin", "--no-buffer", f"{page.origin}/live")
        assert stream.stdout is not None and stream.stdout.readline()
        page.signal("TERM")
        assert stream.wait(20) == 0
        wait_until(lambda: host.run("pgrep", "--full", "clusterd.web.new_host", check=False).returncode == 1)
        assert "Traceback" not in host.run("cat", "/run/errors").stdout


def test_the_page_has_no_rights(tmp_path: Path) -> None:
    """Its process has another user, no capabilities, and cannot get any."""
    with hosts(tmp_path, ["hp1"]) as (host,):
        page = SetupPage(host)
        pid = host.run("pgrep", "--full", "clusterd.web.new_host").stdout.strip()
        facts = dict(line.split(":\t", 1) for line in host.run("cat", f"/proc/{pid}/status").stdout.splitlines())
        assert "0" not in facts["Uid"].split() + facts["Gid"].split() and facts["NoNewPrivs"] == "1"
        assert {int(facts[name], 16) for name in ("CapEff", "CapPrm", "CapInh", "CapBnd", "CapAmb")} == {0}
        page.signal("HUP")  # the terminal is closed, and nothing is running
        assert page.command.wait(20) == 0
        wait_until(lambda: host.run("pgrep", "--full", "clusterd.web.new_host", check=False).returncode == 1)


@pytest.mark.parametrize(("signal", "expected"), [("HUP", ["hp1", "hp2"]), ("INT", ["hp1"])])
def test_a_join_is_never_left_half_done(signal: str, expected: list[str], tmp_path: Path) -> None:
    """Closing the terminal does not interrupt a join. Ctrl-C rolls it back."""
    with hosts(tmp_path, ["hp1", "hp2"]) as (one, two):
        one.ctl("create", "prod")
        page = SetupPage(two)
        page.open()
        page.send("/join", invitation=one.ctl("node", "invite").stdout)
        page.send("/join/run")
        wait_until(lambda: "admitted" in page.get("/progress"))
        page.signal(signal)
        if signal == "HUP":
            assert "is in cluster prod" in page.wait_until_done()
            page.get("/continue")
        assert page.command.wait(30) == 0
        wait_until(lambda: members(one) == expected)
        assert (two.ctl("status", check=False).returncode == 0) == ("hp2" in expected)
