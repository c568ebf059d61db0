"""Watches the size of the tree. Every node has the same tree, so none needs to tell the others."""

from __future__ import annotations

import asyncio

from cfs.io.background import paced
from cfs.tree.entry_table import EntryTable
from cfs.tree.state import TreeState
from clusterd.control.responses.status import Problem
from clusterd.health.capacity import Shortage, capacity_problem, find_largest, find_shortage
from transport.io.failures import log_failure

_STEP = 0.01  # share of a limit by which the use must change before the directories are measured again


class CapacityCheck:
    """Finds the problem of a tree that is almost full. A thread measures the directories, which can take seconds."""

    def __init__(self) -> None:
        self._measured: Shortage | None = None
        self._largest = ""
        self._task: asyncio.Task[None] | None = None

    def find_problem(self, state: TreeState) -> Problem | None:
        """Return the problem, if any. It names a directory as soon as they have been measured."""
        now, last = find_shortage(state.data_bytes, state.entry_count, state.limits), self._measured
        if now is None:
            self._measured, self._largest = None, ""
            return None
        is_stale = last is None or last.of_bytes != now.of_bytes or abs(last.used - now.used) > _STEP * now.limit
        if is_stale and (self._task is None or self._task.done()):
            self._measured = now
            self._task = log_failure(asyncio.create_task(self._measure(state.copy_entries(), now.of_bytes)))
        return capacity_problem(now, self._largest)

    async def _measure(self, entries: EntryTable, of_bytes: bool) -> None:
        weights = ((one.path, one.size if of_bytes else 1) for one in paced(entries.each_entry(), rest=1.0))
        self._largest = await asyncio.to_thread(find_largest, weights)
