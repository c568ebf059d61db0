"""Tests the simulated arbiter's host and its connections."""

from __future__ import annotations

from random import Random

import pytest

from quorum.device.frames import FrameSplitter
from quorum.device.types import TieBreaker, WitnessOffer
from quorum.device.wire import KINDS, Message, MessageKind, decode, encode
from tests.sim.arbiter.machine import ArbiterMachine
from tests.sim.arbiter.qnetd import ExtensionFilter
from tests.sim.arbiter.setup import DEFAULT
from tests.sim.arbiter.streams import Path, Piece, Signal, Stream
from tests.sim.clock import Clock
from tests.sim.trace import Trace
from transport.ids import RingId

GREETING = encode(Message(MessageKind.PREINIT, seq=1, cluster="sim"))


class Line:
    """A connection of node 1, and everything that it has received."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.machine = ArbiterMachine(self.clock, DEFAULT, Random(1), (1,), Trace())
        self.machine.start()
        self.received: list[Piece] = []
        self.connection = self.machine.connect(1, self.received.append)

    def run(self, seconds: float) -> list[Piece]:
        """Return what arrives within this time."""
        self.received.clear()
        self.clock.run(self.clock.now + seconds)
        return list(self.received)

    def greet(self) -> None:
        self.connection.up.send(GREETING)


def test_bytes_arrive_in_order_and_complete() -> None:
    """Bytes may be delayed and split, but none are lost or overtaken."""
    clock, path, received = Clock(), Path(0.01), bytearray()
    stream = Stream(clock, Random(1), path, lambda: True, lambda piece: received.extend(piece))  # type: ignore[arg-type]
    for number in range(200):
        clock.at(number / 100, stream.send, bytes((number, 0, number)))
    clock.run(0.5)
    path.cut = 1
    clock.run(1.5)
    assert 0 < len(received) < 200
    path.cut = 0
    clock.run(10.0)
    assert bytes(received) == b"".join(bytes((number, 0, number)) for number in range(200))
    assert path.lost


def test_the_core_answers() -> None:
    line = Line()
    assert line.run(1.0) == [Signal.ACCEPTED]
    line.greet()
    assert b"".join(piece for piece in line.run(1.0) if isinstance(piece, bytes))


def test_a_killed_process_closes_its_connections() -> None:
    line = Line()
    line.run(1.0)
    line.machine.kill()
    assert line.run(1.0) == [Signal.CLOSED]


def test_a_power_failure_leaves_a_half_open_connection() -> None:
    """The node learns of it only from its next message after the arbiter's return."""
    line = Line()
    line.run(1.0)
    line.machine.kill(power=True)
    line.greet()
    assert line.run(1.0) == []
    line.machine.start()
    assert line.run(5.0) == [Signal.RESET]


def test_a_paused_process_answers_when_it_resumes() -> None:
    line = Line()
    line.run(1.0)
    line.machine.pause()
    line.greet()
    assert line.run(1.0) == []
    line.machine.resume()
    assert len(line.run(1.0)) >= 1


@pytest.mark.parametrize("direction", ["up", "down"])
def test_a_connection_needs_both_directions(direction: str) -> None:
    line = Line()
    line.run(1.0)
    paths = line.machine.to_arbiter if direction == "up" else line.machine.to_node
    paths[1].cut = 1
    line.greet()
    assert line.run(1.0) == []


def test_a_corosync_qnetd_does_not_see_the_extension() -> None:
    """Without its fields, the core treats the node as a corosync-qdevice."""
    message = Message(
        MessageKind.INIT,
        seq=3,
        node=1,
        algorithm=1,
        heartbeat_ms=1000,
        tie_breaker=TieBreaker(),
        ring=RingId(4, 1),
    )
    plain = encode(message)
    message.witness = WitnessOffer(hold=3.0)
    extended = encode(message)
    cleaner = ExtensionFilter()
    cleaned = cleaner.clean(extended[:20]) + cleaner.clean(extended[20:])
    assert extended != plain == cleaned
    splitter = FrameSplitter(KINDS)
    splitter.feed(cleaned)
    frame = splitter.next_frame()
    assert frame is not None and decode(frame).witness is None
