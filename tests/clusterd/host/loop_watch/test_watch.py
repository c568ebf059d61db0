"""Distinguishing code that blocked the loop from time in which the process did not run, on a simulated clock."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from clusterd.host.loop_watch import watch
from clusterd.host.loop_watch.culprits import MAX_CULPRITS, describe_callback
from tests.clusterd.host.loop_watch.world import World


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """Replace the signal functions, so that the handlers of this process stay as they are."""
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


def test_a_slow_callback_is_named_and_logged_once(world: World) -> None:
    def slow_sum() -> None:
        world.computes(0.005)

    world.call(slow_sum)
    world.call(slow_sum)
    [line], [culprit] = world.lines, world.facts()["culprits"]
    assert line == f"event loop blocked for 5.0 ms (5.0 ms of CPU time) by {slow_sum.__qualname__}"
    assert (culprit["where"], culprit["times"]) == (slow_sum.__qualname__, 2)


async def test_a_step_of_a_task_has_the_name_of_its_coroutine(monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[Any] = []
    loop = asyncio.get_running_loop()
    with monkeypatch.context() as patch:
        patch.setattr(loop, "call_soon", lambda step, **_: steps.append(step))
        task = loop.create_task(asyncio.Event().wait())
    assert describe_callback(steps[0])[1] == "Event.wait"
    task.cancel()
    loop.call_soon(steps[0])


def test_a_blocking_system_call_is_found(world: World) -> None:
    """The callback uses no processor time, but still blocks the loop."""
    world.call(lambda: world.sleeps(0.004))
    facts = world.facts()
    assert facts["held"] == 1 and facts["held_s"] == pytest.approx(0.004)
    assert "4.0 ms (0.0 ms of CPU time)" in world.lines[0]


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
