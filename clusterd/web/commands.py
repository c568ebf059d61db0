"""Runs commands for users of the pages and the API, each in a worker process (clusterd/web/worker/).

The worker has the permissions of its user. A short command, such as a preview, runs while its request waits. Any other
command is a task: it waits in a queue, keeps running if the client disconnects, and is reported to the daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakValueDictionary

from starlette.requests import Request

from clusterd.auth.sessions import Ticket
from clusterd.client import AsyncClient, ClientError, Failed, LimitExceeded, OutcomeUnknown
from clusterd.client.errors import from_wire
from clusterd.control.codes import EXIT_STATUS
from clusterd.control.responses.tasks import Task, TaskError, TaskState
from clusterd.host.program import module_command, module_environment
from clusterd.web.callers import credential_of
from clusterd.web.requests import address_of
from clusterd.web.task_reports import TaskReports
from clusterd.web.worker.messages import MAX_OUTPUT, Line, Order, decode
from transport.io.failures import log_child_failure

MAX_RUNNING = 6
"""Tasks that run at the same time. Each process needs about 30 MiB."""
MAX_LONG = 4
"""Long tasks that run at the same time, so that a command such as `guest stop` never waits for hours."""
MAX_TASKS = 48
"""Tasks that are running or queued."""
MAX_QUEUED_LONG = 40
"""Long tasks that are running or queued, so that there is always room for others."""
MAX_SHORT = 4
MAX_SHORT_PER_USER = 2
"""Short commands that run for one user at the same time, so that other users do not wait for them."""
_MAX_MESSAGE = 8 << 20  # bytes
MAX_KEPT = 50
"""Tasks that have ended, and that the web service still remembers."""
PREVIEW_TIMEOUT = 20.0
TIMEOUT = 900.0
"""Seconds after which a task is killed, unless it is a long one."""

LAST_SECONDS = 6.0
"""Seconds for which a logout or a stopping web service waits for running commands. Its systemd unit allows for that."""
LAST_SHOWN = 600.0
"""Seconds from the start of a command during which its browser can see it without a valid session."""

_UNKNOWN = EXIT_STATUS["OUTCOME_UNKNOWN"]
_NOT_ASKED = [EXIT_STATUS[code] for code in ("NO_DAEMON", "NO_QUORUM", "DENIED", "TIMEOUT")]
"""Exit statuses of a command that did not learn what happened to an earlier attempt with the same operation id."""
_CHECK_EFFECT = "check the effect of the command before you repeat it"


@dataclass(frozen=True, slots=True)
class Caller:
    """The user for whom a command runs.

    credential:    their session ticket or API token.
    address:       the address of their browser or program.
    node_id, node: this node's ID and name.
    """

    name: str
    credential: str
    address: str
    node_id: int = 1
    node: str = ""

    @property
    def account(self) -> str:
        """The name as in the audit log. A user and an API token can have the same name, but not the same account."""
        return f"{self.name}@{'pve' if Ticket.parse(self.credential) else 'token'}"


async def caller_of(request: Request, cluster: AsyncClient) -> Caller:
    """Return the request's user as a Caller, on whose behalf commands can run."""
    hello = await cluster.connect()
    return Caller(hello.user, credential_of(request), address_of(request), hello.node_id, hello.node_name)


@dataclass(slots=True)
class Command:
    """A queued, running or finished command.

    user:     the account of the user who started it.
    line:     the command line, as a user would type it.
    about:    data that the page needs to show the result, such as the URL to return to.
    again:    the request to send to a worker again if the outcome is unknown. This request has an operation id, so the
              change is made at most once.
    asked:    True if an earlier attempt with the same operation id ended with an unknown outcome.
    session:  the name of the login session that started the command.
    guest:    the ID of the guest that it works on, or has created.
    progress: what it is doing now, or "".
    status:   the exit status, or None until the command has ended.

    browser_key:              a secret that lets the browser that started the task see it without a valid session.
    reported, reported_lines: what the daemon knows about this task (task_reports.py).
    """

    user: str
    line: str
    about: Mapping[str, str]
    again: Order | None = None
    asked: bool = False
    session: str = field(default="", repr=False)
    id: str = ""
    node: str = ""
    guest: int | None = None
    is_long: bool = False
    is_queued: bool = False
    created: float = field(default_factory=time.time)
    started: float | None = None
    ended: float | None = None
    lines: list[Line] = field(default_factory=list)
    progress: str = ""
    result: dict[str, Any] | None = field(default=None, repr=False)
    error: dict[str, Any] | None = None
    status: int | None = None
    browser_key: str = field(default_factory=secrets.token_urlsafe, repr=False)
    reported: dict[str, Any] | None = field(default=None, repr=False)
    reported_lines: int = 0
    reported_at: float = 0.0
    _size: int = 0

    @property
    def may_have_happened(self) -> bool:
        """True if the command has ended, but it is unknown whether its change was made."""
        return self.status == _UNKNOWN or (self.asked and self.status in _NOT_ASKED)

    @property
    def state(self) -> TaskState:
        if self.status is None:
            return "queued" if self.is_queued else "running"
        if self.may_have_happened:
            return "unknown"
        return "failed" if self.status else "succeeded"

    def receive(self, line: bytes) -> None:
        """Store a message from the worker. Beyond MAX_OUTPUT, further lines are dropped."""
        message = decode(line)
        self.progress = message.get("progress", "")
        self.error = message.get("error", self.error)
        if "result" in message:
            self.result = message["result"]
        if "guest" in message:
            self.guest = message["guest"]
        if "text" in message and self._size < MAX_OUTPUT:
            self.lines.append(Line(message["kind"], message["text"][: MAX_OUTPUT - self._size]))
            self._size += len(message["text"]) + 1

    def end_with(self, error: ClientError) -> None:
        """End the command for a reason that its worker could not report."""
        self.lines.append(Line("error", f"{error.message} ({error.hint})" if error.hint else error.message))
        self.error = error.as_dict()
        self.status = error.exit_status

    def read_result(self) -> dict[str, Any]:
        """Return the workflow's result. Raises ClientError if it has failed."""
        if self.error is not None:
            raise from_wire(self.error)
        if self.result is None:
            raise Failed(self.lines[-1].text if self.lines else "the command exited without a result")
        return self.result

    def describe(self) -> Task:
        """Return what every user may know about this task."""
        return {
            "id": self.id,
            "node": self.node,
            "user": self.user,
            "command": self.line,
            "guest": self.guest,
            "state": self.state,
            "created": self.created,
            "started": self.started,
            "ended": self.ended,
            "error": self._describe_error() if self.status else None,
        }

    def _describe_error(self) -> TaskError:
        if self.error is None:  # its last lines may be a traceback, which is not for viewers
            return {"code": "FAILED", "message": f"the command exited with {self.status}", "hint": "see its log"}
        return {"code": self.error["code"], "message": self.error["message"], "hint": self.error["hint"]}


class Commands:
    """Runs commands, and remembers the latest tasks.

    service: a client with the permissions of the web service.
    notify:  called when a command has reported something or ended, so that open pages are updated.
    """

    def __init__(self, service: AsyncClient, notify: Callable[[], Awaitable[None]]) -> None:
        self._path = service.path
        self._notify_pages = notify
        self._kept: dict[str, Command] = {}  # oldest first
        self.reports = TaskReports(service, self._kept.values)
        self._tasks: dict[asyncio.Task[None], Command] = {}
        self._slots = asyncio.Semaphore(MAX_RUNNING)
        self._long_slots = asyncio.Semaphore(MAX_LONG)
        self._short = asyncio.Semaphore(MAX_SHORT)
        self._short_of = WeakValueDictionary[str, asyncio.Semaphore]()  # user -> those of this user

    def find(self, ident: str, caller: Caller) -> Command | None:
        """Return a task that the caller has started on this node, or None."""
        command = self._kept.get(ident)
        return command if command is not None and command.user == caller.account else None

    def find_last(self, ident: str, key: str) -> Command | None:
        """Return a recent task, or None unless `key` is its `browser_key`."""
        command = self._kept.get(ident)
        if command is None or time.time() > command.created + LAST_SHOWN:
            return None
        return command if secrets.compare_digest(key.encode(errors="replace"), command.browser_key.encode()) else None

    async def start(
        self,
        caller: Caller,
        order: Order,
        line: str,
        *,
        about: Mapping[str, str] | None = None,
        asked: bool = False,
        is_long: bool = False,
        guest: int | None = None,
    ) -> Command:
        """Queue a task, and return it as soon as the daemon knows it. Raises LimitExceeded if the queue is full.

        line:    the equivalent command line. Viewers can read it, so it must have no secrets.
        asked:   True if an earlier attempt with the same operation id ended with an unknown outcome.
        is_long: see `offered` in clusterd/cli/offer.py.
        guest:   the ID of the guest that the command works on.
        """
        self._require_room(is_long)
        command = Command(
            user=caller.account,
            line=line,
            about=about or {},
            again=order if order.operation_id else None,
            asked=asked,
            session=_session_of(caller.credential),
            id=f"{caller.node_id}-{secrets.token_hex(6)}",
            node=caller.node,
            guest=guest,
            is_long=is_long,
            is_queued=True,
        )
        self._kept[command.id] = command
        self._forget_oldest()

        task = asyncio.create_task(self._run_in_turn(command, caller, order))
        self._tasks[task] = command
        task.add_done_callback(self._tasks.pop)
        await self.reports.flush()
        return command

    def running_in(self, session: str) -> list[asyncio.Task[None]]:
        """Return the asyncio tasks of the queued and running commands that were started in a login session.

        session: any ticket of that session.
        """
        name = _session_of(session)
        return [task for task, command in self._tasks.items() if command.session == name]

    async def close(self) -> None:
        """Drop the queued tasks, give the running ones LAST_SECONDS to end, and report their outcomes."""
        for task, command in self._tasks.items():
            task.cancel()
            if command.is_queued:
                command.end_with(Failed("the web service stopped before the task had started", "nothing was changed"))
                command.ended = time.time()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._kept:
            with contextlib.suppress(TimeoutError):  # the daemon hangs
                await asyncio.wait_for(self.reports.flush(), 1.0)

    async def run(self, caller: Caller, order: Order) -> Command:
        """Run a short command, such as a dry run, and return its `Command` object once it has ended.

        If the calling task is cancelled, the command is killed.
        """
        command = Command(caller.account, "", {})
        own = self._short_of.setdefault(caller.name, asyncio.Semaphore(MAX_SHORT_PER_USER))
        async with own, self._short:
            await self._run(command, caller, order, PREVIEW_TIMEOUT)
        return command

    async def ask(self, caller: Caller, order: Order) -> dict[str, Any]:
        """Run a short command, and return its result. Raises ClientError."""
        return (await self.run(caller, order)).read_result()

    def _require_room(self, is_long: bool) -> None:
        waiting = len(self._tasks)
        long_waiting = sum(command.is_long for command in self._tasks.values())
        if waiting >= MAX_TASKS or (is_long and long_waiting >= MAX_QUEUED_LONG):
            text = f"{waiting} tasks are running or queued on this node"
            raise LimitExceeded(text, "nothing was changed; wait until some of them have ended, or use another node")

    def _forget_oldest(self) -> None:
        ended = [command for command in self._kept.values() if command.ended is not None]
        ended.sort(key=lambda command: command.ended or 0.0)
        for command in ended[:-MAX_KEPT]:
            del self._kept[command.id]

    async def _notify(self) -> None:
        self.reports.schedule()
        await self._notify_pages()

    async def _run_in_turn(self, command: Command, caller: Caller, order: Order) -> None:
        """Wait for a free slot, and run a task. Its worker then presents the caller's credential to the daemon."""
        async with self._long_slots if command.is_long else contextlib.nullcontext(), self._slots:
            command.is_queued = False
            command.started = time.time()
            self.reports.schedule()
            await self._run(command, caller, order, None if command.is_long else TIMEOUT, LAST_SECONDS)

    async def _run(
        self, command: Command, caller: Caller, order: Order, timeout: float | None, last: float = 0.0
    ) -> None:
        """Run a command in a worker process.

        last: the grace period in seconds before the worker is killed after a cancellation or timeout.
        """
        try:
            process = await self._start_worker(caller)
        except OSError as error:
            command.end_with(Failed(f"the command cannot be started: {error.strerror}", "nothing was changed"))
            command.ended = time.time()
            await self._notify()
            return

        cause = "its process was killed"
        try:
            async with asyncio.timeout(timeout):
                await _send_order(process, order)
                await self._receive_all(process, command)
        except TimeoutError:
            cause = "the command took too long and was stopped"
        except asyncio.CancelledError:
            cause = "the web service stopped before the command had ended"
            raise
        finally:
            if process.returncode is None:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._receive_all(process, command), last)
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
            _conclude(command, order, await process.wait(), cause)
            await self._notify()

    async def _start_worker(self, caller: Caller) -> asyncio.subprocess.Process:
        environment = {
            **module_environment(),
            "CLUSTERD_SOCKET": self._path,
            "CLUSTERD_CREDENTIAL": caller.credential,
            "CLUSTERD_USER": caller.name,
            "CLUSTERD_ADDRESS": caller.address,
        }
        return await asyncio.create_subprocess_exec(
            *module_command("clusterd.web.worker"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=environment,
            limit=_MAX_MESSAGE,
        )

    async def _receive_all(self, process: asyncio.subprocess.Process, command: Command) -> None:
        """Store the worker's messages as they arrive, until it has exited."""
        assert process.stdout is not None
        while not process.stdout.at_eof():
            with contextlib.suppress(ValueError):  # a line beyond _MAX_MESSAGE is discarded
                if line := await process.stdout.readline():
                    command.receive(line)
                    await self._notify()
        await process.wait()


async def _send_order(process: asyncio.subprocess.Process, order: Order) -> None:
    assert process.stdin is not None
    with contextlib.suppress(ConnectionError):
        process.stdin.write(order.encode())
        await process.stdin.drain()
    process.stdin.close()


def _conclude(command: Command, order: Order, status: int, cause: str) -> None:
    """Record the end of a worker. cause: the reason to give if a signal has ended it."""
    command.progress = ""
    command.ended = time.time()
    if status < 0:
        command.end_with(OutcomeUnknown(cause, _CHECK_EFFECT))
        return
    command.status = status
    if status == 1:
        log_child_failure(order.workflow, "\n".join(map(str, command.lines)).encode())


def _session_of(credential: str) -> str:
    """Return the name of a ticket's session. Return an API token unchanged."""
    ticket = Ticket.parse(credential)
    return credential if ticket is None else ticket.session
