"""Simulates what a machine has for HA guests beside the service: QEMU processes, the fencer and the fence unit.

The fencer is the product's core, driven as in guests/fencing/fencer.py. Its clock runs SPEED times as fast as the
daemon's, so that the product's waits fit into a run unchanged. No rule depends on the ratio of the two clocks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, cast

from guests.core.majority import majority_ring
from guests.core.planned_work import PlannedWork
from guests.core.timing import Isolation
from tests.sim.clock import Clock
from tests.sim.history import GuestRun, History

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status
    from tests.sim.host import SimulatedHost

SPEED = 20.0
TICK = 1.0  # guests' seconds between two rounds of the guard, and of the service
WATCHDOG, FENCED = 5.0, 23.0  # guests' seconds after the guard's last sign of life (guests/core/timing.py)


@dataclass(slots=True)
class Qemu:
    """A QEMU process. run: None until the guest has run in it. killed: it may still write until it has exited."""

    grace_period: int
    relaxed_until: float = 0.0
    run: GuestRun | None = None
    killed: bool = False


class Machine:
    """The guests of one host.

    planned:  what the service has stored in /run.
    started:  the guests that have run since the boot. The others start even during maintenance.
    is_slow:  a killed guest exits as late as the fence allows. If None, that is left to chance.
    did:      counts what has happened: spared (without a majority), killed, fenced.
    """

    def __init__(
        self, host: SimulatedHost, clock: Clock, random: Random, history: History, log: Callable[[str], None]
    ) -> None:
        self.host = host
        self._clock = clock
        self._random = random
        self._history = history
        self._log = log
        self.qemus: dict[int, Qemu] = {}
        self.planned = PlannedWork()
        self.started: set[int] = set()
        self.is_slow: bool | None = None
        self.did: Counter[str] = Counter()
        self._isolation = Isolation(self.now())
        self._alive = self._hung_until = self.now()

    def now(self) -> float:
        return SPEED * self.host.now()

    def status(self) -> Status | None:
        """Return the parts of the daemon's status that the core reads, or None if the daemon does not answer."""
        node = self.host.node
        if node is None or self.host.paused:
            return None
        quorate, votes, config = node.quorate(self.host.now()), node.votequorum.status(), node.active_config.config
        verdict = votes.verdict
        quorum = {"quorate": quorate, "ring_id": str(verdict.ring_id), "members": verdict.members}
        quorum |= {"flags": verdict.flags, "votes": {"total": verdict.total}}
        nodes = [{"id": one, "votes": votes.votes.get(one, own)} for one, own in sorted(config.votes.items())]
        return cast("Status", {"quorum": quorum, "nodes": nodes, "qdevice": {"votes": config.quorum.votes_of_device}})

    def majority_ring(self) -> str | None:
        status = self.status()
        return None if status is None else majority_ring(status)

    def resume(self, vmid: int, qemu: Qemu) -> bool:
        """Let the guest run in a QEMU that was started paused. Return False if that has been killed."""
        if self.qemus.get(vmid) is not qemu or qemu.killed:
            return False
        qemu.run = GuestRun(vmid, self.host.me, self._clock.now)
        self._history.guest_runs.append(qemu.run)
        self.started.add(vmid)
        self._log(f"guest {vmid} runs on node {self.host.me}")
        return True

    def end(self, vmid: int, only: Qemu | None = None) -> None:
        """End a guest's QEMU at once. only: do nothing if another QEMU has replaced this one."""
        qemu = self.qemus.get(vmid)
        if qemu is None or (only is not None and qemu is not only):
            return
        del self.qemus[vmid]
        if qemu.run is not None:
            qemu.run.ended = self._clock.now
            self._log(f"guest {vmid} ends on node {self.host.me}")

    def end_all(self) -> None:
        for vmid in sorted(self.qemus):
            self.end(vmid)

    def reboot(self) -> None:
        self.end_all()
        self.started.clear()
        self.planned = PlannedWork()
        self._isolation = Isolation(self.now())
        self._alive = self._hung_until = self.now()

    def hang_guard(self, seconds: float) -> None:
        """Stop the guard for this many of the guests' seconds. If systemd notices it, the fence kills all guests."""
        if self.now() >= self._hung_until:
            self._hung_until = min(self.now() + seconds, self._alive + FENCED - TICK)

    def fencer(self) -> None:
        """Run one round of the guard."""
        now = self.now()
        if now < self._hung_until:
            return
        if now > self._alive + WATCHDOG:
            self.did["fenced"] += len(self.qemus)
            self.end_all()
            self._isolation = Isolation(now)
        self._isolation.on_answer(now, now, has_majority := self.majority_ring() is not None)
        for vmid, qemu in sorted(self.qemus.items()):
            if self._isolation.must_kill(qemu.grace_period, qemu.relaxed_until) and not qemu.killed:
                qemu.killed = True
                self.did["killed"] += 1
                is_slow = self._random.random() < 0.5 if self.is_slow is None else self.is_slow
                self._clock.after(is_slow * (self._alive + FENCED - now) / SPEED, self.end, vmid, qemu)
            self.did["spared"] += not (qemu.killed or has_majority)
        self._alive = now
