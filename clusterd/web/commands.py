"""Runs workflows for users of the pages, each in a worker process (clusterd/web/worker/).

The worker has the permissions of the page's user, and can be killed after a timeout. It keeps running if the browser
disconnects. The page shows the worker's progress and the equivalent command line.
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

from clusterd.auth.sessions import Ticket
from clusterd.client import Failed, LimitExceeded, NotFound, UsageError
from clusterd.client.errors import from_wire
from clusterd.control.codes import EXIT_STATUS
from clusterd.host.program import module_command, module_environment
from clusterd.web.worker.messages import MAX_OUTPUT, Line, Order, decode
from transport.io.failures import log_child_failure

MAX_RUNNING = 4
"""Each process needs about 30 MiB."""
MAX_SHORT = 2
"""Short commands that run for one user at the same time, so that other users do not wait for them."""
_MAX_MESSAGE = 1 << 20  # bytes
MAX_KEPT = 50
"""Commands whose output can still be shown."""
PREVIEW_TIMEOUT = 20.0
TIMEOUT = 900.0
"""Seconds after which a command is killed. Only those that copy large amounts of data need longer."""

LAST_SECONDS = 6.0
"""Seconds for which a logout or a stopping web service waits for running commands. Its systemd unit allows for that."""
LAST_SHOWN = 600.0
"""Seconds from the start of a command during which its browser can see it without a valid session."""

_UNKNOWN = EXIT_STATUS["OUTCOME_UNKNOWN"]
_NOT_ASKED = [EXIT_STATUS[code] for code in ("NO_DAEMON", "NO_QUORUM", "DENIED", "TIMEOUT")]
"""Exit statuses of a command that did not learn what happened to an earlier attempt with the same operation id."""


@dataclass(frozen=True, slots=True)
class Caller:
    """The user for whom a command runs.

    credential: their session ticket or API token.
    address:    the address of their browser.
    """

    name: str
    credential: str
    address: str


@dataclass(slots=True)
class Command:
    """A running or finished command.

    line:    the command line, as a user would type it.
    status:  the exit status, or None while the command runs.
    about:   data that the page needs to show the result, such as the URL to return to.
    again:   the request to send to a worker again if the outcome is unknown. This request has an operation id, so the
             change is made at most once.
    asked:   True if an earlier attempt with the same operation id ended with an unknown outcome.
    session: the name of the login session that started the command.
    """

    user: str
    line: str
    about: Mapping[str, str]
    again: Order | None = None
    asked: bool = False
    session: str = field(default="", repr=False)
    id: str = field(default_factory=lambda: secrets.token_urlsafe(12))
    started: float = field(default_factory=time.time)
    lines: list[Line] = field(default_factory=list)
    result: dict[str, Any] | None = field(default=None, repr=False)
    error: dict[str, Any] | None = None
    _size: int = 0
    status: int | None = None

    @property
    def may_have_happened(self) -> bool:
        """True if the command has ended, but it is unknown whether its change was made."""
        return self.status == _UNKNOWN or (self.asked and self.status in _NOT_ASKED)

    def receive(self, line: bytes) -> None:
        """Store a message from the worker. Beyond MAX_OUTPUT, further lines of progress are dropped."""
        message = decode(line)
        self.result, self.error = message.get("result", self.result), message.get("error", self.error)
        if "text" in message and self._size < MAX_OUTPUT:
            self.lines.append(Line(message["kind"], message["text"][: MAX_OUTPUT - self._size]))
            self._size += len(message["text"]) + 1

    def read_result(self) -> dict[str, Any]:
        """Return the workflow's result. Raises ClientError if it has failed."""
        if self.error is not None:
            raise from_wire(self.error)
        if self.result is None:
            raise Failed(self.lines[-1].text if self.lines else "the command exited without a result")
        return self.result


class Commands:
    """Runs commands and keeps the output of the latest ones.

    path:   the daemon's socket.
    notify: called when a command has reported something or ended, so that open pages are updated.
    """

    def __init__(self, path: str, notify: Callable[[], Awaitable[None]]) -> None:
        self._path = path
        self._notify = notify
        self._kept: dict[str, Command] = {}
        self._tasks: dict[asyncio.Task[None], Caller] = {}
        self._short = asyncio.Semaphore(MAX_RUNNING)
        self._short_of = WeakValueDictionary[str, asyncio.Semaphore]()  # user -> those of this user

    def find(self, ident: str, user: str) -> Command:
        """Return a user's command. Raises NotFound."""
        command = self._kept.get(ident)
        if command is None or command.user != user:
            raise NotFound("this command's output is no longer available", "see the history for its effects")
        return command

    def find_last(self, ident: str, ticket: str) -> Command | None:
        """Return a recent command, or None unless it was started in the login session that `ticket` belongs to.

        An expired ticket is accepted too.
        """
        command = self._kept.get(ident)
        if command is None or command.session != _session_of(ticket) or time.time() > command.started + LAST_SHOWN:
            return None
        return command

    def start(
        self,
        caller: Caller,
        order: Order,
        line: str,
        *,
        about: Mapping[str, str] | None = None,
        asked: bool = False,
        unlimited: bool = False,
    ) -> Command:
        """Start a command and return its `Command` object without waiting for it to end.

        line:      the equivalent command line, as shown to the user.
        asked:     True if an earlier attempt with the same operation id ended with an unknown outcome.
        unlimited: True to let the command run for longer than TIMEOUT.
        Raises LimitExceeded if too many commands are running, and UsageError if a value contains a NUL character.
        """
        _check_values(order)
        if len(self._tasks) >= MAX_RUNNING:
            raise LimitExceeded(f"{MAX_RUNNING} commands are still running", "wait until one of them has finished")
        command = Command(
            caller.name, line, about or {}, order if order.operation_id else None, asked, _session_of(caller.credential)
        )
        self._kept[command.id] = command
        ended = [ident for ident, one in self._kept.items() if one.status is not None]
        for ident in ended[: max(0, len(self._kept) - MAX_KEPT)]:
            del self._kept[ident]
        task = asyncio.create_task(self._run(command, caller, order, None if unlimited else TIMEOUT, LAST_SECONDS))
        self._tasks[task] = caller
        task.add_done_callback(self._tasks.pop)
        return command

    def running_in(self, session: str) -> list[asyncio.Task[None]]:
        """Return the tasks of the running commands that were started in a login session.

        session: any ticket of that session.
        """
        name = _session_of(session)
        return [task for task, caller in self._tasks.items() if _session_of(caller.credential) == name]

    async def run(self, caller: Caller, order: Order) -> Command:
        """Run a short command, such as a dry run, and return its `Command` object once it has ended. See `start`.

        If the calling task is cancelled, the command is killed. Raises UsageError if a value contains a NUL character.
        """
        _check_values(order)
        command = Command(caller.name, "", {})
        own = self._short_of.setdefault(caller.name, asyncio.Semaphore(MAX_SHORT))
        async with own, self._short:
            await self._run(command, caller, order, PREVIEW_TIMEOUT)
        return command

    async def ask(self, caller: Caller, order: Order) -> dict[str, Any]:
        """Run a short command, and return its result. Raises ClientError."""
        return (await self.run(caller, order)).read_result()

    async def _run(
        self, command: Command, caller: Caller, order: Order, timeout: float | None, last: float = 0.0
    ) -> None:
        """Run a command in a worker process.

        last: the grace period in seconds before the worker is killed after a cancellation or timeout.
        """
        environment = {
            **module_environment(),
            "CLUSTERD_SOCKET": self._path,
            "CLUSTERD_CREDENTIAL": caller.credential,
            "CLUSTERD_USER": caller.name,
            "CLUSTERD_ADDRESS": caller.address,
        }
        try:
            process = await asyncio.create_subprocess_exec(
                *module_command("clusterd.web.worker"),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                env=environment,
                limit=_MAX_MESSAGE,
            )
        except OSError as error:
            command.lines.append(Line("error", f"the command cannot be started: {error.strerror}"))
            command.status = 1
            await self._notify()
            return
        try:
            async with asyncio.timeout(timeout):
                await self._exchange(process, command, order)
                command.status = await process.wait()
        except TimeoutError:
            command.lines.append(Line("error", "the command took too long and was stopped"))
        finally:
            if command.status is None:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.communicate(), last)
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                command.status = await process.wait()
            if command.status == 1:
                log_child_failure(order.workflow, "\n".join(map(str, command.lines)).encode())
            await self._notify()

    async def _exchange(self, process: asyncio.subprocess.Process, command: Command, order: Order) -> None:
        """Send the request to the worker process, and store the worker's messages as they arrive."""
        assert process.stdin is not None and process.stdout is not None
        with contextlib.suppress(ConnectionError):
            process.stdin.write(order.encode())
            await process.stdin.drain()
        process.stdin.close()
        while not process.stdout.at_eof():
            with contextlib.suppress(ValueError):  # a line beyond _MAX_MESSAGE is discarded
                if line := await process.stdout.readline():
                    command.receive(line)
                    await self._notify()


def _session_of(credential: str) -> str:
    """Return the name of a ticket's session. Return an API token unchanged."""
    ticket = Ticket.parse(credential)
    return credential if ticket is None else ticket.session


def _check_values(order: Order) -> None:
    """Raise UsageError if a value contains a NUL character, which a command line cannot contain."""
    if any("\0" in text for text in order.values.values()):
        raise UsageError("NUL characters are not allowed")
