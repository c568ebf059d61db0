"""Changes corosync.conf in the tree together with the cluster's active configuration.

A write to the file is a request to change the configuration (clusterd/reconfig/tree_requests.py). First, all members
check and activate the new text, as with `clusterctl config reload`. Then the tree is changed as requested, and the
client receives a response. A refused request changes nothing on any node. Changes to other files go straight to the
store.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable

from cfs.errors import Denied
from cfs.events import Outcome
from cfs.limits import FILES_LEVEL
from cfs.tree.chunked_bytes import Content
from cfs.tree.operations import Kind, Operation
from clusterd.config.newcomers import nodes_without_identity
from clusterd.control.errors import ConfigRefused
from clusterd.paths import CONFIGURATION
from clusterd.reconfig.tree_requests import find_request, may_change_config
from clusterd.server.handlers.context import HandlerContext
from clusterd.server.handlers.foreign_joins import find_leftovers
from clusterd.server.handlers.tree_operations import transaction
from clusterd.server.handlers.writes import OperationId, Proposals, parse_operation_id
from transport.errors import ClusterError, OutcomeUnknown, Refused
from transport.io.failures import log_exception


class ConfigFileWrites:
    """Carries out writes to the tree, including writes to corosync.conf.

    barrier: waits until all completed writes are visible on this node (see `Barriers.confirm`).
    """

    def __init__(self, context: HandlerContext, proposals: Proposals, barrier: Callable[[], Awaitable[None]]) -> None:
        self._loop = context.loop
        self._node = context.node
        self._driver = context.driver
        self._pending = context.pending
        self._host = context.host
        self._views = context.views
        self._proposals = proposals
        self._barrier = barrier
        self._running: dict[bytes, asyncio.Task[Outcome]] = {}

    async def put(self, ident: OperationId, path: str, data: Content, condition: int | None, mtime: int = 0) -> Outcome:
        """Write a whole file. Can raise StagingGone in addition to the errors of `run`."""
        operation = Operation(ident.id, Kind.PUT, path, condition=condition, since=ident.since, time=mtime)
        if self._host.local or not may_change_config(operation):
            return await self._proposals.put(ident, path, data, condition, mtime)
        operation.data = bytes(data)
        return await self._run_both_steps(operation, ident)

    async def run(self, operation: Operation, ident: OperationId) -> Outcome:
        """Carry out an operation on the tree, and return its outcome.

        Raises ConfigRefused, listing all objections, if the new configuration is rejected. Raises OutcomeUnknown if the
        result is uncertain. Any other refusal raises the error that corresponds to its reason.
        """
        if self._host.local or not may_change_config(operation):
            return await self._proposals.run(operation, ident)
        return await self._run_both_steps(operation, ident)

    async def _run_both_steps(self, operation: Operation, ident: OperationId) -> Outcome:
        """Activate the new configuration, then change the tree. Finish both steps even if the client disconnects.

        If the client repeats the request, wait for the task that is already running.
        """
        task = self._running.get(ident.id)
        if task is None:
            task = self._running[ident.id] = self._loop.create_task(self._carry_out(operation, ident))
            task.add_done_callback(lambda done: self._on_task_done(ident, done))
        return await asyncio.shield(task)

    def _on_task_done(self, ident: OperationId, task: asyncio.Task[Outcome]) -> None:
        del self._running[ident.id]
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, ClusterError):  # its client may have disconnected
            log_exception(f"internal error while writing {CONFIGURATION}", error)

    async def _carry_out(self, operation: Operation, ident: OperationId) -> Outcome:
        if not self._known(ident):
            await self._barrier()  # see other nodes' writes too, such as `corosync.conf.new`
        if self._known(ident):
            return await self._proposals.run(operation, ident)
        operation.writer = self._node.me  # needed to check locks, which only their owner may remove
        try:
            change = find_request(self._node.replica.state, operation, self._active_text())
        except (ConfigRefused, Denied) as error:
            self._host.config_refused((str(error),))
            raise
        if change is None:
            return await self._proposals.run(operation, ident)
        if change.text != self._active_text():
            try:
                await self._activate(change.text)
            except ConfigRefused:
                for name in nodes_without_identity(change.text, self._node.active_config.config)[:1]:
                    self._views.problems.on_join_refused(name)
                await self._remove_leftovers(operation, change.text)
                raise
        if self._node.replica.state.limits.level < FILES_LEVEL:
            # From FILES_LEVEL on, corosync.conf in the tree follows the active configuration.
            self._driver.call_core(self._node.request_level)
        try:
            return await self._proposals.run(change.operation, ident)
        except (Refused, OutcomeUnknown) as error:
            version = self._node.active_config.config.config_version
            text = f"configuration version {version} is active, but the files may not have been changed"
            raise OutcomeUnknown(f"{text}: {error}", ident.text) from error

    def _active_text(self) -> bytes | None:
        """Return the text of the cluster's active configuration, or None if this node does not have it.

        For example, the node may have started with a newer configuration file than the cluster's.
        """
        return self._node.active_config.config.text if self._node.agreement.is_active else None

    def _known(self, ident: OperationId) -> bool:
        """Return True if this request has already been carried out."""
        replica = self._node.replica
        return replica.is_readable() and replica.state.outcome(ident.id) is not None

    async def _remove_leftovers(self, refused: Operation, text: bytes) -> None:
        """Remove the files that another program left behind when it failed to add a node (foreign_joins.py)."""
        state = self._node.replica.state
        if parts := find_leftovers(state, refused, text, self._node.active_config.config):
            ident = parse_operation_id(f"{os.urandom(16).hex()}-{state.index:x}")
            with contextlib.suppress(ClusterError):  # for example because the program has continued to write
                await self._proposals.run(transaction(parts, [], ident.id), ident)

    async def _activate(self, text: bytes) -> None:
        try:
            self._node.active_config.check_edit(text, self._host.config_name)
            refused = self._node.active_config.compare_text(text).refused
            if refused:
                raise ConfigRefused(refused[0], refused)
            await self._pending.run(lambda: self._driver.call_core(self._node.change_config, text))
            self._host.config_written(self._node.active_config.config.config_version)
        except ConfigRefused as error:
            name = f"{self._host.config_name}:"
            reasons = tuple(reason.replace(name, f"{CONFIGURATION}:") for reason in error.problems or (str(error),))
            self._host.config_refused(reasons)
            raise ConfigRefused(reasons[0], reasons) from None
