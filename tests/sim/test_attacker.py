"""Tests that the simulated attacker has the documented abilities and uses them."""

from __future__ import annotations

from random import Random

import pytest

from tests.sim.attacker import HEADERS, KEPT, Attacker, forge
from tests.sim.clock import Clock
from tests.sim.network import Address, Conditions, Network, address_of
from transport.security.handshake import COOKIE_SIZE, INIT_SIZE, RESPONSE_SIZE

MTUS = {0: 1500, 1: 1500}
SIZES = {1: INIT_SIZE, 2: RESPONSE_SIZE, 3: COOKIE_SIZE, 4: 90, 5: 400, 6: 400}


class Machine:
    """A machine that records received packets."""

    process_number = 1
    up = True

    def __init__(self) -> None:
        self.got: list[tuple[int, Address, bytes]] = []

    def inject(self, link: int, address: Address, data: bytes) -> bool:
        self.got.append((link, address, data))
        return True


class Scene:
    """Two machines on two links, and an attacker that has captured a packet of each type from 1 to 2 on link 0."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.machines = {1: Machine(), 2: Machine()}
        network = Network(self.clock, Random(1), lambda *_: True, lambda *_: None)
        network.add([1, 2], [0, 1], lambda _: Conditions())
        self.attacker = Attacker(self.clock, lambda name: Random(name), network, self.machines, [0, 1], MTUS)
        self.packets = [bytes((1, kind)) + Random(kind).randbytes(size - 2) for kind, size in SIZES.items()]
        for packet in self.packets:
            self.attacker.capture(1, 2, 0, packet)

    def attack(self, kind: str) -> None:
        self.attacker.start(kind, 0, 2.0)
        self.clock.run(3.0)

    def received_by(self, node: int) -> list[tuple[int, Address, bytes]]:
        return self.machines[node].got


def test_a_forged_packet_differs_in_one_field_or_after_its_header() -> None:
    """Every field of every outer header is changed at some point."""
    random, changed = Random(3), set()
    for kind, starts in HEADERS.items():
        packet = bytes((1, kind)) + random.randbytes(SIZES[kind] - 2)
        bounds = [*starts, len(packet)]
        for _ in range(400):
            made = forge(packet, random)
            assert len(made) == len(packet)
            fields = [
                i for i, start in enumerate(starts) if made[start : bounds[i + 1]] != packet[start : bounds[i + 1]]
            ]
            assert len(fields) <= 1
            changed |= {(kind, field) for field in fields}
    assert changed == {(kind, field) for kind, starts in HEADERS.items() for field in range(len(starts))}


def test_replays_go_to_the_original_receiver() -> None:
    """A replayed packet has its original receiver, content and link. Its source is the original one or the attacker."""
    scene = Scene()
    scene.attack("replay")
    assert not scene.received_by(1) and len(scene.received_by(2)) > 100
    assert {(link, data) for link, _, data in scene.received_by(2)} == {(0, packet) for packet in scene.packets}
    assert {address_of(1, 0)} < {address for _, address, _ in scene.received_by(2)}


def test_reflected_packets_come_back_to_their_sender() -> None:
    scene = Scene()
    scene.attack("reflect")
    assert not scene.received_by(2) and {link for link, _, _ in scene.received_by(1)} == {0, 1}
    assert {address for _, address, _ in scene.received_by(1)} == {address_of(2, 0)}


def test_copies_reach_other_machines_and_links_and_overtake_originals() -> None:
    scene = Scene()
    scene.attack("copy")
    assert {(node, link) for node in (1, 2) for link, _, _ in scene.received_by(node)} == {
        (1, 0),
        (1, 1),
        (2, 0),
        (2, 1),
    }
    scene.attacker.start("copy", 1, 4.0)
    before = len(scene.received_by(2))
    for _ in range(400):
        scene.attacker.capture(1, 2, 0, scene.packets[4])
    scene.clock.run(3.0 + 50e-6)  # less than any packet takes
    assert len(scene.received_by(2)) > before + 5


def test_a_flood_is_thousands_a_second_with_calls_from_many_addresses() -> None:
    scene = Scene()
    scene.attack("flood")
    found = scene.received_by(1) + scene.received_by(2)
    assert len(found) > 4000
    calls = {address for _, address, data in found if data == scene.packets[0]}
    assert len(calls) > 100


@pytest.mark.slow
def test_a_handshake_that_was_never_delivered_need_not_be_refused() -> None:
    """A handshake that no process received may be replayed successfully, so X1 does not count it."""
    for life, must_refuse in ((0, False), (1, True)):
        scene = Scene()
        scene.machines[2].process_number = life
        scene.attacker._calls.clear()
        scene.attacker.capture(1, 2, 0, scene.packets[0])
        scene.machines[2].process_number = 1
        scene.attack("flood")
        calls = sum(1 for _, _, data in scene.received_by(2) if data == scene.packets[0])
        junk = len(scene.received_by(2)) - calls
        assert calls > 100 and scene.attacker.arrived[2, 1] == junk + calls * must_refuse


def test_packets_that_are_too_big_are_not_captured() -> None:
    """Packets that are too big are not captured: they never arrive, so a copy on another link would be new to the
    node."""
    scene = Scene()
    known = len(scene.attacker._packets)
    scene.attacker.capture(1, 2, 0, bytes((1, 5)) + bytes(MTUS[0]))
    assert len(scene.attacker._packets) == known


def test_captured_traffic_is_limited_but_reaches_far_back() -> None:
    scene = Scene()
    for number in range(3 * KEPT):
        scene.attacker.capture(1, 2, 0, bytes((1, 5)) + number.to_bytes(4, "big") + bytes(30))
    scene.attack("replay")
    numbers = [int.from_bytes(data[2:6], "big") for _, _, data in scene.received_by(2) if len(data) == 36]
    assert min(numbers) < KEPT / 4 and max(numbers) > KEPT


def test_amplification_is_reported() -> None:
    scene = Scene()
    assert scene.attacker.on_answer(1, ("10.0.66.1", 5405), b"\x01\x04 more")
    assert not scene.attacker.on_answer(1, ("10.0.67.1", 5405), b"\x01\x04 more")
    assert scene.attacker.amplified() == [(1, "10.0.66.1")]
