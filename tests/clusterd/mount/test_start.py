"""The start of clusterd-mount before the daemon has a tree."""

from __future__ import annotations

import asyncio
import logging
from types import SimpleNamespace
from typing import Any, cast

import pytest

from clusterd.mount import __main__ as program


class Notifications:
    """Records what systemd is told."""

    def __init__(self) -> None:
        self.sent: list[str] = []

    def status(self, text: str) -> None:
        self.sent.append(text)

    def ready(self, text: str) -> None:
        self.sent.append(f"ready: {text}")


async def test_a_missing_tree_does_not_hold_up_the_boot(monkeypatch: pytest.MonkeyPatch) -> None:
    """systemd regards the service as started before its timeout, and the process keeps waiting for the tree."""
    monkeypatch.setattr(program, "REPORT_DELAY", 0.0)
    monkeypatch.setattr(program, "START_TIMEOUT", 0.01)
    notifications, tree = Notifications(), asyncio.Event()
    mount = program.Mount(cast(Any, None), logging.getLogger("mount"), cast(Any, notifications))
    mount._session = cast(Any, SimpleNamespace(first_tree=tree))
    waiting = asyncio.ensure_future(mount._wait_for_tree())
    while len(notifications.sent) < 2:
        await asyncio.sleep(0)
    assert notifications.sent == ["waiting for clusterd", "ready: waiting for clusterd"]
    assert not waiting.done()
    tree.set()
    await waiting
