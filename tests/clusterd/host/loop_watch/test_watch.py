"""Distinguishing code that blocked the loop from time in which the process did not run, on a simulated clock."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any, cast

import pytest

from clusterd.host.loop_watch import watch
from clusterd.host.loop_watch.culprits import MAX_CULPRITS
from clusterd.host.loop_watch.thread import Sample, ThreadClock, ThreadUsage
from clusterd.host.loop_watch.watch import LIMIT, LoopWatch


class FakeThread:
    """The simulated scheduling counters of the loop's thread."""

    def __init__(self) -> None:
        self.ran, self.waited, self.turns = 0.0, 0.0, 0

    def sample(self) -> Sample:
        return 0, f"{self.ran!r} {self.waited!r} {self.turns}".encode()

    def usage_since(self, before: Sample) -> ThreadUsage:
        ran, waited, turns = before[1].split()
        return ThreadUsage(self.ran - float(ran), self.waited - float(waited), self.turns - int(turns))


class World:
    """A watch with its log and timer, and a simulated thread. Times are in seconds."""

    def __init__(self) -> None:
        self.now = 100.0
        self.thread = FakeThread()
        self.due: float | None = None  # when the timer fires
        self.settings = 0  # calls that set it
        self.lines: list[str] = []
        self.watch = LoopWatch(cast(Any, self), self._set_timer, lambda: self.now, cast(ThreadClock, self.thread))
        self.worked: list[float] = []
        self.watch.start(self.worked.append)

    def debug(self, line: str) -> None:
        self.lines.append(line)

    def facts(self) -> dict[str, Any]:
        return dict(self.watch.facts())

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

    def waits(self, seconds: float) -> None:
        """Wait for a processor that other programs use."""
        self.now += seconds
        self.thread.waited += seconds
        self.thread.turns += 1

    def sleeps(self, seconds: float = 0.05) -> None:
        """Sleep voluntarily: between two callbacks of the loop, or in a system call that blocks."""
        self.now += seconds
        self.thread.turns += 1

    def is_stolen(self, seconds: float) -> None:
        """Suspend the machine, which the thread's counters do not show."""
        self.now += seconds

    def call(self, callback: Callable[[], None]) -> None:
        self.sleeps()
        self.watch.run(callback)


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Replace the signal functions, because pytest's timeout uses them too."""
    monkeypatch.setattr(watch.signal, "signal", lambda number, handler: None)
    monkeypatch.setattr(watch.signal, "siginterrupt", lambda number, flag: None)
    made = World()
    yield made
    made.watch.stop()


def test_the_duration_of_each_callback_is_reported(world: World) -> None:
    """The plan of garbage collections depends on it. The time between callbacks does not count."""
    for _ in range(2):
        world.call(lambda: world.computes(0.0005))
    assert world.worked == pytest.approx([0.0005, 0.0005])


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
    assert line.index("slow_sum (test_watch.py:") < line.index("asked (test_watch.py:")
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


def test_a_blocking_system_call_is_found(world: World) -> None:
    """The callback uses no processor time, but still blocks the loop."""
    world.call(lambda: world.sleeps(0.004))
    facts = world.facts()
    assert facts["held"] == 1 and facts["held_s"] == pytest.approx(0.004)
    assert "4.0 ms (0.0 ms of CPU time)" in world.lines[0]


def test_waiting_for_the_interpreter_lock_is_blamed_on_the_other_thread(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The signal arrives late, and the thread has used hardly any processor time."""
    frame = sys._getframe()
    monkeypatch.setattr(watch, "busy_threads", lambda: [((frame.f_code, 1),)])

    def innocent() -> None:
        world.computes(0.0001)
        world.sleeps(0.005)
        world.computes(0.0001)

    world.call(innocent)
    assert (
        "5.2 ms (0.2 ms of CPU time) by another thread that held the interpreter lock: test_waiting" in world.lines[0]
    )


@pytest.mark.parametrize("cause", [World.waits, World.is_stolen])
def test_time_without_a_processor_is_blamed_on_no_function(world: World, cause: Callable[[World, float], None]) -> None:
    """Time taken by other programs or a hypervisor is counted, but not logged."""

    def short() -> None:
        world.computes(0.001)
        cause(world, 0.5)

    world.call(short)
    facts = world.facts()
    assert (facts["held"], facts["not_run"], world.lines) == (0, 1, [])
    assert facts["not_run_longest_s"] == pytest.approx(0.5)


def test_a_stopped_process_is_blamed_on_no_function(world: World) -> None:
    """A stopped process looks like a blocking call, but it receives SIGCONT when it continues."""

    def stopped() -> None:
        world.sleeps(3.0)
        world.watch._on_continue(0, None)

    world.call(stopped)
    assert (world.facts()["held"], world.facts()["not_run"], world.lines) == (0, 1, [])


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
    assert "<lambda> (test_watch.py:" in world.lines[0]


def test_memory_and_log_are_bounded(world: World) -> None:
    """Functions beyond the limit are counted together, and not logged."""
    for number in range(MAX_CULPRITS + 10):
        namespace: dict[str, Any] = {"world": world}
        exec(f"def slow_{number}(): world.computes(0.003)", namespace)
        world.call(namespace[f"slow_{number}"])
    assert world.facts()["held"] == MAX_CULPRITS + 10
    assert len(world.lines) == MAX_CULPRITS
    assert len(world.watch._culprits.worst()) == MAX_CULPRITS + 1


def test_a_late_timer_can_be_blamed_on_another_thread(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """The loop woke up, and then waited for the interpreter lock."""
    frame = sys._getframe()
    monkeypatch.setattr(watch, "busy_threads", lambda: [((frame.f_code, 1),)])
    world.sleeps(0.010)
    world.sleeps(0.008)
    world.watch.run(world.watch.on_late_timer, 0.008)
    assert (
        "8.0 ms (0.0 ms of CPU time) by another thread that held the interpreter lock: test_a_late_timer"
        in world.lines[0]
    )


def test_a_late_timer_without_a_processor_is_blamed_on_no_function(world: World) -> None:
    """Other programs were using the processors when the timer expired."""
    world.sleeps(0.010)
    world.waits(0.008)
    world.watch.run(world.watch.on_late_timer, 0.008)
    facts = world.facts()
    assert (facts["late"], facts["held"], facts["not_run"]) == (1, 0, 1)


def test_a_busy_loop_keeps_its_timer_across_rare_pauses(world: World) -> None:
    """A daemon under load often waits a millisecond for the disk or the token."""
    for number in range(1000):
        if number % 10 == 0:
            world.now += 0.0011
        world.watch.run(lambda: world.computes(0.0001))
    assert world.settings < 400
