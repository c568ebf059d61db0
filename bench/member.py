"""Runs one daemon with a benchmark agent in its process.

    python -m bench.member [OPTIONS OF clusterd]

The daemon is started as in production, with the same command line. Only the class Daemon is replaced by one that also
passes group messages to the agent. The agent is a local user of closed process groups. It submits messages through
node.groups and records when it submitted and received each one, in CLOCK_MONOTONIC. All processes of a machine share
that clock, so times of different nodes can be compared.

BENCH_CHANNEL: descriptor of the control channel.
BENCH_WAKES:   directory of the sockets through which agents notify each other of delivered messages. This is not part
               of the measurement.
BENCH_TIMED:   if set, the event loop times its callbacks.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import signal
import socket
import struct
import sys
import time
from array import array
from collections.abc import Awaitable, Callable
from typing import Any
from unittest import mock

import uvloop

from bench import channel
from bench.timed_loop import TimedLoop
from clusterd import __main__ as clusterd_main
from clusterd.daemon.daemon import Daemon
from clusterd.node.events import NodeEvent
from transport.groups import GroupChange, GroupMessage
from transport.io.alarm import Alarm

GROUP = b"bench"
HEAD = struct.Struct(">BQ")  # kind, sequence number
DATA, END = 0, 1
MARK = HEAD.size + 16  # bytes at the beginning that distinguish a message from all others


class Agent:
    """Executes the requests of the benchmark at one node, one at a time."""

    def __init__(self, daemon: Daemon) -> None:
        self._node = daemon.node
        self._driver = daemon._driver
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._members: tuple[int, ...] = ()
        self._joined = False
        self._steady_at = 0
        self._longest = (0, "")
        self._deliver: Callable[[int, int, int, bytes], None] | None = None
        # Bound by the directory's descriptor, because the kernel limits a path to 107 bytes.
        self._wakes = f"/proc/self/fd/{os.open(os.environ['BENCH_WAKES'], os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)}"
        self._wake = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        with contextlib.suppress(FileNotFoundError):  # left by a killed process
            os.unlink(self._wake_path(self._node.me))  # noqa: PTH108
        self._wake.bind(self._wake_path(self._node.me))
        self._loop.add_reader(self._wake.fileno(), self._woken)
        self._on_wake: Callable[[int], None] | None = None

    async def serve(self) -> None:
        """Execute requests until the benchmark ends, then end this process."""
        sock = socket.socket(fileno=int(os.environ["BENCH_CHANNEL"]))
        operations: dict[str, Callable[..., Awaitable[dict[str, Any]]]] = {
            "join": self._join,
            "measure": self._measure,
            "flood": self._flood,
            "observe": self._observe,
        }
        await self._observe()  # the start of the daemon does not count
        reader, writer = await asyncio.open_connection(sock=sock, limit=1 << 20)
        while (question := await channel.receive(reader)) is not None:
            try:
                answer = await operations[question.pop("op")](**question)
            except Exception as error:  # reported to the benchmark, which ends the run
                answer = {"error": f"{type(error).__name__}: {error}"}
            writer.write(channel.pack(answer))
            await writer.drain()
        os.kill(os.getpid(), signal.SIGTERM)

    async def _observe(self) -> dict[str, Any]:
        """Return what has happened beside the deliveries.

        steady_at: CLOCK_MONOTONIC ns of the first delivery at which the store had caught up; 0 if there was none.
        longest:   nanoseconds and name of the longest callback, from the previous call to the end of the last
                   measurement; (0, "") without BENCH_TIMED.
        """
        self._take_longest()  # the agent has packed its results since then
        return {"steady_at": self._steady_at, "longest": self._longest}

    def _take_longest(self) -> tuple[int, str]:
        return self._loop.take_longest() if isinstance(self._loop, TimedLoop) else (0, "")

    # -- the group -------------------------------------------------------------------------------------------

    def event(self, event: GroupMessage | GroupChange) -> None:
        if isinstance(event, GroupChange):
            self._members = tuple(member.node for member in event.members)
        elif self._deliver is not None:
            now = time.monotonic_ns()
            if not self._steady_at and self._node.replica.steady:
                self._steady_at = now
            kind, seq = HEAD.unpack_from(event.payload)
            self._deliver(kind, seq, now, bytes(event.payload))

    def _submit(self, *payloads: bytes) -> None:
        def mcast(now: float) -> None:
            for payload in payloads:
                self._node.groups.multicast(GROUP, self._pid, payload)
            self._node.send_group_messages(False, now)

        self._driver.call_core(mcast)

    async def _join(self, members: list[int]) -> dict[str, Any]:
        """Join the group and wait until all `members` have joined."""

        def join(now: float) -> None:
            self._node.groups.join(GROUP, self._pid)
            self._node.pump(now)

        if not self._joined:
            self._joined = True
            self._driver.call_core(join)
        while sorted(self._members) != members:
            await asyncio.sleep(0.01)
        return {}

    # -- one message at a time -------------------------------------------------------------------------------

    async def _measure(
        self, senders: list[int], count: int, size: int, interval: int, at: int, until: int = 0
    ) -> dict[str, Any]:
        """Measure messages 0..count-1; message s is sent by senders[s % len]. Return once all have been delivered here.

        interval: 0 for a closed loop: the next message is sent when the last one has been delivered at all nodes.
                  Otherwise nanoseconds between messages, independent of earlier ones. A late sender sends at once, and
                  due_at contains the planned time.
        at:       CLOCK_MONOTONIC ns of the first message.
        until:    CLOCK_MONOTONIC ns at which to end even if messages are missing; 0: never.
        """
        me, nodes = self._node.me, len(self._members)
        sent_seq, due_at, sent_at, got_seq, got_at = (array("q") for _ in range(5))
        padding = bytes(size - HEAD.size)
        done = self._loop.create_future()
        arrived = 0
        following = senders.index(me) if me in senders else count  # the next own message; only used with an interval

        def send(seq: int) -> None:
            payload = HEAD.pack(DATA, seq) + padding
            now = time.monotonic_ns()
            sent_seq.append(seq)
            due_at.append(at + seq * interval if interval else now)
            sent_at.append(now)
            self._submit(payload)

        def paced() -> None:
            nonlocal following
            while following < count and at + following * interval <= time.monotonic_ns():
                send(following)
                following += len(senders)
            schedule()

        def schedule() -> None:
            if following < count:
                left = at + following * interval - time.monotonic_ns()
                alarm.set(time.clock_gettime(time.CLOCK_BOOTTIME) + left / 1e9)

        def woken(seq: int) -> None:
            nonlocal arrived
            arrived += 1
            if arrived == nodes:
                arrived = 0
                if seq + 1 < count:
                    send(seq + 1)

        def delivered(_kind: int, seq: int, now: int, _payload: bytes) -> None:
            got_seq.append(seq)
            got_at.append(now)
            if not interval:
                sender = senders[(seq + 1) % len(senders)]
                if sender == me:
                    self._loop.call_soon(woken, seq)
                else:
                    self._wake_sender(sender, seq)
            if len(got_seq) == count and not done.done():
                done.set_result(None)

        alarm = Alarm(self._loop, paced)  # the loop's own timers have a resolution of a millisecond
        self._deliver, self._on_wake = delivered, woken
        if not interval and senders[0] == me:
            self._loop.call_later(max(0.0, (at - time.monotonic_ns()) / 1e9), send, 0)
        elif interval:
            schedule()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout((until - time.monotonic_ns()) / 1e9 if until else None):
                await done
        alarm.close()
        self._longest = self._take_longest()
        self._deliver = self._on_wake = None
        arrays = {"sent_seq": sent_seq, "due_at": due_at, "sent_at": sent_at, "got_seq": got_seq, "got_at": got_at}
        return {name: values.tobytes() for name, values in arrays.items()}

    def _wake_path(self, node: int) -> str:
        return f"{self._wakes}/{node}"

    def _wake_sender(self, node: int, seq: int) -> None:
        self._wake.sendto(seq.to_bytes(8, "big"), self._wake_path(node))

    def _woken(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                seq = int.from_bytes(self._wake.recv(8), "big")
                if self._on_wake is not None:
                    self._on_wake(seq)

    # -- maximum throughput ----------------------------------------------------------------------------------------

    async def _flood(self, size: int, window: int, at: int, marks: list[int]) -> dict[str, Any]:
        """Keep `window` own messages pending from `at` until the last of `marks` (CLOCK_MONOTONIC ns).

        Returns the number of deliveries here at each mark, and a hash of the first bytes of all deliveries, in order.
        """
        members = len(self._members)
        padding = os.urandom(size - HEAD.size)
        order = bytearray()  # hashed at the end, so the time does not count for the daemon
        delivered = octets = sent = own = ended = 0
        sending = False
        filling = False
        seen: list[tuple[int, int, int]] = []
        done = self._loop.create_future()
        before = os.times()

        def fill() -> None:
            nonlocal sent, filling
            filling = False
            if sending:
                room = window - (sent - own)
                if room > 0:
                    self._submit(*[HEAD.pack(DATA, seq) + padding for seq in range(sent, sent + room)])
                    sent += room

        def begin() -> None:
            nonlocal sending
            sending = True
            fill()

        def mark() -> None:
            nonlocal sending
            seen.append((time.monotonic_ns(), delivered, octets))
            if len(seen) == len(marks):
                sending = False
                self._submit(HEAD.pack(END, sent))

        def got(kind: int, _seq: int, _now: int, payload: bytes) -> None:
            nonlocal delivered, octets, own, ended, filling
            order.extend(payload[:MARK])
            if kind == END:
                ended += 1
                if ended == members:
                    done.set_result(None)
                return
            delivered += 1
            octets += len(payload)
            if payload.endswith(padding):  # every node uses its own random padding
                own += 1
                if not filling and sent - own <= window // 2:
                    filling = True
                    self._loop.call_soon(fill)

        self._deliver = got
        for when, action in [(at, begin), *((moment, mark) for moment in marks)]:
            self._loop.call_later(max(0.0, (when - time.monotonic_ns()) / 1e9), action)
        await done
        after = os.times()
        self._deliver = None
        return {
            "marks": seen,
            "sent": sent,
            "delivered": delivered,
            "hash": hashlib.sha256(order).hexdigest(),
            "cpu_s": after.user + after.system - before.user - before.system,
        }


class MeasuredDaemon(Daemon):
    """A daemon with an agent for group messages."""

    _agent: Agent | None = None
    _serving: asyncio.Task[None] | None = None

    async def run(self, ready: Callable[[], None]) -> int:
        def begin() -> None:
            self._agent = Agent(self)
            self._serving = asyncio.get_running_loop().create_task(self._agent.serve())
            ready()

        return await super().run(begin)

    def _on_event(self, event: NodeEvent) -> None:
        if isinstance(event, GroupMessage | GroupChange) and event.group == GROUP:
            if self._agent is not None:
                self._agent.event(event)
        else:
            super()._on_event(event)


if __name__ == "__main__":
    new_loop = TimedLoop if os.environ.get("BENCH_TIMED") else uvloop.new_event_loop
    with mock.patch("clusterd.daemon.daemon.Daemon", MeasuredDaemon), mock.patch("uvloop.new_event_loop", new_loop):
        sys.exit(clusterd_main.main())
