"""Draws the faults of a seed: kinds, times and affected nodes. tests/sim/faults.py carries them out.

Each fault has its own Random, determined by the seed and the fault's number. A new kind therefore changes only the
faults that it replaces. Removing a fault from a plan leaves the others unchanged, including their random choices during
the run.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random

from tests.sim.aspects import aspect, pick
from transport.ids import LinkId, NodeId

ATTACKS = ("replay", "reflect", "copy", "forge", "flood")  # by tests/sim/attacker.py
STRANGERS = {
    "other-cluster": "another",
    "same-name": "sim",
}  # names of the other clusters in tests/sim/other_cluster.py
WARM = 2.5  # seconds before the first fault: the ring forms and the store opens


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault from `at` to `until`.

    where, other: the affected nodes, links or groups, depending on the kind.
    amount:       its strength, depending on the kind.
    number:       its number within the seed, which also names its Random during the run.
    """

    kind: str
    at: float
    until: float
    where: tuple[int, ...] = ()
    other: tuple[int, ...] = ()
    amount: float = 0.0
    number: int = 0

    def __str__(self) -> str:
        parts = [self.kind, *(str(list(nodes)) for nodes in (self.where, self.other) if nodes)]
        return " ".join(parts) + (f" {self.amount:.3g}" if self.amount else "")


# kind -> relative frequency
KINDS = {
    "partition": 5,
    "kill": 5,
    "pause": 4,
    "noise": 4,
    "one-way": 3,
    "asymmetric": 2,
    "delay": 2,
    "partial": 3,
    "link-down": 2,
    "flap": 2,
    "clog": 3,
    "mtu-hole": 2,
    "leave": 3,
    "power": 2,
    "slow-disk": 2,
    "disk-full": 2,
    "disk-broken": 1,
    "blank": 2,
    "rot": 1,
    "rollback": 1,
    "snapshot": 2,
    "slow-node": 2,
    "restarts": 2,
}
# the same for runs with a quorum device
DEVICE = {
    "device-cut": 6,
    "device-one-way": 3,
    "device-slow": 3,
    "device-down": 4,
    "device-power": 3,
    "device-pause": 3,
    "device-disk": 2,
    "device-lost": 2,
}
# faults between nodes, which need at least two
PAIRS = ("partition", "one-way", "asymmetric", "delay", "partial", "link-down", "flap", "clog", "mtu-hole", "noise")
# At most one of each group in a run: S1 holds only while a data majority keeps its disks.
DISK_LOSSES = ("blank", "rot", "rollback", "snapshot")  # these lose data on a disk
ONCE = (("power",), DISK_LOSSES)
HANG, MACHINE, CLOCKS, ATTACK = 100, 110, 115, 120  # numbers of the faults with an aspect of their own


def draw_faults(
    seed: int,
    nodes: tuple[NodeId, ...],
    votes: dict[NodeId, int],
    links: tuple[LinkId, ...],
    last: float,
    kinds: Mapping[str, int],
    halves: bool = False,
    witness: bool = False,
) -> tuple[Fault, ...]:
    """Return 3 to 8 faults between WARM and `last`. They may overlap.

    kinds:  relative frequencies.
    halves: prefer long partitions into halves, and nodes that are down for long, because an option decides which half
            is quorate.
    witness: half of the data may be lost, because an arbiter knows who has the newest writes.
    """
    faults: list[Fault] = []
    for number in range(aspect(seed, "faults").randint(3, 8) if kinds else 0):
        kind = pick(seed, f"fault {number}", kinds)
        random = aspect(seed, f"fault {number} {kind}")
        for group in ONCE:
            if kind in group:
                kinds = {name: often for name, often in kinds.items() if name not in group} or kinds
        fault = _draw_fault(random, number, kind, nodes, votes, links, last, halves, witness)
        if fault is not None:
            faults.append(fault)
    return tuple(faults)


def _draw_fault(
    random: Random,
    number: int,
    kind: str,
    nodes: tuple[NodeId, ...],
    votes: dict[NodeId, int],
    links: tuple[LinkId, ...],
    last: float,
    halves: bool,
    witness: bool,
) -> Fault | None:
    """Return a fault of this kind, or None if there is no node that it may affect."""
    at = random.uniform(WARM, last - 1.0)
    until = min(last, at + random.choice((0.05, 0.3, 0.7, 1.5, 3.0, 5.0)) * random.uniform(0.5, 1.5))
    where: tuple[int, ...] = ()
    other: tuple[int, ...] = ()
    amount = 0.0
    shuffled = random.sample(nodes, len(nodes))
    match kind:
        case "partition":
            size = random.randint(1, len(nodes) - 1)
            if halves and random.random() < 0.7:
                size, until = len(nodes) // 2, min(last, at + random.uniform(1.5, 5.0))
            where, other = tuple(sorted(shuffled[:size])), tuple(sorted(shuffled[size:]))
        case "one-way" | "partial" | "flap":
            where, other = (shuffled[0],), (shuffled[1],)
        case "asymmetric":
            where = tuple(sorted(shuffled[: random.choice((1, 2, len(nodes)))]))
        case "delay":
            where, amount = (shuffled[0],), random.choice((0.005, 0.02, 0.06))
        case "link-down":
            where = (random.choice(links),)
        case "mtu-hole":
            where, amount = (shuffled[0],), random.choice((600.0, 1000.0, 1300.0))
        case "noise":
            where = nodes if random.random() < 0.5 else (shuffled[0],)
            amount = random.choice((0.02, 0.05, 0.1, 0.2))
        case "slow-disk":
            where, amount = (shuffled[0],), random.choice((10.0, 50.0, 300.0))
        case "slow-node":
            where, amount = (shuffled[0],), random.choice((10.0, 50.0, 200.0))
        case "blank" | "rot" | "rollback" | "snapshot":
            total = sum(votes.values())
            least = total if witness and kind in ("blank", "rot") else total + 1
            light = [node for node in nodes if 2 * (total - votes[node]) >= least]
            if not light:
                return None
            where, amount = (random.choice(light),), float(random.random() < 0.5)
        case "power":
            where = nodes
        case "disk-full" | "disk-broken":
            # A failed disk is tried again every second, which L1 does not cover.
            where, at, until = (shuffled[0],), min(at, last - 1.3), min(until, last - 1.2)
        case "device-cut" | "device-one-way" | "device-slow":
            where = tuple(sorted(shuffled[: random.randint(1, len(nodes))]))
            amount = {"device-slow": random.choice((0.05, 0.3, 1.0))}.get(kind, float(random.random() < 0.5))
        case "device-disk":
            amount = float(int(3 * random.random()))  # full, broken or hung
        case "device-down" | "device-power" | "device-pause" | "device-lost":
            pass
        case "kill" | "leave" | "pause":
            where = tuple(sorted(shuffled[: random.choice((1, 1, 1, 2))]))
            if halves and len(nodes) % 2 == 0 and random.random() < 0.5:
                where, until = tuple(sorted(shuffled[: len(nodes) // 2])), min(last, at + random.uniform(1.5, 5.0))
        case _:
            where = (shuffled[0],)
    return Fault(kind, at, until, where, other, amount, number)


def draw_hanging_disk(seed: int, nodes: tuple[NodeId, ...], last: float) -> tuple[Fault, ...]:
    """Return, in a few runs, a fault that makes a disk hang for many seconds, starting early in the run."""
    random = aspect(seed, "hangs")
    if random.random() >= 0.1:
        return ()
    at = WARM + random.uniform(0.0, 3.0)
    until = min(last - 1.0, at + random.uniform(3.0, 9.0))
    return (Fault("disk-hung", at, until, (random.choice(nodes),), number=HANG),)


def draw_attacks(seed: int, last: float) -> tuple[tuple[Fault, ...], bool]:
    """Return, in a few runs, attacks and other clusters on the network, and True if they are the only faults."""
    found: list[Fault] = []
    chosen = aspect(seed, "attack")
    attacked = chosen.random() < 0.1
    often = dict.fromkeys(ATTACKS, 0.8 if attacked else 0.0) | dict.fromkeys(STRANGERS, 0.3 if attacked else 0.04)
    for number, (kind, share) in enumerate(often.items(), ATTACK):
        random = aspect(seed, kind)
        if random.random() < share:
            at = random.uniform(WARM, last - 2.0)
            longest = 1.5 if kind == "flood" else 8.0
            until = min(last, at + random.uniform(0.5, longest))
            found.append(Fault(kind, at, until, number=number))
    return tuple(found), len(found) >= 3 and chosen.random() < 0.5


def draw_host_events(seed: int, nodes: tuple[NodeId, ...], links: tuple[LinkId, ...], last: float) -> tuple[Fault, ...]:
    """Return, in a few runs, events on a host: a clock step, a lost address, packets that are too big, or a filter.

    A time service may step the clocks of all hosts together, while one of them is busy.
    """
    found: list[Fault] = []
    for number, kind in enumerate(("clock-jump", "address-gone", "too-big", "packet-filter"), MACHINE):
        random = aspect(seed, kind)
        if random.random() < 0.12:
            at = random.uniform(WARM, last - 1.0)
            until = min(last - 0.2, at + random.uniform(0.2, 4.0))
            node, link, size = random.choice(nodes), random.choice(links), random.choice((600.0, 1000.0, 1300.0))
            other = (link,) if kind == "address-gone" else ()
            step = random.choice((-1, 1)) * random.choice((1.0, 3600.0, 4e7))  # seconds
            longest = random.choice((1000.0, 1400.0, 3000.0, 20000.0)) if kind == "packet-filter" else 0.0
            amount = {"too-big": size, "clock-jump": step, "packet-filter": longest}.get(kind, 0.0)
            found.append(Fault(kind, at, until, (node,), other, amount, number))
    random = aspect(seed, "clocks-jump")
    if random.random() < 0.12:
        at, step = random.uniform(WARM, last - 1.0), random.choice((-1, 1)) * random.choice((1.0, 3600.0))
        busy = (random.choice(nodes),)
        found.append(Fault("clocks-jump", at, at + random.uniform(0.02, 0.15), nodes, busy, step, CLOCKS))
    return tuple(found)
