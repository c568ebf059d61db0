"""Connects a workflow to clusterd-guests on each node, and reports the progress of the operations running there."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Protocol

from clusterd.admin.shared.report import Report
from clusterd.auth.audit import describe_user
from clusterd.client import AsyncClient, ClientError, Failed, NoQuorum, OutcomeUnknown
from guests.cluster import tree
from guests.cluster.calls import Call, Exchange, Message, open_exchange
from guests.cluster.overview import require_own_management
from guests.cluster.recovery_nodes import read_recovery_nodes, read_repair
from guests.cluster.tree import Guest

PROGRESS_TIMEOUT = 300.0
"""Seconds to wait for an operation that reports nothing, for example because a storage hangs or quorum is lost."""


class ProgressReport(Report, Protocol):
    """A Report that also receives the progress of the operations running on the nodes."""

    def on_progress(self, text: str) -> None:
        """Report an operation's progress. Each text replaces the previous one."""

    def on_operations(self, count: int) -> None:
        """Report the number of running operations, whenever one starts or ends."""


class Session:
    """A workflow's connection to the cluster. Call `leave_group` when the workflow has ended."""

    def __init__(self, cluster: AsyncClient, report: ProgressReport) -> None:
        self.cluster = cluster
        self.report = report
        self.aborted = False
        self._membership = AsyncExitStack()
        self._exchange: Exchange | None = None
        self._calls: set[Call] = set()
        self._cancelling: asyncio.Future[Any] | None = None

    async def catch_up(self) -> None:
        """Wait until this node has the changes that were made on other nodes. Without quorum, return at once."""
        with suppress(NoQuorum):
            await tree.catch_up(self.cluster)

    async def read_guest(self, vmid: int) -> Guest:
        """Return a guest, even without quorum. Raises NotFound."""
        await self.catch_up()
        return await tree.require_guest(self.cluster, vmid, linearizable=False)

    async def join_group(self) -> Exchange:
        """Join the process group through which clusterd-guests is called.

        Raises Denied if the user may not change the cluster. Raises Conflict if Proxmox VE manages the guests.
        """
        if self._exchange is None:
            connection = await self.cluster.connect()
            connection.check_change({})
            await require_own_management(self.cluster)
            self._exchange = await self._membership.enter_async_context(open_exchange(self.cluster))
        return self._exchange

    async def leave_group(self) -> None:
        """Leave the process group until the next request.

        Call this before prompting the user. Otherwise, unread messages pile up during the prompt.
        """
        await self._membership.aclose()
        self._exchange = None

    async def ask(
        self,
        name: str,
        operation: str,
        /,
        *,
        quiet: bool = False,
        fill: Callable[[dict[str, Any]], None] | None = None,
        **arguments: Any,
    ) -> dict[str, Any]:
        """Run an operation on the node `name`, and return its result.

        quiet: True to report only warnings, and no steps or progress.
        fill:  writes to a new volume if the operation asks for that. It may block.
        """
        exchange = await self.join_group()
        node = await tree.require_node(self.cluster, name)
        timeout = PROGRESS_TIMEOUT + (arguments.get("timeout") or 0)
        reporters: dict[str, Callable[[str], None]] = {"warning": self.report.warn}
        if not quiet:
            reporters |= {"step": self.report, "progress": self.report.on_progress}

        async with exchange.call(node, operation, describe_user(), **arguments) as call:
            self._calls.add(call)
            self.report.on_operations(len(self._calls))
            try:
                while True:
                    message = await _receive(call, operation, timeout)
                    if message.kind == "done":
                        return message.fields
                    if message.kind in reporters:
                        text = str(message.fields.get("text", ""))
                        reporters[message.kind](text)
                    elif message.kind == "fill" and fill is not None:
                        self.report.on_operations(0)  # so that Ctrl-C interrupts it
                        fill(message.fields)
                        self.report.on_operations(len(self._calls))
                        await call.send("filled")
            finally:
                self._calls.discard(call)
                self.report.on_operations(len(self._calls))

    async def ask_owner(self, guest: Guest, operation: str, **arguments: Any) -> dict[str, Any]:
        """Run an operation on a guest's node. If that node is offline, the error suggests how to recover the guest."""
        node = await tree.require_node(self.cluster, guest.node)
        try:
            return await self.ask(guest.node, operation, vmid=guest.vmid, **arguments)
        except ClientError as error:
            if node["online"]:
                raise
            verdict = await self.cluster.quorum()
            if not verdict["quorate"]:
                raise NoQuorum(f"{error.message}, and this node has no quorum: {verdict['reason']}") from None
            error.hint = await self._suggest_recovery(guest)
            raise

    async def _suggest_recovery(self, guest: Guest) -> str:
        """Return the hint for a guest whose node is offline."""
        recovery_nodes = await read_recovery_nodes(self.cluster, guest)
        if recovery_nodes:
            command = f"clusterctl guest recover {guest.vmid} --from {guest.node} --to {recovery_nodes[0]}"
            return f"if {guest.node} is powered off and will not return soon, run `{command}`"

        repair = await read_repair(self.cluster, guest)
        if repair:
            return f"bring {guest.node} back, or {repair}"
        return f"bring {guest.node} back: no other node has the disks of VM {guest.vmid}"

    def abort(self) -> None:
        """Ask the nodes to abort the running operations. Pending calls to `ask` still wait for their results."""
        self.aborted = True
        self._cancelling = asyncio.gather(*(call.send("cancel") for call in self._calls))

    def check_aborted(self) -> None:
        """Raise Failed if `abort` has been called."""
        if self.aborted:
            raise Failed("aborted on request")


async def _receive(call: Call, operation: str, timeout: float) -> Message:
    """Wait for the next message of a call.

    Raises OutcomeUnknown if none arrives within `timeout` seconds. The remote operation is not cancelled.
    """
    try:
        async with asyncio.timeout(timeout):
            return await call.receive()
    except TimeoutError:
        call.finished = True
        text = f"{call.name} has reported no progress of `{operation}` for {timeout:g} s"
        raise OutcomeUnknown(text, "the operation continues: run `clusterctl guest list` to see its outcome") from None
