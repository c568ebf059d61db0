"""Reports the web service's tasks to the daemon, which makes them known (clusterd/server/handlers/tasks.py)."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from clusterd.client import AsyncClient, ClientError, LimitExceeded, UsageError
from clusterd.control.requests.tasks import MAX_REPORTED_LINES, MAX_RESULT
from clusterd.control.responses.tasks import ACTIVE

if TYPE_CHECKING:
    from clusterd.web.commands import Command

# The daemon accepts requests of 64 KiB from the web service, and a character can need four bytes.
_MAX_BATCH = 8000  # characters
_MAX_TEXT = 1000  # characters
_REPEAT_INTERVAL = 5.0  # seconds; the daemon gives up on a task that is not reported for six times as long
_INTERVAL = 2.0  # seconds between two checks whether the daemon has restarted


class TaskReports:
    """Keeps the daemon's copy of the tasks up to date.

    service:    a client with the permissions of the web service. The tasks' outcomes are unknown once it disconnects.
    list_tasks: returns the tasks that the web service remembers, oldest first.
    """

    def __init__(self, service: AsyncClient, list_tasks: Callable[[], Iterable[Command]]) -> None:
        self._service = service
        self._list_tasks = list_tasks
        self._connection: object = None
        self._sending = asyncio.Lock()
        self._wanted = asyncio.Event()

    def schedule(self) -> None:
        """Have `follow` report what has changed."""
        self._wanted.set()

    async def follow(self) -> None:
        """Send the reports until this coroutine is cancelled."""
        while True:
            has_tasks = any(True for _ in self._list_tasks())
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wanted.wait(), _INTERVAL if has_tasks else None)
            self._wanted.clear()
            await self.flush()

    async def flush(self) -> None:
        """Report what has changed now. If the daemon does not answer, the next call reports it."""
        async with self._sending:
            with suppress(ClientError):
                # A new connection may lead to a new daemon, which knows no task.
                connection = await self._service.connect()
                if connection is not self._connection:
                    self._connection = connection
                    for task in self._list_tasks():
                        task.reported = None
                        task.reported_lines = 0

                for task in list(self._list_tasks()):
                    with suppress(UsageError, LimitExceeded):  # only this task then has an unknown outcome
                        await self._report(task)

    async def _report(self, task: Command) -> None:
        """Send the new lines of a task's log, and then its state. So a task that has ended has its whole log."""
        while task.reported_lines < len(task.lines):
            lines = _next_lines(task)
            running = {**_describe(task), "state": "running", "ended": None, "error": None, "result": ""}
            state = task.reported or running
            await self._service.report_task({**state, "first_line": task.reported_lines, "lines": lines})
            task.reported = state
            task.reported_lines += len(lines)

        state = _describe(task)
        is_due = state["state"] in ACTIVE and time.monotonic() > task.reported_at + _REPEAT_INTERVAL
        if state != task.reported or is_due:
            await self._service.report_task(state)
            task.reported = state
            task.reported_at = time.monotonic()


def _describe(task: Command) -> dict[str, Any]:
    """Return the fields of ReportTask, without the log."""
    summary: dict[str, Any] = dict(task.describe())
    del summary["node"]
    summary["command"] = summary["command"][:_MAX_TEXT]
    if summary["error"]:
        summary["error"] = {name: text[:_MAX_TEXT] for name, text in summary["error"].items()}

    result = "" if task.state in ACTIVE or not task.result else json.dumps(task.result)
    progress = task.progress[:_MAX_TEXT] or None
    return {**summary, "progress": progress, "result": result if len(result) <= MAX_RESULT else ""}


def _next_lines(task: Command) -> list[dict[str, str]]:
    """Return the first lines that the daemon lacks, as many as fit into one request."""
    lines = []
    size = 0
    for line in task.lines[task.reported_lines :][:MAX_REPORTED_LINES]:
        lines.append({"kind": line.kind, "text": line.text[:_MAX_TEXT]})
        size += len(lines[-1]["text"])
        if size > _MAX_BATCH:
            break
    return lines
