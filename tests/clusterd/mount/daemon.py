"""Simulated daemons for mounts, without I/O. They convert changes and results as the local socket does."""

from __future__ import annotations

import errno
import io
from collections.abc import Callable

from pydantic import ValidationError

from cfs.tree.operations import Kind, Operation, Result
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.state import TreeState
from clusterd.client.errors import from_wire
from clusterd.control.errors import describe
from clusterd.control.requests.files import Part
from clusterd.control.tree_steps import mark_of, step
from clusterd.mount.daemon_client import failure_of
from clusterd.mount.events import Failure, Fetch, KernelChange
from clusterd.mount.filesystem import FileSystem
from clusterd.server.handlers.tree_operations import transaction
from clusterd.server.handlers.tree_stream import events
from tests.cfs.building import fresh_id, op, run
from tests.clusterd.mount.kernel_model import NOW
from tests.clusterd.mount.vfs import Vfs
from transport.errors import NoQuorum


def operation_of(change: KernelChange, ident: bytes) -> Operation:
    """Return the operation that the daemon creates from a change (`Files.transaction`)."""
    return transaction([Part.model_validate(part) for part in change.parts], [], ident)


def answer_of(operation: Operation, result: Result) -> int | Failure:
    """Return the result as FileSystem receives it through the daemon and clusterd/mount/daemon_client.py."""
    refused = outcome_error(operation, result)
    return result.revision if refused is None else failure_of(from_wire(describe(refused, None)))


class Store:
    """The tree shared by all nodes, and their mounts. All mounts show a change immediately."""

    def __init__(self) -> None:
        self.state = TreeState()
        self.history = "h"
        self.writable = True
        self.mounts: list[Mount] = []
        run(self.state, op(Kind.RAISE, data=b"\2"))

    def mount(self) -> Mount:
        """Add a mount on another node."""
        made = Mount(self, len(self.mounts) + 1)
        self.mounts.append(made)
        made.follow()
        return made

    def done(self, *operations: Operation) -> None:
        """Change the tree without using a mount. Each operation must succeed and reaches the mounts as its own step."""
        for operation in operations:
            assert run(self.state, operation)[0].result.ok, operation
            self.update_mounts()

    def update_mounts(self) -> None:
        for mount in self.mounts:
            mount.follow()

    def files(self) -> dict[str, bytes]:
        return {entry.path: bytes(entry.data) for entry in self.state.all_entries() if not entry.is_directory}


class Mount(Vfs):
    """A simulated kernel above the mount of one node.

    held:    changes that wait for `answer`, or None if each is answered at once.
    away:    the daemon is unreachable.
    behind:  this node receives no changes to the tree.
    timers:  number of timers that wait for `wait`.
    name:    the node's name in the configuration.
    group:   the group that the configuration names, or None.
    notices: notifications on their way to the kernel and their confirmations, or None if they arrive at once.
    """

    def __init__(self, store: Store, node: int) -> None:
        super().__init__(self, self._later_told)
        self.store = store
        self.node = node
        self.held: list[KernelChange] | None = None
        self.notices: list[Callable[[], None]] | None = None
        self.away = self.behind = False
        self.timers = 0
        self.name = f"n{node}"
        self.group: int | None = None

    def _later_told(self, tell: Callable[[], None]) -> None:
        if self.notices is None:
            tell()
        else:
            self.notices.append(tell)

    def deliver(self) -> None:
        """Deliver all held notifications now, and later ones immediately."""
        waiting, self.notices = self.notices or [], None
        for tell in waiting:
            tell()

    def change(self, change: KernelChange) -> None:
        if self.held is None:
            self.answer(change)
        else:
            self.held.append(change)

    def apply(self, change: KernelChange) -> int | Failure:
        """Apply a change to the store and return its result, without informing any mount."""
        try:
            operation = operation_of(change, fresh_id())
        except ValidationError:  # the daemon rejects the request
            return Failure(errno.EIO)
        operation.writer, operation.time = self.node, operation.time or 1000
        return answer_of(operation, run(self.store.state, operation)[0].result)

    def answer(self, change: KernelChange, first: bool = False) -> None:
        """Apply a change and send its result to the mount.

        first: the result arrives before the tree shows the change.
        """
        result = self.apply(change)
        if first:
            self.system.on_changed(change.token, result)
            self.pump()
        self.store.update_mounts()
        if not first:
            self.system.on_changed(change.token, result)
            self.pump()

    def start_timer(self, seconds: float) -> None:
        self.timers += 1

    def wait(self, intervals: int = 2) -> None:
        """Let the timer expire this many times, or until the mount no longer starts it."""
        for _ in range(intervals):
            if self.timers:
                self.timers -= 1
                self.on_timer()

    def fetch(self, fetch: Fetch) -> None:
        self.system.on_fetched(fetch.token, f"{fetch.name} of {self.node}\n".encode())

    def follow(self) -> None:
        """Send new changes in the tree to the mount."""
        if self.away or self.behind:
            return
        state = self.store.state
        refused = None if self.store.writable else NoQuorum("no quorum")
        mark = mark_of(state, self.name, self.node, self.store.history, refused, self.group)
        if mark != self.system.mark or not self.system.connected:
            for event in events(step(state, self.system.mark, mark), mark):
                self.system.on_tree_event(event)
            self.pump()

    def disconnect(self) -> None:
        self.away = True
        self.system.on_disconnected()
        self.pump()

    def connect(self) -> None:
        self.away = self.behind = False
        self.follow()

    def pause(self) -> None:
        self.system.pause()
        self.pump()

    def save_state(self) -> bytes:
        self.system.save(file := io.BytesIO())
        return file.getvalue()

    def take_over(self, saved_state: bytes) -> None:
        """Replace the mount's process with one that continues from this saved state. The kernel stays as it is."""
        self.system, self.timers = FileSystem(0, None, self, lambda: NOW), 0
        self.system.restore(io.BytesIO(saved_state))
        self.follow()
        self.system.resume()
        self.pump()
