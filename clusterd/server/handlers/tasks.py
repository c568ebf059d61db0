"""Keeps the tasks that this node's web service reports, and answers questions about the tasks of all nodes.

Each node publishes a summary of its tasks as one status value, so this works without quorum. Logs and results stay on
the task's node. All of it is in memory only.

A task never stays "running" when nothing watches it. Its outcome is unknown as soon as its web service has
disconnected or fallen silent, or its node is offline or has forgotten it.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgpack

from cfs.errors import NoSuchEntry
from cfs.node_status.values import MAX_VALUE
from clusterd.auth.audit import clean
from clusterd.auth.credentials import Authority, Peer
from clusterd.control.requests.tasks import ReportTask
from clusterd.control.responses.status import Node
from clusterd.control.responses.tasks import ACTIVE, LogLine, Task, TaskDetails, TaskError, Tasks, TaskState, TaskStored
from clusterd.server.connections.subscriptions import Client
from transport.errors import BadArgument, QueueFull

KEY = "clusterd/tasks"
MAX_KEPT = 100
MAX_ACTIVE = 50
"""Tasks that have not ended. Their summaries always fit into the status value."""
MAX_LOG = 128 << 10
"""Characters of one task's log."""
MAX_LOGS = 2 << 20
"""Characters of all logs and results, beyond which the oldest tasks that have ended are forgotten."""
_LINE_OVERHEAD = 32  # characters, so that empty lines count too
MAX_SILENCE = 30.0
"""Seconds without a report after which a task counts as lost. The web service repeats its reports more often."""
_CHECK_INTERVAL = 0.5  # seconds after which a lost web service or node is noticed
_PROPAGATION = 1.0  # seconds within which a new task is known on all nodes
_ADVICE = "check the effect of its command before you repeat it"


class _Summary(NamedTuple):
    """A row of the status value. A later version may append fields."""

    id: str
    user: str
    command: str
    guest: int | None
    state: TaskState
    created: float
    started: float | None
    ended: float | None
    error: TaskError | None


@dataclass(slots=True)
class _LocalTask:
    """A task of this node. reporter: the connection of its web service, until the task has ended."""

    summary: _Summary
    reporter: Client | None = None
    reported_at: float = 0.0  # on the monotonic clock
    progress: str | None = None
    result: str = ""
    log: list[LogLine] = field(default_factory=list)
    log_size: int = 0


class TaskTable:
    """The tasks of the cluster, as this node knows them.

    list_nodes: returns all configured nodes.
    read_value: returns the status value KEY of the node with this name. Raises NoSuchEntry.
    publish:    sets this node's status value KEY.
    """

    def __init__(
        self,
        authority: Authority,
        list_nodes: Callable[[], list[Node]],
        read_value: Callable[[str], bytes],
        publish: Callable[[bytes], None],
    ) -> None:
        self._authority = authority
        self._list_nodes = list_nodes
        self._read_value = read_value
        self._publish = publish
        self._own: dict[str, _LocalTask] = {}  # oldest first
        self._is_watching = False
        self._changed = asyncio.Event()

    def on_change(self) -> None:
        """Wake the requests that wait for a task."""
        self._changed.set()
        self._changed = asyncio.Event()

    # the web service's reports

    def store(self, report: ReportTask, reporter: Client) -> TaskStored:
        """Add or update a task of this node. Raises BadArgument and QueueFull."""
        if report.result:
            _require_object(report.result)
        summary = _summarize(report)
        is_active = summary.state in ACTIVE
        others = sum(task.reporter is not None for ident, task in self._own.items() if ident != report.id)
        if is_active and others >= MAX_ACTIVE:
            raise QueueFull(f"a node can have at most {MAX_ACTIVE} tasks that have not ended")

        has_changed = report.id not in self._own or self._own[report.id].summary != summary
        task = self._own.setdefault(report.id, _LocalTask(summary))
        task.summary = summary
        task.reporter = reporter if is_active else None
        task.reported_at = time.monotonic()
        task.progress = clean(report.progress) if report.progress and is_active else None
        task.result = report.result
        _extend_log(task, report.first_line, report.lines)

        if has_changed:
            self._announce()
        if is_active and not self._is_watching:
            self._watch_reporters()
        return {"lines": len(task.log)}

    def _watch_reporters(self) -> None:
        self._abandon_lost()
        self._is_watching = any(task.reporter for task in self._own.values())
        if self._is_watching:
            asyncio.get_running_loop().call_later(_CHECK_INTERVAL, self._watch_reporters)

    def _abandon_lost(self) -> None:
        """Give the tasks whose web service has disconnected, or hangs, an unknown outcome."""
        silent_since = time.monotonic() - MAX_SILENCE
        lost = [
            task
            for task in self._own.values()
            if task.reporter and (not task.reporter.connected or task.reported_at < silent_since)
        ]
        for task in lost:
            error = _unknown_outcome("the web service stopped, or stopped responding, before the task had ended")
            task.summary = task.summary._replace(state="unknown", error=error)
            task.reporter = None
            task.progress = None
        if lost:
            self._announce()

    def _announce(self) -> None:
        """Forget the oldest tasks that have ended until all limits hold, and publish the others."""
        while True:
            data = msgpack.packb([tuple(task.summary) for task in self._own.values()])
            log_size = sum(task.log_size + len(task.result) for task in self._own.values())
            if len(self._own) <= MAX_KEPT and len(data) <= MAX_VALUE and log_size <= MAX_LOGS:
                break
            oldest = min(self._own.values(), key=_rank_for_keeping)
            if oldest.reporter is not None:
                break
            del self._own[oldest.summary.id]
        self._publish(data)
        self.on_change()

    # questions

    def list_tasks(self, limit: int, guest: int | None) -> Tasks:
        """Return the newest tasks of all nodes, or only those of one guest."""
        self._abandon_lost()
        found = [
            (summary, node)
            for node in self._list_nodes()
            for summary in self._read_summaries(node)
            if guest is None or summary.guest == guest
        ]
        found.sort(key=lambda pair: pair[0].created, reverse=True)
        return {"tasks": [_describe(summary, node) for summary, node in found[:limit]]}

    async def get(self, ident: str, wait: float, caller: Peer) -> TaskDetails:
        """Return a task, after waiting up to `wait` seconds for its end. Raises NoSuchEntry if it names no node."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        while True:
            self._abandon_lost()
            node = self._find_node(ident)
            summary = next((one for one in self._read_summaries(node) if one.id == ident), None)
            if summary is None:
                task = _describe_forgotten(ident, node)
                seconds = _PROPAGATION if node["online"] and not node["local"] else 0.0
            else:
                task = _describe(summary, node)
                seconds = wait if task["state"] in ACTIVE else 0.0

            left = began + seconds - loop.time()
            if left <= 0:
                return self._add_details(task, caller)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), min(left, _CHECK_INTERVAL))

    def _find_node(self, ident: str) -> Node:
        node_id = int(ident.partition("-")[0])
        for node in self._list_nodes():
            if node["id"] == node_id:
                return node
        raise NoSuchEntry(f"task {ident}: this cluster has no node {node_id}")

    def _read_summaries(self, node: Node) -> list[_Summary]:
        if node["local"]:
            return [task.summary for task in self._own.values()]
        try:
            rows = msgpack.unpackb(self._read_value(node["name"]))
            return [_Summary(*row[: len(_Summary._fields)]) for row in rows]
        except (NoSuchEntry, ValueError, TypeError):
            return []

    def _add_details(self, task: Task, caller: Peer) -> TaskDetails:
        local = self._own.get(task["id"])
        may_read = self._authority.owner(caller) or caller.account == task["user"]
        if local is None or not may_read:
            return {**task, "progress": None, "result": None, "log": None}
        result: dict[str, Any] | None = json.loads(local.result) if local.result else None
        return {**task, "progress": local.progress, "result": result, "log": list(local.log)}


def _require_object(text: str) -> None:
    """Raise BadArgument unless a text is a JSON object that can be sent to clients."""
    with suppress(ValueError, OverflowError, RecursionError):
        value = json.loads(text)
        msgpack.packb(value)
        if isinstance(value, dict):
            return
    raise BadArgument("result: expected a JSON object")


def _summarize(report: ReportTask) -> _Summary:
    error: TaskError | None = None
    if given := report.error:
        error = {
            "code": clean(given["code"], 20),
            "message": clean(given["message"]),
            "hint": clean(given["hint"], 250),
        }
    return _Summary(
        id=report.id,
        user=clean(report.user, 40),
        command=clean(report.command, 200),
        guest=report.guest,
        state=report.state,
        created=report.created,
        started=report.started,
        ended=report.ended,
        error=None if report.state in ACTIVE else error,
    )


def _extend_log(task: _LocalTask, first_line: int, lines: list[LogLine]) -> None:
    """Append the lines that a log does not have yet, as far as they fit."""
    if first_line > len(task.log):  # the log is full
        return
    for line in lines[len(task.log) - first_line :]:
        size = len(line["kind"]) + len(line["text"]) + _LINE_OVERHEAD
        if task.log_size + size > MAX_LOG:
            return
        task.log.append(line)
        task.log_size += size


def _rank_for_keeping(task: _LocalTask) -> tuple[bool, float]:
    """Rank a task by its end, so that the owner of a long task has time to read its outcome."""
    summary = task.summary
    return task.reporter is not None, summary.ended or summary.created


def _describe(summary: _Summary, node: Node) -> Task:
    if summary.state in ACTIVE and not (node["online"] or node["local"]):
        error = _unknown_outcome(f"{node['name']} went offline before the task had ended")
        summary = summary._replace(state="unknown", error=error)
    return {
        "id": summary.id,
        "node": node["name"],
        "user": summary.user,
        "command": summary.command,
        "guest": summary.guest,
        "state": summary.state,
        "created": summary.created,
        "started": summary.started,
        "ended": summary.ended,
        "error": summary.error,
    }


def _describe_forgotten(ident: str, node: Node) -> Task:
    reason = f"{node['name']} has no record of this task: the node may have restarted, or the task is too old"
    if not (node["online"] or node["local"]):
        reason = f"{node['name']} is offline, and this node has no record of the task"
    return {
        "id": ident,
        "node": node["name"],
        "user": None,
        "command": None,
        "guest": None,
        "state": "unknown",
        "created": None,
        "started": None,
        "ended": None,
        "error": _unknown_outcome(reason),
    }


def _unknown_outcome(reason: str) -> TaskError:
    return {"code": "OUTCOME_UNKNOWN", "message": reason, "hint": _ADVICE}
