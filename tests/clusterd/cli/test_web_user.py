"""Commands that the web service runs: the cluster log names the user of the web interface, and not the service."""

from __future__ import annotations

import pytest

from tests.clusterd.cli.conftest import Ctl
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import FakeUsers


@pytest.fixture(autouse=True)
def admin(monkeypatch: pytest.MonkeyPatch, node: ServedNode) -> None:
    """The web service runs all commands for admin. The name in the environment has no effect."""
    node.server.users = FakeUsers()
    monkeypatch.setenv("CLUSTERD_CREDENTIAL", "admin:0:signed")
    monkeypatch.setenv("CLUSTERD_USER", "anna")
    monkeypatch.setenv("CLUSTERD_ADDRESS", "192.0.2.7")
    monkeypatch.setenv("SSH_CONNECTION", "10.0.0.1 50000 10.0.0.2 22")
    monkeypatch.setenv("SUDO_USER", "clusterd-web")


@pytest.mark.parametrize(
    "line",
    [
        "node set n2 --votes 2",
        "node set n2 --address 10.9.0.2",
        "link remove 1",
        "link set 1 --priority 7",
        "set totem.token 900",
        "expected 2",
        "key rotate",
        "config undo",
        "fs mkdir d",
    ],
)
def test_a_change_names_the_user_of_the_web_interface(ctl: Ctl, node: ServedNode, line: str):
    done = ctl(*line.split())
    assert done.status == 0, done.err
    entries = node.backend.entries
    assert entries and {entry["user"] for entry in entries} == {"admin@pve"}
    assert all(entry["text"].startswith("admin@pve from 192.0.2.7: ") for entry in entries)


def test_an_entry_names_the_user_of_the_web_interface(ctl: Ctl, node: ServedNode):
    ctl("log", "--write", "hello")
    assert node.backend.entries[-1]["user"] == "admin@pve"
