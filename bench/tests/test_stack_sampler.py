"""The stack sampler names the lines that block a loop, and sets its timer rarely."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator

import pytest

from bench import stack_sampler
from clusterd.host.loop_watch.watch import LIMIT
from tests.clusterd.host.loop_watch import world as plain


class World(plain.World):
    """Also simulates the timer."""

    def __init__(self) -> None:
        super().__init__(stack_sampler.SamplingWatch)
        self.due: float | None = None  # when the timer fires
        self.settings = 0  # calls that set it
        self.watch._set_timer = self._set_timer

    def _set_timer(self, seconds: float) -> None:
        self.settings += 1
        self.due = self.now + seconds if seconds else None

    def computes(self, seconds: float) -> None:
        end = self.now + seconds
        while self.due is not None and self.due <= end:
            at = max(self.due, self.now)  # the signal may be late
            self.thread.ran += at - self.now
            self.now, self.due = at, None
            self.watch.on_timer(0, sys._getframe(1))
        self.thread.ran += end - self.now
        self.now = end


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Replace the signal functions, because pytest's timeout uses them too."""
    monkeypatch.setattr(signal, "signal", lambda number, handler: None)
    monkeypatch.setattr(signal, "siginterrupt", lambda number, flag: None)
    made = World()
    yield made
    made.watch.stop()


def test_slow_code_is_logged_once(world: World) -> None:
    """The status counts every blockage. The log names the function and its caller the first time only."""

    def slow_sum() -> None:
        world.computes(0.005)

    def asked() -> None:
        slow_sum()

    world.call(asked)
    world.call(asked)
    facts = world.facts()
    assert facts["held"] == 2 and facts["held_longest_s"] == pytest.approx(0.005)
    assert facts["not_run"] == 0
    [line] = world.lines
    assert line.startswith("event loop blocked for 5.0 ms (5.0 ms of CPU time) by ")
    assert line.index("slow_sum (test_stack_sampler.py:") < line.index("asked (test_stack_sampler.py:")
    assert facts["culprits"][0]["times"] == 2


def test_several_helpers_are_counted_as_their_caller(world: World) -> None:
    """If the stacks of one blockage differ, the function that they have in common is named."""

    def first() -> None:
        world.computes(0.0025)

    def second() -> None:
        world.computes(0.0025)

    def third() -> None:
        world.computes(0.0025)

    def whole() -> None:
        first()
        second()
        third()

    world.call(whole)
    assert "by test_several_helpers_are_counted_as_their_caller.<locals>.whole (" in world.lines[0]


def test_waiting_for_the_interpreter_lock_is_blamed_on_the_other_thread(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The signal arrives late, and the thread has used hardly any processor time."""
    frame = sys._getframe()
    monkeypatch.setattr(stack_sampler, "busy_threads", lambda: [((frame.f_code, 1),)])

    def innocent() -> None:
        world.computes(0.0001)
        world.sleeps(0.005)
        world.computes(0.0001)

    world.call(innocent)
    assert (
        "5.2 ms (0.2 ms of CPU time) by another thread that held the interpreter lock: test_waiting" in world.lines[0]
    )


def test_an_idle_loop_has_no_timer(world: World) -> None:
    """After a short callback the timer is stopped, so that it does not wake the daemon."""
    for _ in range(100):
        world.call(lambda: world.computes(LIMIT / 2))
        assert world.due is None
    assert world.facts()["held"] == 0


def test_callbacks_in_quick_succession_share_a_timer(world: World) -> None:
    """Setting the timer costs more than a short callback. A long callback among them is still found."""
    for _ in range(1000):
        world.watch.run(lambda: world.computes(0.0001))
    assert world.settings < 200
    world.watch.run(lambda: world.computes(0.004))
    assert world.facts()["held"] == 1
    assert "<lambda> (test_stack_sampler.py:" in world.lines[0]


def test_a_busy_loop_keeps_its_timer_across_rare_pauses(world: World) -> None:
    """A daemon under load often waits a millisecond for the disk or the token."""
    for number in range(1000):
        if number % 10 == 0:
            world.now += 0.0011
        world.watch.run(lambda: world.computes(0.0001))
    assert world.settings < 400
