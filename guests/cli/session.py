"""Connects a command to the services of the nodes, and prints their progress."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from functools import wraps
from typing import Any

from clusterd.admin.audit import describe_user, find_origin
from clusterd.cli.context import CommandContext
from clusterd.cli.output import command_name, printable, write
from clusterd.cli.steps import Steps, confirm
from clusterd.client import AsyncClient, ClientError, Failed, NoQuorum, OutcomeUnknown
from guests.cluster import tree
from guests.cluster.calls import Call, Exchange, Message, open_exchange
from guests.cluster.orphans import read_takers
from guests.cluster.overview import require_own_management
from guests.cluster.tree import Guest

SILENCE = 300.0
"""Seconds to wait for an operation that reports nothing, for example because a storage hangs or quorum is lost."""
_LOG_EVERY = 5  # of the lines of progress, if they cannot replace each other


class Session:
    """One command's connection to the cluster.

    interrupted: the user has pressed Ctrl-C, which has cancelled the operations in progress.
    """

    def __init__(self, context: CommandContext, cluster: AsyncClient, opened: AsyncExitStack) -> None:
        self.context, self.cluster = context, cluster
        self.steps = Steps(context)
        self.interrupted = False
        self._opened = opened
        self._exchange: Exchange | None = None
        self._calls: set[Call] = set()
        self._cancelling: asyncio.Future[Any] | None = None
        self._progress = 0  # lines of progress since the last other line

    async def catch_up(self) -> None:
        """Wait for the changes of earlier commands on other nodes, if this node has quorum."""
        with suppress(NoQuorum):
            await tree.catch_up(self.cluster)

    async def guest(self, vmid: int | None = None) -> Guest:
        """Return a guest; by default, that of the argument ID. Raises NotFound."""
        await self.catch_up()
        return await tree.require_guest(self.cluster, vmid or self.context["ID"], linearizable=False)

    async def exchange(self) -> Exchange:
        """Join the services' group. Raises Denied, and Conflict if Proxmox VE manages the guests."""
        if self._exchange is None:
            (await self.cluster.connect()).check_change({})
            await require_own_management(self.cluster)
            self._exchange = await self._opened.enter_async_context(open_exchange(self.cluster))
        return self._exchange

    async def confirm(self, question: str, yes: bool, option: str = "--yes") -> None:
        """Ask the user, outside the group: its messages would pile up meanwhile. See clusterd/cli/steps.py."""
        await self._opened.aclose()
        self._exchange = None
        confirm(question, yes, option)

    async def ask(self, name: str, operation: str, /, *, quiet: bool = False, **arguments: Any) -> dict[str, Any]:
        """Let a node carry out an operation, and return the result. Ctrl-C asks the node to abort it.

        name:  the node's name.
        quiet: print only warnings.
        """
        exchange, node = await self.exchange(), await tree.require_node(self.cluster, name)
        loop, seconds = asyncio.get_running_loop(), SILENCE + (arguments.get("timeout") or 0)
        async with exchange.call(node, operation, describe_user(), **arguments) as call:
            self._calls.add(call)
            with suppress(RuntimeError, ValueError):  # another program runs the command in a thread
                loop.add_signal_handler(signal.SIGINT, self._on_interrupt)
            try:
                while (message := await _receive(call, operation, seconds)).kind != "done":
                    if message.kind == "warning" or not quiet:
                        self._show(message.kind, str(message.fields.get("text", "")))
                return message.fields
            finally:
                self._end_progress()
                self._calls.discard(call)
                if not self._calls:
                    loop.remove_signal_handler(signal.SIGINT)

    async def ask_owner(self, operation: str, **arguments: Any) -> tuple[Guest, dict[str, Any]]:
        """Let the node of the guest ID carry out an operation. Return the guest as it was before, and the result."""
        guest = await self.guest()
        node = await tree.require_node(self.cluster, guest.node)
        try:
            return guest, await self.ask(guest.node, operation, vmid=guest.vmid, **arguments)
        except ClientError as error:
            if node["online"]:
                raise
            if not (verdict := await self.cluster.quorum())["quorate"]:
                raise NoQuorum(f"{error.message}, and this node has no quorum: {verdict['reason']}") from None
            error.hint = f"bring {guest.node} back: no other node has the disks of guest {guest.vmid}"
            if takers := await read_takers(self.cluster, guest):
                command = f"clusterctl guest take {guest.vmid} --from {guest.node} --to {takers[0]}"
                error.hint = f"if it is off for good, run `{command}`"
            raise

    def check_interrupt(self) -> None:
        if self.interrupted:
            raise Failed("aborted on request")

    def hint(self, words: str) -> str:
        """Return the command line `clusterctl guest WORDS`, with the options that select this lab's node."""
        options = [f"--{name} {value}" for name in ("lab", "node") if (value := self.context.options[name])]
        return " ".join([command_name(), *options, "guest", words])

    def finish(self, answer: Mapping[str, Any], sentence: str, *after: str) -> int:
        """Print the result as the last step, followed by further lines, or as JSON."""
        self.steps(sentence)
        if self.context.json:
            self.context.print_json({**answer, "steps": self.steps.done, "warnings": self.steps.warnings})
        elif after:
            self.context.print("\n".join(["", *map(printable, after)]))
        return 0

    def _on_interrupt(self) -> None:
        if self.interrupted:
            raise KeyboardInterrupt
        self.interrupted = True
        self._cancelling = asyncio.gather(*(call.send("cancel") for call in self._calls))

    def _show(self, kind: str, text: str) -> None:
        if kind in ("step", "warning"):
            self._end_progress()
            (self.steps if kind == "step" else self.steps.warn)(text)
        elif kind == "progress" and not self.context.json:
            if sys.stdout.isatty():
                write(f"\r\x1b[2K    {printable(text)[:74]}")
            elif self._progress % _LOG_EVERY == 0:
                write(f"    {printable(text)}\n")
            self._progress += 1

    def _end_progress(self) -> None:
        if self._progress and sys.stdout.isatty():
            write("\r\x1b[2K")
        self._progress = 0


async def _receive(call: Call, operation: str, seconds: float) -> Message:
    """Wait for the next message. Raises OutcomeUnknown after `seconds`, but lets the operation continue."""
    try:
        async with asyncio.timeout(seconds):
            return await call.receive()
    except TimeoutError:
        call.finished = True
        text = f"{call.name} has reported no progress of `{operation}` for {seconds:g} s"
        raise OutcomeUnknown(text, "the operation continues: run `clusterctl guest list` to see its outcome") from None


def command(function: Callable[[Session], Awaitable[int]]) -> Callable[[CommandContext], int]:
    """Turn a coroutine function into the function of a command."""

    async def connect(context: CommandContext) -> int:
        credential = os.environ.get("CLUSTERD_CREDENTIAL", "")
        cluster = AsyncClient(context.socket(), name="clusterctl", credential=credential, origin=find_origin())
        async with cluster, AsyncExitStack() as opened:
            return await function(Session(context, cluster, opened))

    @wraps(function)
    def run(context: CommandContext) -> int:
        gc.enable()
        loop = asyncio.new_event_loop()  # asyncio.run would keep Ctrl-C from ending a prompt
        try:
            return loop.run_until_complete(connect(context))
        finally:
            for task in asyncio.all_tasks(loop):
                task.cancel()
                with suppress(BaseException):
                    loop.run_until_complete(task)
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()

    return run
