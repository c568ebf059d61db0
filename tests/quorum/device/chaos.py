"""Runs small clusters with a real arbiter core through random failures.

    python -m tests.quorum.device.chaos [FIRST] [COUNT] [--trace]

The nodes are abstract: rings, quorum leases, votes and the store follow the documented rules in a few lines each. The
failures are partitions (also one-way), pauses, deaths, lost disks, and restarts of the arbiter with and without its
record. Each seed checks that

- Q1: at most one part of the cluster is quorate at any time,
- S1: no primary opens without a write that was acknowledged,
- L1: after all failures the cluster writes again, and then also after either half of it has died. The nodes
  learn if the arbiter's disk fails or recovers,
- L6: in a quarter of the seeds, disks also fail and their nodes give way. At the end, the others outlive one that does.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from math import inf
from multiprocessing import Pool
from random import Random
from typing import Literal

from quorum.device.arbiter import Arbiter
from quorum.device.disk import PROBE_AGAIN, PROBE_INTERVAL, WRITE_TIMEOUT
from quorum.device.events import Close, ProbeDisk, SaveRecord, Send
from quorum.device.types import Algorithm, TieBreaker, TieMode, Vote, WitnessOffer
from quorum.device.wire import ListedNode, ListType, Message, MessageKind, decode, encode
from tests.quorum.device.model_cluster import HEARTBEAT, LEASE, RING_TIME, AbstractCluster, Broken
from tests.quorum.device.model_nodes import Connection, Node, Ring
from tests.quorum.device.model_store import proven
from transport.core import SilentLog
from transport.ids import NO_RING, NodeId, RingId
from transport.witness import Stores, StoreStanding, WitnessAnswer

TICK = 0.1
FAULTS = 12.0
"""Seconds with failures."""
SETTLED = 8.0
"""Seconds after which the cluster must write again."""
PROBED = 20
"""One in so many seeds also runs for as long as the arbiter needs to notice a failure of its disk."""
ORIGIN = RingId(1, 1, 1)
FAILURES = [
    "split",
    "split",
    "cut",
    "heal",
    "heal",
    "pause",
    "kill",
    "kill",
    "start",
    "start",
    "start",
    "path",
    "arbiter",
]


class World(AbstractCluster):
    """A cluster, its arbiter and the links between them. Everything random comes from the seed."""

    def __init__(self, seed: int, trace: bool = False) -> None:
        super().__init__(random := Random(seed), trace)
        self.tie_breaker = random.choice((TieBreaker(), TieBreaker(TieMode.HIGHEST), TieBreaker(TieMode.NODE, 2)))
        self.records: dict[str, bytes] = {}
        self.saving: list[tuple[float, SaveRecord | ProbeDisk]] = []
        self.disk: Literal["works", "fails", "hangs"] = "works"
        self.answers: dict[NodeId, WitnessAnswer] = {}  # the last one that each node has received
        self.arbiter: Arbiter | None = Arbiter({}, self.now, SilentLog(), restarted=False)
        self.arbiter_returns = inf
        self.clients = 0
        self.disks_lost = 0
        self.needs_lease = seed % 2 == 0  # the arbiter must also be safe if nodes report without one

    # --- time --------------------------------------------------------------------------------------------------------

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self.now < end:
            self.step()

    def step(self) -> None:
        self.now = round(self.now + TICK, 6)
        if self.arbiter is None and self.now >= self.arbiter_returns:
            self.log("the arbiter starts")
            self.arbiter = Arbiter(self.records, self.now, SilentLog())
        running = [node for node in self.nodes.values() if node.up and self.now >= node.paused_until]
        self.answer_each_other(running)
        self.form_rings(running)
        for node in running:
            self.talk_to_arbiter(node)
        self.run_arbiter()
        quorate = {node.ring for node in running if self.is_quorate(node)}
        if len(quorate) > 1:
            parts = sorted(sorted(ring.members) for ring in quorate if ring)
            raise Broken("Q1", f"at {self.now:.1f}: {parts} are quorate")
        for ring in quorate:
            if ring is not None:
                self.run_store(ring)

    # --- the arbiter -------------------------------------------------------------------------------------------------

    def talk_to_arbiter(self, node: Node) -> None:
        connection = node.connection
        if connection is None:
            if self.now >= node.next_connect and self.arbiter is not None and self.connected(node.id, 0):
                self.connect(node, self.arbiter)
            return
        while connection.down and connection.down[0][0] <= self.now and (0, node.id) not in self.cuts:
            connection.splitter.feed(connection.down.popleft()[1])
        while (frame := connection.splitter.next_frame()) is not None:
            self.on_message(node, connection, decode(frame))
        if self.now >= max(connection.opened, connection.answered) + 1.5 * HEARTBEAT:
            self.disconnect(node)
        elif connection.running:
            self.report(node, connection)
        ring = node.ring
        if ring is not None:
            if self.has_vote(node):
                ring.casts[node.id] = inf
            elif ring.casts.get(node.id) == inf:
                ring.casts[node.id] = self.now + RING_TIME

    def connect(self, node: Node, arbiter: Arbiter) -> None:
        self.clients += 1
        client = self.clients
        node.connection = connection = Connection(client, self.now)
        node.reported = None
        arbiter.on_connected(client, str(node.id), self.now)
        hello = encode(Message(MessageKind.PREINIT, seq=1, cluster="c")) + encode(Message(MessageKind.STARTTLS, seq=2))
        arbiter.receive(client, hello, self.now)
        self.run_events(arbiter)
        arbiter.on_secured(client, "c", self.now)
        ring = node.ring.id if node.ring else NO_RING
        self.request(
            node,
            connection,
            Message(
                MessageKind.INIT,
                node=node.id,
                algorithm=Algorithm.FFSPLIT,
                heartbeat_ms=int(HEARTBEAT * 1000),
                tie_breaker=self.tie_breaker,
                ring=ring,
                witness=WitnessOffer(1, 1.5 * HEARTBEAT + RING_TIME),
            ),
        )

    def disconnect(self, node: Node) -> None:
        """Close the connection. The arbiter notices only if the path to it works."""
        connection, node.connection = node.connection, None
        node.next_connect = self.now + self.random.choice((0.1, 0.5))
        if connection is not None and self.arbiter is not None and (node.id, 0) not in self.cuts:
            self.arbiter.on_disconnected(connection.client, self.now)

    def request(self, node: Node, connection: Connection, message: Message) -> None:
        node.request += 1
        message.seq = node.request
        connection.sent[node.request] = self.now
        self.send(connection, message)

    def send(self, connection: Connection, message: Message) -> None:
        connection.up.append((self.now + self.random.choice((0.0, TICK)), encode(message)))

    def on_message(self, node: Node, connection: Connection, message: Message) -> None:
        if message.answer is not None:
            self.answers[node.id] = message.answer
        if message.kind == MessageKind.VOTE_INFO:
            self.send(connection, Message(MessageKind.VOTE_INFO_REPLY, seq=message.seq))
        else:
            connection.answered = connection.sent.pop(message.seq or 0, connection.answered)
            node.good_at = max(node.good_at, connection.answered)
        if message.kind == MessageKind.INIT_REPLY:
            if message.error:
                self.disconnect(node)
            connection.running = not message.error
        if node.ring is None or message.ring is None or message.ring[:2] != node.ring.id[:2]:
            return
        if message.vote == Vote.ACK:
            node.voted = node.ring.id
        elif message.vote == Vote.NACK:
            node.voted = NO_RING

    def report(self, node: Node, connection: Connection) -> None:
        """Send a heartbeat when it is due, and the ring and its stores when they have changed."""
        ring = node.ring
        if ring is not None and (not self.needs_lease or self.has_ring_lease(node, ring)):
            stores = self.stores_of(ring) if ring.is_complete and ring.primary is None else None
            good = tuple(each.good for each in stores.nodes) if stores else None
            if ring.primary is not None and node.reported and node.reported[0] == ring.id:
                good = node.reported[1]
            if node.reported != (ring.id, good):
                node.reported = (ring.id, good)
                stores = stores or (self.stores_of(ring) if ring.is_complete else None)
                nodes = tuple(map(ListedNode, sorted(ring.members)))
                self.request(
                    node,
                    connection,
                    Message(
                        MessageKind.NODE_LIST, list_type=ListType.MEMBERSHIP, ring=ring.id, nodes=nodes, stores=stores
                    ),
                )
        if self.now >= node.next_echo:
            node.next_echo = self.now + HEARTBEAT
            self.request(node, connection, Message(MessageKind.ECHO_REQUEST))

    def has_ring_lease(self, node: Node, ring: Ring) -> bool:
        return all(self.now < node.beats.get(other, -inf) + LEASE for other in ring.members - {node.id})

    def stores_of(self, ring: Ring) -> Stores:
        disks = [(node, self.nodes[node].disk) for node in sorted(ring.members)]
        good = {node for node, disk in disks if disk is not None}
        if ring.primary is None and 2 * len(good) == self.total:  # the arbiter must not record a half that cannot write
            good = {node for node in good if not self.nodes[node].sick}
        standings = tuple(
            StoreStanding(node, 1, node in good, 0, NO_RING if disk is None else proven(node, disk))
            for node, disk in disks
        )
        return Stores(ring.id, ORIGIN, 1, self.total, standings)

    def run_arbiter(self) -> None:
        arbiter = self.arbiter
        if arbiter is None:
            return
        arbiter.handle_timeout(self.now)
        for node in self.nodes.values():
            connection = node.connection
            while connection and connection.up and connection.up[0][0] <= self.now and (node.id, 0) not in self.cuts:
                arbiter.receive(connection.client, connection.up.popleft()[1], self.now)
        for due in [each for each in self.saving if each[0] <= self.now and self.disk != "hangs"]:
            self.saving.remove(due)
            write, fails = due[1], self.disk == "fails"
            if isinstance(write, SaveRecord):
                fails |= self.failing and self.random.random() < 0.05
                if not fails:
                    self.records[write.cluster] = write.data
            arbiter.on_saved(write.receipt, "disk full" if fails else None, self.now)
        self.run_events(arbiter)

    def run_events(self, arbiter: Arbiter) -> None:
        owners = {node.connection.client: node for node in self.nodes.values() if node.connection}
        while (event := arbiter.next_event()) is not None:
            if isinstance(event, SaveRecord):
                self.saving.append((self.now + self.random.choice((0.0, TICK, 5 * TICK)), event))
            elif isinstance(event, ProbeDisk):
                self.saving.append((self.now, event))
            elif isinstance(event, Send | Close) and event.client in owners:
                node = owners[event.client]
                if isinstance(event, Close):
                    self.log(f"the arbiter disconnects {node.id}: {event.reason}")
                    if (0, node.id) not in self.cuts:
                        node.connection, node.next_connect = None, self.now + TICK
                elif node.connection is not None:
                    node.connection.down.append((self.now + self.random.choice((0.0, TICK)), event.data))

    # --- failures ----------------------------------------------------------------------------------------------------

    def fail(self) -> None:
        """Let one random failure happen, or end."""
        random, nodes = self.random, list(self.nodes.values())
        node = random.choice(nodes)
        match random.choice(
            ("split", "split", "cut", "heal", "heal", "pause", "kill", "kill", "start", "path", "arbiter")
        ):
            case "split":
                part = {each.id for each in nodes if random.random() < 0.5}
                self.cuts = {each for each in self.cuts if 0 in each}
                self.cuts |= {(a, b) for a in self.nodes for b in self.nodes if (a in part) != (b in part)}
                self.log(f"split: {sorted(part)} | {sorted(self.nodes.keys() - part)}")
            case "cut":
                other = random.choice(nodes)
                self.cuts.add((node.id, other.id))
                self.log(f"{node.id} no longer reaches {other.id}")
            case "heal":
                self.cuts.clear()
                self.log("all paths work")
            case "pause":
                node.paused_until = self.now + random.uniform(0.3, 4.0)
                self.log(f"{node.id} is paused until {node.paused_until:.1f}")
            case "kill" if node.up:
                self.kill(node)
            case "start":
                self.start(node)
            case "path":
                self.cuts |= random.choice(({(node.id, 0)}, {(0, node.id)}, {(node.id, 0), (0, node.id)}))
                self.log(f"the path between {node.id} and the arbiter fails")
            case "arbiter" if self.arbiter is not None:
                self.stop_arbiter()

    def change_a_disk(self) -> None:
        """Let a disk fail or recover. Its node may give way at any time: safety must not depend on its judgment."""
        node = self.random.choice(list(self.nodes.values()))
        node.sick = self.random.random() < 0.6
        self.log(f"the disk of {node.id} {'fails' if node.sick else 'works'}")
        self.set_away(node, self.random.random() < (0.5 if node.sick else 0.2))

    def set_away(self, node: Node, away: bool) -> None:
        if away and not node.away:
            self.log(f"{node.id} gives way")
            self.disconnect(node)
            node.voted = NO_RING
        node.away = away

    def outlive_a_disk(self) -> None:
        """Let one disk fail. Then either the network splits into halves, or its node gives way."""
        sick, *others = self.random.sample(list(self.nodes.values()), self.total)
        sick.sick = True
        if self.random.random() < 0.5:
            part = {node.id for node in (sick, *others[: self.total // 2 - 1])}
            self.cuts |= {(a, b) for a in self.nodes for b in self.nodes if (a in part) != (b in part)}
        else:
            for node in others[: self.total // 2 - 1]:
                self.kill(node)
            self.set_away(sick, True)
        self.run(2.0)
        self.expect_writes(4.0, f"although only the disk of node {sick.id} had failed")

    def kill(self, node: Node) -> None:
        self.log(f"{node.id} dies")
        self.flush(node)
        if node.connection is not None:
            self.disconnect(node)
        node.up, node.ring, node.voted = False, None, NO_RING
        if self.disks_lost == 0 and self.random.random() < 0.1:
            self.disks_lost += 1
            node.disk = None
            self.log(f"the disk of {node.id} is replaced")

    def start(self, node: Node) -> None:
        """Start a process. It treats its start as an answer to every other node."""
        if not node.up:
            self.log(f"{node.id} starts")
            node.up, node.good_at = True, -inf
            node.answered = {other: self.now for other in self.nodes if other != node.id}

    def stop_arbiter(self) -> None:
        """Stop the arbiter for a while. A write that was in progress may have ended or not; the file may be lost."""
        for _, event in self.saving:
            if isinstance(event, SaveRecord) and self.random.random() < 0.5:
                self.records[event.cluster] = event.data
        if self.random.random() < 0.2:
            self.records = {}
        self.log(f"the arbiter stops, {len(self.records)} record")
        self.saving.clear()
        self.arbiter, self.arbiter_returns = None, self.now + self.random.uniform(0.0, 3.0)
        for node in self.nodes.values():
            if node.connection is not None and (0, node.id) not in self.cuts:
                node.connection, node.next_connect = None, self.now + TICK

    def outlive_the_record(self) -> None:
        """Pause half of the nodes until the others have written and died, and the arbiter has lost its record."""
        paused = self.random.sample(sorted(self.nodes), self.total // 2)
        self.log(f"{paused} are paused")
        for node in paused:
            self.nodes[node].paused_until = inf
        self.run(4.0)
        for node in sorted(self.nodes.keys() - paused):
            self.kill(self.nodes[node])
        self.stop_arbiter()
        self.records, self.arbiter_returns = {}, self.now
        for node in paused:
            self.nodes[node].paused_until = 0.0
        self.run(SETTLED)

    def expect_writes(self, seconds: float, when: str) -> None:
        known = len(self.acknowledged)
        self.run(seconds)
        if len(self.acknowledged) == known:
            raise Broken("L1", f"no write was acknowledged in the last {seconds} s, {when}")

    def expect_truth(self) -> None:
        """Let the arbiter's disk fail, hang or recover, and check what the nodes know of it after the next probe."""
        self.disk = self.random.choice(("fails", "hangs")) if self.disk == "works" else "works"
        self.log(f"the arbiter's disk {self.disk}")
        self.run((PROBE_AGAIN if self.disk == "works" else PROBE_INTERVAL + WRITE_TIMEOUT) + 1.0)
        for node in self.nodes:
            answer = self.answers[node]
            if (answer.can_write, answer.has_record) != (self.disk == "works", bool(self.records)):
                raise Broken("L1", f"the arbiter's disk {self.disk}, but node {node} knows {answer}")


def run(seed: int, trace: bool = False) -> None:
    """Run one seed. Raises Broken, or any error of the core."""
    world = World(seed, trace)
    world.run(3.0)
    if seed % 16 in (0, 1):
        world.outlive_the_record()
    has_sick_disks = seed % 16 >= 12
    end = world.now + FAULTS
    while world.now < end:
        world.fail()
        if has_sick_disks and world.random.random() < 0.5:
            world.change_a_disk()
        world.run(world.random.choice((0.2, 0.5, 1.0, 2.0)))
    world.failing = False
    world.cuts.clear()
    for node in world.nodes.values():
        node.paused_until, node.sick, node.away = 0.0, False, False
        world.start(node)
    if world.disks_lost:
        world.run(SETTLED)
        return
    world.expect_writes(SETTLED, "although all failures had ended")
    if seed % PROBED == 0:
        world.expect_truth()
        world.expect_truth()
    if has_sick_disks:
        world.outlive_a_disk()
        return
    for node in world.random.sample(sorted(world.nodes), world.total // 2):
        world.kill(world.nodes[node])
    world.expect_writes(4.0, "although only half of the nodes had died")


def failure(seed: int) -> str:
    """Run a seed and return its failure, or "" if it has none."""
    try:
        run(seed)
    except Exception as error:  # also an error of the core, which no input may cause
        return f"seed {seed}: {type(error).__name__}: {error}"
    return ""


def failures(seeds: Iterable[int]) -> list[str]:
    """Run the seeds in as many processes as there are processors."""
    with Pool() as pool:
        return [text for text in pool.imap(failure, seeds, chunksize=25) if text]


def main(arguments: list[str]) -> int:
    first, count = [int(each, 0) for each in arguments if each != "--trace"] or (1, 1000)
    if "--trace" in arguments:
        run(first, trace=True)
        return 0
    found = failures(range(first, first + count))
    print("\n".join(found[:20]))
    print(f"{len(found)} of {count} seeds failed")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
