"""Declares the operations on tasks. The web service runs the tasks, and the daemon makes them known."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from clusterd.control.requests.base import Request, operation
from clusterd.control.responses import tasks

MAX_WAIT = 60.0
MAX_REPORTED_LINES = 200
MAX_RESULT = 32 << 10  # bytes
_ANSWER_MARGIN = 5.0  # seconds
TaskId = Annotated[str, Field(pattern="^[1-9][0-9]{0,9}-[0-9a-f]{12}$")]
"""The ID of the task's node, and a random part."""
_Time = Annotated[float, Field(ge=0, le=1e11)]


@operation("task_list", "group", tasks.Tasks, http="GET /tasks")
class ListTasks(Request):
    """List the recent tasks of all nodes.

    guest: include only the tasks of the guest with this ID.
    """

    limit: int = Field(default=50, ge=1, le=1000)
    guest: int | None = Field(default=None, ge=1, le=0xFFFFFFFF)


@operation("task_get", "group", tasks.TaskDetails, http="GET /tasks/{id}")
class GetTask(Request):
    """Return a task, with its result and log.

    id:   the task's ID.
    wait: if the task has not ended, wait up to this many seconds for its end.
    """

    id: TaskId
    wait: float = Field(default=0.0, ge=0, le=MAX_WAIT)

    def time_limit(self) -> float:
        return self.wait + _ANSWER_MARGIN


@operation("task_report", "web", tasks.TaskStored, unrecorded="the task's own changes are recorded")
class ReportTask(Request):
    """Store the state of a task on this node. If the connection ends before the task does, its outcome is unknown.

    first_line: the position of `lines` in the task's log.
    result:     the command's result as JSON, or "".
    """

    id: TaskId
    user: str
    command: str
    guest: int | None = Field(ge=1, le=0xFFFFFFFF)
    state: tasks.TaskState
    created: _Time
    started: _Time | None
    ended: _Time | None
    error: tasks.TaskError | None
    progress: str | None = None
    first_line: int = Field(default=0, ge=0)
    lines: list[tasks.LogLine] = Field(default_factory=list, max_length=MAX_REPORTED_LINES)
    result: str = Field(default="", max_length=MAX_RESULT)
