"""The start of a terminal: the permission that it needs, and its entries in the cluster log."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable

import pytest

from clusterd.client import Denied
from clusterd.web.terminal import __main__ as terminal
from clusterd.web.terminal.messages import InvalidMessage, Opening
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.browser import FakeUsers

ADMIN, VIEWER = Opening("admin:0:signed", "10.0.0.9"), Opening("anna:0:signed", "10.0.0.9")


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node with users, on which terminals are on."""
    served = serve(users=FakeUsers())
    served.backend.terminal = True
    return served


def entries(node: ServedNode) -> list[tuple[str, str, str]]:
    return [(entry["user"], entry["kind"], entry["text"]) for entry in node.backend.entries]


def test_each_use_is_in_the_history(node: ServedNode):
    user = terminal.record_start(node.path, ADMIN)
    terminal.record_end(node.path, "10.0.0.9", user, 75.2)
    assert entries(node) == [
        ("admin@pve", "admin", "a terminal was opened (by admin@pve from 10.0.0.9)"),
        ("admin@pve", "admin", "a terminal was closed after 1 min 15 s (by admin@pve from 10.0.0.9)"),
    ]


def test_terminals_are_off_by_default(node: ServedNode):
    node.backend.terminal = False
    with pytest.raises(Denied, match="off") as refused:
        terminal.record_start(node.path, ADMIN)
    assert "clusterctl config set web.terminal on" in refused.value.hint
    assert entries(node) == []


@pytest.mark.parametrize("opening", [VIEWER, Opening("nobody:0:signed", "10.0.0.9")])
def test_only_administrators_can_open_a_terminal(node: ServedNode, opening: Opening):
    with pytest.raises(Denied):
        terminal.record_start(node.path, opening)
    assert entries(node) == []


def test_the_first_message_ends_before_the_browsers():
    web, inside = socket.socketpair()
    with web, inside:
        web.sendall(json.dumps(ADMIN._asdict()).encode() + b"\n" + b'{"size": [1, 2]}\n')
        assert terminal.receive_opening(inside) == ADMIN
        assert inside.recv(100) == b'{"size": [1, 2]}\n'


def test_an_endless_first_message_is_refused(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(terminal, "MAX_LINE", 100)
    web, inside = socket.socketpair()
    with web, inside:
        web.sendall(b"x" * 1000)
        with pytest.raises(InvalidMessage):
            terminal.receive_opening(inside)
