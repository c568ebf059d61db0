"""Random programs on the mounts of three nodes, in virtual time, while daemons, primaries and mounts come and go.

The programs and rules are those of the simulator (tests/sim/programs.py), but a single tree replaces the cluster.
Thousands of steps therefore take only a second, and every failure here is a bug in clusterd/mount.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from functools import partial
from random import Random
from typing import cast

import pytest

from clusterd.mount.events import Failure, KernelChange
from tests.clusterd.mount.daemon import Mount, Store
from tests.harness.tiers import first_are_fast
from tests.sim.checkers import mounts
from tests.sim.clock import Clock
from tests.sim.programs import ROOT, MountPoint, Program, ProgramRecords

NODES = 3
SECONDS = 4.0


class Slow(Mount):
    """Delays changes, results, events and notifications. Each kind keeps its order."""

    clock: Clock
    random: Random
    said = 0.0
    restarting = False

    def _soon(self, action: Callable[[], None]) -> None:
        self.clock.after(self.random.choice((0.0, 0.001, 0.02)) * self.random.random(), action)

    def change(self, change: KernelChange) -> None:
        self._soon(lambda: self.answer(change, first=self.random.random() < 0.5))

    def answer(self, change: KernelChange, first: bool = False) -> None:
        if self.restarting:  # as DaemonClient does
            self.clock.after(0.01, self.answer, change, first)
        elif self.away or not self.store.writable:
            self.system.on_changed(change.token, Failure(errno.EROFS))
            self.pump()
        else:
            super().answer(change, first)

    def start_timer(self, seconds: float) -> None:
        self.clock.after(seconds, lambda: self.on_timer() if self in self.store.mounts else None)

    def _later_told(self, tell: Callable[[], None]) -> None:
        self.said = max(self.said, self.clock.now + 0.01 * self.random.random())
        self.clock.at(self.said, tell)


class World:
    def __init__(self, seed: int) -> None:
        self.random, self.clock, self.store, self.told = Random(seed), Clock(), Store(), ProgramRecords()
        self.places = [MountPoint(self.clock, partial(self.mount, node)) for node in range(1, NODES + 1)]
        self.programs = [
            Program(
                number + 1, number % NODES + 1, self.places[number % NODES], self.clock, self.random, self.told, 0.02
            )
            for number in range(4 * NODES)
        ]

    def mount(self, node: int) -> Slow:
        """Start a mount in place of the one that was killed."""
        made = Slow(self.store, node)
        made.clock, made.random = self.clock, self.random
        self.store.mounts = [mount for mount in self.store.mounts if mount.node != node] + [made]
        made.follow()
        return made

    def trouble(self) -> None:
        """Cause one short fault after another."""
        place, after = self.random.choice(self.places), 0.3 * self.random.random()
        mount = cast(Mount, place.vfs)
        match self.random.randrange(5):
            case 0:
                self.store.writable = False
                self.store.update_mounts()
                self.clock.after(after, self.writable)
            case 1:
                mount.disconnect()
                self.clock.after(after, mount.connect)
            case 2:
                mount.behind = True
                self.clock.after(after, mount.connect)
            case 3:
                mount.forget_all()
            case _:
                if self.random.random() < 0.2:
                    place.kill()
        self.clock.after(0.5 * self.random.random(), self.trouble)

    def writable(self) -> None:
        self.store.writable = True
        self.store.update_mounts()

    def run(self) -> None:
        for program in self.programs:
            program.start(0.0)
        self.clock.at(0.5, self.trouble)
        self.clock.run(SECONDS)
        for program in self.programs:
            program.stopped = True
        self.trouble = lambda: None  # type: ignore[method-assign]
        self.clock.run(SECONDS + 2.0)
        self.writable()
        for place in self.places:
            cast(Mount, place.vfs).connect()
        self.clock.run(SECONDS + 4.0)


class PlannedWorld(World):
    """Has no faults, but restarts daemons and replaces the processes of mounts, also at the same time."""

    handovers = 0

    def trouble(self) -> None:
        mount = cast(Slow, self.random.choice(self.places).vfs)
        if self.random.random() < 0.7:
            if not mount.system._held.paused:
                mount.pause()
                self._hand_over(mount)
        elif not mount.restarting:
            mount.restarting = True
            mount.system.on_restart({})
            mount.disconnect()
            self.clock.after(0.3 * self.random.random(), self._end_restart, mount)
        self.clock.after(0.1 * self.random.random(), self.trouble)

    def _hand_over(self, mount: Slow) -> None:
        if mount.system.can_save():
            mount.take_over(mount.save_state())
            self.handovers += 1
        else:
            self.clock.after(0.002, self._hand_over, mount)

    def _end_restart(self, mount: Slow) -> None:
        mount.restarting = False
        mount.connect()
        mount.system.on_restart_ended()
        mount.pump()


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_are_fast(1, range(8)))
def test_no_program_notices_a_restart(seed: int) -> None:
    world = PlannedWorld(seed)
    check_answers(world)
    assert [answer for answer in world.told.counts if answer.endswith(("refused", "lost", "EIO"))] == []
    assert world.handovers > 20


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_answer_is_right(seed: int) -> None:
    check_answers(World(seed))


def check_answers(world: World) -> None:
    """No acknowledged write is lost, no mount goes back in time, files are complete, and every call is answered."""
    world.run()
    assert [program.number for program in world.programs if program.busy] == []
    files = world.store.files()
    mounts.check_all(world.clock.now, world.told, {path.removeprefix(f"{ROOT}/"): files[path] for path in files})
    for place in world.places:
        mount = place.vfs
        names = mount.run(1, mount.names(ROOT))
        assert names == sorted(entry.path.removeprefix(f"{ROOT}/") for entry in world.store.state.ls(ROOT))
        assert {path: mount.run(1, mount.content(1, path)) for path in files} == files
