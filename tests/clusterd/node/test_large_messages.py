"""Tests when whole nodes seal a large message as a train, and when in fragments."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace

import pytest

from tests.clusterd.memory import MemoryCluster
from transport.endpoint import FRAGMENTS_AFTER_LOSS
from transport.groups import GroupMessage
from transport.link.packets import Ping
from transport.link.path import Path
from transport.security.handshake import TRAIN

MESSAGE = bytes(range(256)) * 100


class WatchedCluster(MemoryCluster):
    """Three members of a group. Counts the datagrams by type, and loses the trains for the addresses in `spoiled`."""

    def __init__(self) -> None:
        self.types: Counter[int] = Counter()
        self.spoiled: set[str] = set()
        super().__init__(3)
        self.run(3.0)
        for number, host in self.hosts.items():
            host.node.groups.join(b"g", 1)
            host.node.pump(self.now)
            self.process_output(number)
        self.run(1.0)

    def _carry(self, sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        self.types[data[1]] += 1
        if address[0] not in self.spoiled or data[1] != TRAIN:
            super()._carry(sender, link, address, data)

    def send(self) -> int:
        """Send MESSAGE from node 1, check that all nodes deliver it, and return the number of TRAIN datagrams."""
        self.types.clear()
        for host in self.hosts.values():
            host.events.clear()
        node = self.hosts[1].node
        node.groups.multicast(b"g", 1, MESSAGE)
        self.run_action(1, lambda: node.send_group_messages(False, self.now))
        self.run(0.2)
        for host in self.hosts.values():
            assert [bytes(event.payload) for event in host.events if isinstance(event, GroupMessage)] == [MESSAGE]
        return self.types[TRAIN]


def test_a_large_message_is_one_train() -> None:
    """It is sealed once, and both peers get the same 18 datagrams."""
    cluster = WatchedCluster()
    key = cluster.hosts[1].node.endpoint.security._own_keys.current
    before = key.counter
    assert cluster.send() == 2 * 18
    assert key.counter - before < 10  # the others are tokens


def test_peers_that_have_not_announced_trains_get_fragments(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the flag in their pings, no TRAIN datagram is sent."""
    make_ping = Path.make_ping

    def plain_ping(path: Path, address: tuple[str, int], now: float) -> Ping:
        return replace(make_ping(path, address, now), opens_trains=False)

    monkeypatch.setattr(Path, "make_ping", plain_ping)
    assert WatchedCluster().send() == 0


@pytest.mark.parametrize("victims", [(2, 3), (2,)], ids=["the sender resends", "the next member resends"])
def test_spoiled_trains_cannot_stop_messages(victims: tuple[int, ...]) -> None:
    """After a loss, messages travel in fragments for a while, and then in trains again."""
    cluster = WatchedCluster()
    cluster.spoiled = {f"10.0.0.{node}" for node in victims}
    assert cluster.send() > 0
    assert cluster.send() == 0
    cluster.spoiled.clear()
    cluster.run(FRAGMENTS_AFTER_LOSS)
    assert cluster.send() > 0


@pytest.mark.parametrize("lost", [(), (3,)], ids=["on one ring", "while the ring changes"])
def test_a_sender_receives_its_large_messages_without_a_copy(lost: tuple[int, ...]) -> None:
    """Their places among the small messages are the same as on the other nodes."""
    cluster = WatchedCluster()
    sent = [random.Random(size).randbytes(size) for size in (200_000, 10, 65_535, 65_536, 0, 900_000, 70_000, 20)]
    node = cluster.hosts[1].node
    for message in sent:
        node.groups.multicast(b"g", 1, message)
    for number in lost:
        cluster.kill(number)
    cluster.run_action(1, lambda: node.send_group_messages(False, cluster.now))
    cluster.run(3.0)
    own, other = ([one.payload for one in cluster.hosts[n].events if isinstance(one, GroupMessage)] for n in (1, 2))
    assert [bytes(payload) for payload in own] == [bytes(payload) for payload in other] == sent
    assert [got is message for got, message in zip(own, sent, strict=True) if len(message) > 65_535] == [True] * 4
    installed = node.endpoint.srp._membership.installed
    assert installed is not None and not installed.ring.submitted
