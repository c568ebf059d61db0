"""Measures the processor time of three whole nodes in one process, without sockets, processes or disks.

    python -m bench.cores [CASE...] [--count N] [--profile]

It uses the same objects as the daemon, including encryption. Datagrams are passed on directly in batches, and each hop
advances a virtual clock. So the result, processor time per message and node, hardly depends on other programs and shows
changes of a few per cent. --profile prints a profile (cProfile, which makes calls look more expensive than they are).
"""

from __future__ import annotations

import argparse
import cProfile
import gc
import os
import pstats
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from cfs.events import Outcome
from cfs.log.disk_requests import AppendLog, Checkpoint, ProbeDisk, ReplaceStore, TruncateTail
from cfs.tree.operations import Kind, Operation
from clusterd.config.authkey import public_half
from clusterd.config.schema import NodeSelector, load_config
from clusterd.host.resolver import resolve_nodes
from clusterd.lab import files
from clusterd.lab.layout import Lab
from clusterd.node.build import SavedNode, build_node
from clusterd.node.node import Node
from clusterd.reconfig.active_config import LoadedConfig
from transport.core import SilentLog
from transport.events import Persist
from transport.groups import GroupChange, GroupMessage
from transport.ids import FIRST_PORT, LinkId
from transport.link.events import Address
from transport.security.keyring import Keyring

HOP = 50e-6
"""Virtual seconds for which a batch of datagrams is in transit."""
GROUP = b"bench"
_NODES = 3


class Machine:
    """A node with its incoming datagrams and a disk that answers at once."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.inbox: list[tuple[LinkId, Address, bytes]] = []
        self.delivered = 0
        self.members = 0
        self.outcomes = 0
        self.answers: list[tuple[int, str | None]] = []

    def handle_events(self, now: float) -> None:
        """Handle the node's events as the daemon does."""
        node = self.node
        while (event := node.next_event()) is not None:
            if isinstance(event, GroupMessage):
                self.delivered += 1
            elif isinstance(event, AppendLog | ReplaceStore | Checkpoint | TruncateTail | ProbeDisk):
                self.answers.append((event.receipt, None))
            elif isinstance(event, Outcome):
                self.outcomes += 1
            elif isinstance(event, Persist):
                node.on_file_written(event.receipt, now)
            elif isinstance(event, GroupChange):
                self.members = len(event.members)


class Machines:
    """Three nodes that have formed a cluster."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.cpu = 0
        private = {ident: os.urandom(32) for ident in range(1, _NODES + 1)}
        lab = Lab("bench", "", {"base": 77, "nodes": _NODES, "links": 2, "votes": [1] * _NODES, "set": []})
        text = files.configuration(lab, {ident: public_half(key) for ident, key in private.items()}).encode()
        secret = os.urandom(files.AUTHKEY_BYTES)
        self.all: dict[int, Machine] = {}
        self._at: dict[str, Machine] = {}
        for ident, key in private.items():
            who = NodeSelector(id=ident)

            def loader(given: bytes, active: bool = True, who: NodeSelector = who) -> LoadedConfig:
                config = load_config(given, who, active=active)
                return LoadedConfig(config, resolve_nodes(config.transport, {}))

            node = build_node(
                loader(text),
                loader,
                key,
                Keyring(0, secret),
                SavedNode(),
                lambda: 0,
                os.urandom,
                self.now,
                SilentLog(),
            )
            machine = self.all[ident] = Machine(node)
            for link in range(2):
                self._at[f"127.77.{link}.{ident}"] = machine
        for machine in self.all.values():
            machine.node.start(self.now)
        self.until(lambda: all(m.node.replica.write_refusal() is None for m in self.all.values()))
        for ident, machine in self.all.items():
            machine.node.groups.join(GROUP, ident)
            machine.node.pump(self.now)
        self.until(lambda: all(m.members == _NODES for m in self.all.values()))

    def turn(self) -> None:
        """Advance by one hop."""
        self._collect_output()
        self._hop()

    def _collect_output(self) -> None:
        """Collect the datagrams and events of all nodes."""
        began = time.process_time_ns()
        for ident, machine in self.all.items():
            node = machine.node
            while (out := node.poll_transmit(self.now)) is not None:
                source = (f"127.77.{out.link}.{ident}", FIRST_PORT + out.link)
                self._at[out.address[0]].inbox += [(out.link, source, data) for data in out.datagrams]
            machine.handle_events(self.now)
        self.cpu += time.process_time_ns() - began

    def _hop(self) -> None:
        """Deliver what was sent. If nothing is pending, advance the clock to the next deadline."""
        machines = self.all.values()
        began = time.process_time_ns()
        if not any(machine.inbox or machine.answers for machine in machines):
            due = [due for machine in machines if (due := machine.node.next_timeout()) is not None]
            self.now = now = max(self.now, min(due))
            for machine in machines:
                at = machine.node.next_timeout()
                if at is not None and now >= at:
                    machine.node.handle_timeout(now)
        else:
            self.now = now = self.now + HOP
            for machine in machines:
                if machine.answers:
                    answers, machine.answers = machine.answers, []
                    machine.node.on_disk_answers(answers, now)
                if machine.inbox:
                    batch, machine.inbox = machine.inbox, []
                    machine.node.receive(batch, now)
        self.cpu += time.process_time_ns() - began

    def until(self, done: Callable[[], bool]) -> None:
        """Run until the condition is true. The clock stops at that moment."""
        for _ in range(1_000_000):
            if done():
                return
            self._collect_output()
            if done():
                return
            self._hop()
        raise RuntimeError("the nodes do not reach the expected state")

    # -- work ------------------------------------------------------------------------------------------------

    def one_at_a_time(self, size: int, count: int) -> None:
        """Send each message once the previous one has been delivered everywhere."""
        payload = bytes(size)
        for _ in range(count):
            goal = min(machine.delivered for machine in self.all.values()) + 1
            self._send(self.all[1], 1, [payload])
            self.until(lambda goal=goal: all(m.delivered >= goal for m in self.all.values()))  # type: ignore[misc]

    def flood(self, size: int, count: int, window: int) -> None:
        """Let all nodes send, each with `window` pending messages."""
        payload = bytes(size)
        first, each = self.all[1].delivered, -(-count // _NODES)
        sent = dict.fromkeys(self.all, 0)
        while (got := self.all[1].delivered - first) < each * _NODES:
            for ident, machine in self.all.items():
                room = min(window - (sent[ident] - got // _NODES), each - sent[ident])
                if room > 0:
                    self._send(machine, ident, [payload] * room)
                    sent[ident] += room
            self.turn()

    def _send(self, machine: Machine, pid: int, payloads: Iterable[bytes]) -> None:
        began = time.process_time_ns()
        for payload in payloads:
            machine.node.groups.multicast(GROUP, pid, payload)
        machine.node.pump(self.now)
        self.cpu += time.process_time_ns() - began

    def writes(self, size: int, count: int, clients: int) -> None:
        """Let `clients` clients of one node write files, each with one pending write."""
        machine = self.all[1]
        data, before, asked = os.urandom(size), machine.outcomes, 0
        while (done := machine.outcomes - before) < count:
            while asked - done < clients:
                operation = Operation(os.urandom(16), Kind.PUT, f"f{asked % (16 * clients)}", data)
                began = time.process_time_ns()
                machine.node.propose(operation, self.now)
                self.cpu += time.process_time_ns() - began
                asked += 1
            self._collect_output()
            if machine.outcomes - before == done:
                self._hop()


@dataclass(frozen=True, slots=True)
class Case:
    """One measurement. count: messages, multiplied by --count."""

    count: int
    run: Callable[[Machines, int], None]


CASES = {
    "one64": Case(2_000, lambda m, n: m.one_at_a_time(64, n)),
    "flood64": Case(40_000, lambda m, n: m.flood(64, n, 1024)),
    "flood1600": Case(10_000, lambda m, n: m.flood(1600, n, 256)),
    "flood8000": Case(4_000, lambda m, n: m.flood(8000, n, 64)),
    "flood200k": Case(200, lambda m, n: m.flood(200_000, n, 8)),
    "write1": Case(1_000, lambda m, n: m.writes(1024, n, 1)),
    "write64": Case(10_000, lambda m, n: m.writes(1024, n, 64)),
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.cores", description=__doc__.split("\n\n")[0])
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"any of {', '.join(CASES)} (default: all)")
    parser.add_argument("--count", type=float, default=1.0, metavar="X", help="multiply the number of messages")
    parser.add_argument("--profile", action="store_true", help="print a profile")
    given = parser.parse_args()
    if unknown := [name for name in given.cases if name not in CASES]:
        parser.error(f"unknown case {unknown[0]!r}; choose from {', '.join(CASES)}")
    machines = Machines()
    gc.collect()
    gc.freeze()
    for name in given.cases or CASES:
        case = CASES[name]
        count = max(1, int(case.count * given.count))
        case.run(machines, max(1, count // 10))
        rounds = []
        profile = cProfile.Profile() if given.profile else None
        for _ in range(1 if profile else 3):
            before = machines.cpu
            if profile is not None:
                profile.runcall(case.run, machines, count)
            else:
                case.run(machines, count)
            rounds.append((machines.cpu - before) / count / _NODES / 1e3)
        told = ", ".join(f"{each:.2f}" for each in rounds)
        print(f"{name:10} {min(rounds):8.2f} us of processor time per message and node ({told})", flush=True)
        if profile is not None:
            pstats.Stats(profile).sort_stats("tottime").print_stats(35)
    return 0


if __name__ == "__main__":
    sys.exit(main())
