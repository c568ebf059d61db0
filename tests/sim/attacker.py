"""Simulates an attacker without keys who receives every packet and can send any.

The attacker
- replays old packets to their receivers, including packets from before a restart or a key rotation;
- reflects packets to their sender and to other nodes and links;
- sends copies to other nodes, sometimes ahead of the original;
- forges each field of the outer headers, and sends random bytes after a valid header;
- floods nodes with junk and with recorded handshakes from many addresses, so that nodes request cookies.

The attacker never holds packets back; the simulated network does that. tests/sim/checkers/attack.py checks the effects
(X1).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Protocol

from tests.sim.clock import Clock
from tests.sim.network import BASE_PORT, IP_UDP, Address, Network
from transport.ids import LinkId, NodeId
from transport.security.handshake import COOKIE, HANDSHAKE_INIT, RING, TRAIN

TICK = {"replay": 0.01, "reflect": 0.01, "copy": 0.01, "forge": 0.01, "flood": 0.002}  # seconds between two attacks
BURST = 8  # packets of a flood at a time: 4,000 per second
KEPT = 2000  # packets kept for replays, and as many handshakes
OVERTAKES = 0.05  # share of the packets that a copy overtakes
# By packet type: field offsets in the outer header and in a handshake, see docs/internals/security-protocol.md.
HEADERS = {
    1: (0, 1, 2, 4, 8, 16, 48, 80, 96),
    2: (0, 1, 2, 4, 8, 12, 44, 68),
    3: (0, 1, 2, 4, 8, 24),
    4: (0, 1, 2, 3, 4, 8, 16),
    5: (0, 1, 2, 4, 8, 16),
    6: (0, 1, 2, 3, 4, 8, 16, 23, 24),
}


class Target(Protocol):
    """A machine as seen by the network."""

    process_number: int

    @property
    def up(self) -> bool: ...
    def inject(self, link: LinkId, address: Address, data: bytes) -> bool: ...


@dataclass(frozen=True, slots=True)
class Captured:
    """A packet as it was sent, with the process numbers of sender and receiver."""

    source: NodeId
    target: NodeId
    link: LinkId
    data: bytes
    lives: tuple[int, int]


class Attacker:
    """The attacker of one run.

    mtus:    of each link; they apply to the attacker too.
    arrived: packets that a process received and must refuse, by node and process number.
    did:     counts of what the attacker did, by kind.
    """

    def __init__(
        self,
        clock: Clock,
        chance: Callable[[str], Random],
        network: Network,
        hosts: Mapping[NodeId, Target],
        links: Sequence[LinkId],
        mtus: Mapping[LinkId, int],
    ) -> None:
        self._clock = clock
        self._chance = chance
        self._ears = chance("attacker")
        self._network = network
        self._hosts = hosts
        self._links = links
        self._mtus = mtus
        self._packets: list[Captured] = []
        self._calls: list[Captured] = []
        self._ring: set[tuple[NodeId, bytes]] = set()
        self._overtaking = 0
        self._generation = 0  # of the newest cluster key named in a handshake
        self._sent: Counter[tuple[NodeId, str]] = Counter()  # bytes, by node and the attacker's address
        self._answered: Counter[tuple[NodeId, str]] = Counter()
        self.arrived: Counter[tuple[NodeId, int]] = Counter()
        self.did: Counter[str] = Counter()

    # -- capturing -------------------------------------------------------------------------------------------

    def capture(self, source: NodeId, target: NodeId, link: LinkId, data: bytes) -> None:
        """Record a passing packet. All handshakes are kept, because they are rare, but only a sample of the other
        packets."""
        if len(data) + IP_UDP > self._mtus[link]:
            return  # it never arrives, so a copy on another link would be new
        captured = Captured(source, target, link, data, (self._process_of(source), self._process_of(target)))
        self._was_delivered(target, data)
        kept = self._calls if data[1] <= COOKIE else self._packets
        if data[1] == HANDSHAKE_INIT:
            self._generation = max(self._generation, _generation(data))
        if len(kept) < KEPT:
            kept.append(captured)
        elif self._ears.random() < 0.05:
            kept[self._ears.randrange(KEPT)] = captured
        if self._overtaking and self._ears.random() < OVERTAKES:
            own = self._network.address(source, link)
            self._clock.after(20e-6, self._arrive, "copy", target, link, own, data, True)

    def on_answer(self, node: NodeId, address: Address, data: bytes) -> bool:
        """Count a packet that a node sends outside the cluster. Return True if it is for the attacker."""
        ours = address[0].split(".")[2] == "66"
        if ours:
            self._answered[node, address[0]] += len(data)
            self.did["cookies requested"] += data[1] == COOKIE
        return ours

    def _process_of(self, node: NodeId) -> int:
        return self._hosts[node].process_number

    # -- attacks ---------------------------------------------------------------------------------------------

    def start(self, kind: str, number: int, until: float) -> None:
        self._overtaking += kind == "copy"
        self._repeat(kind, self._chance(f"fault {number} {kind} at work"), until)

    def _repeat(self, kind: str, random: Random, until: float) -> None:
        if self._clock.now >= until:
            self._overtaking -= kind == "copy"
            return
        if kind == "flood":
            for _ in range(BURST):
                self._flood(random)
        else:
            captured = self._choose_captured(random)
            if captured is not None:
                self._abuse(kind, captured, random)
        self._clock.after(TICK[kind] * random.uniform(0.5, 1.5), self._repeat, kind, random, until)

    def _choose_captured(self, random: Random) -> Captured | None:
        kept = self._calls if self._calls and random.random() < 0.3 else self._packets
        return random.choice(kept) if kept else None

    def _abuse(self, kind: str, captured: Captured, random: Random) -> None:
        source = self._network.address(captured.source, captured.link)
        node, link, data = captured.target, captured.link, captured.data
        old = True  # the node has read or refused it before, or will
        match kind:
            case "replay":
                lives = (self._process_of(captured.source), self._process_of(node))
                self.did["replayed from before a restart"] += 0 not in captured.lives and lives != captured.lives
                past = data[1] == HANDSHAKE_INIT and _generation(data) < self._generation
                self.did["replayed from before a key rotation"] += past
                if random.random() < 0.2:
                    source = self._address(random, link)
            case "reflect":
                node, source = captured.source, self._network.address(node, link)
                if random.random() < 0.3:
                    link = random.choice(self._links)
            case "copy":
                node, link = random.choice(list(self._hosts)), random.choice(self._links)
            case "forge":
                data = forge(data, random)
        if data == captured.data:
            old = self._was_delivered(node, data) if data[1] == RING else captured.lives[1] > 0
        # A piece of a train is refused only with the whole train, and a node does not count lost pieces.
        self._send(kind, node, link, source, data, old and data[1] != TRAIN)

    def _was_delivered(self, node: NodeId, data: bytes) -> bool:
        """Return True if this packet was sent to the node before.

        A ring packet is the same for all members, but only its recipients read it, so a copy may be new to a node.
        """
        if data[1] != RING:
            return True
        place = (node, data[4:16])
        known = place in self._ring
        self._ring.add(place)
        return known

    def _flood(self, random: Random) -> None:
        """Send a recorded handshake from a random address, or junk of any size and type."""
        calls = [self._calls[random.randrange(len(self._calls))]] if self._calls else []
        call = next((captured for captured in calls if captured.data[1] == HANDSHAKE_INIT), None)
        if call is not None and random.random() < 0.6:
            brought = call.lives[1] > 0  # otherwise it is new: no process was running, so it will be answered
            self._send("flood", call.target, call.link, self._address(random, call.link), call.data, brought)
            return
        node, link = random.choice(list(self._hosts)), random.choice(self._links)
        data = bytes((random.choice((0, 1, 1, 1, 2)), random.randrange(7))) + random.randbytes(random.randrange(1200))
        self._send("flood", node, link, self._address(random, link), data)

    def _address(self, random: Random, link: LinkId) -> Address:
        """Return a random address of the attacker, which no other machine has."""
        return (f"10.{link}.66.{random.randrange(1, 255)}", BASE_PORT + link)

    def _send(self, kind: str, node: NodeId, link: LinkId, source: Address, data: bytes, old: bool = True) -> None:
        self._sent[node, source[0]] += len(data)
        self._clock.after(_delay(len(data)), self._arrive, kind, node, link, source, data, old)

    def _arrive(self, kind: str, node: NodeId, link: LinkId, source: Address, data: bytes, old: bool) -> None:
        host = self._hosts[node]
        if len(data) + IP_UDP <= self._mtus[link] and host.inject(link, source, data):
            self.arrived[node, host.process_number] += old
            self.did[kind] += 1

    # -- for the checker -------------------------------------------------------------------------------------

    def amplified(self) -> list[tuple[NodeId, str]]:
        """Return each pair of node and attacker's address for which the node sent more bytes than it received."""
        return sorted(place for place, count in self._answered.items() if count > self._sent[place])


def _generation(call: bytes) -> int:
    return int.from_bytes(call[8:16], "big")


def _delay(size: int) -> float:
    """Return the delay of the attacker's packets in seconds. The attacker is close to the nodes."""
    return 0.0001 + size * 1e-8


def forge(data: bytes, random: Random) -> bytes:
    """Return the packet with one field of its outer header changed, or with random bytes after the header."""
    starts = HEADERS.get(data[1], (0, 1))
    if random.random() < 0.2:
        head = starts[-1]
        return data[:head] + random.randbytes(len(data) - head)
    place = random.randrange(len(starts))
    start = starts[place]
    end = starts[place + 1] if place + 1 < len(starts) else len(data)
    value = int.from_bytes(data[start:end], "big")
    most = (1 << 8 * (end - start)) - 1
    other = random.choice((0, most, value + 1, value - 1, value ^ 1 << random.randrange(8 * (end - start)), -1))
    field = random.randbytes(end - start) if other == -1 else (other & most).to_bytes(end - start, "big")
    return data[:start] + field + data[end:]
