"""Runs `clusterctl` for users of the pages.

A page shows the command line that does the same as its button, and this module runs exactly that line. The process acts
with the permissions of the page's user, and its output appears on the page while it runs. A command continues if the
browser disconnects.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakValueDictionary

from clusterd.auth.sessions import Ticket
from clusterd.client import Failed, LimitExceeded, NotFound, UsageError
from clusterd.client.errors import from_wire
from clusterd.control.codes import EXIT_STATUS
from clusterd.host.program import module_command, module_environment
from transport.io.failures import log_child_failure

MAX_RUNNING = 4
"""Each process needs about 30 MiB."""
MAX_SHORT = 2
"""Short commands that run for one user at the same time, so that other users do not wait for them."""
MAX_OUTPUT = 64 * 1024  # bytes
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
    """A command that runs or has ended.

    line:   the command line, as a user would type it.
    status: its exit status, or None while it runs.
    about:  what the page needs to show the result, such as the address to return to.
    again:  the arguments with which the command can be repeated if its outcome is unknown. They contain an operation
            id, so the change is made at most once.
    asked:  an earlier attempt with the same operation id ended with an unknown outcome.
    session: the name of the session that has started it.
    """

    user: str
    line: str
    about: Mapping[str, str]
    again: Sequence[str] = ()
    asked: bool = False
    session: str = field(default="", repr=False)
    id: str = field(default_factory=lambda: secrets.token_urlsafe(12))
    started: float = field(default_factory=time.time)
    output: bytearray = field(default_factory=bytearray)
    status: int | None = None

    @property
    def may_have_happened(self) -> bool:
        """True if the command has ended without a proof that its change was made or refused."""
        return self.status == _UNKNOWN or (self.asked and self.status in _NOT_ASKED)

    @property
    def lines(self) -> list[str]:
        return self.output.decode("utf-8", "replace").strip("\r\n").splitlines()


def read_answer(command: Command) -> dict[str, Any]:
    """Return the object that a command with --json has printed. Raises ClientError if the command has failed."""
    try:
        answer: dict[str, Any] = next(json.loads(line) for line in command.lines if line.startswith("{"))
    except (ValueError, StopIteration):
        raise Failed(command.lines[-1] if command.lines else "the command has printed no answer") from None
    if "error" in answer:
        raise from_wire(answer["error"])
    return answer


class Commands:
    """Runs commands and keeps the output of the latest ones.

    path:   the daemon's socket.
    notify: called when a command has printed something or ended, so that open pages are updated.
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
        """Return a recent command that was started in the session of this ticket, which need not be valid any more."""
        command = self._kept.get(ident)
        if command is None or command.session != _session_of(ticket) or time.time() > command.started + LAST_SHOWN:
            return None
        return command

    def start(
        self,
        caller: Caller,
        words: Sequence[str],
        line: str,
        *,
        secret: str = "",
        about: Mapping[str, str] | None = None,
        repeatable: bool = False,
        asked: bool = False,
        unlimited: bool = False,
    ) -> Command:
        """Start a command and return it immediately.

        words:      the arguments of `clusterctl`.
        line:       the command line as shown to the user, without options such as `--yes`.
        secret:     sent to the command's standard input.
        repeatable: the arguments contain an operation id, so the command can be repeated.
        asked:      see Command.
        unlimited:  TIMEOUT does not apply.
        Raises LimitExceeded and UsageError.
        """
        _check_words(words)
        if len(self._tasks) >= MAX_RUNNING:
            raise LimitExceeded(f"{MAX_RUNNING} commands are still running", "wait until one has ended")
        command = Command(
            caller.name, line, about or {}, words if repeatable else (), asked, _session_of(caller.credential)
        )
        self._kept[command.id] = command
        ended = [ident for ident, one in self._kept.items() if one.status is not None]
        for ident in ended[: max(0, len(self._kept) - MAX_KEPT)]:
            del self._kept[ident]
        task = asyncio.create_task(
            self._run(command, caller, words, secret, None if unlimited else TIMEOUT, LAST_SECONDS)
        )
        self._tasks[task] = caller
        task.add_done_callback(self._tasks.pop)
        return command

    def running_in(self, session: str) -> list[asyncio.Task[None]]:
        """Return the tasks of the commands that were started in a session. session: any of its tickets."""
        name = _session_of(session)
        return [task for task, caller in self._tasks.items() if _session_of(caller.credential) == name]

    async def run(self, caller: Caller, words: Sequence[str], *, secret: str = "") -> Command:
        """Run a short command, such as one with --dry-run, and return it when it has ended. See `start`.

        If the caller is cancelled, the command is killed. Raises UsageError.
        """
        _check_words(words)
        command = Command(caller.name, "", {})
        own = self._short_of.setdefault(caller.name, asyncio.Semaphore(MAX_SHORT))
        async with own, self._short:
            await self._run(command, caller, words, secret, PREVIEW_TIMEOUT)
        return command

    async def ask(self, caller: Caller, words: Sequence[str]) -> dict[str, Any]:
        """Run a short command with --json, and return the object that it prints. Raises ClientError."""
        command = await self.run(caller, [*words, "--json"])
        return read_answer(command)

    async def _run(
        self,
        command: Command,
        caller: Caller,
        words: Sequence[str],
        secret: str,
        timeout: float | None,
        last: float = 0.0,
    ) -> None:
        """Run a command. last: seconds for which it can still finish its change if this call is cancelled."""
        environment = {
            **module_environment(),
            "CLUSTERD_SOCKET": self._path,
            "CLUSTERD_CREDENTIAL": caller.credential,
            "CLUSTERD_USER": caller.name,
            "CLUSTERD_ADDRESS": caller.address,
        }
        try:
            process = await asyncio.create_subprocess_exec(
                *(*module_command("clusterd.cli"), *words),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                env=environment,
            )
        except OSError as error:
            command.output += f"clusterctl: the command cannot be started: {error.strerror}".encode()
            command.status = 1
            await self._notify()
            return
        try:
            async with asyncio.timeout(timeout):
                await self._exchange(process, command, secret)
                command.status = await process.wait()
        except TimeoutError:
            command.output += b"\nthe command took too long and was stopped"
        finally:
            if command.status is None:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(process.communicate(), last)
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                command.status = await process.wait()
            if command.status == 1:
                log_child_failure("clusterctl", bytes(command.output))
            await self._notify()

    async def _exchange(self, process: asyncio.subprocess.Process, command: Command, secret: str) -> None:
        """Send the secret, and store the output as it arrives."""
        assert process.stdin is not None and process.stdout is not None
        with contextlib.suppress(ConnectionError):
            process.stdin.write(f"{secret}\n".encode() if secret else b"")
            await process.stdin.drain()
        process.stdin.close()
        while piece := await process.stdout.read(4096):
            if len(command.output) < MAX_OUTPUT:
                command.output += piece[: MAX_OUTPUT - len(command.output)]
                await self._notify()


def _session_of(credential: str) -> str:
    """Return the name of a ticket's session. An API token stands for itself."""
    ticket = Ticket.parse(credential)
    return credential if ticket is None else ticket.session_name


def _check_words(words: Sequence[str]) -> None:
    """Raise UsageError for arguments that no process can have."""
    if any("\0" in word for word in words):
        raise UsageError("NUL characters are not allowed")
