"""Tests the security layer of several nodes against an attacker who has recorded every datagram and replays them.

Each run is determined by its seed.

    python -m tests.transport.security.key_chaos [FIRST] [COUNT]

The nodes send, restart and see clock jumps, and one may be removed. Recorded datagrams of all kinds are sent again to
any node at any time, and some are delayed. The results are checked from outside, against
docs/internals/security-protocol.md:

    X1  each process accepts a ring payload once, and none that was sent before it started; no counter of a key is used
        twice; replayed datagrams disconnect nobody
    X2  nobody accepts datagrams from a removed node, and it cannot open ring datagrams once the others have new keys
    L1  when the faults end, all nodes can reach each other
"""

from __future__ import annotations

import random
import sys
from dataclasses import replace

from tests.transport.security.world import Packet, World, address
from transport.ids import NodeId
from transport.security.handshake import HANDSHAKE_INIT, HANDSHAKE_RESPONSE, RING, SESSION
from transport.security.sender_keys import GRACE, REMOVAL_LIMIT, RENEW_AFTER

STEPS = 40
BURST = 70_000  # datagrams, more than the replay window of a sender key holds
SIEGE = 4.0
NEW_KEYS = REMOVAL_LIMIT + 1.0  # seconds after which a removed node can no longer open anything


class Broken(Exception):  # noqa: N818  the field's word
    """Raised when a promise is broken. `promise` is its name in docs/reference/guarantees.md."""

    def __init__(self, promise: str, text: str) -> None:
        super().__init__(f"{promise}: {text}")
        self.promise = promise
        self.text = text


class Chaos:
    """One run with the faults of one seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.world = World(self.random.choice((2, 3, 3, 4)), self.random.choice((1, 2)), seed)
        self.lives = dict.fromkeys(self.world.nodes, 0)
        self.ring_payloads: dict[bytes, tuple[NodeId, dict[NodeId, int], float]] = {}  # sender, incarnations, time
        self.headers: dict[tuple[NodeId, int, bytes], bytes] = {}
        self.checked = dict.fromkeys(self.world.nodes, 0)
        self.removed: NodeId | None = None
        self.removed_at = 0.0
        self.number = 0
        self.held: list[Packet] = []
        self.withheld = self.random.choice((0.0, 0.1, 0.3))  # fraction of session datagrams that are delayed
        self.started_at = dict.fromkeys(self.world.nodes, 0)  # number of datagrams sent before the process started
        self.siege: NodeId | None = None
        self.answered: set[tuple[NodeId, NodeId, bytes]] = set()  # responder, initiator, sender_index
        self.world.filter = self._filter

    def _filter(self, packet: Packet) -> list[Packet]:
        if self.siege is not None and packet.kind == HANDSHAKE_INIT:
            return [packet, *self._replayed_inits(packet)]
        if self.siege is not None and packet.kind == HANDSHAKE_RESPONSE:
            answer = packet.sender, packet.receiver, packet.data[8:12]
            if answer in self.answered:
                raise Broken("X1", f"node {packet.sender} answered one call of node {packet.receiver} again")
            self.answered.add(answer)
        if packet.kind == SESSION and self.random.random() < self.withheld:
            self.held.append(packet)
            return []
        return [packet]

    def run(self) -> None:
        world, rng = self.world, self.random
        world.run(1.0)
        for _ in range(STEPS):
            rng.choice(
                (
                    self._send_traffic,
                    self._send_traffic,
                    self._send_traffic,
                    self._replay,
                    self._replay,
                    self._inject_fault,
                )
            )()
            world.run(rng.choice((0.0, 0.02, 0.3, 1.0)))
            self._check_payloads()
        if rng.random() < 0.15:
            self._burst()
        aside = random.Random(f"{self.seed} aside")  # separate, so that older seeds still give the same runs
        if aside.random() < 0.3:
            self._replay_inits_at_restart(aside)
        if aside.random() < 0.3:
            self._delay_sender_key(aside)
        if aside.random() < 0.3:
            self._delay_first_packets(aside)
        self.withheld = 0.0
        world.run(NEW_KEYS + 1.0)
        self._send_traffic()
        world.deliver_all()
        self._check_payloads()
        for first in self._members():
            for second in self._members():
                if first < second and not world.connected(first, second):
                    raise Broken("L1", f"nodes {first} and {second} have no session although all faults have ended")
                if first != second and not world.ring_works(first, second):
                    raise Broken("L1", f"node {second} does not receive node {first} on the ring")

    def _members(self) -> list[NodeId]:
        return [node for node in sorted(self.world.nodes) if node != self.removed]

    # ---- traffic and faults

    def _send_traffic(self) -> None:
        for _ in range(self.random.choice((1, 3, 20))):
            self._multicast(self.random.choice(sorted(self.world.nodes)))
        self.world.deliver_all()

    def _multicast(self, node: NodeId) -> None:
        self.number += 1
        payload = b"\x00%d of node %d" % (self.number, node)
        self.ring_payloads[payload] = (node, dict(self.lives), self.world.now)
        data = self.world.multicast(node, payload)
        head = (node, self.lives[node], data[:16])
        if self.headers.setdefault(head, data) != data:
            raise Broken("X1", f"node {node} sealed two datagrams under counter {int.from_bytes(data[8:16], 'big')}")

    def _replay(self) -> None:
        """Replay some recorded datagrams, unchanged or to another node, link or source address."""
        world, rng = self.world, self.random
        if rng.random() < 0.3:
            held, self.held = self.held, []
            for packet in held:
                world.deliver(packet)
        together = {(a, b) for a in self._members() for b in self._members() if a < b and self._connected(a, b)}
        for old in rng.choices(world.seen, k=min(len(world.seen), 60)):
            receiver = old.receiver if rng.random() < 0.8 else rng.choice(sorted(world.nodes))
            link = old.link if rng.random() < 0.8 else rng.randrange(world.links)
            source = old.source if rng.random() < 0.5 else address(99, link)
            world.deliver(Packet(old.sender, receiver, link, source, old.data))
        for first, second in sorted(together):
            if not self._connected(first, second):
                raise Broken("X1", f"replayed datagrams disconnected nodes {first} and {second}")

    def _connected(self, first: NodeId, second: NodeId) -> bool:
        return self.world.connected(first, second)

    def _inject_fault(self) -> None:
        world, rng = self.world, self.random
        node = rng.choice(self._members())
        match rng.choice(("restart", "restart", "jump", "remove", "wait")):
            case "restart":
                self._restart(node)
            case "jump":
                self.started_at[node] = len(world.seen)
                world.nodes[node].replace_all_keys(world.now)
            case "wait":  # long enough for a new session and a new sender key to be made
                world.run(rng.choice((5.0, 130.0)))
            case "remove" if self.removed is None and len(world.nodes) > 2:
                self.removed, self.removed_at = node, world.now
                for other in self._members():
                    world.nodes[other].remove(node, 0, "the test", world.now)

    def _restart(self, node: NodeId) -> None:
        self.lives[node] += 1
        self.started_at[node] = len(self.world.seen)
        self.world.start(node, peers=set(self._members()))

    def _replay_inits_at_restart(self, rng: random.Random) -> None:
        """Restart a node and replay old inits right after each new one.

        No init may be answered twice, and the new one must still lead to a session.
        """
        node = rng.choice(self._members())
        self._restart(node)
        self.siege, self.withheld = node, 0.0
        self.answered.clear()
        self.world.run(SIEGE)
        self.siege = None
        for other in self._members():
            if other != node and not self._connected(node, other):
                raise Broken("X1", f"replayed inits kept nodes {node} and {other} apart for {SIEGE:g} s")

    def _replayed_inits(self, call: Packet) -> list[Packet]:
        """Return old inits between the same two nodes that the receiver must recognize as replays."""
        knows = call.receiver if call.sender == self.siege else call.sender
        calls = [p for p in self.world.seen[self.started_at[knows] :] if p.kind == HANDSHAKE_INIT]
        old = [p for p in calls if (p.sender, p.receiver) == (call.sender, call.receiver) and p is not call]
        return [replace(p) for p in (old * 12)[:12]]

    def _delay_sender_key(self, rng: random.Random) -> None:
        """Deliver a delayed sender key after it has expired, followed by all datagrams recorded under it.

        It must not be installed with an empty replay window.
        """
        world = self.world
        sender, receiver = rng.sample(self._members(), 2)
        first, late = len(world.seen), []

        def hold(packet: Packet) -> list[Packet]:
            between = {packet.sender, packet.receiver} == {sender, receiver}
            if packet.kind != SESSION or not between or rng.random() < 0.5:
                return [packet]
            if packet.sender == sender:
                late.append(packet)
            return []

        world.nodes[sender].replace_all_keys(world.now)
        world.filter = hold
        world.run(3.0)
        world.filter = self._filter
        self.withheld = 0.0
        for _ in range(20):
            self._multicast(sender)
        world.run(RENEW_AFTER + 2.0)
        self._multicast(sender)  # sealed with the next key
        world.run(GRACE + 1.0)
        self._deliver_delayed(late, world.seen[first:], sender, receiver)
        self._check_payloads()

    def _deliver_delayed(self, late: list[Packet], seen: list[Packet], sender: int, receiver: int) -> None:
        """Deliver the delayed packets, then replay all ring datagrams from `sender` to `receiver`."""
        recorded = [p for p in seen if p.kind == RING and (p.sender, p.receiver) == (sender, receiver)]
        for packet in [*late, *recorded]:
            self.world.deliver(packet)
        self.world.deliver_all()

    def _delay_first_packets(self, rng: random.Random) -> None:
        """Deliver the first packets of an unused session after its sender has restarted, then replay the sender's old
        datagrams.

        Two nodes start handshakes at once, so one of the two sessions stays unused. Its late packets must neither bring
        back the ended process nor disconnect the running one.
        """
        world = self.world
        receiver, sender = sorted(rng.sample(self._members(), 2))
        self._restart(sender)
        self._restart(receiver)
        first, late, sessions = len(world.seen), [], []

        def hold(packet: Packet) -> list[Packet]:
            if packet.kind != SESSION or (packet.sender, packet.receiver) != (sender, receiver):
                return [packet]
            sessions.append(packet.data[4:8])
            if packet.data[4:8] != sessions[0]:
                return [packet]
            late.append(packet)
            return []

        world.filter = hold
        world.run(0.5)
        world.filter = self._filter
        self.withheld = 0.0
        for _ in range(3):
            self._multicast(sender)
        world.deliver_all()
        self._check_payloads()
        self._restart(sender)
        world.run(1.0)
        self._deliver_delayed(late, world.seen[first:], sender, receiver)
        self._check_payloads()
        if not self._connected(receiver, sender):
            raise Broken("X1", f"late packets of an ended process disconnected nodes {receiver} and {sender}")

    def _burst(self) -> None:
        """Send more datagrams than the replay window holds, then replay old ones of all ages."""
        world, rng = self.world, self.random
        sender, receiver = rng.sample(self._members(), 2)
        world.run(1.0)
        if not world.ring_works(sender, receiver):
            return
        kept: list[bytes] = []
        for number in range(BURST):
            data = world.nodes[sender].seal_ring(b"\x00%d" % number, world.now)
            if world.nodes[receiver].open(data, 0, address(sender, 0), world.now) is None:
                raise Broken("L1", f"node {receiver} does not receive node {sender} on the ring")
            kept.append(data)
        for back in [*range(1, 3000), *range(62_000, 68_000)]:
            if world.nodes[receiver].open(kept[-back], 0, address(sender, 0), world.now) is not None:
                raise Broken("X1", f"node {receiver} accepted datagram {back} before the last of node {sender} twice")

    # ---- checks of the received payloads

    def _check_payloads(self) -> None:
        for node, heard in sorted(self.world.received.items()):
            for sender, ring, payload in heard[self.checked[node] :]:
                if ring and payload in self.ring_payloads:
                    self._check_payload(node, sender, payload)
            self.checked[node] = len(heard)

    def _check_payload(self, node: NodeId, sender: NodeId, payload: bytes) -> None:
        by, lives, at = self.ring_payloads[payload]
        text = f"payload {payload[1:].decode()}"
        if sender != by:
            raise Broken("X1", f"node {node} attributed {text} to node {sender}")
        if lives[node] == -1:
            raise Broken("X1", f"node {node} accepted {text} twice")
        if lives[node] != self.lives[node]:
            raise Broken("X1", f"node {node} accepted {text}, which was sent before it started")
        lives[node] = -1
        if self.removed is not None and at > self.removed_at and by == self.removed:
            raise Broken("X2", f"node {node} accepted {text} of a removed node")
        if node == self.removed and at > self.removed_at + NEW_KEYS:
            raise Broken("X2", f"node {node} opened {text} {at - self.removed_at:.1f} s after its removal")


def run(seed: int) -> None:
    """Run one seed. Raises Broken, or whatever a core raised."""
    Chaos(seed).run()


def main() -> int:
    first, count = map(int, sys.argv[1:3]) if len(sys.argv) > 2 else (1, 20)
    failed = 0
    for seed in range(first, first + count):
        try:
            run(seed)
        except Broken as broken:
            failed += 1
            print(f"seed {seed}: {broken}", flush=True)
    print(f"{failed} of {count} runs failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
