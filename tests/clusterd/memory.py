"""Runs whole nodes in memory, over a network with a fixed delay and no random faults."""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Callable
from dataclasses import dataclass, field

from cfs.log.disk_requests import AppendLog, Checkpoint, MarkCommit, ProbeDisk, ReplaceStore, StoreImage, TruncateTail
from clusterd.config.schema import NodeSelector, load_config
from clusterd.host.resolver import resolve_nodes
from clusterd.node.build import SavedNode, build_node
from clusterd.node.events import NodeEvent
from clusterd.node.node import Node
from clusterd.reconfig.active_config import ConfigApplied, LoadedConfig
from clusterd.reconfig.events import AddressesChanged
from clusterd.records.key_files import FIRST_GENERATION
from clusterd.records.prepared import PreparedChanges
from clusterd.records.removed_nodes import RemovedNodes
from clusterd.records.trial_record import NOTHING, TrialRecord
from transport.core import SilentLog
from transport.events import Persist
from transport.link.links import Resolve
from transport.security.keyring import Keyring
from transport.security.noise import public_key

DELAY = 0.0002
FSYNC = 0.001
SECRET = b"s" * 256


def seeded_entropy(seed: str) -> Callable[[int], bytes]:
    count = iter(range(1 << 60))
    return lambda size: hashlib.shake_128(f"{seed}/{next(count)}".encode()).digest(size)


def private_key(number: int) -> bytes:
    return hashlib.sha256(f"identity {number}".encode()).digest()


def config_text(
    nodes: int, links: int = 1, version: int = 1, extra: str = "", net: str = "10.0", totem: str = ""
) -> bytes:
    """Return a corosync.conf.

    extra: lines after the node list.
    net:   the first half of the addresses.
    totem: an additional line in the totem section.
    """
    head = f"totem {{\n version: 2\n cluster_name: memory\n config_version: {version}\n{totem}}}"
    lines = [head, "nodelist {"]
    for n in range(1, nodes + 1):
        addresses = "".join(f"  ring{k}_addr: {net}.{k}.{n}\n" for k in range(links))
        key = public_key(private_key(n)).hex()
        lines.append(f" node {{\n  nodeid: {n}\n  name: n{n}\n  identity: {key}\n{addresses} }}")
    return ("\n".join([*lines, "}", extra]) + "\n").encode()


@dataclass
class MemoryHost:
    """A node and its events.

    bound: the addresses that its sockets are bound to.
    """

    node: Node
    bound: Resolve
    events: list[NodeEvent] = field(default_factory=list)
    alive: bool = True


class MemoryCluster:
    """Nodes 1 to n on one virtual clock, which only `run` advances."""

    def __init__(self, nodes: int, text: bytes | None = None) -> None:
        self.names: dict[str, str] = {}  # host name -> IP address
        self.now = 1000.0
        self.text = text or config_text(nodes)
        self._queue: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self.cut: set[tuple[int, int]] = set()  # (from, to): these packets are lost
        self.cut_links: set[tuple[int, int, int]] = set()  # the same on one link: (from, to, link)
        self.real_addresses: dict[tuple[int, int], tuple[str, int]] = {}  # (node, link) -> if not the listed one
        self.calendar_runs = False  # the calendar advances with the virtual clock
        self.dead_addresses: set[str] = set()  # addresses that neither send nor receive
        self.hosts: dict[int, MemoryHost] = {}
        self.files: dict[tuple[int, str], bytes] = {}  # (node, name) -> the last content written
        self._boots: dict[int, int] = {}
        self.owners: dict[tuple[str, int], tuple[int, int]] = {}  # address -> (node, link)
        for n in range(1, nodes + 1):
            self.boot(n)

    def boot(
        self,
        n: int,
        removals: RemovedNodes | None = None,
        ring_seq: int = 0,
        store: StoreImage | None = None,
        alone: bool = False,
        trial: TrialRecord | None = None,
        prepared: PreparedChanges | None = None,
    ) -> None:
        """Start node n.

        removals, ring_seq, store, trial, prepared: the state on its disk.
        alone: start it in local mode.
        """
        who = NodeSelector(id=n)

        def loader(text: bytes, active: bool = True) -> LoadedConfig:
            config = load_config(text, who, active=active)
            return LoadedConfig(config, resolve_nodes(config.transport, self.names))

        loaded = loader(self.text)
        node = build_node(
            loaded,
            loader,
            private_key(n),
            Keyring(FIRST_GENERATION, SECRET),
            SavedNode(
                ring_seq=ring_seq,
                removals=removals or RemovedNodes(),
                store=store or StoreImage(),
                trial=trial or NOTHING,
                prepared=prepared or PreparedChanges(),
            ),
            lambda: 1_700_000_000 + (int(self.now) if self.calendar_runs else 0),
            seeded_entropy(f"{n}" + "+" * self._boots.setdefault(n, 0)),
            self.now,
            SilentLog(),
            alone,
        )
        for (owner, link), address in loaded.resolve.items():
            self.owners[address] = (owner, link)
        self._boots[n] += 1
        self.hosts[n] = MemoryHost(node, loaded.resolve)
        node.start(self.now)
        self.process_output(n)

    def schedule(self, when: float, action: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._queue, (when, self._count, action))

    def process_output(self, n: int) -> None:
        """Transmit the packets of node n and handle its events until none are left."""
        host = self.hosts[n]
        if not host.alive:
            return
        node = host.node
        moved = True
        while moved:
            moved = False
            while (out := node.poll_transmit(self.now)) is not None:
                moved = True
                for data in out.datagrams:
                    self._carry(n, out.link, out.address, data)
            while (event := node.next_event()) is not None:
                moved = True
                host.events.append(event)
                self._handle_event(n, event)

    def _carry(self, sender: int, link: int, address: tuple[str, int], data: bytes) -> None:
        moved = {real: place for place, real in self.real_addresses.items()}
        target, at = moved.get(address) or self.owners.get(address, (0, 0))  # 0: listed, but never started
        if target not in self.hosts or (sender, target) in self.cut or len(data) > 1472:
            return
        if (sender, target, link) in self.cut_links:
            return
        if (self.real_addresses.get((target, at)) or self.hosts[target].bound.get((target, at))) != address:
            return
        source = self.real_addresses.get((sender, link)) or self.hosts[sender].bound[sender, link]
        if self.dead_addresses & {source[0], address[0]}:
            return

        def arrive() -> None:
            if self.hosts[target].alive:
                self.hosts[target].node.receive([(at, source, data)], self.now)
                self.process_output(target)

        self.schedule(self.now + DELAY, arrive)

    def _handle_event(self, n: int, event: NodeEvent) -> None:
        host = self.hosts[n]
        if isinstance(event, AppendLog | ReplaceStore | TruncateTail | Checkpoint | ProbeDisk):
            receipt = event.receipt
            self.schedule(
                self.now + FSYNC,
                lambda: self.run_action(n, lambda: host.node.on_disk_answers([(receipt, None)], self.now)),
            )
        elif isinstance(event, Persist):
            number = event.receipt
            self.files[n, event.name] = event.value
            self.schedule(
                self.now + FSYNC, lambda: self.run_action(n, lambda: host.node.on_file_written(number, self.now))
            )
        elif isinstance(event, ConfigApplied | AddressesChanged):
            host.bound = host.node.active_config.resolve
            self.owners |= {address: place for place, address in host.bound.items() if place[0] == n}
        elif isinstance(event, MarkCommit):
            pass

    def run_action(self, n: int, action: Callable[[], object]) -> None:
        """Run an action on node n and process its output. Do nothing if the node was killed."""
        if self.hosts[n].alive:
            action()
            self.process_output(n)

    def run(self, seconds: float) -> None:
        """Advance the virtual clock, running everything that is due."""
        stop = self.now + seconds
        while True:
            due = {n: h.node.next_timeout() for n, h in self.hosts.items() if h.alive}
            timers = [(t, n) for n, t in due.items() if t is not None]
            when, n = min(timers, default=(stop, 0))
            if self._queue and self._queue[0][0] <= when:
                when, _, action = heapq.heappop(self._queue)
                if when > stop:
                    self.schedule(when, action)
                    break
                self.now = max(self.now, when)
                action()
            elif when <= stop and n:
                self.now = max(self.now, when)
                host = self.hosts[n]
                self.run_action(n, lambda: host.node.handle_timeout(self.now))  # noqa: B023  called at once
            else:
                break
        self.now = stop

    def kill(self, n: int) -> None:
        self.hosts[n].alive = False
