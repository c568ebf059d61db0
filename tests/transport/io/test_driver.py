"""Tests the driver of a core (transport/io/driver.py)."""

import asyncio
import time
from collections.abc import Callable, Sequence

import pytest

from tests.harness.waiting import wait_until_async
from transport.config import LinkConfig, TotemConfig
from transport.endpoint import Transmit
from transport.ids import LinkId
from transport.io.alarm import Alarm, clock
from transport.io.driver import MIN_SETBACK, Driver
from transport.link.events import Address

TO: Address = ("192.0.2.1", 5405)


class FakeCore:
    """A core that returns prepared output and records its input."""

    def __init__(self) -> None:
        self.out: list[Transmit] = []
        self.events: list[str] = []
        self.events_first = False
        self.due: float | None = None
        self.fired: list[float] = []

    def receive(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None:
        self.events += [data.decode() for _, _, data in datagrams]

    def poll_transmit(self, now: float) -> Transmit | None:
        return self.out.pop(0) if self.out else None

    def next_event(self) -> str | None:
        return self.events.pop(0) if self.events else None

    def next_timeout(self) -> float | None:
        return self.due

    def handle_timeout(self, now: float) -> None:
        self.fired.append(now)
        self.due = None

    def queue_datagram(self, data: bytes, now: float) -> None:
        self.out.append(Transmit(0, TO, [data]))


class World:
    """A core with its driver, and an ordered record of everything that happened."""

    def __init__(self, on_event: Callable[["World", str], None] = lambda world, event: None) -> None:
        self.core = FakeCore()
        self.seen: list[str] = []

        def record(event: str) -> None:
            self.seen.append(f"event {event}")
            on_event(self, event)

        self.driver = Driver(asyncio.get_running_loop(), self.core, record)
        self.driver.attach(self)

    def send(self, _link: LinkId, _address: Address, run: list[bytes]) -> None:
        self.seen += [f"sent {data.decode()}" for data in run]

    def send_train(self, _link: LinkId, _address: Address, train: bytes, segment: int) -> None:
        self.seen.append(f"train {train.decode()} by {segment}")

    def send_urgent(self, link: LinkId, address: Address, data: bytes) -> None:
        self.seen.append(f"urgent {data.decode()}")


async def test_single_datagrams_are_not_sent_in_trains() -> None:
    """Datagrams for one address are sent in one call, except those that must travel alone."""
    world, runs = World(), []
    world.send = lambda _link, _address, run: runs.append(run)  # type: ignore[method-assign]
    together, alone = Transmit(0, TO, [b"a", b"b"]), Transmit(0, TO, [b"c", b"d"], single=True)
    world.core.out = [together, alone, together]
    world.driver.pump()
    world.driver.close()
    assert runs == [[b"a", b"b", b"a", b"b"], [b"c"], [b"d"]]


async def test_the_last_datagram_before_other_work_leaves_at_once() -> None:
    """It is not kept for a common call with later ones."""
    world, runs = World(), []
    world.send = lambda _link, _address, run: runs.append(run)  # type: ignore[method-assign]
    world.core.out = [Transmit(0, TO, [b"a"]), Transmit(0, TO, [b"b"], last=True), Transmit(0, TO, [b"c"])]
    world.driver.pump()
    world.driver.close()
    assert runs == [[b"a", b"b"], [b"c"]]


async def test_a_train_keeps_its_place() -> None:
    """A token must neither overtake the train before it, nor wait for the one after it."""
    world = World()
    world.core.out = [Transmit(0, TO, [b"a"]), Transmit(0, TO, [b"bbc"], segment=2), Transmit(0, TO, [b"d"])]
    world.driver.pump()
    world.driver.close()
    assert world.seen == ["sent a", "train bbc by 2", "sent d"]


async def test_the_calls_of_a_batch_are_pumped_together() -> None:
    """Their datagrams are sent in one call, in the next iteration of the loop."""
    world, runs = World(), []
    world.send = lambda _link, _address, run: runs.append(run)  # type: ignore[method-assign]
    for data in (b"a", b"b"):
        world.driver.call_core_in_batch(world.core.queue_datagram, data)
    assert runs == []
    await asyncio.sleep(0)
    world.driver.close()
    assert runs == [[b"a", b"b"]]


async def test_sends_before_reporting_events() -> None:
    """Datagrams are sent before events are reported."""
    world = World()
    world.core.events = ["a"]
    world.driver.call_core(world.core.queue_datagram, b"x")
    world.driver.close()
    assert world.seen == ["sent x", "event a"]


async def test_a_core_can_have_its_events_reported_first() -> None:
    """With `events_first`, the datagrams follow the events."""
    world = World()
    world.core.events, world.core.events_first = ["a"], True
    world.driver.call_core(world.core.queue_datagram, b"x")
    world.driver.close()
    assert world.seen == ["event a", "sent x"]


async def test_work_deferred_by_a_handler_follows_the_last_event() -> None:
    """Outside a handler, the same work is done at once."""
    world = World(lambda world, event: world.driver.after_events(lambda: world.seen.append(f"after {event}")))
    world.driver.on_datagrams([(0, TO, b"a"), (0, TO, b"b")])
    world.driver.after_events(lambda: world.seen.append("at once"))
    world.driver.close()
    assert world.seen == ["event a", "event b", "after a", "after b", "at once"]


async def test_input_from_an_event_handler_is_pumped() -> None:
    """Input from an event handler is processed in the same pump."""

    def answer(world: World, event: str) -> None:
        if event == "ask":
            world.driver.call_core(world.core.queue_datagram, b"answer")

    world = World(answer)
    world.driver.on_datagrams([(0, TO, b"ask"), (0, TO, b"more")])
    world.driver.close()
    assert world.seen == ["event ask", "event more", "sent answer"]


async def test_fires_when_due_and_not_before() -> None:
    """handle_timeout is called at the deadline, not before."""
    world = World()
    world.core.due = due = clock() + 0.0042
    world.driver.pump()
    await wait_until_async(lambda: world.core.fired)
    world.driver.close()
    assert len(world.core.fired) == 1
    assert world.core.fired[0] >= due


async def test_a_deadline_that_moved_back_is_kept() -> None:
    """If the deadline becomes slightly later, the timer fires early and is set again."""
    world = World()
    world.core.due = clock() + 0.005
    world.driver.pump()
    world.core.due = due = world.core.due + MIN_SETBACK / 2
    world.driver.pump()
    await wait_until_async(lambda: world.core.fired)
    world.driver.close()
    assert world.core.fired[0] >= due


async def test_a_skipped_ping_does_not_wake_the_holder_of_the_token(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the next ping is skipped, the timer moves to the end of the token's rest, which is only 3 ms later."""
    settings: list[float] = []
    monkeypatch.setattr(Alarm, "set", lambda _alarm, when: settings.append(when))
    world, now = World(), clock()
    deadlines = [now + LinkConfig(0, 5405).ping_interval, now + TotemConfig().hold]
    for due in deadlines:
        world.core.due = due
        world.driver.pump()
    world.driver.close()
    assert settings == deadlines


async def test_a_handler_may_close_it() -> None:
    """An event handler may close the driver, and a second close() does nothing."""
    world = World(lambda world, event: world.driver.close())
    world.core.due = clock() - 1
    world.driver.on_datagrams([(0, TO, b"end")])
    world.driver.on_datagrams([(0, TO, b"late")])
    world.driver.close()
    await asyncio.sleep(0.005)
    assert world.seen == ["event end"]
    assert world.core.fired == []


async def test_a_clock_jump_is_reported_before_the_next_input(monkeypatch: pytest.MonkeyPatch) -> None:
    """A jump of the wall clock is reported before the core gets its next input."""
    jumps: list[float] = []
    driver = Driver(asyncio.get_running_loop(), FakeCore(), lambda event: None, jumps.append)
    driver.on_datagrams([])
    assert jumps == []
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() - 100.0)
    driver.on_datagrams([])
    driver.on_datagrams([])
    monkeypatch.setattr(time, "time", real)
    driver.call_core(lambda now: jumps.append(0.0))  # a call may be the first input after the jump
    driver.close()
    assert [round(jump) for jump in jumps] == [-100, 100, 0]


@pytest.mark.parametrize("kind", ["datagrams", "call", "timer"])
async def test_keys_are_renewed_at_the_time_of_the_input(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """A clock jump and the input that reveals it have the same time in the core.

    Otherwise, a session made from that input looks older than the keys renewed before it.
    """
    times: list[float] = []
    core = FakeCore()
    driver = Driver(asyncio.get_running_loop(), core, lambda event: None, lambda _: times.append(driver.input_time))
    monkeypatch.setattr(core, "receive", lambda batch, now: times.append(now))
    monkeypatch.setattr(core, "handle_timeout", lambda now: (times.append(now), setattr(core, "due", None)))
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + 3600.0)
    if kind == "datagrams":
        driver.on_datagrams([])
    elif kind == "call":
        driver.call_core(times.append)
    else:
        core.due = clock()
        driver.pump()
        while core.due is not None:
            await asyncio.sleep(0)
    driver.close()
    assert len(times) == 2 and times[0] == times[1]


async def test_a_late_timer_is_reported() -> None:
    """The delay of a late timer is reported, unless the deadline was already past when it was set."""
    late: list[float] = []
    core = FakeCore()
    driver = Driver(asyncio.get_running_loop(), core, lambda event: None, on_late=late.append)
    core.due = clock() - 1.0
    driver.pump()
    while core.due is not None:
        await asyncio.sleep(0)
    told_early = list(late)
    core.due = clock() + 0.001
    driver.pump()
    time.sleep(0.011)
    while core.due is not None:
        await asyncio.sleep(0)
    driver.close()
    assert all(seconds < 0.5 for seconds in told_early)
    assert late[len(told_early) :] and late[-1] >= 0.0099
