"""Runs the commands for guests in an event loop, and prints the progress of their operations."""

from __future__ import annotations

import asyncio
import gc
import signal
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import wraps
from typing import Any

from clusterd.cli.declare import argument
from clusterd.cli.output import command_name
from clusterd.cli.steps import confirm
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, number
from clusterd.client import AsyncClient
from clusterd.text import printable
from guests.admin.session import Session

guest_id = argument("vmid", "the guest's ID (VMID)", number(1, (1 << 32) - 1), metavar="ID")
other_node = argument("node", "the target node", MEMBER)


class _Printer:
    """Prints a session's progress. While operations are running, the first Ctrl-C asks the nodes to abort them."""

    def __init__(self, ui: Terminal, cluster: AsyncClient) -> None:
        self.session = Session(cluster, self)
        self._ui = ui

    def __call__(self, sentence: str) -> None:
        self._ui.end_progress()
        self._ui(sentence)

    def warn(self, sentence: str | None) -> None:
        self._ui.end_progress()
        self._ui.warn(sentence)

    def on_progress(self, text: str) -> None:
        self._ui.print_progress(text)

    def on_operations(self, count: int) -> None:
        self._ui.end_progress()
        if not count:
            asyncio.get_running_loop().remove_signal_handler(signal.SIGINT)
            return
        with suppress(RuntimeError, ValueError):  # another program runs the command in a thread
            asyncio.get_running_loop().add_signal_handler(signal.SIGINT, self._on_interrupt)

    def _on_interrupt(self) -> None:
        if self.session.aborted:
            raise KeyboardInterrupt
        self.session.abort()


def with_session(function: Callable[..., Awaitable[int | None]]) -> Callable[..., int]:
    """Wrap an async function as a command. The function is called with the Terminal and a new Session."""

    async def run_async(ui: Terminal, cluster: AsyncClient, values: Mapping[str, Any]) -> int:
        session = _Printer(ui, cluster).session
        try:
            return await function(ui, session, **values) or 0
        finally:
            await session.leave_group()

    async def connect(ui: Terminal, values: dict[str, Any]) -> int:
        async with ui.async_client() as cluster:
            return await run_async(ui, cluster, values)

    @wraps(function)
    def run(ui: Terminal, **values: Any) -> int:
        gc.enable()
        loop = asyncio.new_event_loop()  # asyncio.run would keep Ctrl-C from ending a prompt
        try:
            return loop.run_until_complete(connect(ui, values))
        finally:
            for task in asyncio.all_tasks(loop):
                task.cancel()
                with suppress(BaseException):
                    loop.run_until_complete(task)
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()

    run.run_async = run_async  # type: ignore[attr-defined]  # for Command.run_async
    return run


async def ask_user(session: Session, question: str, yes: bool, option: str = "--yes") -> None:
    """Ask for confirmation unless `yes` is True. Raises ClientError if the user does not confirm."""
    await session.leave_group()
    confirm(f"{question} (yes/no)", yes, option)


def print_result(ui: Terminal, result: Mapping[str, object], *notes: str) -> None:
    """Print a workflow's result as JSON if --json was given. Otherwise, print the lines in `notes`."""
    if ui.json:
        result = {**result, "steps": ui.done, "warnings": ui.warnings}
    ui.print_answer(result, lambda: "\n".join(["", *map(printable, notes)]) if notes else None)


def start_command(ui: Terminal, vmid: int | str) -> str:
    """Return the command line that starts a guest, including --lab and --node if the user gave them."""
    options = [f"--{name} {value}" for name, value in (("lab", ui.lab), ("node", ui.node)) if value]
    return " ".join([command_name(), *options, f"guest start {vmid}"])
