"""Commands of the pages: none runs for nobody, and no user delays those of others."""

from __future__ import annotations

import asyncio
import errno
import os
import sys
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.types import Message

from clusterd.client import AsyncClient, UsageError
from clusterd.web import commands as web_commands
from clusterd.web.callers import COOKIE
from clusterd.web.commands import MAX_SHORT, Caller, Command, Commands
from clusterd.web.pages.login import LoginPage
from clusterd.web.requests import while_connected
from clusterd.web.worker.messages import Line, Order
from tests.harness.waiting import wait_until_async

ONE = "1a-" + "a" * 16
"""The name of a session."""
ORDER = Order("user list")
ANNA, BERND = (Caller(name, f"{name}:0:signed", "10.0.0.9") for name in ("anna", "bernd"))


async def ignore() -> None:
    """Take the place of the open pages."""


async def no_names() -> dict[str, str]:
    return {}


class Endless(Commands):
    """Commands that run until they are cancelled. running: the users for whom one runs."""

    def __init__(self) -> None:
        super().__init__(AsyncClient("/nowhere"), ignore)
        self.running: list[str] = []
        self.changed = asyncio.Event()

    async def _run(
        self, command: Command, caller: Caller, order: Order, timeout: float | None, last: float = 0.0
    ) -> None:
        self.running.append(caller.name)
        self.changed.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.running.remove(caller.name)


async def test_a_user_with_many_previews_does_not_delay_others():
    commands = Endless()
    tasks = [asyncio.create_task(commands.run(one, ORDER)) for one in (*[ANNA] * MAX_SHORT, BERND)]
    async with asyncio.timeout(10):
        while "bernd" not in commands.running:
            commands.changed.clear()
            await commands.changed.wait()
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


async def test_a_preview_ends_if_the_browser_disconnects():
    commands = Endless()

    async def receive() -> Message:
        await commands.changed.wait()
        return {"type": "http.disconnect"}

    with pytest.raises(UsageError, match="disconnected"):
        await while_connected(Request({"type": "http"}, receive), commands.run(ANNA, ORDER))
    assert not commands.running


async def test_a_logout_leaves_a_running_command_its_session():
    """Otherwise, a change with several steps would stop in the middle."""
    commands, ended = Endless(), list[str]()

    class Service(AsyncClient):
        async def end_session(self, ticket: str, address: str) -> Any:
            assert not commands.running
            ended.append(ticket)

    started, renewed, other = (f"anna:{ticket}:signed" for ticket in (f"1a:{ONE}", f"2a:{ONE}", "2a:2a-" + "b" * 16))
    page = LoginPage(Service(), commands, no_names)
    command = await commands.start(Caller("anna", started, ""), ORDER, "")
    (running,) = commands.running_in(started)
    for ticket in (renewed, other):
        await page.log_out(Request({"type": "http", "headers": [(b"cookie", f"{COOKIE}={ticket}".encode())]}))
    assert ended == [other] and command.status is None
    running.cancel()
    while renewed not in ended:
        await asyncio.sleep(0)


async def test_a_command_that_does_not_end_cannot_prevent_a_logout(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("clusterd.web.pages.login.LAST_SECONDS", 0.0)
    commands, ended = Endless(), asyncio.Event()

    class Service(AsyncClient):
        async def end_session(self, ticket: str, address: str) -> Any:
            ended.set()

    await commands.start(ANNA, ORDER, "")
    request = Request({"type": "http", "headers": [(b"cookie", f"{COOKIE}={ANNA.credential}".encode())]})
    await LoginPage(Service(), commands, no_names).log_out(request)
    await asyncio.wait_for(ended.wait(), 5)
    commands.running_in(ANNA.credential)[0].cancel()


async def test_without_a_session_only_a_recent_task_is_shown_and_only_with_its_key():
    commands, ticket = Endless(), f"anna:1a:{ONE}:signed"
    command = await commands.start(Caller("anna", ticket, ""), ORDER, "")
    assert commands.find_last(command.id, command.browser_key) is command
    assert [commands.find_last(command.id, other) for other in ("", ticket, ONE, "\ud800")] == [None] * 4
    command.created -= web_commands.LAST_SHOWN + 1
    assert commands.find_last(command.id, command.browser_key) is None
    commands.running_in(ticket)[0].cancel()


async def test_a_command_that_cannot_be_started_has_failed(monkeypatch: pytest.MonkeyPatch):
    async def refuse(*_: str, **__: object) -> None:
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(asyncio, "create_subprocess_exec", refuse)
    command = await Commands(AsyncClient("/nowhere"), ignore).run(ANNA, ORDER)
    assert command.status == 1 and "cannot be started" in command.lines[0].text


async def test_a_command_finishes_its_change_when_the_service_stops(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    """The page cannot show its output any more."""
    script = "import pathlib, sys, time; print('begun', flush=True); time.sleep(0.2); pathlib.Path(sys.argv[1]).touch()"
    monkeypatch.setattr(
        web_commands, "module_command", lambda _: [sys.executable, "-c", script, str(tmp_path / "done")]
    )
    commands = Commands(AsyncClient("/nowhere"), ignore)
    command = await commands.start(ANNA, ORDER, "")
    (running,) = commands.running_in(ANNA.credential)
    await wait_until_async(lambda: command.lines)
    running.cancel()
    await asyncio.wait([running])
    assert (tmp_path / "done").exists() and command.status == 0


def test_only_messages_count_as_steps_or_results():
    """Other output, such as a traceback, is shown as it is. The result arrives even after too much progress."""
    command = Command("anna", "", {})
    for line in (b'{"kind": "ok", "text": "done"}\n', b"ok  {broken\n", b"{broken\n"):
        command.receive(line)
    assert command.lines == [Line("ok", "done"), Line("plain", "ok  {broken"), Line("plain", "{broken")]
    for line in (*[b"x" * 50000] * 3, b'{"result": {"token": "t"}}'):
        command.receive(line)
    assert sum(len(line.text) for line in command.lines) <= web_commands.MAX_OUTPUT
    assert command.read_result() == {"token": "t"}
