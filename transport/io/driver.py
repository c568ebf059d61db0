"""Runs a core on an event loop: passes it input, sends its output, reports its events and sets its timer.

Output is sent before events are reported, so that event handlers do not delay the token. A core can reverse this order
with `events_first`.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Generic, Protocol, TypeVar

from transport.endpoint import Transmit
from transport.ids import LinkId
from transport.io.alarm import Alarm, clock
from transport.io.input_clock import InputClock
from transport.link.events import Address

_Event = TypeVar("_Event", covariant=True)


MIN_SETBACK = 0.002
"""When a deadline is postponed, the timer is set again only if the postponement exceeds this many seconds.

This is less than the time from a skipped ping to the end of an idle token's rest."""

LATE = 0.002
"""Timer delays are reported if they exceed this many seconds."""


class Core(Protocol[_Event]):
    """The core methods that the driver calls."""

    @property
    def events_first(self) -> bool:
        """True if the pending events must be reported before the pending datagrams are sent."""
        ...

    def receive(self, datagrams: Sequence[tuple[LinkId, Address, bytes]], now: float) -> None: ...
    def poll_transmit(self, now: float) -> Transmit | None: ...
    def next_event(self) -> _Event | None: ...
    def next_timeout(self) -> float | None: ...
    def handle_timeout(self, now: float) -> None: ...


class Sender(Protocol):
    """The socket methods that the driver calls."""

    def send(self, link: LinkId, address: Address, run: list[bytes]) -> None: ...
    def send_train(self, link: LinkId, address: Address, train: bytes, segment: int) -> None: ...
    def send_urgent(self, link: LinkId, address: Address, data: bytes) -> None: ...


def _send_runs(sender: Sender, runs: dict[tuple[LinkId, Address, bool], list[bytes]]) -> None:
    """Send all datagrams in `runs` and empty the dict.

    runs: (link, address, `Transmit.single`) -> the datagrams to send.
    """
    for (link, address, single), run in runs.items():
        if single:
            for data in run:
                sender.send(link, address, [data])
        else:
            sender.send(link, address, run)
    runs.clear()


def wall_clock() -> float:
    """Return Unix time."""
    return time.time()


class Driver(Generic[_Event]):
    """Drives one core on one event loop."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        core: Core[_Event],
        on_event: Callable[[_Event], None],
        on_jump: Callable[[float], None] = lambda seconds: None,
        on_late: Callable[[float], None] = lambda seconds: None,
    ) -> None:
        """Set up the timer and the clock for `core`.

        on_jump: called when the wall clock has jumped, with the size of the jump in seconds. It runs before the core
                 gets its next input. If it calls the core, it must pass `input_time` as the current time.
        on_late: called when the timer fires more than LATE seconds late, with the delay in seconds.
        """
        self._loop = loop
        self._core = core
        self._on_event = on_event
        self._input_clock = InputClock(clock, wall_clock, on_jump)
        self._sender: Sender | None = None
        self._alarm = Alarm(loop, self._on_alarm)
        self._armed_for: float | None = None
        self._expected = 0.0  # when the timer should fire; a past deadline fires at once
        self._last_reading = 0.0  # the last reading of the clock
        self._on_late = on_late
        self._pumping = False
        self._again = False
        self._batching = False  # `_end_batch` is scheduled
        self._after_events: deque[Callable[[], None]] = deque()
        self.closed = False

    def attach(self, sender: Sender) -> None:
        """Connect the sockets. Until then, everything the core sends is dropped, as if lost on the network."""
        self._sender = sender

    @property
    def input_time(self) -> float:
        """The time of the last input. The core uses this time for all work that the input causes."""
        return self._input_clock.now

    def on_datagrams(self, batch: list[tuple[LinkId, Address, bytes]]) -> None:
        """Pass all datagrams read in one wake-up to the core."""
        if not self.closed:
            self._core.receive(batch, self._input_clock.start_input())
            self.pump()

    def call_core(self, method: Callable[..., Any], *arguments: Any) -> Any:
        """Call `method(*arguments, now)` on the core, then process its output. Exceptions propagate to the caller."""
        now = self._input_clock.start_input()
        try:
            return method(*arguments, now)
        finally:
            self.pump()

    def call_core_in_batch(self, method: Callable[..., Any], *arguments: Any) -> None:
        """Call the core like `call_core`, but defer its output to the next iteration of the event loop.

        The output of all calls made until then is processed together.
        """
        if not self._batching:
            self._batching = True
            self._loop.call_soon(self._end_batch)
        method(*arguments, self._input_clock.start_input())

    def _end_batch(self) -> None:
        self._batching = False
        self.pump()

    def after_events(self, callback: Callable[[], None]) -> None:
        """Call `callback` once the driver has dispatched all queued events, or at once if it is not dispatching.

        This lets event handlers process many events as a batch, without another iteration of the event loop.
        """
        if self._pumping:
            self._after_events.append(callback)
        else:
            callback()

    def pump(self) -> None:
        """Send the core's output, report its events and set its timer. Repeat if an event handler calls the core."""
        if self._pumping:
            self._again = True
            return
        if self.closed:
            return
        self._pumping = True
        try:
            if self._core.events_first:
                self._report_events()
            self._again = True
            while self._again:
                self._again = False
                self._transmit()
                self._report_events()
        finally:
            self._pumping = False
        if not self.closed:
            self._update_alarm()

    def close(self) -> None:
        """Stop driving the core. A second call does nothing."""
        if not self.closed:
            self.closed = True
            self._alarm.close()

    def _report_events(self) -> None:
        while (event := self._core.next_event()) is not None:
            self._on_event(event)
        while self._after_events:
            self._after_events.popleft()()

    def _transmit(self) -> None:
        runs: dict[tuple[LinkId, Address, bool], list[bytes]] = {}  # grouped by address, to be sent in trains
        self._last_reading = now = clock()
        sender = self._sender
        while (out := self._core.poll_transmit(now)) is not None:
            if sender is None:
                continue
            if out.urgent:
                for data in out.parts:
                    sender.send_urgent(out.link, out.address, data)
            elif out.segment:
                _send_runs(sender, runs)
                sender.send_train(out.link, out.address, out.parts[0], out.segment)
            else:
                runs.setdefault((out.link, out.address, out.single), []).extend(out.parts)
            if out.last:
                _send_runs(sender, runs)
        if sender is not None:
            _send_runs(sender, runs)

    def _update_alarm(self) -> None:
        """Reschedule the timer if the core's deadline has moved earlier, or much later.

        If the deadline has moved only slightly later, the timer is left alone. It fires early and is rescheduled then,
        which is cheaper than rescheduling it for every packet. For a much later deadline, firing early would wake an
        idle process needlessly.
        """
        due, armed = self._core.next_timeout(), self._armed_for
        if due is not None and (armed is None or not armed <= due <= armed + MIN_SETBACK):
            self._set_alarm(due)

    def _set_alarm(self, due: float) -> None:
        self._armed_for = due
        self._expected = max(due, self._last_reading)
        self._alarm.set(due)

    def _on_alarm(self) -> None:
        self._armed_for = None
        self._last_reading = now = self._input_clock.start_input()
        if now - self._expected > LATE:
            self._on_late(now - self._expected)
        due = self._core.next_timeout()  # a clock jump may have made it earlier
        if due is not None and now >= due:
            self._core.handle_timeout(now)
            self.pump()
        elif due is not None:
            self._set_alarm(due)
