"""Tests that a simulated mount sends requests like clusterd/mount/daemon_client.py."""

from __future__ import annotations

import errno
from random import Random
from typing import Any

from cfs.tree.operations import Code, Operation
from clusterd.mount.events import Failure, KernelChange
from tests.sim.clock import Clock
from tests.sim.history import Call, History
from tests.sim.mounts import Connection
from tests.sim.plan import draw
from tests.sim.workload import Workload


class Restarted:
    """A daemon that ends during the first write, and returns with a shorter log."""

    process_number = 1
    workload: Workload

    def connected_process(self) -> int:
        return 1

    def can_connect(self) -> bool:
        return True

    def request_level(self) -> None:
        pass

    def follow(self, known: Any, first: bool) -> tuple[()]:
        return ()

    def log_index(self) -> int:
        return 100

    def write(self, call: Call, operation: Operation) -> None:
        if call.attempts == 1:
            self.workload.on_unknown(call)
        else:
            self.workload.on_answer(call, Code.EXPIRED, 0, 1)


def test_a_change_without_a_possible_answer_ends_at_once() -> None:
    """A change started in a lost history ends at once: each retry is EXPIRED, and the program gets ETIMEDOUT."""
    clock, plan = Clock(), draw(1, 1)[0]
    daemon: Any = Restarted()
    daemon.workload = Workload(plan, clock, Random(1), {1: daemon}, History({1: 1}), lambda call: None)
    mount = Connection(1, clock, Random(1), daemon, daemon.workload)
    answers: list[object] = []
    mount._finish_change = lambda change, result: answers.append(result)  # type: ignore[method-assign]
    mount.check_daemon()
    mount.change(KernelChange(1, [{"op": "put", "path": "file", "data": b"text"}]))
    clock.run(1.0)
    assert answers == [Failure(errno.ETIMEDOUT)]
