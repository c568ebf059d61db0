"""Defines the results of the operations on tasks. A task is a command that the web interface or the API has started."""

from __future__ import annotations

from typing import Any, Literal

from typing_extensions import TypedDict

TaskState = Literal["queued", "running", "succeeded", "failed", "unknown"]
ACTIVE: tuple[TaskState, ...] = ("queued", "running")
"""The states of a task that has not ended."""


class TaskError(TypedDict):
    """The reason for a task's failure or unknown outcome. Long texts are shortened, except in the task's log.

    code: as in the errors of requests.
    hint: what to do next, or "".
    """

    code: str
    message: str
    hint: str


class Task(TypedDict):
    """A task, as every node knows it. If the task has been forgotten, its user, command and times are null.

    node:    the name of the node that runs or ran it.
    user:    who started it, such as `anna@pve` or `backup@token`.
    command: the equivalent command line, without secrets.
    guest:   the ID of the guest that it works on, or has created.
    state:   `unknown` if contact with the task was lost. Its change may have been made, and may still be in progress.
    created: the Unix time at which it was accepted.
    started: the Unix time at which it left the queue.
    ended:   the Unix time at which it ended.
    """

    id: str
    node: str
    user: str | None
    command: str | None
    guest: int | None
    state: TaskState
    created: float | None
    started: float | None
    ended: float | None
    error: TaskError | None


class LogLine(TypedDict):
    """A line of a task's log.

    kind: `ok` for a completed step, `warning`, `error`, `plain`, and `added` or `removed` in a diff.
    """

    kind: str
    text: str


class TaskDetails(Task):
    """A task. The last three fields are null except on the task's node, for its owner and for administrators.

    progress: what a running task is doing now, such as how much it has copied.
    result:   the result of its command.
    log:      its output so far.
    """

    progress: str | None
    result: dict[str, Any] | None
    log: list[LogLine] | None


class Tasks(TypedDict):
    """The recent tasks of all nodes, newest first."""

    tasks: list[Task]


class TaskStored(TypedDict):
    """The answer to a report about a task. lines: the length of its log."""

    lines: int
