"""Measurements on an event loop and through whole nodes (clusterd/netcheck/probing.py)."""

from __future__ import annotations

import asyncio

import pytest

from clusterd.netcheck import probing
from clusterd.netcheck.messages import SECRET, ListenRequest, ProbeCounts, decode
from clusterd.netcheck.probing import Probing
from tests.clusterd.memory import MemoryCluster
from transport.endpoint import MAX_PROBE_EVENTS
from transport.errors import Refused, WireError
from transport.events import PeerMessage, ProbeReceived
from transport.io.alarm import clock
from transport.probe.prober import ProbePath

KEY = b"of one check"


class Pair:
    """`one` measures and `two` answers. Datagrams to addresses in `deaf` are lost."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        self.deaf: set[str] = set()
        self.wanted: list[bool] = []
        self.one = Probing(loop, self._to_two, self.wanted.append)
        self.two = Probing(loop, self._to_one)

    def _to_two(self, link: int, address: tuple[str, int], run: list[bytes]) -> None:
        for data in run if address[0] not in self.deaf else ():
            asyncio.get_running_loop().call_soon(self.two.receive_datagram, link, ("10.0.0.1", 5405), data, clock())

    def _to_one(self, link: int, address: tuple[str, int], run: list[bytes]) -> None:
        for data in run:
            asyncio.get_running_loop().call_soon(self.one.receive_datagram, link, ("10.0.0.2", 5405), data, clock())


def ways(count: int) -> list[ProbePath]:
    return [ProbePath(f"n{number}", 0, (f"10.0.0.{number}", 5405)) for number in range(2, 2 + count)]


@pytest.mark.slow
async def test_both_ends_report_a_measurement():
    """The results are in the order of the paths. With `once`, the listener stops after the measurement."""
    pair = Pair()
    pair.deaf = {"10.0.0.3"}
    listening = asyncio.ensure_future(pair.two.listen(KEY, 30.0, once=True))
    await asyncio.sleep(0)
    good, silent = await pair.one.probe(ways(2), KEY, 0.2)
    assert (good.answered, good.loss_there, good.mtu_back) == (10, 0.0, 1500)
    assert (silent.sent, silent.answered) == (10, 0)
    (heard,) = await listening
    assert (heard.source, heard.received, heard.highest) == (("10.0.0.1", 5405), 10, 10)
    assert pair.wanted[0] and not pair.wanted[-1], "datagrams are expected only during the measurement"


async def test_the_number_of_parallel_measurements_is_limited(monkeypatch: pytest.MonkeyPatch):
    """At most MAX_PARALLEL paths are measured at the same time, which leaves the daemon time for other work."""
    monkeypatch.setattr(probing, "MAX_PARALLEL", 2)
    pair = Pair()
    pair.two.start_listening(KEY, 30.0)
    begun = clock()
    found = await pair.one.probe(ways(6), KEY, 0.1)
    assert [each.answered for each in found] == [5] * 6
    assert clock() - begun >= 3 * 4 * 0.02, "three times two paths, each with five queries 20 ms apart"


async def test_a_measurement_can_be_cancelled():
    """A measurement ends when the caller cancels it or the node leaves the cluster."""
    pair = Pair()
    asked = asyncio.ensure_future(pair.one.probe(ways(1), KEY, 30.0))
    await asyncio.sleep(0.05)
    asked.cancel()
    with pytest.raises(asyncio.CancelledError):
        await asked
    assert pair.wanted[-1] is False
    leaving = [
        asyncio.ensure_future(pair.one.probe(ways(1), KEY, 30.0)),
        asyncio.ensure_future(pair.one.listen(KEY, 30.0)),
    ]
    await asyncio.sleep(0.05)
    pair.one.close()
    for each in leaving:
        with pytest.raises(Refused):
            await asyncio.wait_for(each, 1.0)


def test_messages_and_datagrams_pass_through_a_node():
    """Messages arrive through the session.

    Datagrams are accepted only during a measurement. At other times they are counted and dropped.
    """
    memory = MemoryCluster(2)
    memory.run(2.0)
    word, host = ListenRequest(bytes(SECRET), 5).encode(), memory.hosts[2]
    memory.run_action(1, lambda: memory.hosts[1].node.endpoint.send_to_peer(2, word, memory.now))
    memory.run(0.1)
    assert [event for event in host.events if isinstance(event, PeerMessage)] == [PeerMessage(1, word)]

    dropped, stranger, datagram = host.node.endpoint.security.dropped, ("10.0.0.9", 5405), b"\xf0" + bytes(63)
    before = dropped.malformed
    memory.run_action(2, lambda: host.node.receive([(0, stranger, datagram)], memory.now))
    assert dropped.malformed == before + 1 and not [event for event in host.events if isinstance(event, ProbeReceived)]
    host.node.endpoint.accepts_probes = True
    memory.run_action(2, lambda: host.node.receive([(0, stranger, datagram)], memory.now))
    assert dropped.malformed == before + 1
    assert [event for event in host.events if isinstance(event, ProbeReceived)] == [
        ProbeReceived(0, stranger, datagram, memory.now)
    ]

    host.events.clear()
    memory.run_action(2, lambda: host.node.receive([(0, stranger, datagram)] * 1000, memory.now))
    assert len(host.events) == MAX_PROBE_EVENTS, "a flood must not block the loop"
    assert dropped.malformed == before + 1 + 1000 - MAX_PROBE_EVENTS


@pytest.mark.parametrize("measuring", [False, True])
def test_the_datagram_that_opens_a_firewall_is_not_counted(measuring: bool):
    """A joining host sends it to every member, so it must not look like an attack."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    host = memory.hosts[2]
    host.node.endpoint.accepts_probes = measuring
    before = host.node.endpoint.security.dropped.malformed
    memory.run_action(2, lambda: host.node.receive([(0, ("10.0.0.9", 5405), b"\xf0")], memory.now))
    assert host.node.endpoint.security.dropped.malformed == before
    assert not [event for event in host.events if isinstance(event, ProbeReceived)]


def test_malformed_messages_are_refused():
    """Messages that are too short or too long, and an excessive duration, raise an error."""
    good = ListenRequest(bytes(SECRET), 5)
    heard = ProbeCounts(bytes(SECRET), tuple(range(8)))
    assert (decode(good.encode()), decode(heard.encode())) == (good, heard)
    for bad in (b"", b"\1", b"\2", b"\2\3", good.encode()[:-1], good.encode() + b"x", heard.encode() + b"x"):
        with pytest.raises(WireError):
            decode(bad)
    for seconds in (0, 3601):
        with pytest.raises(WireError):
            decode(ListenRequest(bytes(SECRET), seconds).encode())
