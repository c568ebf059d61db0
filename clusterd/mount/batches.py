"""Combines small writes from concurrent programs into one transaction, which needs only one disk sync.

While a batch is in flight, further small writes are queued and form the next batch. A single writer therefore never
waits. Changes are sent in the order in which they arrive.

If the store refuses a batch, none of its writes take effect. They are then resent one by one, so that each gets its own
answer. A later change to one of the batch's files must not overtake a resent write, so it waits for the batch.
"""

from __future__ import annotations

import errno
from collections.abc import Callable

from cfs.limits import KIB
from clusterd.mount.events import Failure, KernelChange
from clusterd.mount.handles import Result
from clusterd.paths import CONFIGURATION

SMALL_BYTES = 4 * KIB
"""The maximum size of a write that may be combined. A larger one fills a page of the disk anyway."""
MAX_WRITES = 24
"""The maximum number of writes in a batch. They fit into one transaction, even with the longest paths."""

_NO_CLUSTER = (errno.EROFS, errno.ETIMEDOUT)


class Batches:
    """Sends changes to the daemon, combining small writes into batches.

    send:      sends one request to the daemon.
    new_token: returns an unused token, which matches a request with its result.
    """

    def __init__(self, send: Callable[[KernelChange], None], new_token: Callable[[], int]) -> None:
        self._send = send
        self._new_token = new_token
        self._held: list[KernelChange] = []
        self._sent: dict[int, list[KernelChange]] = {}  # token of a batch -> its writes
        self._blocked: list[tuple[KernelChange, bool]] = []  # a change that waits for a batch, and all after it

    def add(self, change: KernelChange, combining: bool) -> None:
        """Send a change now or with the next batch.

        combining: False if the store does not support transactions.
        """
        small = combining and _is_small_write(change)
        if not self._blocked and (not small or _touches(change, self._held)):
            self._send_held()  # a second write of a file would fail its condition, and the batch with it
        if self._blocked or any(len(writes) > 1 and _touches(change, writes) for writes in self._sent.values()):
            self._blocked.append((change, combining))
        elif not small:
            self._send(change)
        else:
            self._held.append(change)
            if not self._sent or len(self._held) == MAX_WRITES:
                self._send_held()

    def on_result(self, token: int, result: Result) -> list[tuple[int, Result]]:
        """Handle the daemon's answer and send the next batch. Return (token, result) for each finished change."""
        writes = self._sent.pop(token, None)
        if writes is None:
            return [(token, result)]
        ended: list[tuple[int, Result]] = [(write.token, result) for write in writes]
        if isinstance(result, Failure) and result.errno in _NO_CLUSTER:  # the others would wait as long again
            unsent = self._held + [change for change, _ in self._blocked]
            ended += [(change.token, Failure(errno.EROFS)) for change in unsent]
            self._held, self._blocked = [], []
        elif isinstance(result, Failure) and len(writes) > 1:
            ended = []
            for write in writes:
                self._send(write)
        self._send_held()
        blocked, self._blocked = self._blocked, []
        for change, combining in blocked:
            self.add(change, combining)
        return ended

    def _send_held(self) -> None:
        if self._held:
            token = self._new_token()
            self._sent[token], self._held = self._held, []
            self._send(KernelChange(token, [write.parts[0] for write in self._sent[token]]))


def _touches(change: KernelChange, writes: list[KernelChange]) -> bool:
    """Return True if a change concerns the file of one of these writes, or a directory above it."""
    paths = tuple(f"{part[key]}/" for part in change.parts for key in ("path", "to") if key in part)
    return any(f"{write.parts[0]['path']}/".startswith(paths) for write in writes)


def _is_small_write(change: KernelChange) -> bool:
    """Return True if a change can be added to a batch.

    This applies to small writes that rarely fail and that can share a revision with other writes.
    """
    part = change.parts[0]
    if len(change.parts) > 1 or part["op"] not in ("put", "write") or part.get("revision") == 0:
        return False
    return len(part["data"]) <= SMALL_BYTES and part["path"] != CONFIGURATION
